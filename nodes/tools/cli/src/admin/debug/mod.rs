//! `hadal debug`: prints node state, recovers leases and checks replica files.
//!
//! Node state is printed as stable JSON, for use by external tests.

pub(crate) mod replica_files;

use crate::admin::dfsadmin::datanode::send_command;
use crate::admin::dfsadmin::report::groups_json;
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::operator::{self, Operator, unexpected};
use crate::common::unsupported::missing;
use anyhow::Result;
use clap::Subcommand;
use hadal_proto::admin::{
    JournalStats, NamenodeStats, ReplicaStatus, Request, Response, SegmentStatus,
};
use hadal_types::{Role, mix};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Number of replicas to request per page.
const REPLICAS_PAGE: u32 = 10_000;
/// Delay between lease recovery attempts. HDFS waits 4 s.
const RECOVERY_WAIT: Duration = Duration::from_secs(1);

/// Subcommands of `debug`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum Debug {
    /// Show statistics for a NameNode
    #[command(name = "nn-stats")]
    NnStats {
        /// Node ID (defaults to the active NameNode)
        #[arg(long)]
        id: Option<String>,
    },
    /// Show a JournalNode's edit log segments and epochs
    #[command(name = "jn-stats")]
    JnStats {
        /// Node ID
        #[arg(long)]
        id: String,
    },
    /// List the replicas on a DataNode
    #[command(name = "dn-replicas")]
    DnReplicas {
        /// Node ID
        #[arg(long)]
        id: String,
    },
    /// Trigger a full block report from a DataNode
    #[command(name = "block-report")]
    BlockReport {
        /// Node ID
        #[arg(long)]
        id: String,
    },
    /// Show a hash of a NameNode's namespace, along with its current transaction ID
    #[command(name = "namespace-digest")]
    NamespaceDigest {
        /// Node ID (defaults to the active NameNode)
        #[arg(long)]
        id: Option<String>,
    },
    /// Recover the lease on a file that a client left open, and close the file
    #[command(name = "recover-lease", alias = "recoverLease")]
    RecoverLease {
        /// Path of the file
        #[arg(long)]
        path: String,
        /// Number of attempts
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        retries: u32,
    },
    /// Verify the replicas in a local data file, without a running cluster
    #[command(name = "verify-meta", alias = "verifyMeta")]
    VerifyMeta {
        /// A replica's data file, or a file that holds many small replicas (see
        /// `hadal debug dn-replicas`)
        #[arg(long, value_name = "FILE")]
        block: Option<PathBuf>,
        /// A replica's meta file, which must be in the same directory as its data file
        #[arg(long, value_name = "FILE")]
        meta: Option<PathBuf>,
    },
    /// Write a new meta file for a replica, with checksums computed from its current data
    ///
    /// Use this only as a last resort, for data that you know is good. Stop the DataNode before you
    /// replace the old meta file.
    #[command(name = "compute-meta", alias = "computeMeta")]
    ComputeMeta {
        /// The replica's data file
        #[arg(long, value_name = "FILE")]
        block: Option<PathBuf>,
        /// Where to write the meta file
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Show or set the namespace note (a field for upgrade tests, available only in the next format
    /// version)
    #[cfg(debug_assertions)]
    #[command(hide = true)]
    Note {
        /// Node ID (defaults to the active NameNode)
        #[arg(long)]
        id: Option<String>,
        /// New text for the note
        text: Option<String>,
    },
    /// Commands that are recognized but not implemented
    #[command(external_subcommand)]
    Other(Vec<String>),
}

/// Runs a `debug` subcommand.
pub(crate) fn run(global: &Global, console: Arc<Console>, subcommand: Debug) -> Result<i32> {
    let subcommand = match subcommand {
        Debug::Other(words) => return Ok(missing(&console, &format!("debug {}", words[0]))),
        Debug::VerifyMeta { block, meta } => {
            return replica_files::verify(&console, block.or(meta));
        }
        Debug::ComputeMeta { block, out } => return replica_files::compute(&console, block, out),
        subcommand => subcommand,
    };
    operator::run(global, console, async |operator| {
        let output = match subcommand {
            Debug::NnStats { id } => {
                let request = Request::NamenodeStats;
                match ask_namenode(&operator, id.as_deref(), &request).await? {
                    Response::NamenodeStats { stats } => namenode_json(&stats),
                    other => return Err(unexpected(&other)),
                }
            }
            Debug::JnStats { id } => {
                let member = operator.journalnode(&id)?;
                let pending = operator.ask(
                    Role::Journalnode,
                    &id,
                    &member.address,
                    &Request::JournalStats,
                );
                match pending.await? {
                    Response::JournalStats { stats } => journal_json(&stats),
                    other => return Err(unexpected(&other)),
                }
            }
            Debug::DnReplicas { id } => replicas(&operator, &id).await?,
            Debug::BlockReport { id } => {
                let (name, _) = send_command(&operator, &id, &Request::TriggerBlockReport).await?;
                json!({ "datanode": name, "triggered": true })
            }
            Debug::NamespaceDigest { id } => {
                let request = Request::NamespaceDigest;
                match ask_namenode(&operator, id.as_deref(), &request).await? {
                    Response::Digest { txid, digest } => {
                        let hex = crate::common::humanize::hex(&digest[..]);
                        json!({ "txid": txid.0, "digest": hex })
                    }
                    other => return Err(unexpected(&other)),
                }
            }
            #[cfg(debug_assertions)]
            Debug::Note { id, text } => note(&operator, id.as_deref(), text).await?,
            Debug::RecoverLease { path, retries } => {
                return recover_lease(&operator, &path, retries).await;
            }
            Debug::VerifyMeta { .. } | Debug::ComputeMeta { .. } | Debug::Other(_) => {
                unreachable!("handled above")
            }
        };
        operator.console.json(&output);
        Ok(0)
    })
}

async fn ask_namenode(
    operator: &Operator,
    id: Option<&str>,
    request: &Request,
) -> Result<Response> {
    let member = match id {
        Some(id) => operator.namenode(id)?,
        None => operator.active().await?,
    };
    Ok(operator.ask_namenode(member, request).await?)
}

#[cfg(debug_assertions)]
async fn note(operator: &Operator, id: Option<&str>, text: Option<String>) -> Result<Value> {
    let request = match text {
        Some(text) => Request::SetNote { text },
        None => Request::NamenodeStats,
    };
    match ask_namenode(operator, id, &request).await? {
        Response::Done => Ok(json!({ "pinned": true })),
        Response::NamenodeStats { stats } => Ok(json!({ "note": stats.note })),
        other => Err(unexpected(&other)),
    }
}

async fn replicas(operator: &Operator, id: &str) -> Result<Value> {
    let (name, address) = operator.datanode(id).await?;
    let pool = operator.dfs.server_defaults().await?.pool;
    let mut rows: Vec<Value> = Vec::new();
    let mut after = 0;
    loop {
        let request = Request::Replicas {
            pool: Some(pool.clone()),
            after,
            limit: REPLICAS_PAGE,
        };
        let (page, more) = match operator
            .ask(Role::Datanode, &name, address, &request)
            .await?
        {
            Response::Replicas { replicas, more } => (replicas, more),
            other => return Err(unexpected(&other)),
        };
        // Replicas are sorted by `mix(id)`, so the last key is the cursor for the next page.
        let last = page.last().map(|replica| mix(replica.block.id));
        rows.extend(page.iter().map(replica_json));
        match last {
            Some(last) if more && last > after => after = last,
            _ => return Ok(json!({ "datanode": name, "replicas": rows })),
        }
    }
}

fn replica_json(replica: &ReplicaStatus) -> Value {
    json!({
        "block": replica.block.id.signed(),
        "generation_stamp": replica.block.generation_stamp.0,
        "length": replica.block.length,
        "state": replica.state.to_string(),
        "storage": replica.storage.to_string(),
        "file": replica.file,
        "file_offset": replica.file_offset,
    })
}

fn namenode_json(stats: &NamenodeStats) -> Value {
    let lag: Vec<Value> = stats
        .journal_lag
        .iter()
        .map(|lag| json!({ "name": lag.name, "behind": lag.behind }))
        .collect();
    json!({
        "state": stats.state.to_string(),
        "epoch": stats.epoch.0,
        "safe_mode": stats.safe_mode,
        "safe_blocks": stats.safe_blocks,
        "total_blocks": stats.total_blocks,
        "under_replicated": stats.under_replicated,
        "corrupt": stats.corrupt,
        "missing": stats.missing,
        "pending_replication": stats.pending_replication,
        "postponed": stats.postponed,
        "pending_deletion": stats.pending_deletion,
        "pending_datanode_messages": stats.pending_datanode_messages,
        "groups": groups_json(&stats.groups),
        "inodes": stats.inodes,
        "open_files": stats.open_files,
        "last_written": stats.last_written.0,
        "last_applied": stats.last_applied.0,
        "committed": stats.committed.0,
        "last_checkpoint": stats.last_checkpoint.0,
        "live_datanodes": stats.live_datanodes,
        "refused_datanodes": stats.refused_datanodes,
        "newer_replicas": stats.newer_replicas,
        "journal_lag": lag,
        "behind_txids": stats.behind_txids,
        "behind_ms": stats.behind_ms,
        "checkpoints_cancelled": stats.checkpoints_cancelled,
        "leases_in_recovery": stats.leases_in_recovery,
        "leases_recovered": stats.leases_recovered,
        "lost_audit_lines": stats.lost_audit_lines,
        "format_version": stats.format.0,
        "upgrade_started_ms": stats.upgrade.map(|upgrade| upgrade.started_ms),
        "has_rollback_image": stats.has_rollback_image,
    })
}

fn journal_json(stats: &JournalStats) -> Value {
    let segment = |segment: &SegmentStatus| {
        json!({
            "first": segment.first.0,
            "last": segment.last.0,
            "state": if segment.finalized { "finalized" } else { "in_progress" },
        })
    };
    json!({
        "promised_epoch": stats.promised.0,
        "writer_epoch": stats.writer.0,
        "committed": stats.committed.0,
        "learner": stats.learner,
        "segments": stats.segments.iter().map(segment).collect::<Vec<_>>(),
    })
}

async fn recover_lease(operator: &Operator, path: &str, retries: u32) -> Result<i32> {
    let console = &operator.console;
    let path = &operator.path(path)?;
    for attempt in 1..=retries {
        if operator.dfs.recover_lease(path).await? {
            if console.json {
                console.json(&json!({ "path": path, "recovered": true }));
            } else {
                console.line(format!("recoverLease SUCCEEDED on {path}"));
            }
            return Ok(0);
        }
        if attempt < retries {
            console.remark(format!(
                "recoverLease on {path} is still in progress (attempt {attempt} of {retries})"
            ));
            tokio::time::sleep(RECOVERY_WAIT).await;
        }
    }
    if console.json {
        console.json(&json!({ "path": path, "recovered": false }));
    } else {
        console.error(format!(
            "Giving up on recoverLease for {path} after {retries} attempts"
        ));
    }
    Ok(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::admin::JournalLag;

    #[test]
    fn lag_is_null_for_journalnode_never_written_to() {
        let stats = NamenodeStats {
            journal_lag: vec![
                JournalLag {
                    name: "jn1".into(),
                    behind: Some(3),
                },
                JournalLag {
                    name: "jn2".into(),
                    behind: None,
                },
            ],
            ..NamenodeStats::default()
        };
        let json = namenode_json(&stats);
        assert_eq!(json["journal_lag"][0]["behind"], 3);
        assert!(json["journal_lag"][1]["behind"].is_null());
    }
}
