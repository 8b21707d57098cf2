//! Calls that inspect and end an import from HDFS. All of them require superuser privileges.

mod originals;

pub use originals::{FileAtRisk, Originals};

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::import::{ImportStatus, RollbackLoss};
use hadal_types::InodeId;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Returns the status of the import, or `None` if the cluster was not imported from HDFS.
    ///
    /// # Errors
    /// Fails with `AccessDenied` unless the caller is a superuser.
    pub async fn import_status(&self) -> Result<Option<ImportStatus>, ClientError> {
        call!(self, Request::GetImportStatus, Response::ImportStatus { status } => status)
    }

    /// Gives up the option of returning to HDFS. DataNodes then free the held space in the
    /// background. Calling this again has no effect.
    ///
    /// # Errors
    /// Fails in safe mode, during a rolling upgrade, or if the import was abandoned.
    pub async fn finalize_import(&self) -> Result<(), ClientError> {
        call!(self, Request::FinalizeImport, Response::Done => ())
    }

    /// Makes the namespace permanently read-only, so that the cluster can be returned to HDFS. This
    /// also works in safe mode. Calling it again has no effect.
    ///
    /// # Errors
    /// Fails during a rolling upgrade, or if the import was finalized.
    pub async fn abandon_import(&self) -> Result<(), ClientError> {
        call!(self, Request::AbandonImport, Response::Done => ())
    }

    /// Calls `visit` for each file and directory that returning to HDFS would affect, oldest first.
    ///
    /// The namespace does not record when permissions and other attributes changed, or the names of
    /// deleted files. For those, read [`Self::events_until`] from the import's `hdfs_txid`, which
    /// works until the journal is purged.
    ///
    /// # Errors
    /// Fails if the cluster was not imported from HDFS.
    pub async fn for_each_rollback_loss(
        &self,
        mut visit: impl FnMut(RollbackLoss),
    ) -> Result<(), ClientError> {
        let mut cursor = Some(InodeId::default());
        while let Some(from) = cursor {
            let request = Request::ListRollbackLosses { from };
            let (losses, next) =
                call!(self, request, Response::RollbackLosses { losses, next } => (losses, next))?;
            losses.into_iter().for_each(&mut visit);
            cursor = next;
        }
        Ok(())
    }
}
