//! Reads an image.

use crate::directory::{image_name, rollback_image_name};
use crate::format::{BLOCK_LEN, CHUNK_HEAD_LEN, Footer, Header, chunk_head, content_digest};
use crate::{CHUNK_LEN, ImageError, ImageInfo, SectionId, SectionInfo};
use bytes::Bytes;
use hadal_env::{ALIGN, Disk, File, OpenOptions};
use hadal_types::{FormatRange, TxId};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

/// Bytes per read.
const READ_LEN: usize = 1 << 20;
/// Direct I/O has no readahead. With its header, one chunk already takes a buffer of [`READ_LEN`]
/// bytes, which holds this many.
const CHUNKS_PER_READ: usize = READ_LEN / (CHUNK_HEAD_LEN + CHUNK_LEN + ALIGN);
/// Bytes per read on a shard that is also serving requests. Reads are kept small because hashing
/// the data blocks the shard's other tasks.
const SMALL_READ_LEN: usize = 256 << 10;

/// An open image.
pub struct Image<D: Disk> {
    disk: D,
    file: D::File,
    info: ImageInfo,
}

impl<D: Disk> Image<D> {
    /// Opens `fsimage_<txid>` in `directory` and checks its header, footer, section table and
    /// namespace. The content is verified as it is read ([`Image::section`]), or all at once by
    /// [`Image::verify`].
    ///
    /// # Errors
    /// Returns [`ImageError::Damaged`], [`ImageError::OtherNamespace`],
    /// [`ImageError::UnknownVersion`] or a disk error.
    pub async fn open(
        disk: &D,
        directory: &Path,
        txid: TxId,
        namespace_id: u64,
    ) -> Result<Self, ImageError> {
        Self::open_path(disk, &directory.join(image_name(txid)), txid, namespace_id).await
    }

    /// Opens the rollback image for the rolling upgrade that started at `txid`.
    ///
    /// # Errors
    /// See [`Image::open`].
    pub async fn open_rollback(
        disk: &D,
        directory: &Path,
        txid: TxId,
        namespace_id: u64,
    ) -> Result<Self, ImageError> {
        let path = directory.join(rollback_image_name(txid));
        Self::open_path(disk, &path, txid, namespace_id).await
    }

    /// Like [`Image::open`], but accepts any file name, namespace and txid.
    ///
    /// # Errors
    /// See [`Image::open`]. If the header is corrupt, the error reports txid 0.
    pub async fn open_file(disk: &D, path: &Path) -> Result<Self, ImageError> {
        let file = disk.open(path, OpenOptions::read().direct()).await?;
        let block = read_block(disk, &file, 0).await?;
        let header = Header::decode(&block).ok_or(ImageError::Damaged {
            txid: TxId(0),
            what: "header",
            offset: 0,
        })?;
        Self::open_path(disk, path, header.txid, header.namespace.namespace_id).await
    }

    pub(crate) async fn open_path(
        disk: &D,
        path: &Path,
        txid: TxId,
        namespace_id: u64,
    ) -> Result<Self, ImageError> {
        let file = disk.open(path, OpenOptions::read().direct()).await?;
        let length = file.length().await?;
        let damaged = |what, offset| ImageError::Damaged { txid, what, offset };
        let block = read_block(disk, &file, 0).await?;
        let header = Header::decode(&block).ok_or(damaged("header", 0))?;
        if !FormatRange::KNOWN.contains(header.version) {
            return Err(ImageError::UnknownVersion {
                txid,
                found: header.version,
                readable: FormatRange::KNOWN,
            });
        }
        if header.txid != txid {
            return Err(damaged("header txid", 16));
        }
        if header.namespace.namespace_id != namespace_id {
            return Err(ImageError::OtherNamespace {
                txid,
                found: header.namespace.namespace_id,
                expected: namespace_id,
            });
        }
        if length < 2 * BLOCK_LEN as u64 || !length.is_multiple_of(ALIGN as u64) {
            return Err(damaged("length", length));
        }
        let footer_offset = length - BLOCK_LEN as u64;
        let block = read_block(disk, &file, footer_offset).await?;
        let footer = Footer::decode(&block).ok_or(damaged("footer", footer_offset))?;
        if (footer.txid, footer.version, footer.length) != (txid, header.version, length) {
            return Err(damaged("footer", footer_offset));
        }
        let table_len = footer.table_len();
        let table_end = footer.table_offset.checked_add(table_len as u64);
        if footer.table_offset < BLOCK_LEN as u64 || table_end.is_none_or(|end| end > footer_offset)
        {
            return Err(damaged("table offset", footer_offset + 32));
        }
        let table = read_range(disk, &file, footer.table_offset, table_len).await?;
        let sections = footer
            .sections(&table)
            .ok_or(damaged("table", footer.table_offset))?;
        if content_digest(&sections) != footer.content_digest {
            return Err(damaged("content digest", footer_offset + 64));
        }
        let info = ImageInfo {
            namespace: header.namespace,
            version: header.version,
            txid,
            length,
            file_digest: footer.file_digest,
            content_digest: footer.content_digest,
            sections,
        };
        Ok(Self {
            disk: disk.clone(),
            file,
            info,
        })
    }

    /// The metadata from the image's header, section table and footer.
    #[must_use]
    pub fn info(&self) -> &ImageInfo {
        &self.info
    }

    /// Reads the whole image and checks the file digest.
    ///
    /// # Errors
    /// Returns [`ImageError::Damaged`] or a disk error.
    pub async fn verify(&self) -> Result<(), ImageError> {
        self.verify_with(READ_LEN, async |_| {}).await
    }

    /// Like [`Image::verify`], but reads in small pieces. After each piece, it awaits `pace` with
    /// the piece's length in bytes.
    ///
    /// # Errors
    /// See [`Image::verify`].
    pub async fn verify_paced(&self, pace: impl AsyncFnMut(u64)) -> Result<(), ImageError> {
        self.verify_with(SMALL_READ_LEN, pace).await
    }

    async fn verify_with(
        &self,
        read_len: usize,
        mut pace: impl AsyncFnMut(u64),
    ) -> Result<(), ImageError> {
        let end = self.info.length - BLOCK_LEN as u64;
        let mut digest = Xxh3::new();
        let mut position = 0;
        while position < end {
            let length = usize::try_from((end - position).min(read_len as u64))
                .expect("the length is at most read_len, which is a usize");
            let bytes = self.read_raw(position, length).await?;
            if bytes.len() < length {
                return Err(self.damaged("length", position + bytes.len() as u64));
            }
            digest.update(&bytes);
            position += length as u64;
            pace(length as u64).await;
        }
        if digest.digest128().to_le_bytes() != self.info.file_digest {
            return Err(self.damaged("file digest", end + 48));
        }
        Ok(())
    }

    /// Streams all sections in the order they were written, verifying the whole file in the same
    /// pass. Do not trust the content until the end has been reached without an error.
    #[must_use]
    pub fn contents(&self) -> Contents<'_, D> {
        Contents {
            image: self,
            digest: Xxh3::new(),
            hashed: 0,
            sections: self.info.sections.iter(),
            section: None,
        }
    }

    /// Streams one section. Multiple sections can be read in parallel.
    ///
    /// # Errors
    /// Returns [`ImageError::NoSection`] if the section does not exist.
    pub fn section(&self, id: SectionId) -> Result<SectionReader<'_, D>, ImageError> {
        let info = self.info.sections.iter().find(|section| section.id == id);
        let info = *info.ok_or(ImageError::NoSection {
            txid: self.info.txid,
            section: id,
        })?;
        Ok(SectionReader::new(self, info))
    }

    /// Reads raw bytes from the file for a transfer, leaving verification to the receiver. A short
    /// read happens only at the end of the file.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn read_raw(&self, offset: u64, length: usize) -> Result<Bytes, ImageError> {
        Ok(read_range(&self.disk, &self.file, offset, length).await?)
    }

    fn damaged(&self, what: &'static str, offset: u64) -> ImageError {
        ImageError::Damaged {
            txid: self.info.txid,
            what,
            offset,
        }
    }
}

async fn read_block<D: Disk>(disk: &D, file: &D::File, offset: u64) -> Result<Bytes, ImageError> {
    Ok(read_range(disk, file, offset, BLOCK_LEN).await?)
}

/// Reads an arbitrary range without copying. Direct I/O works on whole blocks, so this also reads
/// the surrounding bytes.
async fn read_range<D: Disk>(
    disk: &D,
    file: &D::File,
    offset: u64,
    length: usize,
) -> Result<Bytes, hadal_env::DiskError> {
    let base = offset / ALIGN as u64 * ALIGN as u64;
    let skip = usize::try_from(offset - base).expect("an offset within a block fits in a usize");
    let aligned_len = (skip + length).next_multiple_of(ALIGN);
    if length == 0 {
        return Ok(Bytes::new());
    }
    let buf = disk.buf(aligned_len).await;
    let (read, buf) = file.read_at(buf, 0..aligned_len, base).await;
    let end = read?.min(skip + length);
    Ok(Bytes::from_owner(buf).slice(skip.min(end)..end))
}

/// Streams a section.
pub struct SectionReader<'a, D: Disk> {
    image: &'a Image<D>,
    info: SectionInfo,
    offset: u64,
    remaining: u64,
    ordinal: u32,
    /// The unverified bytes from `offset` on that have been read already.
    ahead: Bytes,
}

impl<'a, D: Disk> SectionReader<'a, D> {
    fn new(image: &'a Image<D>, info: SectionInfo) -> Self {
        Self {
            image,
            info,
            offset: info.offset,
            remaining: info.length,
            ordinal: 0,
            ahead: Bytes::new(),
        }
    }

    /// The metadata of the section being read.
    #[must_use]
    pub fn info(&self) -> &SectionInfo {
        &self.info
    }

    /// Returns the next verified piece of at most [`CHUNK_LEN`] bytes, or `None` at the end of the
    /// section.
    ///
    /// # Errors
    /// Returns [`ImageError::Damaged`] or a disk error. No more data follows an error.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ImageError> {
        let chunk = self.next_chunk().await?;
        Ok(chunk.map(|chunk| chunk.slice(CHUNK_HEAD_LEN..)))
    }

    /// Like [`Self::next`], but includes the chunk's header.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ImageError> {
        let length = usize::try_from(self.remaining.min(CHUNK_LEN as u64))
            .expect("the length is at most CHUNK_LEN");
        if length == 0 {
            return Ok(None);
        }
        if self.ahead.is_empty() {
            let content = self.remaining.min((CHUNKS_PER_READ * CHUNK_LEN) as u64) as usize;
            let heads = content.div_ceil(CHUNK_LEN) * CHUNK_HEAD_LEN;
            self.ahead = self.image.read_raw(self.offset, heads + content).await?;
        }
        let read = core::mem::take(&mut self.ahead);
        let chunk = read.slice(..read.len().min(CHUNK_HEAD_LEN + length));
        let is_complete = chunk.len() == CHUNK_HEAD_LEN + length;
        let is_valid = is_complete
            && chunk[..CHUNK_HEAD_LEN]
                == chunk_head(self.info.id, self.ordinal, &chunk[CHUNK_HEAD_LEN..]);
        if !is_valid {
            return Err(self.image.damaged("chunk", self.offset));
        }
        if chunk.len() < read.len() {
            self.ahead = read.slice(chunk.len()..);
        }
        self.offset += chunk.len() as u64;
        self.remaining -= length as u64;
        self.ordinal += 1;
        Ok(Some(chunk))
    }
}

/// Streams a whole image.
pub struct Contents<'a, D: Disk> {
    image: &'a Image<D>,
    digest: Xxh3,
    /// The number of bytes hashed so far, counted from the start of the file.
    hashed: u64,
    sections: core::slice::Iter<'a, SectionInfo>,
    section: Option<SectionReader<'a, D>>,
}

impl<D: Disk> Contents<'_, D> {
    /// Returns the next verified piece of a section, of at most [`CHUNK_LEN`] bytes. Returns `None`
    /// at the end of the image, once the digest of the whole file has been verified.
    ///
    /// # Errors
    /// Returns [`ImageError::Damaged`] or a disk error. No more data follows an error.
    pub async fn next(&mut self) -> Result<Option<(SectionId, Bytes)>, ImageError> {
        loop {
            if let Some(section) = &mut self.section
                && let Some(chunk) = section.next_chunk().await?
            {
                self.digest.update(&chunk);
                self.hashed += chunk.len() as u64;
                return Ok(Some((section.info.id, chunk.slice(CHUNK_HEAD_LEN..))));
            }
            let Some(info) = self.sections.next() else {
                break;
            };
            self.hash_to(info.offset).await?;
            self.section = Some(SectionReader::new(self.image, *info));
        }
        let end = self.image.info.length - BLOCK_LEN as u64;
        self.hash_to(end).await?;
        self.section = None;
        if self.digest.digest128().to_le_bytes() != self.image.info.file_digest {
            return Err(self.image.damaged("file digest", end + 48));
        }
        Ok(None)
    }

    /// Hashes the bytes up to `end`. This covers the parts outside any section, such as the header
    /// and the table.
    async fn hash_to(&mut self, end: u64) -> Result<(), ImageError> {
        if end < self.hashed {
            return Err(self.image.damaged("table", end));
        }
        while self.hashed < end {
            let length = usize::try_from((end - self.hashed).min(READ_LEN as u64));
            let length = length.expect("the length is at most READ_LEN");
            let bytes = self.image.read_raw(self.hashed, length).await?;
            self.hashed += bytes.len() as u64;
            if bytes.len() < length {
                return Err(self.image.damaged("length", self.hashed));
            }
            self.digest.update(&bytes);
        }
        Ok(())
    }
}
