//! The commands that change directories.

use super::machine::{Machine, Reader, directories_json};
use crate::common::humanize::report_size;
use crate::common::step::{Report, StepError};
use anyhow::{Context, Result, bail, ensure};
use hadal_custody::{Action, Command, Condition, ExportState};
use hadal_migration::Host;
use hadal_migration::export::plan::{Plan, Plans, Source};
use hadal_migration::export::{Coverage, Preparation, Release, unverified_parity};
use hadal_namenode::FinalNamespace;
use hadal_offline_launcher::export::{check_format, final_namespace};
use hadal_site::export::{self as site, SHORT_CIRCUIT, Site};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(super) fn prepare(
    report: &mut Report<'_>,
    machine: &Machine,
    dir: &Path,
    release: Option<Release>,
) -> Result<()> {
    ensure!(
        machine.dev.is_none(),
        "a development cluster needs only `hadal export host DIR`"
    );
    let reader = machine
        .readers()
        .pop()
        .context("name this host's NameNode with --id")?;
    if let Some(lost) = site::lost_protections(&reader.local.node.config) {
        bail!(lost);
    }
    write_plan(report, &reader, dir, machine.release(release)?, true, None)?;
    if report.is_dry_run {
        return Ok(());
    }
    let [plan, image] = Plan::paths(dir, &reader.nameservice);
    let txid = Plan::read(dir, &reader.nameservice)?.txid;
    report.set("plan", json!(plan));
    report.set("image", json!(image));
    report.set("txid", txid.into());
    report.console.line(format!(
            "Copy {} to every host, and {} to the other NameNodes. Then stop the JournalNodes, and run `hadal export host` on every host.",
            plan.display(),
            image.display()
        ),
    );
    Ok(())
}

fn write_plan(
    report: &mut Report<'_>,
    reader: &Reader<'_>,
    dir: &Path,
    release: Release,
    keeps_ha: bool,
    coverage: Option<&Coverage>,
) -> Result<()> {
    // Fencing already writes to the NameNode's directories.
    check_format(&reader.local.args)?;
    if report.is_dry_run {
        let namenode = reader.id.clone();
        report.note(&Host::from_iter([&reader.local.node]).plan(&Command::Prepare { namenode })?);
        return Ok(());
    }
    let Some(mut preparation) = Preparation::begin(&reader.local.node, &reader.id)? else {
        report.warn(
            "this NameNode is already exported. To make a new plan, run `hadal export undo` first",
        );
        return Ok(());
    };
    let written = final_namespace(&reader.local.args).and_then(|namespace| {
        let FinalNamespace {
            info,
            view,
            end,
            epoch,
        } = namespace;
        let missing = coverage.and_then(|it| it.missing_blocks(&reader.nameservice, view.clone()));
        let risks = missing.clone().into_iter().chain(unverified_parity(&view));
        report.approve(&hadal_custody::Plan {
            risks: risks.collect(),
            ..Default::default()
        })?;
        if let Some(missing) = missing {
            report.omit(missing);
        }
        Ok(preparation.finish(
            Source {
                info,
                view,
                end,
                epoch,
            },
            release,
            keeps_ha,
            dir,
        )?)
    });
    match written {
        Ok(written) => report.console.line(written.to_string().trim_end()),
        Err(error) => return preparation.cancel().map_err(Into::into).and(Err(error)),
    }
    preparation.performed.iter().for_each(|it| report.note(it));
    Ok(())
}

/// Stops a development cluster and writes its plans. Does nothing on other hosts.
fn prepare_dev(
    report: &mut Report<'_>,
    machine: &Machine,
    dir: &Path,
    release: Option<Release>,
) -> Result<()> {
    let Some(dev) = &machine.dev else {
        return Ok(());
    };
    ensure!(
        !dir.starts_with(dev.dir()),
        "`hadal dev --fresh` would delete {}: choose a directory outside {}",
        dir.display(),
        dev.dir().display()
    );
    if let Ok(existing) = dir.join("nn").canonicalize() {
        let mut originals = machine
            .locals
            .iter()
            .flat_map(|it| &it.node.config.import.namenode_dirs);
        ensure!(
            !originals.any(|it| it.canonicalize().is_ok_and(|it| it.starts_with(&existing))),
            "{} holds the imported originals, which Hadal still uses: choose a new directory",
            dir.display()
        );
    }
    let release = machine.release(release)?;
    ensure!(!report.is_dry_run, StepError::NoDryRun);
    dev.stop()?;
    if machine.host(None).export_state()?.export_state() > ExportState::Prepared {
        ensure!(
            Plans::read(dir, &machine.config().cluster).is_ok(),
            "this cluster is already exported to another directory: run `hadal export undo` first"
        );
        return Ok(());
    }
    let coverage = machine.host(None).coverage()?;
    let prepared = dev.with_journal(|| {
        machine
            .readers()
            .iter()
            .try_for_each(|it| write_plan(report, it, dir, release, false, coverage.as_ref()))
    });
    if prepared.is_err() {
        // Release the nameservices that had no obstacles.
        let mut host = machine.host(None);
        let plan = host.plan(&Command::Undo)?;
        host.perform_steps(&Command::Undo, plan.approve(&[])?)?;
    }
    prepared.context("nothing was exported, and `hadal dev` restarts the cluster")
}

pub(super) fn export(
    report: &mut Report<'_>,
    machine: &Machine,
    dir: &Path,
    release: Option<Release>,
) -> Result<()> {
    prepare_dev(report, machine, dir, release)?;
    let plans = Plans::read(dir, &machine.config().cluster)?;
    ensure!(
        release.is_none_or(|it| it == plans.release),
        "the plan is for Hadoop {}: omit --hadoop, or undo the export and start over",
        plans.release
    );
    let configs: Vec<_> = machine.locals.iter().map(|it| &it.node.config).collect();
    hadal_datanode_launcher::write_buffers::find_leftovers(&configs)?;
    let (mut host, is_dev) = (machine.host(Some(dir)), machine.dev.is_some());
    let plan = host.plan(&Command::Export(plans.summary(is_dev)))?;
    if report.review(&plan, "")?.is_none() {
        return Ok(());
    }
    let outcome = host.export(&plans, plans.summary(is_dev), &report.accepted)?;
    outcome.performed.iter().for_each(|it| report.note(it));
    for it in &outcome.volumes {
        report.console.line(format!(
            "{}: {} replicas ({} linked, {} copied), size {}",
            it.target.display(),
            it.replicas,
            it.linked,
            it.copied,
            report_size(it.bytes)
        ));
    }
    let problems = site::problems(machine.config(), &outcome.directories);
    let advice = site::advice(machine.config(), is_dev).into_iter();
    advice.chain(problems).for_each(|it| report.warn(it));
    if outcome.may_have_hard_links {
        report.warn(format!(
            "short-circuit reads are turned off, because on hard-linked blocks they can fail or return old bytes after an append or a truncate. Keep {SHORT_CIRCUIT} false on the DataNodes until you finalize"
        ));
    }

    let (mut conf_dirs, mut settings) = (Vec::new(), BTreeMap::new());
    // The roles on a real host share one configuration.
    for local in &machine.locals[..if is_dev { machine.locals.len() } else { 1 }] {
        let mut directories = outcome.directories.clone();
        directories.retain(|it| !is_dev || local.node.dirs.contains(&it.hadal_dir));
        if is_dev && directories.is_empty() {
            continue;
        }
        let mut conf = dir.join("conf");
        conf.extend(&local.args.id);
        let (dirs, types) = hadal_launcher::data_dirs::data_dirs(&local.node.config.datanode)?;
        let site = Site {
            config: &local.node.config,
            nameservices: &plans.nameservices(),
            directories: &directories,
            data_dirs: dirs.into_iter().zip(types).collect(),
            may_have_hard_links: outcome.may_have_hard_links,
            dev_id: local.args.id.as_deref(),
        };
        let changed = site.write(&conf).context(
            "the directories were exported, but the site files are missing: repeat this command",
        )?;
        settings.extend(changed.into_iter().filter(|_| !is_dev));
        conf_dirs.push(conf);
    }
    report.set("export", format!("{:016x}", plans.id).into());
    report.set("directories", directories_json(&outcome.directories));
    report.set("volumes", json!(outcome.volumes));
    report.set("settings", json!(settings));
    report.set("conf_dirs", json!(conf_dirs));
    for (name, value) in settings {
        report.console.line(format!("{name} = {value}"));
    }
    for dir in conf_dirs {
        report
            .console
            .line(format!("site files: {}", dir.display()));
    }
    report.console.line(format!(
        "Hadal is fenced. Start HDFS {} with these site files, as the same user.",
        plans.release
    ));
    Ok(())
}

pub(super) fn undo(report: &mut Report<'_>, machine: &Machine) -> Result<()> {
    let (console, mut host) = (report.console, machine.host(None));
    let plan = host.plan(&Command::Undo)?;
    if plan.needs_confirmation {
        console.line("Hadal will not see anything that HDFS has written. To keep that, finalize the export and import it instead.");
    }
    let Some(approved) = report.review(&plan, "Return this host to Hadal?")? else {
        return Ok(());
    };
    host.perform_steps(&Command::Undo, approved)?;
    report.note(&plan);
    let returned = Vec::from_iter(plan.steps.iter().filter_map(|it| match &it.action {
        Action::SetMarker { dir, .. } => Some(dir.as_str()),
        _ => None,
    }));
    let state = host.finalization_state()?;
    let exports = state.exported_dirs().flat_map(|(_, dir)| &dir.exports);
    let fenced =
        exports.filter(|(_, it)| matches!(it.condition, Condition::Undone | Condition::Unfinished));
    let fenced = BTreeSet::from_iter(fenced.map(|(root, _)| root));
    for dir in &returned {
        console.line(format!("returned to Hadal: {dir}"));
    }
    for root in &fenced {
        console.line(format!("fenced (delete it to free the space): {root}"));
    }
    console.line(match machine.dev {
        _ if returned.is_empty() => "This host has no export to undo.",
        Some(_) => "Run `hadal dev` to start the cluster again.",
        None => "Run this on the other hosts too, and then start Hadal.",
    });
    report.set("returned", returned.into());
    report.set("fenced", json!(fenced));
    Ok(())
}
