//! Operations that set quotas.

use crate::json::Reply;
use crate::namespace::{PathRequest, empty_response};
use hadal_client_core::ClientError;
use hadal_hadoop::client::{quota_change, quota_type_by_name};
use hadal_http::exception::RemoteException;
use hadal_proto::client::{QuotaChange, Request};

impl PathRequest<'_> {
    pub(crate) async fn set_quota(&self) -> Reply {
        let request = Request::SetQuota {
            path: self.path.into(),
            names: self.quota("namespacequota")?,
            space: self.quota("storagespacequota")?,
        };
        self.dfs.core().call(request).await?;
        empty_response()
    }

    pub(crate) async fn set_type_quota(&self) -> Reply {
        let name = self.parameters.required("storagetype")?;
        let request = Request::SetTypeQuota {
            path: self.path.into(),
            storage_type: quota_type_by_name(name).map_err(ClientError::Fault)?,
            space: self.quota("storagespacequota")?,
        };
        self.dfs.core().call(request).await?;
        empty_response()
    }

    fn quota(&self, name: &str) -> Result<QuotaChange, RemoteException> {
        let Some(text) = self.parameters.text(name) else {
            return Ok(QuotaChange::Keep);
        };
        let change = text.parse().ok().and_then(quota_change);
        change.ok_or_else(|| {
            RemoteException::parameter(name, format!("\"{text}\" is not a valid quota"))
        })
    }
}
