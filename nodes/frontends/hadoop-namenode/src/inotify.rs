//! The calls behind Hadoop's `DFSInotifyEventInputStream`.

use crate::answer::{CallResult, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{GetEditsFromTxidResponseProto, NumberProto};
use hadal_proto::client::{Request, Response};
use hadal_types::TxId;

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_current_edit_log_txid(&self) -> CallResult {
        let answer = self.forward(Request::GetCurrentTxid).await?;
        let value = parts!(answer, Response::CurrentTxid { txid } => txid.0);
        response(&NumberProto { value })
    }

    pub(crate) async fn get_edits_from_txid(&self) -> CallResult {
        let NumberProto { value } = self.request()?;
        // The txid is signed, and a negative one lies before the start of the journal.
        let from = TxId((value as i64).max(0).unsigned_abs());
        let answer = self.forward(Request::GetEvents { from }).await?;
        let page = parts!(answer, Response::Events { page } => page);
        response(&GetEditsFromTxidResponseProto::new(from, page)?)
    }
}
