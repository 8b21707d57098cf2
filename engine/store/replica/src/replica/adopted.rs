//! Reads a replica from the files that HDFS wrote.

use super::file::Access;
use crate::adopted::MetaHeader;
use crate::error::TRUNCATED;
use crate::layout::geometry::{Geometry, PAGE, round_up};
use crate::volume::Volume;
use crate::{LocalReplicaFile, ReadPart, StoreError, checksums_of};
use bytes::Bytes;
use futures_util::lock::Mutex;
use hadal_env::{Disk, DiskBuf, File, OpenOptions};
use hadal_types::{Block, CrcType, WriterCrc};
use std::cell::{Cell, OnceCell, RefCell};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

/// With smaller chunks, the checksums of a loan would take too much memory.
const LENT_CHUNK_MIN: u32 = 64;

/// A replica in a volume's lower layer. It never changes.
pub(crate) struct AdoptedReplica<D: Disk> {
    volume: Rc<Volume<D>>,
    pub(crate) block: Block,
    /// Read on first use, because a seek for each replica would make startup take hours.
    header: Cell<Option<MetaHeader>>,
    files: RefCell<Weak<AdoptedFiles<D>>>,
    /// Whether a client has read a long range of this replica since the process started.
    pub(crate) was_scanned: Cell<bool>,
    /// Held while the replica is being copied into Hadal's format, or lent.
    pub(crate) copying: Mutex<()>,
}

/// The open files of an adopted replica, which its readers share.
pub(crate) struct AdoptedFiles<D: Disk> {
    volume: Rc<Volume<D>>,
    block: Block,
    header: MetaHeader,
    /// The chunks that readers get, and the layout that a copy would have.
    pub(crate) geometry: Geometry,
    meta: D::File,
    pub(crate) data: Rc<D::File>,
    direct: OnceCell<D::File>,
}

impl<D: Disk> AdoptedReplica<D> {
    pub(crate) fn new(volume: &Rc<Volume<D>>, block: Block) -> Self {
        Self {
            volume: volume.clone(),
            block,
            header: Cell::new(None),
            files: RefCell::default(),
            was_scanned: Cell::new(false),
            copying: Mutex::new(()),
        }
    }

    /// Returns the paths of the data file and the meta file.
    pub(crate) fn paths(&self) -> [PathBuf; 2] {
        self.volume.lower().paths(self.block)
    }

    /// Opens the files for cached reads and for `access`, or returns the existing handles.
    pub(crate) async fn open(&self, access: Access) -> Result<Rc<AdoptedFiles<D>>, StoreError> {
        let existing = self.files.borrow().upgrade();
        let files = match existing {
            Some(files) => files,
            None => Rc::new(Box::pin(self.open_files()).await?),
        };
        *self.files.borrow_mut() = Rc::downgrade(&files);
        if access == Access::Direct && files.direct.get().is_none() {
            let [data, _] = self.paths();
            let direct = self.open_file(&data, access).await?;
            files.direct.get_or_init(|| direct);
        }
        Ok(files)
    }

    /// See [`crate::ReplicaStore::local_file`].
    pub(crate) async fn local_file(&self) -> Result<Option<LocalReplicaFile>, StoreError> {
        let files = self.open(Access::Cached).await?;
        let [path, meta_path] = self.paths();
        let is_supported = files.keeps_chunks() && files.header.crc_type != CrcType::Null;
        Ok(is_supported.then_some(LocalReplicaFile {
            path,
            meta_path,
            is_adopted: true,
            block: self.block,
            geometry: files.geometry,
            whole: self.block.length,
            tail: 0,
        }))
    }

    /// Returns the checksum file for a loan. It keeps HDFS's checksums, since Hadoop's clients read
    /// any type.
    pub(crate) async fn prepare_loan(&self) -> Result<Vec<u8>, StoreError> {
        let files = self.open(Access::Cached).await?;
        let header = files.header;
        if header.bytes_per_checksum < LENT_CHUNK_MIN {
            return Err(StoreError::BadChunkSize(header.bytes_per_checksum));
        }
        files.check_length().await?;
        Ok(header.encode_file(files.read_checksums(0..self.block.length).await?))
    }

    async fn open_files(&self) -> Result<AdoptedFiles<D>, StoreError> {
        let [data, meta] = self.paths();
        let meta = self.open_file(&meta, Access::Cached).await?;
        let data = Rc::new(self.open_file(&data, Access::Cached).await?);
        let header = match self.header.get() {
            Some(header) => header,
            None => {
                let bytes = self
                    .volume
                    .read_bytes(&meta, 0..MetaHeader::BYTES as u64)
                    .await?;
                MetaHeader::decode(&bytes)
                    .map_err(|error| StoreError::corrupt(self.block.id, error.0))?
            }
        };
        self.header.set(Some(header));
        let writer_crc = WriterCrc {
            crc_type: header.crc_type,
            bytes_per_crc: header.bytes_per_checksum,
        };
        let chunk = Geometry::stored_chunk(header.bytes_per_checksum);
        let geometry = Geometry::new(chunk, self.volume.options.group_bytes)?;
        Ok(AdoptedFiles {
            volume: self.volume.clone(),
            block: self.block,
            header,
            geometry: geometry.with_writer_crc(Some(writer_crc)),
            meta,
            data,
            direct: OnceCell::new(),
        })
    }

    async fn open_file(&self, path: &Path, access: Access) -> Result<D::File, StoreError> {
        self.volume.alive()?;
        let options = OpenOptions {
            direct: access == Access::Direct,
            ..OpenOptions::read()
        };
        match self.volume.disk.open(path, options).await {
            Err(error) if error.is_not_found() => Err(StoreError::corrupt(
                self.block.id,
                "replica file is missing",
            )),
            // One file with the wrong owner must not take the whole volume out of service.
            Err(error) if error.source.kind() == ErrorKind::PermissionDenied => {
                Err(StoreError::Disk(error))
            }
            other => self.volume.check(other),
        }
    }
}

impl<D: Disk> AdoptedFiles<D> {
    /// Returns whether readers get chunks of the size that HDFS stored.
    fn keeps_chunks(&self) -> bool {
        self.header.bytes_per_checksum as usize == self.geometry.bytes_per_checksum
    }

    /// Returns whether readers get the stored checksums, so that the data need not be inspected.
    pub(crate) fn keeps_checksums(&self) -> bool {
        self.keeps_chunks() && self.header.crc_type == CrcType::Crc32c
    }

    /// Returns the end offset of the part that starts at `position`.
    pub(crate) fn part_end(&self, position: u64, end: u64) -> u64 {
        end.min(round_up(position + 1, self.geometry.group as u64))
    }

    fn truncated(&self) -> StoreError {
        StoreError::corrupt(self.block.id, TRUNCATED)
    }

    /// Fails if the data file has shrunk since the import.
    async fn check_length(&self) -> Result<(), StoreError> {
        if self.volume.check(self.data.length().await)? < self.block.length {
            return Err(self.truncated());
        }
        Ok(())
    }

    async fn read_exact(&self, file: &D::File, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let bytes = self.volume.read_bytes(file, range.clone()).await?;
        if bytes.len() as u64 != range.end - range.start {
            return Err(self.truncated());
        }
        Ok(bytes)
    }

    /// Returns the meta file, and where it holds the checksums of `range`.
    pub(crate) fn checksum_span(&self, range: Range<u64>) -> (&D::File, Range<u64>) {
        let range = self.header.meta_length(range.start)..self.header.meta_length(range.end);
        (&self.meta, range)
    }

    async fn read_meta(&self, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let (meta, range) = self.checksum_span(range);
        self.read_exact(meta, range).await
    }

    /// Returns the stored checksums of `range`, whatever their type.
    pub(crate) async fn read_checksums(&self, range: Range<u64>) -> Result<Vec<u32>, StoreError> {
        let bytes = self.read_meta(range).await?;
        let crcs = bytes.as_chunks::<4>().0.iter().copied();
        Ok(crcs.map(u32::from_be_bytes).collect())
    }

    /// Reads at most a group into a pooled buffer.
    async fn read_data(&self, range: Range<u64>, access: Access) -> Result<Bytes, StoreError> {
        let from = range.start / PAGE as u64 * PAGE as u64;
        let wanted = (range.start - from) as usize..(range.end - from) as usize;
        let (file, bytes) = match (access, self.direct.get()) {
            (Access::Direct, Some(direct)) => (direct, wanted.end.next_multiple_of(PAGE)),
            _ => (&*self.data, wanted.end),
        };
        let buf = self.volume.disk.buf(bytes).await;
        let (count, buf) = file.read_at(buf, 0..bytes, from).await;
        if self.volume.check(count)? < wanted.end {
            return Err(self.truncated());
        }
        Ok(buf.into_bytes(wanted))
    }

    /// Reads the part at `position`. `end` must be a chunk boundary or the end of the replica.
    pub(crate) async fn read_part(
        &self,
        position: u64,
        end: u64,
        access: Access,
    ) -> Result<ReadPart, StoreError> {
        let stop = self.part_end(position, end);
        let chunk = u64::from(self.header.bytes_per_checksum);
        let stored = position / chunk * chunk..round_up(stop, chunk).min(self.block.length);
        let mut crcs = self.read_meta(stored.clone()).await?;
        let mut data = if self.keeps_chunks() {
            self.read_data(stored.clone(), access).await?
        } else {
            // Widened to HDFS's chunks, the part may not fit in a pooled buffer.
            Bytes::from(self.read_exact(&self.data, stored.clone()).await?)
        };
        let checksums = if self.keeps_checksums() {
            for crc in crcs.as_chunks_mut::<4>().0 {
                *crc = u32::from_be_bytes(*crc).to_le_bytes();
            }
            Bytes::from(crcs)
        } else {
            // Verify first, or the new checksums would mask corruption.
            if self.header.verified(&data, &crcs) < data.len() {
                return Err(StoreError::bad_checksum(self.block.id));
            }
            data = data.slice((position - stored.start) as usize..(stop - stored.start) as usize);
            checksums_of(&data, self.geometry.bytes_per_checksum)
        };
        Ok(ReadPart {
            offset: position,
            data,
            checksums,
        })
    }

    /// Returns the length of a replica that was being written. As in HDFS, it ends where either
    /// file does, and loses its last chunk if that does not match. A mismatch further back must not
    /// shorten it, because block recovery would then truncate the intact replicas too.
    pub(crate) async fn open_length(&self) -> Result<u64, StoreError> {
        if self.header.crc_type == CrcType::Null {
            return Ok(self.block.length);
        }
        let chunk = u64::from(self.header.bytes_per_checksum);
        let meta_length = self.volume.check(self.meta.length().await)?;
        let chunks = meta_length.saturating_sub(MetaHeader::BYTES as u64) / 4;
        let end = self.block.length.min(chunks.saturating_mul(chunk));
        let last = end.saturating_sub(1) / chunk * chunk;
        let crc = self.read_meta(last..end).await?;
        let data = self.read_exact(&self.data, last..end).await?;
        Ok(last + self.header.verified(&data, &crc) as u64)
    }
}
