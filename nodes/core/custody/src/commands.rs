//! The commands, and the function that plans them.

mod evidence;
mod export;
mod export_end;
mod import;
mod import_end;

use crate::files::OpenLengths;
use crate::observed::Host;
use crate::plan::Plan;
use crate::planner::Planner;
use crate::refusal::Refusal;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::import::ImportPhase;
use hadal_types::NamespaceInfo;

/// What the running cluster says of its import, by nameservice. It is empty if the cluster did not
/// respond, or was not asked.
pub type Verdict = BTreeMap<String, ClusterImport>;

/// The import of one nameservice.
#[derive(Clone, Debug)]
pub struct ClusterImport {
    /// `None` if the NameNode is too old to say.
    pub namespace: Option<NamespaceInfo>,
    /// Only `Open` ever changes.
    pub phase: ImportPhase,
}

/// The arguments of one node's import.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// Lets directories from an earlier import join the one that is running.
    pub cluster: Verdict,
    /// Whether a NameNode converts HDFS's image, and so starts an import instead of joining one.
    pub converts: bool,
    /// See [`Marker::last_changes`](crate::Marker::last_changes).
    pub last_changes: BTreeMap<u32, u64>,
    /// See [`Marker::pools`](crate::Marker::pools).
    pub pools: BTreeMap<String, String>,
    /// See [`Marker::damaged_replicas`](crate::Marker::damaged_replicas). The key is the original.
    pub damaged_replicas: BTreeMap<String, u64>,
    /// See [`Marker::ignored_pools`](crate::Marker::ignored_pools).
    pub ignored_pools: BTreeSet<String>,
    /// See [`Marker::dropped`](crate::Marker::dropped).
    pub dropped: u64,
}

/// What `hadal export prepare` has decided for all nameservices.
#[derive(Clone, Debug)]
pub struct ExportPlan {
    /// Changes whenever Hadal has been active, but not when an export is merely prepared again.
    pub id: u64,
    /// Has every configured nameservice.
    pub nameservices: BTreeMap<String, NamespacePlan>,
    /// See [`Record::converted_pools`](crate::Record::converted_pools).
    pub converted_pools: Vec<String>,
    /// Whether the export can be written again once all of it has been deleted. That is safe only
    /// if the host is the whole cluster.
    pub is_whole_cluster: bool,
}

/// The export of one nameservice.
#[derive(Clone, Debug)]
pub struct NamespacePlan {
    /// Hadal's identity of the namespace.
    pub info: NamespaceInfo,
    /// The epoch in which the journal was recovered. Any later edit is written in a higher one.
    pub epoch: u64,
    /// The last edit in the image.
    pub txid: u64,
    /// The ID of the NameNode that prepared the export.
    pub namenode: String,
    /// The name of HDFS's journal. `None` if HDFS gets no JournalNodes, and only that NameNode.
    pub journal_id: Option<String>,
}

/// The result of building a target's contents. All of it is about a DataNode's replicas.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "`Record` describes these fields")]
pub struct Written {
    pub omissions: Vec<String>,
    pub is_independent: bool,
    pub open_lengths: OpenLengths,
}

/// A request to start on a host's directories, or to change them. The lists of strings describe
/// files or blocks to the operator, and may be abridged.
#[derive(Clone, Debug)]
pub enum Command {
    /// Starts the daemon of the host's only node.
    Start {
        /// Whether the node has only the one disk that a DataNode is about to open.
        is_single_disk: bool,
    },
    /// Takes the host's only node over from HDFS.
    Import(Import),
    /// Gives up the option of rolling back, for the cluster and on this host.
    FinalizeImport {
        /// Not empty.
        cluster: Verdict,
        /// The nodes and disks that HDFS had, that Hadal lacks, and that were not written off.
        unaccounted: BTreeSet<String>,
        /// The files with missing blocks that finalizing could make unrecoverable.
        missing: Vec<String>,
    },
    /// The first pass of a rollback, while Hadal runs: makes the cluster read-only for good, and
    /// keeps this host's nodes from restarting.
    Abandon {
        /// Not empty.
        cluster: Verdict,
        /// The files for which HDFS would lack blocks.
        missing: Vec<String>,
        /// The files for which HDFS would have only replicas that Hadal stopped using.
        corrupt: Vec<String>,
        /// The nameservices that HDFS never had.
        unimported: Vec<String>,
    },
    /// The second pass of a rollback: returns the stopped host to HDFS.
    Rollback {
        /// Whether to proceed on a host that has not seen the first pass.
        is_offline: bool,
        /// The cluster is expected to be down, but if it is not, it knows best.
        cluster: Verdict,
    },
    /// Undoes a rollback on this host.
    Resume,
    /// Fences the host's only node, a NameNode, so that its namespace can be read for the last time.
    Prepare {
        /// The NameNode's ID.
        namenode: String,
    },
    /// Follows [`Self::Prepare`] under the same locks, once the namespace has been read.
    PublishPlan {
        /// See [`NamespacePlan::epoch`].
        epoch: u64,
        /// Whether the import is still open, and the original HDFS had no JournalNodes.
        original_needs_only_namenode: bool,
    },
    /// Fences Hadal, and builds HDFS's directories.
    Export(ExportPlan),
    /// Follows [`Self::Export`] under the same locks, and lets HDFS in.
    PublishExport {
        /// The same as before.
        plan: ExportPlan,
        /// The targets whose contents were built, by root.
        written: BTreeMap<String, Written>,
        /// Whether to save only the work on a DataNode's disks, so that HDFS cannot start yet.
        is_only_disks: bool,
    },
    /// Fences the exported HDFS, and lets Hadal in again.
    Undo,
    /// Deletes Hadal's data, and the originals that it had imported.
    FinalizeExport {
        /// The directories that `missing` covers, each with the ID of its export.
        checked: BTreeMap<String, u64>,
        /// Why HDFS's NameNodes could not be asked.
        unreachable: Option<String>,
        /// The data that HDFS lacks, and whatever prevented checking for it.
        missing: Vec<String>,
    },
}

/// Returns what `command` does on `host`, or why it must do nothing.
///
/// # Panics
/// Panics if the command is for a single node, and the host has another number of them.
pub fn plan(command: &Command, host: &Host) -> Result<Plan, Refusal> {
    let only_node = || match &host.nodes[..] {
        [node] => node,
        _ => panic!("{command:?} is for a single node"),
    };
    let mut planner = Planner::default();
    match command {
        Command::Start { is_single_disk } => planner.start(only_node(), *is_single_disk),
        Command::Import(import) => planner.import(only_node(), import),
        Command::FinalizeImport {
            cluster,
            unaccounted,
            missing,
        } => planner.finalize_import(host, cluster, unaccounted, missing),
        Command::Abandon {
            cluster,
            missing,
            corrupt,
            unimported,
        } => planner.abandon(host, cluster, [missing, corrupt, unimported]),
        Command::Rollback {
            is_offline,
            cluster,
        } => planner.return_to_hdfs(host, *is_offline, cluster),
        Command::Resume => planner.resume(host),
        Command::Prepare { namenode } => planner.prepare(only_node(), namenode),
        Command::PublishPlan {
            epoch,
            original_needs_only_namenode,
        } => planner.publish_plan(only_node(), *epoch, *original_needs_only_namenode),
        Command::Export(plan) => planner.export(host, plan),
        Command::PublishExport {
            plan,
            written,
            is_only_disks,
        } => planner.publish_export(host, plan, written, *is_only_disks),
        Command::Undo => planner.undo(host),
        Command::FinalizeExport {
            checked,
            unreachable,
            missing,
        } => planner.finalize_export(host, checked, unreachable.as_ref(), missing),
    }?;
    Ok(planner.plan)
}
