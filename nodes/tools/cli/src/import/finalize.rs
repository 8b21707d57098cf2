//! `hadal import finalize`.

use super::cluster::{verdict, with_cluster};
use super::status::print_status;
use super::{Machine, accounting, losses};
use crate::common::global::Global;
use crate::common::step::Report;
use anyhow::Result;
use hadal_client_core::Originals;
use hadal_custody::Command;
use hadal_proto::import::ImportPhase;
use std::collections::BTreeSet;

pub(super) fn run(
    global: &Global,
    report: &mut Report<'_>,
    machine: &Machine,
    written_off: &[String],
) -> Result<()> {
    let (console, mut host) = (report.console, machine.host());
    with_cluster(global, console, |runtime, all| {
        let command = |unaccounted, missing| Command::FinalizeImport {
            cluster: verdict(all),
            unaccounted,
            missing,
        };
        let (mut unaccounted, mut missing) = (BTreeSet::new(), losses::Files::default());
        // Scanning the cluster is expensive, so only a decision that is still open gets that far.
        if host
            .plan(&command(BTreeSet::new(), Vec::new()))?
            .needs_confirmation
        {
            for imported in all {
                print_status(imported, console);
                if imported.phase() == ImportPhase::Open {
                    let listing = accounting::list(imported, machine.dev.is_some(), console);
                    unaccounted.extend(runtime.block_on(listing));
                }
                runtime.block_on(losses::list_risks(imported, console, |file| {
                    let fate = match file.originals {
                        _ if file.is_served => return None,
                        Originals::Missing => {
                            "has missing blocks, perhaps on a disk that was left out"
                        }
                        _ => "has missing blocks, and finalizing deletes HDFS's replicas of them",
                    };
                    missing.add(&file.path);
                    Some(fate.into())
                }))?;
            }
            for name in written_off {
                match unaccounted.contains(name) {
                    true => console.line(format!("written off: {name}")),
                    false => report.warn(format!(
                        "{name} is not listed above, so --write-off has no effect on it"
                    )),
                }
            }
            unaccounted.retain(|it| !written_off.contains(it));
            console.line("After finalizing, you can return to HDFS only with `hadal export`. Finalizing permanently removes the data of deleted files, and of all files that --drop-unsupported left out.");
        }
        let command = command(unaccounted, missing.into_details());
        let plan = host.plan(&command)?;
        let Some(approved) = report.review(&plan, "Give up the option of rolling back?")? else {
            return Ok(());
        };
        host.perform(&command, approved, |_| {
            for imported in all {
                runtime.block_on(imported.dfs.finalize_import())?;
            }
            anyhow::Ok(())
        })?;
        report.note(&plan);
        console.line("The import is finalized. The DataNodes free the space in the background. Keep HDFS's data directories, because they still hold your blocks.");
        Ok(())
    })
}
