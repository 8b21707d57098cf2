//! Maintains the connections that this NameNode uses to read edits from the JournalNodes, and
//! checks which namespace each journal belongs to. Writes go through the [`crate::JournalKeeper`],
//! which has its own connections.

use crate::config::JournalnodePeer;
use crate::connection::Change;
use crate::journal::shared_dir;
use crate::node::Node;
use hadal_env::{Address, Env};
use hadal_proto::qjournal::{Call, Request, Response, Standing};
use hadal_qjournal::writer::Jn;
use hadal_quic::DialLog;
use std::rc::Rc;

/// Returns the entry that represents a shared directory in the list of JournalNodes.
pub(crate) fn shared_edits() -> JournalnodePeer {
    JournalnodePeer {
        name: shared_dir::NAME.into(),
        address: Address::from(([0, 0, 0, 0], 0)),
    }
}

/// Maintains a connection to JournalNode `jn` forever. A shared directory does not need one.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>, jn: Jn) {
    if node.edit_log.directory().is_some() {
        return check_namespace(node, jn).await;
    }
    let peer = &node.config.journalnodes[jn];
    let description = format!("JournalNode {} at {}", peer.name, peer.address);
    let mut log = DialLog::new(description, node.env.now());
    let member = &node.edit_log.members[jn];
    let on_change = |change| match change {
        Change::Connected(()) => {
            log.connected();
            let check = check_namespace(Rc::clone(&node), jn);
            node.env.spawn("namenode journal identity", check);
            node.kick();
        }
        Change::Lost(error) => {
            log.lost(&error);
            node.kick();
        }
        Change::Unreachable(error) => log.failed(node.env.now(), &error),
    };
    member.keep_connected(&node.env, on_change).await;
}

/// Stops the process if a majority of JournalNodes do not match this NameNode's directory: either
/// they hold a different namespace, or they were rolled back and the directory was not. That
/// happens if the directory belongs to another cluster, if either side was reformatted, or if this
/// NameNode was down when a rolling upgrade was rolled back. A mismatch on a minority of
/// JournalNodes is only logged, since the journal works without those nodes.
async fn check_namespace<E: Env>(node: Rc<Node<E>>, jn: Jn) {
    let local_info = &node.config.namesystem.info;
    let request = Request {
        namespace_id: local_info.namespace_id,
        call: Call::GetState,
    };
    let Ok(Response::State { state }) = node.edit_log.ask(jn, &request).await else {
        return;
    };
    // A learner gets its identity from the other JournalNodes, so its current identity does not
    // matter.
    let other = state.info.filter(|info| {
        let differs = info.namespace_id != local_info.namespace_id || info.replaces(local_info);
        differs && state.standing != Standing::Learner
    });
    let dir = node.config.dir.display();
    let (id, cluster) = (local_info.namespace_id, &local_info.cluster_id);
    let is_outdated = other.as_ref().is_some_and(|info| info.replaces(local_info));
    let is_other_import = other
        .as_ref()
        .is_some_and(|it| it.is_other_import(local_info));
    let foreign = other.map(|info| {
        let name = &node.config.journalnodes[jn].name;
        if is_outdated {
            return format!("JournalNode {name} has been rolled back");
        }
        let (id, cluster) = (info.namespace_id, info.cluster_id);
        format!("JournalNode {name} holds namespace {id} of cluster {cluster}")
    });
    if let Some(mismatch) = &foreign {
        tracing::error!("{mismatch}, but {dir} holds namespace {id} of cluster {cluster}");
    }
    if let Some(foreign) = node.edit_log.note_foreign(jn, foreign) {
        let text = if is_outdated {
            format!(
                "{dir} holds state that was discarded when a rolling upgrade was rolled back ({foreign}): run `hadal namenode -bootstrapStandby -force` for this NameNode, then restart it"
            )
        } else if is_other_import {
            format!(
                "{dir} holds namespace {id}, which is from another import of the HDFS cluster ({foreign}): run `hadal import namenode --standby`, which sets it aside, and then `hadal namenode -bootstrapStandby`"
            )
        } else {
            format!(
                "{dir} holds namespace {id} of cluster {cluster}, but {foreign}: either point this NameNode at the JournalNodes that hold namespace {id}, or move the directory aside and run `hadal namenode -bootstrapStandby` to copy the metadata of another NameNode"
            )
        };
        node.env.stop(crate::error::EXIT_REFUSED, &text);
    }
}
