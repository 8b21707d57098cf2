//! Operations on storage policies.

use crate::json::{self, Reply};
use crate::namespace::{PathRequest, empty_response};
use crate::operation::PolicyOperation;
use hadal_http::exception::{ILLEGAL_ARGUMENT, RemoteException};
use hadal_proto::client::Request;
use hadal_proto::storage::StoragePolicy;
use serde_json::json;

impl PathRequest<'_> {
    pub(crate) async fn storage_policy(&self, operation: PolicyOperation) -> Reply {
        let path = self.path.to_owned();
        match operation {
            PolicyOperation::GetAll => {
                let all =
                    json!({"BlockStoragePolicy": StoragePolicy::ALL.map(json::storage_policy)});
                return json::reply(&json!({"BlockStoragePolicies": all}));
            }
            PolicyOperation::Get => {
                let policy = json::storage_policy(self.dfs.core().storage_policy(&path).await?);
                return json::reply(&json!({"BlockStoragePolicy": policy}));
            }
            PolicyOperation::Set => {
                let policy = self.parameters.text("storagepolicy").ok_or_else(|| {
                    RemoteException::new(ILLEGAL_ARGUMENT, "Storage policy name is empty.")
                })?;
                self.dfs.set_storage_policy(&path, Some(policy)).await?;
            }
            PolicyOperation::Unset => self.dfs.set_storage_policy(&path, None).await?,
            PolicyOperation::Satisfy => {
                let request = Request::SatisfyStoragePolicy { path };
                self.dfs.core().call(request).await?;
            }
        }
        empty_response()
    }
}
