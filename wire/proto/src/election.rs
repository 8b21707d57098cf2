//! ElectionProtocol, in which a majority of JournalNodes decides which NameNode may be active.
//!
//! A NameNode requests the **active lease** from every JournalNode. Once a majority has granted it,
//! the NameNode may claim the journal, that is, become its writer under a new epoch. The NameNode
//! starts serving when the claim succeeds. A NameNode can request the lease only for itself,
//! because it is identified by its certificate rather than by a field in the message. Callers that
//! are not NameNodes may only ask which NameNode is active.
//!
//! JournalNodes keep leases only in memory. After startup, a JournalNode therefore grants nothing
//! for one TTL, because it may have granted a lease that it no longer remembers.

use crate::protocol::{Protocol, ProtocolId};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_types::Epoch;

/// The protocol that JournalNodes serve for electing the active NameNode.
pub struct ElectionProtocol;

impl Protocol for ElectionProtocol {
    const ID: ProtocolId = ProtocolId::Election;
    const REQUEST_CAP: usize = 4 << 10;
    type Request = Request;
    type Response = Response;
}

wire_struct! {
    /// A call and the namespace it applies to. [`Call::Ask`] accepts any namespace ID, since
    /// clients do not know the ID.
    #[derive(Hash)]
    pub struct Request {
        /// The value of `NamespaceInfo::namespace_id`.
        pub namespace_id: u64,
        /// The operation and its arguments.
        pub call: Call,
    }
}

wire_enum! {
    /// An election call. Only NameNodes may send calls other than [`Call::Ask`]. A message takes
    /// effect only if its (term, seq) pair is higher than in all earlier messages from the same
    /// caller, so duplicated and delayed messages are harmless.
    #[derive(Hash)]
    pub enum Call {
        /// Acquires or renews the lease. Returns [`Response::Granted`] or [`Response::Refused`].
        0 => Lease { lease: LeaseRequest },
        /// Releases the caller's grant on this JournalNode, whether or not the caller won a
        /// majority. Returns [`Response::View`].
        1 => Release { term: u64, seq: u64 },
        /// Like `Release`, but for a handover: for one TTL, only NameNode `to` can acquire the
        /// lease. Nothing is reserved unless the caller currently holds the lease on this
        /// JournalNode. Returns [`Response::View`].
        2 => Reserve { term: u64, seq: u64, to: String },
        /// Asks which NameNode is active. Returns [`Response::View`] in any state. Clients,
        /// DataNodes and operators may also send this.
        3 => Ask,
        /// Opens a new connection to each of the caller's client ports and, if one does not answer,
        /// to those of the other NameNodes. Returns [`Response::Probed`], which can take seconds.
        @since(7) 4 => Probe,
    }
}

wire_struct! {
    /// A NameNode's request to acquire or renew the lease.
    #[derive(Copy, Hash)]
    pub struct LeaseRequest {
        /// The attempt number, which increases with each attempt by this NameNode, even across
        /// restarts. An expired lease is never resumed, because another NameNode may have been
        /// active in the meantime. The lease must be requested again with a higher term.
        pub term: u64,
        /// The sequence number, which increases with each message within a term.
        pub seq: u64,
        /// The lease duration in the caller's configuration, in milliseconds. A JournalNode
        /// configured with a shorter duration rejects the request with a fault. Otherwise, the
        /// JournalNode would expire the lease early, and could grant it to another NameNode while
        /// the caller still relied on it.
        pub ttl_ms: u32,
        /// The epoch that the caller is proposing or writing in, or 0 before its first claim
        /// message. A JournalNode rejects a renewal if it has promised a higher epoch, since that
        /// means there is a newer claim to the journal.
        pub epoch: Epoch,
        /// The last epoch in which this process served, or 0 if it has never served. If this equals
        /// the JournalNode's promised epoch, the caller is the owner of the last epoch. After an
        /// outage, that owner gets priority for the lease, so that the outage does not cause a
        /// failover.
        pub last_epoch: Epoch,
        /// Whether the caller is serving, meaning that it has claimed the journal and applied all
        /// of its edits.
        pub serving: bool,
        /// What to send if this grant expires before it is renewed or released.
        @since(9, None) pub notice: Option<Notice>,
    }
}

wire_struct! {
    /// A UDP datagram that tells a NameNode that one of its grants has expired, in case its own
    /// clock has stopped. It needs no connection, because none survives a long pause.
    #[derive(Copy, Hash)]
    pub struct Notice {
        /// The NameNode's QUIC port. In a [`LeaseRequest`], an unspecified IP address stands for the
        /// one that the request came from.
        pub address: SocketAddr,
        /// The whole datagram, in big-endian order. It is a secret until the grant has expired.
        pub payload: u128,
    }
}

wire_struct! {
    /// The notice for the last grant to another NameNode.
    #[derive(Hash)]
    pub struct PeerNotice {
        /// That NameNode's node ID.
        pub namenode: String,
        /// What its successor must send.
        pub notice: Notice,
    }
}

wire_enum! {
    /// The response to an election call.
    #[derive(Hash)]
    pub enum Response {
        /// The caller holds the lease for one TTL from now, as measured by the JournalNode's clock.
        /// To be safe, the caller assumes a shorter duration and measures it from when it sent the
        /// request.
        0 => Granted { view: ActiveView },
        /// The lease was not granted.
        1 => Refused { refusal: Refusal, view: ActiveView },
        /// Response to `Release`, `Reserve` and `Ask`.
        2 => View { view: ActiveView },
        /// Response to `Probe`.
        @since(7) 3 => Probed { probes: Vec<Probe> },
    }
}

wire_enum! {
    /// A port on which a NameNode serves clients.
    #[derive(Copy, PartialOrd, Ord, Hash)]
    pub enum Port {
        /// The UDP port that all network shards share.
        0 => Quic,
        /// The TCP port for `hdfs://`.
        1 => HadoopRpc,
        /// The TCP port for WebHDFS and the web UI, with or without TLS.
        2 => Http,
    }
}

wire_struct! {
    /// The outcome of a new connection from a JournalNode to a NameNode.
    #[derive(Hash)]
    pub struct Probe {
        /// The NameNode's node ID.
        pub namenode: String,
        /// The port that was tried.
        pub port: Port,
        /// Whether the NameNode answered, even if only to say that it is at capacity.
        pub answered: bool,
    }
}

wire_enum! {
    /// The reason a lease was not granted.
    #[derive(Copy, PartialOrd, Ord, Hash)]
    pub enum Refusal {
        /// The JournalNode started less than one TTL ago, so it may have granted a lease that it no
        /// longer remembers.
        0 => Silence,
        /// Another NameNode holds the lease.
        1 => Held,
        /// The lease is reserved for another NameNode.
        2 => Reserved,
        /// The JournalNode is giving priority to the NameNode that served in the last epoch. The
        /// priority period starts when the JournalNode first becomes able to grant leases after
        /// startup, and lasts for one TTL.
        3 => OwnerFirst,
        /// The renewal's epoch is below the promised epoch ([`ActiveView::promised`]), so there is
        /// a newer claim to the journal.
        4 => BelowPromise,
        /// The request was ignored because the caller already sent a message with the same or a
        /// higher (term, seq).
        5 => Stale { term: u64, seq: u64 },
    }
}

wire_struct! {
    /// A JournalNode's view of which NameNode is active. This is only a hint, because a NameNode
    /// needs grants from a majority of JournalNodes to become active.
    #[derive(Default, Hash)]
    pub struct ActiveView {
        /// The current lease holder. Empty if there is none.
        pub holder: String,
        /// The last epoch that the holder proposed, or 0 before its first claim message.
        pub epoch: Epoch,
        /// Whether the holder has reported that it is serving.
        pub serving: bool,
        /// The time left on the lease at this JournalNode, in milliseconds.
        pub left_ms: u32,
        /// The NameNode that the lease is reserved for. Empty if there is no reservation.
        pub reserved_for: String,
        /// Milliseconds until this JournalNode could grant the lease to the caller, assuming that
        /// nothing changes, or 0 if it could do so now. If the caller is not a NameNode, this is
        /// the time until any NameNode could get the lease. Does not include `owner_first_ms`.
        pub free_in_ms: u32,
        /// The remaining time, in milliseconds, during which only the NameNode that served in the
        /// last epoch can acquire the lease.
        pub owner_first_ms: u32,
        /// The highest epoch that this JournalNode has promised.
        pub promised: Epoch,
        /// The NameNode that was last granted the lease, while `grace_ms` is not zero.
        @since(8, String::new()) pub grace_for: String,
        /// How much longer the caller should wait for that NameNode, even after its lease has
        /// expired, unless its process is known to be gone. This is advice, and is not enforced.
        @since(8, 0) pub grace_ms: u32,
        /// The notices of the other NameNodes. Empty unless the caller is a NameNode.
        @since(9, Vec::new()) pub notices: Vec<PeerNotice>,
    }
}
