//! HaProtocol: the calls that NameNodes and operators use to check a NameNode's health and to hand
//! over the active role.

use crate::protocol::{Protocol, ProtocolId};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use hadal_types::{Epoch, HaState, TxId};

/// The protocol between NameNodes.
pub struct HaProtocol;

impl Protocol for HaProtocol {
    const ID: ProtocolId = ProtocolId::Ha;
    type Request = Request;
    type Response = Response;
}

wire_enum! {
    /// A request to a NameNode from a peer or an operator.
    #[derive(Hash)]
    pub enum Request {
        /// Queries the NameNode's health and readiness. Returns [`Response::Health`] in any state.
        0 => GetHealth,
        /// Tells the receiver to stand for election now, regardless of `ha.automatic`, because the
        /// caller (`from`) has released the lease and reserved it for the receiver. Returns `Done`
        /// once the receiver is a candidate. Use [`Request::GetHealth`] to find out when it is
        /// active. A NameNode that is not ready rejects the request and gives the reason.
        1 => Stand { from: String },
        /// Hands over the active role to NameNode `to`. Returns `Done` once `to` is active.
        2 => Yield { to: String, force_active: bool },
    }
}

wire_enum! {
    /// A successful response. Rejections are sent as faults.
    #[derive(Hash)]
    pub enum Response {
        /// The request succeeded and has no result.
        0 => Done,
        /// Response to `GetHealth`.
        1 => Health { health: Health },
    }
}

wire_struct! {
    /// A NameNode's state and health.
    #[derive(Default, Hash)]
    pub struct Health {
        /// The NameNode's current role.
        pub state: HaState,
        /// Whether the NameNode's latest self-checks passed, meaning that it is able to serve.
        pub healthy: bool,
        /// The reason the NameNode is unhealthy. Empty if it is healthy.
        pub reason: String,
        /// Whether the NameNode could accept a handover now: it has loaded its image, is not in
        /// safe mode, and has a full report from every storage on the live DataNodes. These
        /// conditions apply only to handovers, not to the election that follows a crash of the
        /// active NameNode.
        pub ready: bool,
        /// The reason the NameNode is not ready. Empty if it is ready.
        pub not_ready: String,
        /// The last edit applied.
        pub applied: TxId,
        /// The last edit known to be committed.
        pub committed: TxId,
        /// How long the NameNode has had committed edits waiting to be applied, in milliseconds.
        /// Zero if it is caught up.
        pub lag_ms: u64,
        /// The epoch in which the NameNode is serving, or the epoch of the writer that it is
        /// following.
        pub epoch: Epoch,
        /// The number of DataNodes that the NameNode considers live and not stale.
        pub datanodes: u64,
        /// The bytes that the NameNode's memory limit leaves for the namespace.
        @since(8, None) pub namespace_share: Option<u64>,
        /// Set if the process is so short of memory that the namespace can have only this much.
        @since(8, None) pub namespace_ceiling: Option<u64>,
    }
}
