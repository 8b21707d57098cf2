//! How standbys probe the active NameNode's ports.

use hadal_env::Sockets;
use hadal_namenode::{PeerPort, PortCheck};
use std::io::ErrorKind;
use tokio::net::TcpStream;

/// Returns the check with which a standby distinguishes a killed NameNode from a silent one.
pub(crate) fn port_check(env: &impl Sockets) -> PortCheck {
    let env = env.clone();
    Box::new(move |port| {
        let env = env.clone();
        Box::pin(async move {
            match port {
                PeerPort::Udp(address) => env.is_udp_port_closed(address).await,
                PeerPort::Tcp(address) => {
                    let outcome = TcpStream::connect(address).await;
                    outcome.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
                }
            }
        })
    })
}
