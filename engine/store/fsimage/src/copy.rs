//! Receives an image from another NameNode.

use crate::directory::{image_name, recv_name};
use crate::writer::Sink;
use crate::{Digest, ImageError, ImageInfo};
use bytes::Bytes;
use hadal_env::{ALIGN, Disk};
use hadal_types::TxId;
use std::path::Path;

/// Receives an image file that the sending NameNode reads with [`crate::Image::read_raw`].
///
/// An interrupted transfer can resume at [`ImageCopy::offset`], as long as the `ImageCopy` has not
/// been dropped.
pub struct ImageCopy<D: Disk> {
    sink: Sink<D>,
    txid: TxId,
}

impl<D: Disk> ImageCopy<D> {
    /// Starts receiving image `txid` into `directory`, which must exist.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn create(disk: &D, directory: &Path, txid: TxId) -> Result<Self, ImageError> {
        let sink = Sink::create(disk, directory.join(recv_name(txid))).await?;
        Ok(Self { sink, txid })
    }

    /// The number of bytes received so far, which is the offset at which to resume the transfer.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.sink.length()
    }

    /// Appends the next bytes of the file.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), ImageError> {
        self.sink.put(&bytes);
        self.sink.flush_full_blocks(0).await?;
        Ok(())
    }

    /// Syncs the file, reads it back to verify it, and publishes it. The image must have the
    /// expected namespace and txid, and the digest that the sender announced.
    ///
    /// # Errors
    /// Returns [`ImageError::OtherImage`] or any error from [`crate::Image::open`] or
    /// [`crate::Image::verify`]. In that case, the file is removed and nothing is published.
    pub async fn finish(
        self,
        namespace_id: u64,
        file_digest: Digest,
    ) -> Result<ImageInfo, ImageError> {
        self.finish_paced(namespace_id, file_digest, async |_| {})
            .await
    }

    /// Like [`ImageCopy::finish`], but reads the file back with [`crate::Image::verify_paced`].
    ///
    /// # Errors
    /// See [`ImageCopy::finish`].
    pub async fn finish_paced(
        mut self,
        namespace_id: u64,
        file_digest: Digest,
        pace: impl AsyncFnMut(u64),
    ) -> Result<ImageInfo, ImageError> {
        match self.check(namespace_id, file_digest, pace).await {
            Ok(info) => {
                self.sink.publish(&image_name(self.txid)).await?;
                Ok(info)
            }
            Err(error) => {
                // Ignore a failure here, because the caller needs the original error. A leftover
                // file is never read, and `retain` removes it later.
                let _ = self.sink.abort().await;
                Err(error)
            }
        }
    }

    async fn check(
        &mut self,
        namespace_id: u64,
        file_digest: Digest,
        pace: impl AsyncFnMut(u64),
    ) -> Result<ImageInfo, ImageError> {
        if !self.sink.length().is_multiple_of(ALIGN as u64) {
            return Err(ImageError::Damaged {
                txid: self.txid,
                what: "length",
                offset: self.sink.length(),
            });
        }
        self.sink.flush_all().await?;
        let image = self.sink.reopen(self.txid, namespace_id).await?;
        image.verify_paced(pace).await?;
        if image.info().file_digest != file_digest {
            return Err(ImageError::OtherImage { txid: self.txid });
        }
        Ok(image.info().clone())
    }

    /// Aborts the transfer and removes the partial file.
    ///
    /// # Errors
    /// Returns an error if the disk fails. A leftover file is never read.
    pub async fn abort(self) -> Result<(), ImageError> {
        Ok(self.sink.abort().await?)
    }
}
