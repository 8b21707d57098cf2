//! Writes an image.

use crate::directory::{ckpt_name, image_name, rollback_ckpt_name, rollback_image_name};
use crate::format::{
    BLOCK_LEN, CHUNK_HEAD_LEN, Footer, Header, chunk_head, content_digest, encode_table,
};
use crate::reader::Image;
use crate::{CHUNK_LEN, Digest, ImageError, ImageInfo, SECTIONS_MAX, SectionId, SectionInfo};
use bytes::Bytes;
use hadal_env::{ALIGN, Disk, DiskError, File, OpenOptions};
use hadal_types::{FormatVersion, NamespaceInfo, TxId};
use std::path::{Path, PathBuf};
use store_record::checksum::crc32c;
use store_record::file::create_afresh;
use xxhash_rust::xxh3::Xxh3;

/// The number of bytes to buffer before writing. It is kept small because copying and hashing the
/// buffer blocks the shard's other tasks.
const STAGE_LEN: usize = 256 << 10;

/// An append-only file that is written in whole blocks and hashed as it is written.
pub(crate) struct Sink<D: Disk> {
    disk: D,
    file: D::File,
    path: PathBuf,
    stage: Vec<u8>,
    /// The file offset of the staged bytes.
    offset: u64,
    digest: Xxh3,
}

impl<D: Disk> Sink<D> {
    /// Creates the file, replacing any left over from an earlier attempt.
    pub(crate) async fn create(disk: &D, path: PathBuf) -> Result<Self, DiskError> {
        let file = create_afresh(disk, &path, OpenOptions::create_new().direct()).await?;
        Ok(Self {
            disk: disk.clone(),
            file,
            path,
            stage: Vec::new(),
            offset: 0,
            digest: Xxh3::new(),
        })
    }

    /// The number of bytes appended so far, including staged bytes.
    pub(crate) fn length(&self) -> u64 {
        self.offset + self.stage.len() as u64
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.stage.extend_from_slice(bytes);
    }

    /// The digest of everything flushed so far.
    pub(crate) fn digest(&self) -> Digest {
        self.digest.digest128().to_le_bytes()
    }

    /// Writes out the staged bytes that form whole blocks, holding back the last `keep` bytes. Does
    /// nothing until enough bytes have accumulated.
    pub(crate) async fn flush_full_blocks(&mut self, keep: usize) -> Result<(), DiskError> {
        let bytes = self.stage.len().saturating_sub(keep) / ALIGN * ALIGN;
        if bytes >= STAGE_LEN {
            self.flush(bytes).await
        } else {
            Ok(())
        }
    }

    /// Writes out all staged bytes, which must form whole blocks.
    pub(crate) async fn flush_all(&mut self) -> Result<(), DiskError> {
        assert!(
            self.stage.len().is_multiple_of(ALIGN),
            "an image must end on a block boundary"
        );
        self.flush(self.stage.len()).await
    }

    async fn flush(&mut self, bytes: usize) -> Result<(), DiskError> {
        let mut done = 0;
        while done < bytes {
            let length = (bytes - done).min(STAGE_LEN);
            let part = &self.stage[done..done + length];
            self.digest.update(part);
            let mut buf = self.disk.buf(length).await;
            buf.as_mut()[..length].copy_from_slice(part);
            self.file.write_at(buf, 0..length, self.offset).await.0?;
            self.offset += length as u64;
            done += length;
        }
        self.stage.drain(..bytes);
        Ok(())
    }

    /// Makes the content durable, and opens the file so that it can be verified.
    pub(crate) async fn reopen(&self, txid: TxId, namespace: u64) -> Result<Image<D>, ImageError> {
        self.file.sync_data().await?;
        Image::open_path(&self.disk, &self.path, txid, namespace).await
    }

    /// Makes the content durable and then renames the file to its published name. This order
    /// ensures that a crash never leaves an incomplete image published.
    pub(crate) async fn publish(&self, name: &str) -> Result<(), DiskError> {
        let directory = self
            .path
            .parent()
            .expect("an image path has a parent directory");
        self.file.sync_data().await?;
        self.disk.rename(&self.path, &directory.join(name)).await?;
        self.disk.sync_dir(directory).await
    }

    /// Removes the file.
    pub(crate) async fn abort(self) -> Result<(), DiskError> {
        self.disk.remove_file(&self.path).await
    }
}

/// The section being written.
struct OpenSection {
    info: SectionInfo,
    digest: Xxh3,
    chunks: u32,
    /// The content of the chunk that is still being filled.
    chunk: Vec<u8>,
}

/// Writes an image to `fsimage.ckpt_<txid>`, one section at a time.
///
/// Dropping the writer leaves the unfinished file behind. That file is never read, and it is
/// removed by the next writer for the same txid or by [`crate::retain`]. Use [`ImageWriter::abort`]
/// to remove it immediately.
pub struct ImageWriter<D: Disk> {
    sink: Sink<D>,
    /// The name that the file gets once it is complete.
    name: String,
    namespace: NamespaceInfo,
    version: FormatVersion,
    txid: TxId,
    sections: Vec<SectionInfo>,
    current: Option<OpenSection>,
}

impl<D: Disk> ImageWriter<D> {
    /// Starts an image of `namespace` at `txid` in `directory`, which must exist. `version` is the
    /// format version of the content.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn create(
        disk: &D,
        directory: &Path,
        namespace: &NamespaceInfo,
        txid: TxId,
        version: FormatVersion,
    ) -> Result<Self, ImageError> {
        let names = [ckpt_name(txid), image_name(txid)];
        Self::begin(disk, directory, names, namespace, txid, version).await
    }

    /// Like [`ImageWriter::create`], but for a rolling upgrade's rollback image (see
    /// [`rollback_image_name`]).
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn create_rollback(
        disk: &D,
        directory: &Path,
        namespace: &NamespaceInfo,
        txid: TxId,
        version: FormatVersion,
    ) -> Result<Self, ImageError> {
        let names = [rollback_ckpt_name(txid), rollback_image_name(txid)];
        Self::begin(disk, directory, names, namespace, txid, version).await
    }

    /// Starts an image that is written as `unfinished` and renamed to `published` once it is
    /// complete.
    async fn begin(
        disk: &D,
        directory: &Path,
        [unfinished, published]: [String; 2],
        namespace: &NamespaceInfo,
        txid: TxId,
        version: FormatVersion,
    ) -> Result<Self, ImageError> {
        let mut sink = Sink::create(disk, directory.join(unfinished)).await?;
        sink.put(&Header::encode(txid, namespace, version));
        Ok(Self {
            sink,
            name: published,
            namespace: namespace.clone(),
            version,
            txid,
            sections: Vec::new(),
            current: None,
        })
    }

    /// Ends the current section and starts a new one. A `side` section is excluded from the content
    /// digest that NameNodes compare.
    ///
    /// # Panics
    /// Panics if `id` has already been used or the image would have more than [`SECTIONS_MAX`]
    /// sections.
    pub fn section(&mut self, id: SectionId, side: bool) {
        self.end_section();
        assert!(
            self.sections.iter().all(|section| section.id != id),
            "section {} was already written",
            id.0
        );
        assert!(
            self.sections.len() < SECTIONS_MAX,
            "an image has at most {SECTIONS_MAX} sections"
        );
        let info = SectionInfo {
            id,
            side,
            length: 0,
            digest: [0; 16],
            offset: self.sink.length(),
        };
        self.current = Some(OpenSection {
            info,
            digest: Xxh3::new(),
            chunks: 0,
            chunk: Vec::new(),
        });
    }

    /// Appends content to the current section.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    ///
    /// # Panics
    /// Panics if no section has been started.
    pub async fn write(&mut self, content: Bytes) -> Result<(), ImageError> {
        let mut rest = &content[..];
        while !rest.is_empty() {
            let current = self
                .current
                .as_mut()
                .expect("a section must be started before writing");
            let (taken, remainder) = rest.split_at(rest.len().min(CHUNK_LEN - current.chunk.len()));
            current.chunk.extend_from_slice(taken);
            rest = remainder;
            if current.chunk.len() == CHUNK_LEN {
                self.seal_chunk();
                self.sink.flush_full_blocks(0).await?;
            }
        }
        Ok(())
    }

    /// Moves the current chunk to the sink.
    fn seal_chunk(&mut self) {
        let Some(current) = self.current.as_mut() else {
            return;
        };
        if current.chunk.is_empty() {
            return;
        }
        let head = chunk_head(current.info.id, current.chunks, &current.chunk);
        self.sink.put(&head);
        self.sink.put(&current.chunk);
        current.digest.update(&current.chunk);
        current.info.length += current.chunk.len() as u64;
        current.chunks = current
            .chunks
            .checked_add(1)
            .expect("a section has fewer than 2^32 chunks (1 PiB)");
        current.chunk.clear();
    }

    fn end_section(&mut self) {
        self.seal_chunk();
        if let Some(current) = self.current.take() {
            self.sections.push(SectionInfo {
                digest: current.digest.digest128().to_le_bytes(),
                ..current.info
            });
        }
    }

    /// Writes the section table and footer, syncs the file, and renames it to `fsimage_<txid>`.
    /// When this returns, the image is published and durable.
    ///
    /// # Errors
    /// Returns an error if the disk fails. If only the last step failed, the image may still have
    /// been published; see [`crate::list`].
    pub async fn finish(mut self) -> Result<ImageInfo, ImageError> {
        let info = self.write_footer().await?;
        self.sink.publish(&self.name).await?;
        Ok(info)
    }

    /// Like [`ImageWriter::finish`], but first reads the file back with [`Image::verify_paced`].
    /// If `stop` returns true before the image is published, this removes the file and returns
    /// `None`.
    ///
    /// # Errors
    /// See [`ImageWriter::finish`] and [`Image::verify`].
    pub async fn finish_verified(
        mut self,
        stop: &dyn Fn() -> bool,
        pace: impl AsyncFnMut(u64),
    ) -> Result<Option<ImageInfo>, ImageError> {
        let info = self.write_footer().await?;
        if !stop() {
            let id = self.namespace.namespace_id;
            let image = self.sink.reopen(self.txid, id).await?;
            image.verify_paced(pace).await?;
        }
        if stop() {
            self.sink.abort().await?;
            return Ok(None);
        }
        self.sink.publish(&self.name).await?;
        Ok(Some(info))
    }

    async fn write_footer(&mut self) -> Result<ImageInfo, ImageError> {
        self.end_section();
        let table = encode_table(&self.sections);
        let table_offset = self.sink.length();
        self.sink.put(&table);
        let padding = self.sink.length().next_multiple_of(ALIGN as u64) - self.sink.length();
        self.sink.put(&vec![
            0;
            usize::try_from(padding)
                .expect("the padding is shorter than a block")
        ]);
        self.sink.flush_all().await?;
        let footer = Footer {
            version: self.version,
            txid: self.txid,
            length: self.sink.length() + BLOCK_LEN as u64,
            table_offset,
            sections: self.sections.len(),
            table_crc: crc32c(&table),
            file_digest: self.sink.digest(),
            content_digest: content_digest(&self.sections),
        };
        self.sink.put(&footer.encode());
        self.sink.flush_all().await?;
        Ok(ImageInfo {
            namespace: self.namespace.clone(),
            version: self.version,
            txid: self.txid,
            length: footer.length,
            file_digest: footer.file_digest,
            content_digest: footer.content_digest,
            sections: self.sections.clone(),
        })
    }

    /// Aborts the image and removes the unfinished file.
    ///
    /// # Errors
    /// Returns an error if the disk fails. A leftover file is never read.
    pub async fn abort(self) -> Result<(), ImageError> {
        Ok(self.sink.abort().await?)
    }
}

const _: () = assert!(
    CHUNK_LEN.is_multiple_of(ALIGN) && CHUNK_HEAD_LEN < ALIGN,
    "a chunk must fit in the staging buffer"
);
