//! The calls for access keys.

use super::{Dfs, Operation};
use crate::dfs::{call, unexpected};
use crate::namenode::Origin;
use hadal_proto::access_key::{AccessKey, AccessKeyId, AccessKeyInfo, KeyRestrictions};
use hadal_proto::client::{CallerContext, ProxiedUser, Request, Response};
use hadal_proto::sharing::{Shortage, UserShares};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

impl Dfs {
    /// Returns a gateway's client for one request, which came from `address`. All requests with the
    /// same key share their call streams and leases.
    #[must_use]
    pub fn as_key_holder(&self, key: &AccessKeyInfo, address: IpAddr, request_id: &str) -> Self {
        let holder = ProxiedUser::with_access_key(key.id, &key.user, Ipv4Addr::UNSPECIFIED.into());
        let mut dfs = self.as_user(&holder);
        dfs.fs.origin = Some(Arc::new(Origin {
            // A rule for an IPv4 network must also match the clients of a dual-stack listener.
            address: address.to_canonical(),
            context: CallerContext::new(request_id.as_bytes(), &[]),
        }));
        dfs
    }

    /// See [`Request::CreateAccessKey`] and [`Request::CreateRestrictedKey`].
    pub fn create_access_key(
        &self,
        user: &str,
        comment: &str,
        restrictions: KeyRestrictions,
    ) -> Operation<'_, AccessKey> {
        let (user, comment) = (user.into(), comment.into());
        let request = if restrictions == KeyRestrictions::default() {
            Request::CreateAccessKey { user, comment }
        } else {
            Request::CreateRestrictedKey {
                user,
                comment,
                restrictions: Box::new(restrictions),
            }
        };
        Box::pin(async move { call!(self, request, Response::AccessKey { key } => *key) })
    }

    /// Lists the keys of `user`, or else of all users, sorted by user and then by creation time.
    pub fn access_keys<'a>(&'a self, user: Option<&'a str>) -> Operation<'a, Vec<AccessKeyInfo>> {
        Box::pin(async move {
            let (mut all, mut cursor) = (Vec::new(), Some(AccessKeyId::default()));
            while let Some(from) = cursor {
                let user = user.map(String::from);
                let request = Request::ListAccessKeys { user, from };
                let (keys, next) =
                    call!(self, request, Response::AccessKeys { keys, next } => (keys, next))?;
                all.extend(keys);
                cursor = next;
            }
            all.sort_by(|a, b| (&a.user, a.created_ms).cmp(&(&b.user, b.created_ms)));
            Ok(all)
        })
    }

    /// See [`Request::RevokeAccessKey`].
    pub fn revoke_access_key(&self, id: AccessKeyId) -> Operation<'_, ()> {
        Box::pin(async move { call!(self, Request::RevokeAccessKey { id }, Response::Done => ()) })
    }

    /// See [`Request::GatewayHeartbeat`].
    pub fn gateway_heartbeat(
        &self,
        port: u16,
        shares_digest: u64,
        shortages: Vec<Shortage>,
    ) -> Operation<'_, Option<UserShares>> {
        let request = Request::GatewayHeartbeat {
            port,
            shares_digest,
            shortages,
        };
        Box::pin(async move {
            match self.call(request).await? {
                Response::Shares { shares } => Ok(Some(shares)),
                Response::Done => Ok(None),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// See [`Request::LookUpAccessKey`].
    pub fn look_up_access_key(&self, id: AccessKeyId) -> Operation<'_, Option<AccessKey>> {
        Box::pin(async move {
            match self.call(Request::LookUpAccessKey { id }).await? {
                Response::AccessKey { key } => Ok(Some(*key)),
                Response::Done => Ok(None),
                other => Err(unexpected(&other)),
            }
        })
    }
}
