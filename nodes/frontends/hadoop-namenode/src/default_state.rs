//! Calls for HDFS features that Hadal supports only in their default state.

use crate::answer::{CallResult, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{EmptyBatchProto, TextProto};
use hadal_proto::client::Request;

/// Returns an empty page with no further pages after it.
pub(crate) fn empty_batch() -> CallResult {
    response(&EmptyBatchProto { has_more: false })
}

impl<E: Sockets> RpcCall<'_, E> {
    /// Returns a path's enclosing root. Files can be renamed between paths that share an enclosing
    /// root. Without encryption zones, that root is always `/`.
    pub(crate) async fn get_enclosing_root(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        self.forward(Request::GetEncryptionZone { path }).await?;
        response(&TextProto { value: "/".into() })
    }

    pub(crate) async fn list_encryption_zones(&self) -> CallResult {
        self.forward(Request::CheckSuperuser { request: None })
            .await?;
        empty_batch()
    }
}
