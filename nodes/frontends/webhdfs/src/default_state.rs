//! Operations for HDFS features that Hadal supports only in their default state.

use crate::exception::{ILLEGAL_ARGUMENT, RemoteException};
use crate::json;
use crate::namespace::{PathRequest, empty_response};
use crate::operation::Feature;
use axum::response::{IntoResponse, Response as HttpResponse};
use hadal_proto::client::Request;
use hadal_proto::storage::StoragePolicy;
use serde_json::{Value, json};

impl PathRequest<'_> {
    pub(crate) async fn feature(
        &self,
        operation: Feature,
    ) -> Result<HttpResponse, RemoteException> {
        let path = self.path.to_owned();
        let reply = |value: Value| Ok(json::reply(&value).into_response());
        let request = match operation {
            Feature::GetAllStoragePolicy => {
                let all =
                    json!({"BlockStoragePolicy": StoragePolicy::ALL.map(json::storage_policy)});
                return reply(json!({"BlockStoragePolicies": all}));
            }
            Feature::GetStoragePolicy => {
                let policy = json::storage_policy(self.dfs.storage_policy(&path).await?);
                return reply(json!({"BlockStoragePolicy": policy}));
            }
            Feature::SetStoragePolicy => {
                let policy = self.parameters.text("storagepolicy").ok_or_else(|| {
                    RemoteException::new(ILLEGAL_ARGUMENT, "Storage policy name is empty.")
                })?;
                let policy = policy.to_owned();
                Request::SetStoragePolicy { path, policy }
            }
            Feature::UnsetStoragePolicy => Request::UnsetStoragePolicy { path },
            Feature::SatisfyStoragePolicy => Request::SatisfyStoragePolicy { path },
        };
        self.dfs.call(request).await?;
        empty_response()
    }
}
