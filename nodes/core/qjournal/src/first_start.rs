//! Decides whether a new namespace may be created (`hadal init` and `namenode -firstStart`).
//!
//! Empty disks do not prove that a cluster is new, so creating a namespace takes a *request*, which
//! holds the new identity and can be used only once:
//!
//! 1. `hadal init` records the request on every JournalNode, provided that none is formatted.
//! 2. The first NameNode formats the JournalNodes and then itself, provided that all of them hold
//!    the request. The request survives this, so the step can be repeated.
//! 3. A JournalNode drops the request with its first promise, which precedes any edit.
//!
//! A JournalNode that was down during step 3 keeps its copy. That is harmless: one copy is not
//! enough for step 2, and step 1 does not spread it, because that node is formatted.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::qjournal::JournalState;
use hadal_types::{ClusterId, NamespaceInfo, Planted};
use thiserror::Error;

/// What a JournalNode or a shared directory holds.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Journal {
    /// It did not respond, for this reason.
    Unknown(String),
    /// It is new, or has lost its disk.
    Empty,
    /// It has taken over from an HDFS JournalNode, and awaits the NameNode's import.
    Imported,
    /// It is unformatted, and holds a request.
    Requested(NamespaceInfo),
    /// It was formatted on request, and has made no promise since.
    Unclaimed(NamespaceInfo),
    /// It belongs to a namespace that may have files, even if the journal has no edits.
    Formatted(NamespaceInfo),
}

impl From<JournalState> for Journal {
    fn from(state: JournalState) -> Self {
        match (state.info, state.requested) {
            (Some(info), None) => Self::Formatted(info),
            (Some(info), Some(_)) => Self::Unclaimed(info),
            (None, _) if !state.hdfs_journals.is_empty() => Self::Imported,
            (None, Some(info)) => Self::Requested(*info),
            (None, None) => Self::Empty,
        }
    }
}

impl Journal {
    fn request(&self) -> Option<&NamespaceInfo> {
        match self {
            Self::Requested(info) | Self::Unclaimed(info) => Some(info),
            _ => None,
        }
    }

    fn namespace(&self) -> Option<&NamespaceInfo> {
        match self {
            Self::Unclaimed(info) | Self::Formatted(info) => Some(info),
            _ => None,
        }
    }
}

/// The reason why nothing may be done yet. Each message names the remedy.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Obstacle {
    #[error(
        "cannot tell whether the cluster is new until {name} responds ({reason}): start all JournalNodes"
    )]
    Unreachable { name: String, reason: String },
    #[error(
        "{0} has taken over an HDFS journal, so the cluster is not new: run `hadal import namenode`"
    )]
    Imported(String),
    #[error(
        "the JournalNodes hold different requests for a new cluster: stop them, give them new directories, and run `hadal init` again"
    )]
    ConflictingRequests,
    #[error(
        "the journal is empty. If this is a new cluster, run `hadal init`. Otherwise, check that all disks are mounted, and see \"All metadata is lost\" in the troubleshooting guide"
    )]
    NotRequested,
    #[error(
        "the cluster is new, and its first NameNode is not running yet: run `hadal namenode -firstStart` for that NameNode, and start it"
    )]
    NotFirst,
    #[error(
        "a new cluster was requested, but this NameNode's directory has been used before (it contains `{0}`): restore its VERSION file, import it if it is from HDFS, or choose another directory"
    )]
    UsedDirectory(String),
    #[error("NameNode {0} is still loading its namespace")]
    PeerStarting(String),
    #[error(
        "NameNode {0} holds a namespace that the JournalNodes do not, so the cluster is not new: check that the JournalNodes' disks are mounted, and see \"The journal has lost quorum\" in the troubleshooting guide"
    )]
    JournalLost(String),
    #[error(
        "cluster {0} exists, but no other NameNode is running to copy it from: start one, or check that this NameNode's disk is mounted. If no NameNode has a copy, see \"All metadata is lost\" in the troubleshooting guide"
    )]
    NoPeer(ClusterId),
}

/// The next step of `hadal init`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InitStep {
    /// The namespace exists, or every JournalNode holds the request for it.
    Done(NamespaceInfo),
    /// Send the request to one JournalNode, and then decide again.
    Request {
        /// The JournalNode's index in the list that was passed to [`init_step`].
        journalnode: usize,
        /// The identity that the first JournalNode holds, or `None` to generate one.
        info: Option<NamespaceInfo>,
    },
}

/// Decides how `hadal init` continues, given the name and the state of every JournalNode.
///
/// # Errors
/// Returns an [`Obstacle`] if the namespace is not known to exist, and not known to be new either.
///
/// # Panics
/// Panics if `journals` is empty.
pub fn init_step(journals: &[(String, Journal)]) -> Result<InitStep, Obstacle> {
    if let Some(info) = journals.iter().find_map(|(_, it)| it.namespace()) {
        return Ok(InitStep::Done(info.clone()));
    }
    only_request(journals)?;
    // A JournalNode keeps the first request that it receives. Concurrent commands all begin with
    // the same node, so they agree on one identity. Never copy an identity back to that node: if it
    // lost its disk during the format, the copy would never be consumed.
    let first = journals.iter().min_by_key(|(name, _)| name);
    let info = first.and_then(|(_, it)| it.request()).cloned();
    let empty = (0..journals.len()).filter(|it| journals[*it].1 == Journal::Empty);
    Ok(match empty.min_by_key(|it| &journals[*it].0) {
        Some(journalnode) => InitStep::Request { journalnode, info },
        None => InitStep::Done(info.expect("every JournalNode holds the request")),
    })
}

/// Returns the request that any JournalNodes hold. All of them must have responded.
fn only_request(journals: &[(String, Journal)]) -> Result<Option<&NamespaceInfo>, Obstacle> {
    for (name, journal) in journals.iter().cloned() {
        match journal {
            Journal::Unknown(reason) => return Err(Obstacle::Unreachable { name, reason }),
            Journal::Imported => return Err(Obstacle::Imported(name)),
            _ => {}
        }
    }
    let mut requests = journals.iter().filter_map(|(_, it)| it.request());
    let first = requests.next();
    if requests.any(|it| Some(it) != first) {
        return Err(Obstacle::ConflictingRequests);
    }
    Ok(first)
}

/// What a NameNode without an identity has found out about itself and the cluster.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Whether this NameNode is listed first in its nameservice.
    pub is_first: bool,
    /// The name of a file that shows that the NameNode's directory has been used before.
    pub leftover: Option<String>,
    /// The name and the state of every JournalNode, or of the shared directory.
    pub journals: Vec<(String, Journal)>,
    /// The other NameNodes that are running, each with its namespace once it has loaded it.
    pub peers: Vec<(String, Option<NamespaceInfo>)>,
}

/// How a NameNode gets its identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Setup {
    /// Format the JournalNodes with this identity, and then the NameNode.
    Format(NamespaceInfo),
    /// Copy the namespace from the NameNode at this index in [`Survey::peers`].
    Bootstrap(usize),
}

impl Survey {
    /// Decides how `namenode -firstStart` continues.
    ///
    /// # Errors
    /// Returns what the NameNode has to wait for.
    pub fn decide(&self) -> Result<Setup, Obstacle> {
        let journals = || self.journals.iter().map(|(_, it)| it);
        let namespaces = || journals().filter_map(Journal::namespace);
        let mut infos = self.peers.iter().map(|(_, info)| info.as_ref());
        if let Some(peer) = infos.position(|info| namespaces().any(|it| Some(it) == info)) {
            return Ok(Setup::Bootstrap(peer));
        }
        match self.peers.first() {
            Some((name, None)) => return Err(Obstacle::PeerStarting(name.clone())),
            Some((name, Some(_))) => {
                only_request(&self.journals)?;
                return Err(Obstacle::JournalLost(name.clone()));
            }
            None => {}
        }
        let lacks_request = journals().any(|it| match it {
            Journal::Empty => !Planted::TrustLingeringRequest.is_on(),
            other => matches!(other, Journal::Formatted(_)),
        });
        if lacks_request && let Some(info) = namespaces().next() {
            return Err(Obstacle::NoPeer(info.cluster_id.clone()));
        }
        let request = only_request(&self.journals)?.filter(|_| !lacks_request);
        let info = request.ok_or(Obstacle::NotRequested)?;
        match &self.leftover {
            Some(name) => Err(Obstacle::UsedDirectory(name.clone())),
            None if self.is_first => Ok(Setup::Format(info.clone())),
            None => Err(Obstacle::NotFirst),
        }
    }
}
