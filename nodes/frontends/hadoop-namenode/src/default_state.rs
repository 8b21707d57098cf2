//! Calls for HDFS features that Hadal supports only in their default state.

use crate::answer::{CallResult, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::EmptyBatchProto;
use hadal_proto::client::Request;

/// Returns an empty page with no further pages after it.
pub(crate) fn empty_batch() -> CallResult {
    response(&EmptyBatchProto { has_more: false })
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn list_reencryption_status(&self) -> CallResult {
        self.forward(Request::CheckSuperuser { request: None })
            .await?;
        empty_batch()
    }
}
