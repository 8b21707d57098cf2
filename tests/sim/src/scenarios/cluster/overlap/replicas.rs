//! Finds the replicas on a DataNode's disk and in its write buffers, and verifies them without the
//! help of the store.
//!
//! See `engine/store/replica` for the format.

use super::super::audit::{u32_at, u64_at};
use crate::node::NodeId;
use crate::world::Handle;
use bytes::Bytes;
use hadal_types::{BlockId, chunk_salt};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use store_record::checksum::crc32c;
use store_replica::{BufferLabel, Geometry, meta_path};

/// The granularity of damage, in bytes.
pub(super) const PAGE: usize = 4096;
const FILE_HEADER_BYTES: usize = 512;
const SLOT_HEADER_BYTES: usize = 128;
const TAIL_HEADER_BYTES: usize = 64;
const TEMPORARY: u8 = 2;
const FINALIZED: u8 = 3;

/// A range of a file, with the file's contents when it was read.
#[derive(Clone)]
pub(super) struct Span {
    pub(super) path: Rc<Path>,
    pub(super) range: Range<usize>,
    file: Rc<Vec<u8>>,
}

impl Span {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.file[self.range.clone()]
    }

    fn part(&self, offset: usize, length: usize) -> Option<Self> {
        let start = self.range.start + offset;
        (start + length <= self.range.end).then(|| Self {
            range: start..start + length,
            ..self.clone()
        })
    }

    /// Returns whether this is a record that starts with `magic` and ends with its CRC.
    fn is_record(&self, magic: &[u8]) -> bool {
        let (fields, crc) = self.bytes().split_at(self.range.len() - 4);
        fields.starts_with(magic) && crc32c(fields) == u32_at(crc, 0)
    }
}

/// Up to [`PAGE`] bytes of a replica.
pub(super) struct Page {
    pub(super) data: Span,
    pub(super) checksums: Span,
    pub(super) is_intact: bool,
}

/// A replica that has a valid header, or that is entirely in write buffers.
pub(super) struct Replica {
    pub(super) node: NodeId,
    pub(super) id: BlockId,
    pub(super) stamp: u64,
    pub(super) is_finalized: bool,
    /// The newest header, and that of the tail record if there is one.
    pub(super) headers: Vec<Span>,
    /// What is on the disk.
    pub(super) pages: Vec<Page>,
    /// The first page that is not intact, and of which a tail record or the replica's former slot has
    /// an earlier version.
    pub(super) shadowed_page: Option<usize>,
    /// The published write buffers that continue or replace those pages, with their offsets.
    buffers: Vec<(usize, Bytes)>,
    chunk_bytes: usize,
}

impl Replica {
    /// Parses the fields that the headers of slots and files have in common.
    fn new(node: NodeId, header: &Span) -> Option<Self> {
        let bytes = header.bytes();
        (bytes[12] != TEMPORARY).then(|| Self {
            node,
            id: BlockId(u64_at(bytes, 16)),
            stamp: u64_at(bytes, 24),
            is_finalized: bytes[12] == FINALIZED,
            headers: vec![header.clone()],
            pages: Vec::new(),
            shadowed_page: None,
            buffers: Vec::new(),
            chunk_bytes: u32_at(bytes, 64) as usize,
        })
    }

    /// Verifies `data` as the next page, against the checksums at `offset` in `meta`.
    fn next_page(&self, data: Span, meta: &Span, offset: usize) -> Option<Page> {
        let chunks = data.bytes().chunks(self.chunk_bytes);
        let checksums = meta.part(offset, 4 * chunks.len())?;
        let first = self.pages.len() * PAGE / self.chunk_bytes;
        let is_intact = chunks.enumerate().all(|(index, chunk)| {
            let salt = chunk_salt(self.id, (first + index) as u64);
            crc32c(chunk) ^ salt == u32_at(checksums.bytes(), 4 * index)
        });
        Some(Page {
            data,
            checksums,
            is_intact,
        })
    }

    pub(super) fn length(&self) -> u64 {
        let on_disk = self.pages.iter().map(|it| it.data.range.len()).sum();
        let ends = self.buffers.iter().map(|(at, bytes)| at + bytes.len());
        ends.fold(on_disk, usize::max) as u64
    }

    /// Returns the longest intact copy of a page, which may be empty.
    pub(super) fn intact_page(&self, index: usize) -> &[u8] {
        let on_disk = self.pages.get(index).filter(|it| it.is_intact);
        let buffered = self
            .buffers
            .iter()
            .filter_map(|(at, bytes)| bytes.chunks(PAGE).nth(index.checked_sub(at / PAGE)?));
        let copies = buffered.chain(on_disk.map(|it| it.data.bytes()));
        copies.max_by_key(|it| it.len()).unwrap_or_default()
    }

    /// Returns the number of bytes on the disk before the first damaged page.
    pub(super) fn intact_length(&self) -> u64 {
        let intact = self.pages.iter().take_while(|it| it.is_intact);
        intact.map(|it| it.data.range.len() as u64).sum()
    }
}

fn parse_slot(node: NodeId, slot: &Span) -> Option<Replica> {
    let header = slot.part(0, SLOT_HEADER_BYTES);
    let header = header.filter(|it| it.is_record(b"HADALSLT"))?;
    let mut replica = Replica::new(node, &header)?;
    let length = u64_at(header.bytes(), 32) as usize;
    // A slot's checksums are part of its header, and are valid only as a whole.
    let checksums = slot.part(SLOT_HEADER_BYTES, 4 * length.div_ceil(replica.chunk_bytes))?;
    let has_checksums = crc32c(checksums.bytes()) == u32_at(header.bytes(), 72);
    for start in (0..length).step_by(PAGE) {
        let data = slot.part(PAGE + start, PAGE.min(length - start))?;
        let mut page = replica.next_page(data, &checksums, start / replica.chunk_bytes * 4)?;
        page.is_intact &= has_checksums;
        replica.pages.push(page);
    }
    Some(replica)
}

fn parse_files(node: NodeId, data: &Span, meta: &Span) -> Option<Replica> {
    let headers = (0..2).filter_map(|page| meta.part(page * PAGE, FILE_HEADER_BYTES));
    let valid = headers.filter(|it| it.is_record(b"HADALREP"));
    let header = valid.max_by_key(|it| u64_at(it.bytes(), 48))?;
    let mut replica = Replica::new(node, &header)?;
    let header = header.bytes();
    let geometry = Geometry::new(u32_at(header, 64), u32_at(header, 68)).ok()?;
    assert_eq!(geometry.unit, PAGE);
    let length = match replica.is_finalized {
        true => u64_at(header, 32) as usize,
        false => data.range.len(),
    };
    for start in (0..length / PAGE).map(|page| page * PAGE) {
        let head = geometry.head_offset((start / geometry.group) as u64) as usize;
        let offset = head + 4 * geometry.chunks(start % geometry.group);
        let page = data.part(start, PAGE);
        let Some(page) = page.and_then(|it| replica.next_page(it, meta, offset)) else {
            break;
        };
        replica.pages.push(page);
    }
    // An open replica has no recorded length, and its data file may be preallocated.
    while !replica.is_finalized && replica.pages.pop_if(|it| !it.is_intact).is_some() {}

    let tails = (0..3).filter_map(|slot| {
        let offset = geometry.tail_offset(slot) as usize;
        let record = meta.part(offset, TAIL_HEADER_BYTES)?;
        let (page, sequence) = (u64_at(record.bytes(), 24), u64_at(record.bytes(), 32));
        let is_current = match replica.is_finalized {
            true => sequence == u64_at(header, 56),
            false => sequence >= u64_at(header, 88),
        };
        (record.is_record(b"HADALTAI") && is_current).then_some((
            page as usize,
            offset,
            sequence,
            record,
        ))
    });
    let tails = Vec::from_iter(tails);
    let has_tail = |index: &usize| tails.iter().any(|(page, ..)| page == index);
    let mut bad = (0..replica.pages.len()).filter(|it| !replica.pages[*it].is_intact);
    replica.shadowed_page = bad.find(has_tail);
    let tails = tails
        .into_iter()
        .filter(|(page, ..)| *page == replica.pages.len());
    let tails = tails.filter_map(|(_, offset, sequence, record)| {
        let data = meta.part(offset + PAGE, u32_at(record.bytes(), 12) as usize)?;
        let page = replica.next_page(data, meta, offset + TAIL_HEADER_BYTES)?;
        Some((sequence, record, page))
    });
    // The store cannot decode a record with damaged checksums, and may use its sequence number again.
    let newest = tails.max_by_key(|(sequence, _, page)| (*sequence, page.is_intact));
    if let Some((_, record, page)) = newest {
        replica.headers.push(record);
        replica.pages.push(page);
    }
    Some(replica)
}

/// Adds the published write buffers of a node to its `replicas`.
fn add_buffers(
    world: &Handle,
    node: NodeId,
    files: &[(PathBuf, u64)],
    replicas: &mut Vec<Replica>,
) {
    let mut buffers = world.disk_of(node).write_memory().published();
    let decode = |content| BufferLabel::decode(content).expect("a published label is valid");
    buffers.sort_by_key(|it| decode(it.label.content).offset);
    for buffer in buffers {
        let label = decode(buffer.label.content);
        let (nonce, id, stamp, offset) = (label.nonce, label.id, label.stamp.0, label.offset);
        let (at, length) = (label.at as usize, label.length as usize);
        // Without its marker, the buffer belongs to a disk that was replaced.
        if !files
            .iter()
            .any(|(path, _)| path.ends_with(format!("buffered.{nonce}")))
        {
            continue;
        }
        let piece = (offset as usize, buffer.bytes.slice(at..at + length));
        match replicas.iter_mut().find(|it| it.id == id) {
            Some(it) if it.stamp == stamp && offset <= it.length() => it.buffers.push(piece),
            None if offset == 0 => replicas.push(Replica {
                node,
                id,
                stamp,
                is_finalized: false,
                headers: Vec::new(),
                pages: Vec::new(),
                shadowed_page: None,
                buffers: vec![piece],
                chunk_bytes: label.geometry.bytes_per_checksum,
            }),
            _ => {}
        }
    }
}

/// Returns the newest version of each replica on a node, including what is only in the page cache
/// or in write buffers. The volume in the directory `ignored` is left out.
pub(super) fn scan(world: &Handle, node: NodeId, ignored: Option<&str>) -> Vec<Replica> {
    let disk = world.disk_of(node);
    let mut files = disk.files();
    files.retain(|(path, _)| ignored.is_none_or(|dir| !path.starts_with(dir)));
    let read = |path: &Path| {
        let file = disk.peek(path).unwrap_or_default();
        Span {
            path: path.into(),
            range: 0..file.len(),
            file: Rc::new(file),
        }
    };
    let mut replicas = Vec::new();
    for (path, length) in files.iter().cloned() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match name.split_once('_') {
            Some(("blk", _)) if path.extension().is_none() => {
                replicas.extend(parse_files(node, &read(&path), &read(&meta_path(&path))));
            }
            Some((class @ ("x0" | "x1"), _)) => {
                let slot_bytes = if class == "x0" { 2 * PAGE } else { 5 * PAGE };
                let (extent, length) = (read(&path), length as usize);
                let starts = (0..length).step_by(slot_bytes);
                let slots = starts.filter_map(|start| extent.part(start, length - start));
                replicas.extend(slots.filter_map(|slot| parse_slot(node, &slot)));
            }
            _ => {}
        }
    }
    replicas.sort_by_key(|it| std::cmp::Reverse((it.id, it.stamp, it.is_finalized, it.length())));
    replicas.dedup_by(|other, kept| {
        let intact = kept.intact_length();
        if (other.id, other.stamp) == (kept.id, kept.stamp) && other.intact_length() > intact {
            kept.shadowed_page = Some(intact as usize / PAGE);
        }
        other.id == kept.id
    });
    add_buffers(world, node, &files, &mut replicas);
    replicas
}
