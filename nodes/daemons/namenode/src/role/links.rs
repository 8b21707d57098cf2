//! Keeps the connections to JournalNodes over which this NameNode reads edits, and checks whose journal they hold. Writing is for
//! the [`crate::JournalKeeper`], which has connections of its own.

use crate::config::JournalnodePeer;
use crate::connection::Change;
use crate::journal::shared_dir;
use crate::node::Node;
use hadal_env::{Env, NetErrorKind};
use hadal_proto::qjournal::{Call, Request, Response, Standing};
use hadal_qjournal::writer::Jn;
use std::net::SocketAddr;
use std::rc::Rc;

/// The entry that represents a shared directory in the list of JournalNodes.
pub(crate) fn shared_edits() -> JournalnodePeer {
    JournalnodePeer {
        name: shared_dir::NAME.into(),
        address: SocketAddr::from(([0, 0, 0, 0], 0)),
    }
}

/// Keeps a connection to JournalNode `jn`, for ever. A shared directory needs none.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>, jn: Jn) {
    if node.edit_log.directory().is_some() {
        return check_namespace(node, jn).await;
    }
    let peer = &node.config.journalnodes[jn];
    // Only the first of several failures in a row is logged, and the first that is because of a certificate.
    let mut logged = None;
    let member = &node.edit_log.members[jn];
    let on_change = |change| match change {
        Change::Connected(()) => {
            logged = None;
            let check = check_namespace(Rc::clone(&node), jn);
            node.env.spawn("namenode journal identity", check);
            node.kick();
        }
        Change::Lost(error) => {
            tracing::warn!("lost JournalNode {}: {error}", peer.name);
            node.kick();
        }
        Change::Unreachable(error) => {
            let is_untrusted = error.kind == NetErrorKind::Untrusted;
            if logged != Some(is_untrusted) {
                let (name, address) = (&peer.name, peer.address);
                tracing::warn!("JournalNode {name} at {address} cannot be reached: {error}");
                logged = Some(is_untrusted);
            }
        }
    };
    member.keep_connected(&node.env, on_change).await;
}

/// Ends the process when a majority of JournalNodes holds another namespace than this directory, or a later history of it. The directory
/// is of another cluster, one of the two was formatted again, or this NameNode was away when a rolling upgrade was taken back. A minority
/// is only logged: the journal works without it.
async fn check_namespace<E: Env>(node: Rc<Node<E>>, jn: Jn) {
    let own = &node.config.namesystem.info;
    let request = Request {
        namespace_id: own.namespace_id,
        call: Call::GetState,
    };
    let Ok(Response::State { state }) = node.edit_log.ask(jn, &request).await else {
        return;
    };
    // A learner gets its identity from the other JournalNodes, so what it holds now does not matter.
    let other = state.info.filter(|info| {
        let differs = info.namespace_id != own.namespace_id || info.replaces(own);
        differs && state.standing != Standing::Learner
    });
    let dir = node.config.dir.display();
    let (id, cluster) = (own.namespace_id, &own.cluster_id);
    let is_outdated = other.as_ref().is_some_and(|info| info.replaces(own));
    let foreign = other.map(|info| {
        let name = &node.config.journalnodes[jn].name;
        if is_outdated {
            return format!("JournalNode {name} holds what came after a rollback");
        }
        let (id, cluster) = (info.namespace_id, info.cluster_id);
        format!("JournalNode {name} holds namespace {id} of cluster {cluster}")
    });
    if let Some(what) = &foreign {
        tracing::error!("{what}, but {dir} namespace {id} of cluster {cluster}");
    }
    if let Some(foreign) = node.edit_log.note_foreign(jn, foreign) {
        let text = if is_outdated {
            format!(
                "{dir} holds what was given up when a rolling upgrade was taken back ({foreign}): run `hadal namenode -bootstrapStandby -force` for this NameNode, then start it again"
            )
        } else {
            format!(
                "{dir} holds namespace {id} of cluster {cluster}, but {foreign}: configure the JournalNodes of its cluster, or give this NameNode the directory of theirs (`hadal namenode -bootstrapStandby -force` fetches it from another NameNode)"
            )
        };
        node.env.stop(crate::error::EXIT_REFUSED, &text);
    }
}
