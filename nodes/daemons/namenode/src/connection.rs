//! Connections to JournalNodes: each thread that talks to them keeps its own.

use crate::config::JournalnodePeer;
use hadal_env::{Env, Expect, Net, NetError, Runtime, pause};
use hadal_proto::Protocol;
use hadal_quic::CallClient;
use hadal_types::Role;

pub(crate) type NetConn<E> = <<E as Runtime>::Net as Net>::Conn;

/// Average pause between two attempts to connect to a JournalNode.
const REDIAL_MS: u64 = 200;

/// What happened to a connection.
pub(crate) enum Change<C> {
    /// There is one.
    Connected(C),
    /// It ended.
    Lost(NetError),
    /// There is none, and this attempt to get one failed.
    Unreachable(NetError),
}

/// Keeps a connection with a call stream to a JournalNode, for ever, and tells `on` of each change.
pub(crate) async fn keep<E: Env, P: Protocol>(
    env: &E,
    peer: &JournalnodePeer,
    mut on: impl FnMut(Change<(NetConn<E>, CallClient<P>)>),
) {
    let expect = Expect::node(Role::Journalnode, peer.name.clone());
    loop {
        match CallClient::dial(env.net(), peer.address, &expect).await {
            Ok((conn, client, ended)) => {
                on(Change::Connected((conn, client)));
                on(Change::Lost(ended.await));
            }
            Err(error) => on(Change::Unreachable(error)),
        }
        pause(env, REDIAL_MS).await;
    }
}
