//! Computes HDFS's meta file for a replica without opening its store, which a DataNode may be using.

use super::Shape;
use crate::StoreError;
use crate::adopted::ChunkCrcs;
use crate::layout::format::{
    FILE_HEADER, FileHeader, StoredState, decode_checksums, newest_header, verified,
};
use crate::layout::geometry::PAGE;
use crate::offline::{OpenReplica, block_of, read};
use crate::replica::names::meta_path;
use crate::volume::REPLICAS;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::BlockId;
use std::path::{Path, PathBuf};
use store_record::file::if_found;

/// A FINALIZED replica that has its own files, as its header described it at one moment.
#[derive(Debug)]
pub struct ReplicaFiles {
    /// Always [shareable](Shape::is_shareable).
    pub shape: Shape,
    /// Hadal's meta file, which is written whenever the replica's bytes change.
    pub meta_path: PathBuf,
    data_path: PathBuf,
    header: FileHeader,
}

impl ReplicaFiles {
    /// Reads a replica's header from the store in `dir`. Returns `None` if the replica is open, or
    /// has no data file.
    pub async fn find<D: Disk>(
        disk: &D,
        dir: &Path,
        id: BlockId,
    ) -> Result<Option<Self>, StoreError> {
        let data_path = dir.join(REPLICAS).join(id.to_string());
        let meta_path = meta_path(&data_path);
        let header = match if_found(disk.open(&meta_path, OpenOptions::read()).await)? {
            Some(meta) => {
                newest_header(&read(disk, &meta, 0, 2 * PAGE).await?.as_ref()[..2 * PAGE])
            }
            None => None,
        };
        let header = match header.filter(|it| it.id == id) {
            Some(header) if header.state == StoredState::Finalized => header,
            None if disk.exists(&data_path).await? => {
                return Err(StoreError::corrupt(id, "missing or invalid header"));
            }
            _ => return Ok(None),
        };
        let shape = Shape {
            block: block_of(&header),
            is_open: false,
            is_in_file: true,
            bytes_per_checksum: header.bytes_per_checksum,
            writer_crc: header.writer_crc,
        };
        Ok(Some(Self {
            shape,
            meta_path,
            data_path,
            header,
        }))
    }

    /// Returns the encoded header. Besides the shape, it has the storage UUID, and a sequence number
    /// that changes whenever the replica is finalized again.
    #[must_use]
    pub fn header(&self) -> [u8; FILE_HEADER] {
        let mut sector = [0; FILE_HEADER];
        self.header.encode(&mut sector);
        sector
    }

    /// Opens the files for reading. Nothing keeps a DataNode from changing them, so neither a result
    /// nor an error means anything until the caller has seen that the replica is still the same.
    pub async fn convert<D: Disk>(&self, disk: &D) -> Result<MetaConverter<D>, StoreError> {
        // Reading a whole disk must not evict the DataNode's data from the page cache.
        let data = disk.open(&self.data_path, OpenOptions::read().direct());
        let data = data.await?;
        let meta = disk.open(&self.meta_path, OpenOptions::read()).await?;
        let header = self.shape.header();
        Ok(MetaConverter {
            disk: disk.clone(),
            replica: OpenReplica::new(data, meta, self.header)?,
            position: 0,
            crcs: ChunkCrcs::new(header.crc_type, header.bytes_per_checksum.into()),
            meta: header.encode(),
        })
    }
}

/// Produces HDFS's meta file from data that matches the stored checksums.
pub struct MetaConverter<D: Disk> {
    disk: D,
    replica: OpenReplica<D>,
    position: u64,
    crcs: ChunkCrcs,
    /// The bytes of the meta file that have not been returned yet.
    meta: Vec<u8>,
}

impl<D: Disk> MetaConverter<D> {
    /// Reads up to one group, and returns its length with the next bytes of the meta file, or `None`
    /// at the end. After an error, discard all earlier pieces.
    pub async fn next_piece(&mut self) -> Result<Option<(u64, Vec<u8>)>, StoreError> {
        let (start, length) = (self.position, self.replica.header.length);
        let whole = self.replica.geometry.whole(length);
        if start < whole {
            self.read_group(whole).await?;
        } else if start < length {
            self.read_tail().await?;
        } else if self.meta.is_empty() {
            return Ok(None);
        }
        if self.position == length {
            self.meta.extend(self.crcs.finish().into_iter().flatten());
        }
        let meta = std::mem::take(&mut self.meta);
        Ok(Some((self.position - start, meta)))
    }

    async fn read_group(&mut self, whole: u64) -> Result<(), StoreError> {
        let (replica, start) = (&self.replica, self.position);
        let (id, geometry) = (replica.header.id, replica.geometry);
        let bytes = (whole - start).min(geometry.group as u64) as usize;
        let offset = geometry.checksum_offset(start);
        let head = read(&self.disk, &replica.meta, offset, geometry.head).await?;
        let first = start / geometry.bytes_per_checksum as u64;
        let checksums = decode_checksums(id, first, geometry.chunks(bytes), head.as_ref());
        drop(head);
        let buf = self.disk.buf(bytes).await;
        let (count, buf) = replica.data.read_at(buf, 0..bytes, start).await;
        if count? < bytes {
            return Err(StoreError::corrupt(id, "the data file is too short"));
        }
        self.accept(&buf.as_ref()[..bytes], &checksums, bytes)
    }

    /// The export repairs the data file's copy of the tail, so only the record counts.
    async fn read_tail(&mut self) -> Result<(), StoreError> {
        let FileHeader { id, length, .. } = self.replica.header;
        let tail = self.replica.find_tail(&self.disk).await?;
        let (_, record, buf) = tail.ok_or(StoreError::corrupt(id, "invalid tail record"))?;
        let data = &buf.as_ref()[PAGE..PAGE + record.bytes as usize];
        self.accept(data, &record.checksums, (length - self.position) as usize)
    }

    /// Adds the first `bytes` of `data`, if they match `checksums`.
    fn accept(&mut self, data: &[u8], checksums: &[u32], bytes: usize) -> Result<(), StoreError> {
        if verified(self.replica.geometry.bytes_per_checksum, data, checksums) < bytes {
            return Err(StoreError::bad_checksum(self.replica.header.id));
        }
        self.crcs
            .update(&data[..bytes], |crc| self.meta.extend(crc));
        self.position += bytes as u64;
        Ok(())
    }
}
