//! Connections to JournalNodes. Each thread that talks to the JournalNodes maintains its own
//! connections.

use crate::config::JournalnodePeer;
use hadal_env::{Env, Expect, Net, NetError, Runtime, pause};
use hadal_proto::Protocol;
use hadal_quic::CallClient;
use hadal_types::Role;

pub(crate) type NetConn<E> = <<E as Runtime>::Net as Net>::Conn;

/// The average delay between attempts to connect to a JournalNode.
const REDIAL_MS: u64 = 200;

/// A change in the state of a connection.
pub(crate) enum Change<C> {
    /// The connection was established.
    Connected(C),
    /// The connection was lost.
    Lost(NetError),
    /// An attempt to connect failed.
    Unreachable(NetError),
}

/// Maintains a connection and call stream to a JournalNode forever, and calls `on_change` with each
/// state change.
pub(crate) async fn keep<E: Env, P: Protocol>(
    env: &E,
    peer: &JournalnodePeer,
    mut on_change: impl FnMut(Change<(NetConn<E>, CallClient<P>)>),
) {
    let expect = Expect::node(Role::Journalnode, peer.name.clone());
    loop {
        match CallClient::dial(env.net(), &peer.address, &expect).await {
            Ok((conn, client, ended)) => {
                on_change(Change::Connected((conn, client)));
                on_change(Change::Lost(ended.await));
            }
            Err(error) => on_change(Change::Unreachable(error)),
        }
        pause(env, REDIAL_MS).await;
    }
}
