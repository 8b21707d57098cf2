//! `hadal import status`, `finalize` and `rollback`. These cover all nameservices together, because
//! a DataNode's disks can return to HDFS only as a whole.

use super::{Host, losses};
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::humanize::{report_size, report_time};
use crate::common::session;
use anyhow::{Context, Result, bail, ensure};
use hadal_client::Dfs;
use hadal_import::takeover::{Rollback, TakeoverError};
use hadal_proto::import::{ImportPhase, ImportStatus};
use serde_json::json;
use std::io::IsTerminal;

const UNREACHABLE: &str = "cannot get the status of the import (if Hadal cannot start, `hadal import rollback --offline` returns the cluster to HDFS)";

/// A connection to a nameservice that was imported.
pub(super) struct Imported {
    pub(super) name: String,
    pub(super) dfs: Dfs,
    status: ImportStatus,
}

impl Imported {
    fn phase(&self) -> ImportPhase {
        self.status.summary.info.phase
    }
}

/// Connects to the imported nameservices and runs `work`.
pub(super) fn with_cluster(
    global: &Global,
    console: &Console,
    work: impl AsyncFnOnce(&[Imported]) -> Result<()>,
) -> Result<()> {
    let views = global.load(console)?.config.nameservice_views();
    let runtime = session::runtime()?;
    let result = runtime.block_on(async {
        let mut all = Vec::new();
        for view in views {
            let dfs = session::connect(&view)?;
            let name = view.cluster.nameservice;
            match dfs.import_status().await.context(UNREACHABLE)? {
                Some(status) => all.push(Imported { name, dfs, status }),
                None => {
                    console.error(format!(
                        "warning: hdfs://{name} was not imported, so a rollback discards all of it"
                    ));
                    dfs.close().await;
                }
            }
        }
        ensure!(!all.is_empty(), "this cluster was not imported from HDFS");
        let result = work(&all).await;
        for imported in all {
            imported.dfs.close().await;
        }
        result
    });
    runtime.shutdown_background();
    result
}

pub(super) fn status(global: &Global, console: &Console) -> Result<i32> {
    // The status is also available to users who cannot read the nodes' directories.
    let is_rolled_back = Host::load(global, None).is_ok_and(|host| {
        Rollback::plan(host.nodes()).is_ok_and(|it| it.is_finished().unwrap_or(false))
    });
    ensure!(
        !is_rolled_back,
        "the import was rolled back, and this host's directories belong to HDFS: to use Hadal again, repeat the import"
    );
    with_cluster(global, console, async |all| {
        if console.json {
            console.json(&all.iter().map(status_json).collect::<serde_json::Value>());
        } else {
            all.iter().for_each(|it| print_status(it, console));
        }
        Ok(())
    })?;
    Ok(0)
}

fn status_json(imported: &Imported) -> serde_json::Value {
    let summary = &imported.status.summary;
    json!({
        "nameservice": imported.name,
        "phase": summary.info.phase.to_string(),
        "hdfs_txid": summary.info.hdfs_txid.0,
        "imported_ms": summary.info.imported_ms,
        "adopted_replicas": summary.adopted_replicas,
        "held_bytes": summary.held_bytes,
        "unfinalized_datanodes": summary.unfinalized_datanodes,
    })
}

fn print_status(imported: &Imported, console: &Console) {
    let summary = &imported.status.summary;
    console.line(format!(
        "Nameservice: {}\nImport: {}\nImported: {}, at txid {}\nAdopted replicas: {}\nSpace held for HDFS: {}",
        imported.name,
        summary.info.phase,
        report_time(summary.info.imported_ms),
        summary.info.hdfs_txid,
        summary.adopted_replicas,
        report_size(summary.held_bytes)
    ));
    for node in &imported.status.datanodes {
        let state = match node.adopted {
            _ if !node.is_live => "dead".to_owned(),
            None => "holds nothing for HDFS".to_owned(),
            Some(it) => {
                let finalized = if it.is_finalized { ", finalized" } else { "" };
                format!(
                    "{} replicas, {} held{finalized}",
                    it.replicas,
                    report_size(it.held_bytes)
                )
            }
        };
        console.line(format!(
            "  {}: {state}, {} failed volumes",
            node.name, node.failed_volumes
        ));
    }
}

fn confirm(console: &Console, yes: bool, question: &str) -> Result<()> {
    console.flush();
    ensure!(
        yes || (std::io::stdin().is_terminal() && hadal_launcher::prompt(question)?),
        "nothing was changed: confirm at the prompt, or pass --yes"
    );
    Ok(())
}

/// Returns whether the decision is still open. Fails if any nameservice has gone the `other` way.
fn is_open(all: &[Imported], other: ImportPhase) -> Result<bool> {
    if let Some(it) = all.iter().find(|it| it.phase() == other) {
        bail!(
            "the import of hdfs://{} is {other}, which cannot be undone",
            it.name
        );
    }
    Ok(all.iter().any(|it| it.phase() == ImportPhase::Open))
}

pub(super) fn finalize(global: &Global, console: &Console, host: &Host, yes: bool) -> Result<i32> {
    with_cluster(global, console, async |all| {
        if is_open(all, ImportPhase::Abandoned)? {
            all.iter().for_each(|it| print_status(it, console));
            console.line("Finalizing permanently removes the data of deleted files, and of all files that --drop-unsupported left out, including those in encryption zones.");
            confirm(console, yes, "Give up the option of returning to HDFS?")?;
            for imported in all {
                imported.dfs.finalize_import().await?;
            }
        }
        Ok(())
    })?;
    console.line("The import is finalized. The DataNodes free the space in the background.");
    for node in host.nodes() {
        if let Err(error) = node.record_finalized() {
            console.error(format!("warning: cannot record this on the host: {error}"));
        }
    }
    Ok(0)
}

pub(super) fn roll_back(
    global: &Global,
    console: &Console,
    host: &Host,
    yes: bool,
    offline: bool,
) -> Result<i32> {
    let rollback = Rollback::plan(host.nodes())?;
    let has_nodes = !rollback.hadal_dirs().is_empty() || !rollback.hdfs_dirs.is_empty();
    let is_decided = rollback.is_decided()?;
    // All nodes of a development cluster are local, so the plan has ruled out a finalization.
    let is_incomplete = matches!(&host.dev, Some(dev) if dev.is_incomplete());
    let asks_cluster = !is_decided && !offline && !is_incomplete;
    if asks_cluster {
        let ask = || {
            with_cluster(global, console, async |all| {
                abandon(all, console, yes).await
            })
        };
        match &host.dev {
            Some(dev) if dev.is_down() => {
                let asked = dev.start().context(UNREACHABLE).and_then(|()| ask());
                let stopped = dev.stop();
                asked.and(stopped)?;
            }
            _ => ask()?,
        }
        rollback.fence_hadal()?;
    } else if !is_decided {
        ensure!(
            has_nodes,
            "this host has none of the directories in the [import] section"
        );
        console.line("All changes since the import will be lost, and cannot be listed offline. Roll back the DataNodes first, because they know whether the import was finalized.");
        confirm(console, yes, "Return this host to HDFS?")?;
    }
    if !has_nodes {
        console.line("Hadal is now read-only. Run `hadal import rollback` on every host.");
        return Ok(0);
    }
    if let Some(dev) = &host.dev {
        dev.stop()?;
    }
    match rollback.finish() {
        Err(TakeoverError::InUse(_)) if asks_cluster => {
            console.line("Hadal is now read-only, and cannot restart on this host. Once this command has run on every host, stop Hadal and run it again to unfence HDFS.");
            return Ok(0);
        }
        result => result?,
    }
    for dir in &rollback.hdfs_dirs {
        console.line(format!("returned to HDFS: {}", dir.display()));
    }
    for dir in rollback.hadal_dirs() {
        console.line(format!("no longer needed: {}", dir.display()));
    }
    Ok(0)
}

async fn abandon(all: &[Imported], console: &Console, yes: bool) -> Result<()> {
    if !is_open(all, ImportPhase::Finalized)? {
        return Ok(());
    }
    let mut txids = Vec::new();
    for imported in all {
        print_status(imported, console);
        let hdfs_txid = imported.status.summary.info.hdfs_txid;
        txids.push(losses::list(&imported.dfs, hdfs_txid, console).await?);
    }
    console.line("Changes to timestamps, quotas, storage policies and snapshots are not listed, but would also be undone.");
    confirm(console, yes, "Discard these changes and return to HDFS?")?;
    for (imported, began) in all.iter().zip(txids) {
        imported.dfs.abandon_import().await?;
        losses::list_late(&imported.dfs, began, console).await?;
    }
    Ok(())
}
