//! Keeps a staged file's operations alive when their futures are dropped.

use crate::error::Result;
use crate::polled::Polled;
use bytes::Bytes;
use hadal_client_core::{EcPolicy, Staged};
use hadal_proto::object::Digests;
use hadal_proto::staging::{Overrides, Receipt};

/// What a [`StagedWriter`](crate::StagedWriter) or a [`PartWriter`](crate::PartWriter) writes to.
pub(crate) struct StagedStream {
    /// The file, and the receipt of a publish that has not been returned yet.
    file: Polled<(Staged, Option<Receipt>)>,
    /// The position once the operation in progress has finished.
    pending_position: u64,
    // Copies, because the file is out of reach during an operation.
    pub(crate) ec_policy: Option<EcPolicy>,
    pub(crate) temporary_path: Option<String>,
}

impl StagedStream {
    pub(crate) fn new(file: Staged) -> Self {
        Self {
            pending_position: 0,
            ec_policy: file.ec_policy(),
            temporary_path: file.temporary_path().map(Into::into),
            file: Polled::new((file, None)),
        }
    }

    pub(crate) fn position(&self) -> u64 {
        let idle = self.file.get();
        idle.map_or(self.pending_position, |(file, _)| file.position())
    }

    /// Finishes the operation in progress, if any, and returns the file.
    pub(crate) async fn idle(&mut self) -> Result<&mut Staged> {
        let (file, _) = self.file.finish().await?;
        self.pending_position = file.position();
        Ok(file)
    }

    pub(crate) async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        self.idle().await?;
        self.pending_position += data.len() as u64;
        self.file.run(|it| it.0.write_bytes(data)).await.map(drop)
    }

    pub(crate) async fn finish(&mut self) -> Result<()> {
        self.idle().await?;
        self.file.run(|it| it.0.finish()).await.map(drop)
    }

    pub(crate) async fn publish(
        &mut self,
        digests: Option<Digests>,
        overrides: Overrides,
    ) -> Result<Receipt> {
        self.idle().await?;
        if let Some(receipt) = self.file.idle().1.take() {
            return Ok(receipt);
        }
        let published = self.file.run(|(file, receipt)| {
            Box::pin(async move {
                *receipt = Some(file.publish(digests, overrides).await?);
                Ok(())
            })
        });
        let (_, receipt) = published.await?;
        Ok(receipt.take().expect("the publish has succeeded"))
    }

    pub(crate) async fn discard(&mut self) -> Result<()> {
        let (file, _) = self.file.interrupt().await;
        Ok(file.discard().await?)
    }
}
