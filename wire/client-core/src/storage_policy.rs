//! Storage policies, which determine the storage types that hold a file's replicas.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::storage::StoragePolicy;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Returns the policy that applies to a path: its own, its nearest ancestor's, or the default.
    pub async fn storage_policy(&self, path: &str) -> Result<StoragePolicy, ClientError> {
        match self
            .call(Request::GetStoragePolicy { path: path.into() })
            .await?
        {
            Response::FileInfo { status: Some(it) } => Ok(it.storage_policy.unwrap_or_default()),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets the policy of a file or directory. Existing blocks move in the background.
    pub async fn set_storage_policy(
        &self,
        path: &str,
        policy: StoragePolicy,
    ) -> Result<(), ClientError> {
        let request = Request::SetStoragePolicy {
            path: path.into(),
            policy: policy.hdfs_name().into(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Makes a file or directory inherit its parent's policy.
    pub async fn unset_storage_policy(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::UnsetStoragePolicy { path: path.into() }, Response::Done => ())
    }
}
