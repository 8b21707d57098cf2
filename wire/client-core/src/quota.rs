//! Sets and queries directory quotas.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{ContentSummary, QuotaChange, Request, Response};
use hadal_proto::storage::StorageType;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Changes a directory's quotas. Requires superuser privileges.
    ///
    /// `names` limits the number of files and directories, including the directory itself. `space`
    /// limits the number of bytes, counting every replica. A limit may be below the current usage.
    pub async fn set_quota(
        &self,
        path: &str,
        names: QuotaChange,
        space: QuotaChange,
    ) -> Result<(), ClientError> {
        let request = Request::SetQuota {
            path: path.into(),
            names,
            space,
        };
        call!(self, request, Response::Done => ())
    }

    /// Changes a directory's space quota for one storage type. Requires superuser privileges.
    pub async fn set_type_quota(
        &self,
        path: &str,
        storage_type: StorageType,
        space: QuotaChange,
    ) -> Result<(), ClientError> {
        let request = Request::SetTypeQuota {
            path: path.into(),
            storage_type,
            space,
        };
        call!(self, request, Response::Done => ())
    }

    /// Returns the quotas of the tree at `path`, and the usage that counts toward them.
    pub async fn quota_usage(&self, path: &str) -> Result<ContentSummary, ClientError> {
        let request = Request::GetQuotaUsage { path: path.into() };
        call!(self, request, Response::ContentSummary { summary } => summary)
    }
}
