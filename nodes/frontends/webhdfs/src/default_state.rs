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
        // `body` is the response to send if the NameNode accepts the request, or `None` for an
        // empty response.
        let (request, body) = match operation {
            Feature::GetAllStoragePolicy => {
                let all =
                    json!({"BlockStoragePolicy": StoragePolicy::ALL.map(json::storage_policy)});
                return reply(json!({"BlockStoragePolicies": all}));
            }
            // Return no token, as HDFS does when Kerberos is off.
            Feature::GetDelegationToken => return reply(json!({"Token": null})),
            Feature::GetStoragePolicy => {
                let policy = json::storage_policy(self.dfs.storage_policy(&path).await?);
                return reply(json!({"BlockStoragePolicy": policy}));
            }
            Feature::SetStoragePolicy => {
                let policy = self.parameters.text("storagepolicy").ok_or_else(|| {
                    RemoteException::new(ILLEGAL_ARGUMENT, "Storage policy name is empty.")
                })?;
                let policy = policy.to_owned();
                (Request::SetStoragePolicy { path, policy }, None)
            }
            Feature::UnsetStoragePolicy => (Request::UnsetStoragePolicy { path }, None),
            Feature::SatisfyStoragePolicy => (Request::SatisfyStoragePolicy { path }, None),
            Feature::GetEcPolicy => (Request::GetErasureCodingPolicy { path }, Some(Value::Null)),
            Feature::SetEcPolicy => {
                let policy = self.parameters.required("ecpolicy")?.to_owned();
                (Request::SetErasureCodingPolicy { path, policy }, None)
            }
            Feature::UnsetEcPolicy => (Request::UnsetErasureCodingPolicy { path }, None),
        };
        self.dfs.call(request).await?;
        body.map_or_else(empty_response, reply)
    }
}
