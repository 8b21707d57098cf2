//! The list of protocols, and the roles that may call each one.

use crate::codec::Wire;
use crate::frame::CALL_FRAME_CAP;
use hadal_types::Role;

/// A protocol's number on the wire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum ProtocolId {
    /// From clients to NameNodes. Nodes also use it on behalf of users who connected through
    /// another protocol.
    Client = 1,
    /// From DataNodes to NameNodes.
    Datanode = 2,
    /// From NameNodes and peer JournalNodes to JournalNodes. Operators use it for `hadal init`.
    Qjournal = 3,
    /// From clients, DataNodes and NameNodes to DataNodes. Covers the control calls that are used
    /// alongside block streams.
    Transfer = 4,
    /// From operators to any node.
    Admin = 5,
    /// From NameNodes to JournalNodes, for the active lease. Other callers may ask which NameNode
    /// is active.
    Election = 6,
    /// Between NameNodes, for health checks and handovers.
    Ha = 7,
    /// Image transfers between NameNodes, or from a NameNode to an operator.
    Image = 8,
}

impl ProtocolId {
    /// All protocols.
    pub const ALL: [Self; 8] = [
        Self::Client,
        Self::Datanode,
        Self::Qjournal,
        Self::Transfer,
        Self::Admin,
        Self::Election,
        Self::Ha,
        Self::Image,
    ];

    /// Looks up a protocol by its number.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|id| *id as u8 == number)
    }

    /// Returns whether a role may open a stream for this protocol. Individual calls may be
    /// restricted further.
    #[must_use]
    pub fn allows(self, caller: Role) -> bool {
        match self {
            Self::Client => caller != Role::Journalnode,
            Self::Datanode => caller == Role::Datanode,
            Self::Qjournal => matches!(caller, Role::Namenode | Role::Journalnode | Role::Admin),
            Self::Transfer => caller != Role::Journalnode,
            // See `admin::Request::authorize`.
            Self::Admin => !matches!(caller, Role::Client | Role::Gateway),
            Self::Election => !matches!(caller, Role::Journalnode | Role::Gateway),
            Self::Ha => matches!(caller, Role::Namenode | Role::Admin),
            Self::Image => matches!(caller, Role::Namenode | Role::Admin),
        }
    }
}

/// The message types of a call protocol. Messages are encoded in the connection's version.
pub trait Protocol: 'static {
    /// The protocol's number on the wire.
    const ID: ProtocolId;
    /// The maximum request size, in bytes. Protocols that are open to users set a low limit to
    /// bound memory use, because the receiver buffers each request until it is complete, and one
    /// user can have many requests in flight.
    const REQUEST_CAP: usize = CALL_FRAME_CAP;
    /// The maximum response size, in bytes.
    const RESPONSE_CAP: usize = CALL_FRAME_CAP;
    /// The request type.
    type Request: Wire;
    /// The response type for successful calls. Errors are sent as [`crate::Fault`]s.
    type Response: Wire;
}
