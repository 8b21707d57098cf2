//! Test helpers: a CA, identities and connected pairs.

use bytes::Bytes;
use hadal_env::{Expect, Net};
use hadal_proto::{Protocol, ProtocolId};
use hadal_quic::{
    ClusterCa, Identity, IssuedCertificate, QuicConn, QuicNet, TransportOptions, Validity,
};
use hadal_types::Role;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A protocol whose messages are raw bytes.
pub(crate) struct Echo;

impl Protocol for Echo {
    const ID: ProtocolId = ProtocolId::Transfer;
    type Request = Bytes;
    type Response = Bytes;
}

pub(crate) struct Cluster {
    pub(crate) ca: ClusterCa,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self {
            ca: ClusterCa::generate("test cluster", Validity::days(30))
                .unwrap()
                .0,
        }
    }

    pub(crate) fn issue(&self, role: Role, name: &str) -> IssuedCertificate {
        self.ca.issue(role, name, &[], Validity::days(1)).unwrap()
    }

    pub(crate) fn identity(&self, role: Role, name: &str) -> Identity {
        let issued = self.issue(role, name);
        self.identity_at(&issued, SystemTime::now())
    }

    /// Loads an identity, validating it as of time `at`.
    pub(crate) fn identity_at(&self, issued: &IssuedCertificate, at: SystemTime) -> Identity {
        Identity::from_pem(
            self.ca.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
            at,
        )
        .unwrap()
    }

    /// Returns an identity that has expired (if `expired` is set) or is not yet valid.
    pub(crate) fn outside_validity(&self, role: Role, name: &str, expired: bool) -> Identity {
        let (hour, now) = (Duration::from_secs(3600), SystemTime::now());
        let (not_before, not_after) = if expired {
            (now - 2 * hour, now - hour)
        } else {
            (now + hour, now + 2 * hour)
        };
        let validity = Validity {
            not_before,
            not_after,
        };
        let issued = self.ca.issue(role, name, &[], validity).unwrap();
        self.identity_at(&issued, not_before + hour / 2)
    }
}

pub(crate) fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    socket2::SockRef::from(&socket)
        .set_recv_buffer_size(8 << 20)
        .unwrap();
    socket
}

/// Returns options with long timeouts, since the machine may be busy with other tests.
pub(crate) fn long_timeouts() -> TransportOptions {
    TransportOptions {
        handshake_timeout_ms: 60_000,
        idle_timeout_ms: 60_000,
        ..TransportOptions::default()
    }
}

pub(crate) fn endpoint(identity: &Identity, listen: bool) -> QuicNet {
    endpoint_with(identity, listen, &long_timeouts())
}

pub(crate) fn endpoint_with(
    identity: &Identity,
    listen: bool,
    options: &TransportOptions,
) -> QuicNet {
    QuicNet::new(
        socket(),
        Arc::new(quinn::TokioRuntime),
        identity,
        options,
        listen,
    )
    .unwrap()
}

/// Both ends of an established connection.
pub(crate) struct Pair {
    pub(crate) dialer: QuicConn,
    pub(crate) listener: QuicConn,
    _nets: [QuicNet; 2],
}

pub(crate) async fn pair() -> Pair {
    pair_with(Role::Datanode, &long_timeouts()).await
}

/// Connects a dialer with the given role to a DataNode.
pub(crate) async fn pair_with(role: Role, options: &TransportOptions) -> Pair {
    let cluster = Cluster::new();
    let listening = endpoint_with(&cluster.identity(Role::Datanode, "dn1"), true, options);
    let dialing = endpoint_with(&cluster.identity(role, "it"), false, options);
    let expect = Expect::node(Role::Datanode, "dn1");
    let (dialer, listener) =
        futures_util::join!(dialing.connect(listening.local_addr(), &expect), async {
            listening.accept().await.unwrap()
        });
    Pair {
        dialer: dialer.unwrap(),
        listener,
        _nets: [dialing, listening],
    }
}
