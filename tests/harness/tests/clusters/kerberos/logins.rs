//! Attacks on Kerberos logins, and on the connections that they protect.

use super::connection::{CLOSED, Outcome, with_flipped_bit};
use super::rpc::{self, KERBEROS, Rpc, SASL_PREAMBLE, SIMPLE_PREAMBLE};
use super::target::{DATANODE, FILE, LOOT, Target};
use super::tickets::{self, FOREIGNER, HTTP, NAMENODE};
use super::{blocks, tokens, web};
use hadal_auth::Protection;
use hadal_auth::kerberos::Initiator;
use hadal_hadoop::rpc::SaslState;
use harness::{assert_contains, eventually};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// The connections per port in a flood. This exceeds the NameNode's limits on unfinished logins.
const FLOOD: usize = 4_500;

pub(super) fn no_credentials(target: &Target) {
    for id in [target.active.as_str(), DATANODE] {
        let (port, _) = target.ports(id);
        target.attack_node(id, "SIMPLE authentication is not enabled", || {
            Rpc::open(port, SIMPLE_PREAMBLE)
                .claim(Some("hdfs"))
                .mkdirs(LOOT)
        });
        target.attack_node(id, "context not established", || {
            Rpc::open(port, SASL_PREAMBLE).mkdirs(LOOT)
        });
    }
    target.attack("cmd=login", || present(target, b"not a ticket"));
    // Apart from their web UI, JournalNodes speak only QUIC, which requires a certificate.
    assert!(TcpStream::connect(("127.0.0.1", target.ports("jn1").0)).is_err());
}

pub(super) fn downgrades(target: &Target) {
    for id in [target.active.as_str(), DATANODE] {
        let negotiate = || Rpc::negotiate(target.ports(id).0).unwrap().0;
        target.attack_node(id, "SIMPLE authentication is not enabled", || {
            negotiate().step(SaslState::Initiate, &[], Some(["SIMPLE", ""]))
        });
        target.attack_node(id, "during SASL negotiation", || {
            negotiate().claim(Some("hdfs")).mkdirs(LOOT)
        });
    }
    let token = tokens::issue(target);
    target.attack("was not offered", || {
        Rpc::with_token(target.port(), &token, Protection::Authentication)
    });
}

/// Returns the first message of a login.
pub(super) fn ticket(target: &Target, cache: &Path, service: &str) -> Vec<u8> {
    let (_, ticket) = Initiator::start_with(cache, service).unwrap();
    target.keep_secret(&ticket);
    ticket
}

pub(super) fn present(target: &Target, ticket: &[u8]) -> Outcome {
    let (mut rpc, _) = Rpc::negotiate(target.port())?;
    rpc.step(SaslState::Initiate, ticket, Some(KERBEROS))
        .map(drop)
}

/// Presents a ticket to the NameNode over one protocol.
type Present = fn(&Target, &[u8]) -> Outcome;
const SERVICES: [(&str, Present); 2] = [(NAMENODE, present), (HTTP, web::present)];

pub(super) fn foreign_realm(target: &Target) {
    let cache = tickets::foreign(&target.cluster);
    let cause = format!("no rule in security.auth_to_local matches {FOREIGNER}");
    for (service, present) in SERVICES {
        target.attack(&cause, || present(target, &ticket(target, &cache, service)));
    }
}

pub(super) fn expired_ticket(target: &Target) {
    for (service, present) in SERVICES {
        let cache = tickets::expired(&target.cluster, service);
        target.attack("Ticket expired", || {
            present(target, &ticket(target, &cache, service))
        });
    }
}

pub(super) fn replayed_ticket(target: &Target) {
    for (service, present) in SERVICES {
        let captured = ticket(target, &target.alice, service);
        present(target, &captured).unwrap();
        target.attack("is a replay", || present(target, &captured));
    }
}

/// Requires that alice may impersonate only bob.
pub(super) fn forbidden_proxy_user(target: &Target) {
    let act_as = |user| Rpc::with_ticket(target.port(), &target.alice, Some(user));
    let mut bob = act_as("bob").unwrap();
    bob.mkdirs("/bob").unwrap();
    assert_eq!(bob.owner("/bob").unwrap(), "bob");

    let cause = "alice is not allowed to impersonate hdfs";
    let refusal = target.attack(cause, || act_as("hdfs")?.mkdirs(LOOT));
    assert_contains(&refusal, &["AuthorizationException"]);
    let refusal = target.attack("alice", || {
        web::mkdirs(target, LOOT, "doas=hdfs", &web::AS_ALICE)
    });
    assert!(refusal.contains(cause), "{refusal}");
    // The right to impersonate does not pass to the holders of alice's tokens.
    let token = tokens::issue(target);
    target.attack("claims to be (bob)", || {
        Rpc::with_token(target.port(), &token, Protection::Privacy)?
            .claim(Some("bob"))
            .mkdirs(LOOT)
    });
}

/// An attacker on the network modifies, injects and replays calls on someone else's connection.
pub(super) fn tampered_messages(target: &Target) {
    type Tamper = fn(&mut Rpc);
    let attacks: [(&str, Tamper); 3] = [
        ("cannot unwrap", |victim| {
            let wrapped = victim.wrap(&rpc::mkdirs(LOOT));
            victim.send_wrapped(&with_flipped_bit(&wrapped));
        }),
        ("unwrapped", |victim| {
            victim.connection.send(&rpc::mkdirs(LOOT))
        }),
        ("cannot unwrap", |victim| {
            let wrapped = victim.wrap(&rpc::call("getFileInfo", &rpc::text(FILE)));
            victim.send_wrapped(&wrapped);
            victim.receive::<()>().unwrap();
            victim.send_wrapped(&wrapped);
        }),
    ];
    let token = tokens::issue(target);
    for (cause, tamper) in attacks {
        for token in [None, Some(&token)] {
            // Log in only now, because the NameNode closes idle connections.
            let login = token.map_or_else(|| target.alice(), |it| tokens::log_in(target, it));
            let mut victim = login.unwrap();
            victim.owner(FILE).unwrap();
            target.attack(cause, || {
                tamper(&mut victim);
                victim.receive::<()>()
            });
            assert_eq!(victim.receive::<()>().unwrap_err(), CLOSED);
        }
    }
}

/// Connects from a second loopback address, which stands in for another host, and sends `bytes`.
fn half_finished(port: u16, bytes: &[u8]) -> TcpStream {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )
    .unwrap();
    // Sockets in TIME_WAIT would use up the ephemeral ports.
    rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO)).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
    rustix::net::connect(&socket, &SocketAddr::from(([127, 0, 0, 1], port))).unwrap();
    let mut stream = TcpStream::from(socket);
    // The server may already have turned the connection away.
    drop(stream.write_all(bytes));
    stream
}

pub(super) fn flood(target: &Target) {
    let negotiate = [SASL_PREAMBLE, &rpc::sasl(SaslState::Negotiate, &[], None)].concat();
    target.attack("too many logins are unfinished", || {
        let flood = serve_during_flood(target, target.port(), &negotiate);
        flood.iter().all(is_open).then_some(()).ok_or(CLOSED.into())
    });
    let tls_record_header = [0x16, 3, 1, 1, 0];
    serve_during_flood(target, target.ports(&target.active).1, &tls_record_header);
    serve_during_flood(target, target.ports(DATANODE).0, &blocks::SASL_MAGIC);
}

/// Floods `port` with connections that stall after `opening`, and checks that a user can still log
/// in with every protocol.
fn serve_during_flood(target: &Target, port: u16, opening: &[u8]) -> Vec<TcpStream> {
    let count_timeouts = || {
        let logs = [target.active.as_str(), DATANODE]
            .map(|id| target.cluster.log(id))
            .concat();
        logs.lines()
            .filter(|line| line.contains("127.0.0.2") && line.contains("timed out"))
            .count()
    };
    // On a busy machine, the flood can time out before the user has even tried. Such a round proves
    // nothing, whereas a server that makes the user wait for the timeout fails every round.
    eventually("the user is served during a flood", || {
        let earlier = count_timeouts();
        let flood: Vec<_> = (0..FLOOD).map(|_| half_finished(port, opening)).collect();
        let block = blocks::locate(target, FILE);
        assert_eq!(
            blocks::read(target, &block, Protection::Privacy).unwrap(),
            FILE
        );
        web::present(target, &ticket(target, &target.alice, HTTP)).unwrap();
        if flood.iter().any(is_open) && count_timeouts() == earlier {
            Ok(flood)
        } else {
            Err(format!("the flood on port {port} timed out first"))
        }
    })
}

fn is_open(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let read = stream.read_to_end(&mut Vec::new());
    read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}
