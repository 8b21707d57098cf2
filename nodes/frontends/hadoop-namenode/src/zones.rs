//! Calls for encryption zones.

use crate::answer::{CallResult, Failure, parts, response};
use crate::default_state::empty_batch;
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    CreateEncryptionZoneRequestProto, GetEzForPathResponseProto, ListEncryptionZonesResponseProto,
    NumberProto, TextProto,
};
use hadal_proto::client::{Request, Response};
use hadal_proto::encryption::EncryptionZone;
use hadal_types::InodeId;

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn create_encryption_zone(&self) -> CallResult {
        let args: CreateEncryptionZoneRequestProto = self.request()?;
        let request = Request::CreateEncryptionZone {
            path: args.src,
            key_name: args.key_name.unwrap_or_default(),
        };
        self.forward_unit(request).await
    }

    async fn zone_of_path(&self) -> Result<Option<EncryptionZone>, Failure> {
        let TextProto { value: path } = self.request()?;
        Ok(
            match self.forward(Request::GetEncryptionZone { path }).await? {
                Response::Done => None,
                found => parts!(found, Response::EncryptionZone { zone } => Some(zone)),
            },
        )
    }

    pub(crate) async fn get_encryption_zone(&self) -> CallResult {
        let zone = self.zone_of_path().await?.map(Into::into);
        response(&GetEzForPathResponseProto { zone })
    }

    /// Returns a path's enclosing root. Files can be renamed between paths that share one.
    pub(crate) async fn get_enclosing_root(&self) -> CallResult {
        let zone = self.zone_of_path().await?;
        let value = zone.map_or_else(|| "/".into(), |zone| zone.path);
        response(&TextProto { value })
    }

    pub(crate) async fn list_encryption_zones(&self) -> CallResult {
        let NumberProto { value } = self.request()?;
        // The ID is signed, and some clients start at -1.
        let mut after = InodeId(value.cast_signed().max(0).cast_unsigned());
        loop {
            let page = self.forward(Request::ListEncryptionZones { after }).await?;
            match parts!(page, Response::EncryptionZones { zones, next } => (zones, next)) {
                // Java stops at the first empty page.
                (zones, Some(next)) if zones.is_empty() => after = next,
                (zones, next) => {
                    return response(&ListEncryptionZonesResponseProto {
                        zones: zones.into_iter().map(Into::into).collect(),
                        has_more: next.is_some(),
                    });
                }
            }
        }
    }

    pub(crate) async fn list_reencryption_status(&self) -> CallResult {
        self.forward(Request::CheckSuperuser { request: None })
            .await?;
        empty_batch()
    }
}
