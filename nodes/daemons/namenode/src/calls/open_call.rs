//! An outstanding client call.

use super::log::{CallNotes, ClientPeer};
use hadal_admission::Service;
use hadal_env::Clock;
use hadal_proto::Fault;
use hadal_proto::client::{ClientCall, ClientProtocol, Reply, Request};
use hadal_quic::Responder;
use hadal_types::BlockId;

/// A client call that has not been answered yet. It is always boxed, because it is moved often.
pub(crate) struct OpenCall {
    pub(crate) responder: Responder<ClientProtocol>,
    pub(crate) notes: CallNotes,
    /// The service whose ACL applies, if any.
    pub(crate) service: Option<Service>,
    /// Whether the call arrived over Hadoop RPC.
    pub(crate) is_hadoop_rpc: bool,
    /// The ID of the block for which the call requests a new generation stamp or an additional
    /// DataNode. Zero for all other calls.
    pub(crate) block: BlockId,
}

impl OpenCall {
    /// Opens a call that arrived from `peer`. Rejects it and returns `None` if the peer may not act
    /// for the user it names, or if the peer is a node and names no user.
    pub(crate) fn new(
        clock: &impl Clock,
        peer: &ClientPeer,
        call: &ClientCall,
        responder: Responder<ClientProtocol>,
    ) -> Option<Box<Self>> {
        let notes = match CallNotes::new(clock, peer, call) {
            Ok(notes) => notes,
            Err(fault) => {
                responder.answer(Err(fault));
                return None;
            }
        };
        Some(Box::new(Self {
            responder,
            notes,
            service: Service::of_call(&call.request),
            is_hadoop_rpc: false,
            block: match &call.request {
                Request::UpdateBlockForPipeline { block, .. }
                | Request::GetAdditionalDatanode { block, .. } => block.id,
                _ => BlockId::default(),
            },
        }))
    }

    /// Returns the user making the call.
    pub(crate) fn user(&self) -> &str {
        self.notes.user()
    }

    /// Responds to a call without logging it. Used when this NameNode is rejecting calls from all
    /// callers.
    pub(crate) fn answer(self: Box<Self>, outcome: Result<Reply, Fault>) {
        self.responder.answer(outcome);
    }
}
