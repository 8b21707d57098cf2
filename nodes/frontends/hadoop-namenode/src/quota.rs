//! The call that sets quotas.

use crate::answer::{CallResult, Failure};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{SetQuotaRequestProto, quota_change, quota_type_by_number};
use hadal_hadoop::exception;
use hadal_proto::client::{QuotaChange, Request};

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn set_quota(&self) -> CallResult {
        let request = quota_request(self.request()?)?;
        self.forward_unit(request).await
    }
}

fn quota_request(request: SetQuotaRequestProto) -> Result<Request, Failure> {
    let (sent_names, sent_space) = (request.namespace_quota, request.storagespace_quota);
    let (Some(names), Some(space)) = (quota_change(sent_names), quota_change(sent_space)) else {
        let message =
            format!("Illegal value for nsQuota or ssQuota : {sent_names} and {sent_space}");
        return Err(Failure::new(exception::ILLEGAL_ARGUMENT, message));
    };
    let path = request.path;
    match request.storage_type {
        None => Ok(Request::SetQuota { path, names, space }),
        Some(number) if names == QuotaChange::Keep => Ok(Request::SetTypeQuota {
            path,
            storage_type: quota_type_by_number(number)?,
            space,
        }),
        Some(_) => {
            let message = format!(
                "Failed to set quota by storage type because nsQuota value is illegal {sent_names}"
            );
            Err(Failure::new(exception::UNSUPPORTED_ACTION, message))
        }
    }
}
