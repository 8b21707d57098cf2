//! A socket whose datagrams can be read without waiting for a runtime to report them.

use std::net::SocketAddr;

/// Receives the notices that other nodes send with [`Env::send_notice`](crate::Env::send_notice).
/// Other traffic neither delays nor displaces them.
pub trait NoticePort: Send + Sync {
    /// Where to send notices. The IP address is unspecified if this node does not know its own.
    fn address(&self) -> SocketAddr;

    /// Returns a new payload that reaches this port and cannot be guessed.
    fn new_payload(&self) -> u128;

    /// Takes the oldest datagram that this host has received, if any. Never blocks.
    fn try_recv(&self) -> Option<u128>;
}
