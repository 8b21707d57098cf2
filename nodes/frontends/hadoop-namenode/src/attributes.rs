//! Calls for a path's ACL, extended attributes, quotas and storage policy.

use crate::answer::{CallResult, Failure, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    AclRequestProto, AclStatusProto, GetAclStatusResponseProto, GetStoragePoliciesResponseProto,
    GetStoragePolicyResponseProto, GetXAttrsRequestProto, SetPolicyRequestProto,
    SetQuotaRequestProto, TextProto, XAttrProto, XAttrRequestProto, XAttrsResponseProto,
    quota_change, quota_type_by_number,
};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::{BlockStoragePolicyProto, FsPermissionProto};
use hadal_proto::client::{AclEntry, QuotaChange, Request, Response};
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_proto::storage::StoragePolicy;

pub(crate) fn storage_policies() -> CallResult {
    let policies = StoragePolicy::ALL.map(BlockStoragePolicyProto::from).into();
    response(&GetStoragePoliciesResponseProto { policies })
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_acl_status(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        let answer = self.forward(Request::GetAclStatus { path }).await?;
        let (status, entries) =
            parts!(answer, Response::Acl { status, entries } => (*status, entries));
        let result = AclStatusProto {
            owner: status.owner,
            group: status.group,
            sticky: status.permission & 0o1000 != 0,
            entries: entries.into_iter().map(Into::into).collect(),
            // `.snapshot` has no inode, so HDFS reports no mode for it.
            permission: (status.name != SNAPSHOT_DIR).then_some(FsPermissionProto {
                perm: status.permission.into(),
            }),
        };
        response(&GetAclStatusResponseProto { result })
    }

    /// Handles a call that takes a path and a list of ACL entries.
    pub(crate) async fn on_acl(&self, request: fn(String, Vec<AclEntry>) -> Request) -> CallResult {
        let AclRequestProto { src, acl_spec } = self.request()?;
        let entries = acl_spec.into_iter().map(AclEntry::try_from);
        self.forward_unit(request(src, entries.collect::<Result<_, _>>()?))
            .await
    }

    pub(crate) async fn get_xattrs(&self) -> CallResult {
        let GetXAttrsRequestProto { src, x_attrs } = self.request()?;
        let names = x_attrs.iter().map(XAttrProto::prefixed_name).collect();
        self.forward_xattrs(Request::GetXAttrs { path: src, names })
            .await
    }

    pub(crate) async fn list_xattrs(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        self.forward_xattrs(Request::ListXAttrs { path }).await
    }

    pub(crate) async fn set_xattr(&self) -> CallResult {
        let XAttrRequestProto { src, x_attr, flag } = self.request()?;
        let flag = flag.unwrap_or_default();
        self.forward_unit(Request::SetXAttr {
            path: src,
            xattr: x_attr.into(),
            create: flag & XAttrRequestProto::CREATE != 0,
            replace: flag & XAttrRequestProto::REPLACE != 0,
        })
        .await
    }

    pub(crate) async fn remove_xattr(&self) -> CallResult {
        let XAttrRequestProto { src, x_attr, .. } = self.request()?;
        let name = x_attr.prefixed_name();
        self.forward_unit(Request::RemoveXAttr { path: src, name })
            .await
    }

    /// Sends a request whose response is a list of extended attributes.
    async fn forward_xattrs(&self, request: Request) -> CallResult {
        let answer = self.forward(request).await?;
        let xattrs = parts!(answer, Response::XAttrs { xattrs } => xattrs);
        let x_attrs = xattrs.into_iter().map(XAttrProto::try_from);
        let x_attrs = x_attrs.collect::<Result<_, _>>()?;
        response(&XAttrsResponseProto { x_attrs })
    }

    pub(crate) async fn set_quota(&self) -> CallResult {
        let request = quota_request(self.request()?)?;
        self.forward_unit(request).await
    }

    pub(crate) async fn get_storage_policy(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        let answer = self.forward(Request::GetStoragePolicy { path }).await?;
        let status = parts!(answer, Response::FileInfo { status: Some(status) } => status);
        let storage_policy = status.storage_policy.unwrap_or_default().into();
        response(&GetStoragePolicyResponseProto { storage_policy })
    }

    pub(crate) async fn set_storage_policy(&self) -> CallResult {
        let SetPolicyRequestProto { src, policy_name } = self.request()?;
        self.forward_unit(Request::SetStoragePolicy {
            path: src,
            policy: policy_name.unwrap_or_default(),
        })
        .await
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
