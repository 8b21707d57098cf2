//! A client's call that is not answered yet.

use super::log::{CallNotes, ClientPeer};
use hadal_env::Clock;
use hadal_proto::Fault;
use hadal_proto::client::{ClientCall, ClientProtocol, Reply, Request};
use hadal_quic::Responder;
use hadal_types::BlockId;

/// A client's call that is not answered yet. It changes hands often, and is always boxed for that.
pub(crate) struct OpenCall {
    pub(crate) responder: Responder<ClientProtocol>,
    pub(crate) notes: CallNotes,
    /// The block of a call for a new generation stamp or another DataNode; zero for all others.
    pub(crate) block: BlockId,
}

impl OpenCall {
    /// A call that arrived from this peer. `None` if it was refused: the peer may not speak for the user it names, or is none.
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
            block: match &call.request {
                Request::UpdateBlockForPipeline { block, .. }
                | Request::GetAdditionalDatanode { block, .. } => block.id,
                _ => BlockId::default(),
            },
        }))
    }

    /// The user who makes the call.
    pub(crate) fn user(&self) -> &str {
        self.notes.user()
    }

    /// Answers a call that this NameNode takes from nobody now. The logs do not show it.
    pub(crate) fn answer(self: Box<Self>, outcome: Result<Reply, Fault>) {
        self.responder.answer(outcome);
    }
}
