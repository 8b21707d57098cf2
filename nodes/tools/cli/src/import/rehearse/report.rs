//! `hadal import rehearse report`.

use crate::common::console::{Console, printable};
use crate::common::humanize::report_time;
use crate::common::session;
use crate::common::wait::Wait;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use hadal_client_core::{Dfs, unexpected};
use hadal_config::{Config, Duration};
use hadal_env::Expect;
use hadal_proto::admin::{self, NamenodeStats};
use hadal_proto::client::{Request, Response};
use hadal_rehearsal::compare::{Comparison, Finding, Findings, sample};
use hadal_rehearsal::plan::{self, Conversion, Kind, Plan, Progress, Status, seconds};
use hadal_rehearsal::webhdfs::WebHdfs;
use hadal_rest::Login;
use hadal_types::{BlockId, HaState, Role};
use indicatif::HumanBytes;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub(super) const NO_URL: &str =
    "HDFS's address is unknown: pass --hdfs-url, such as http://localhost:9870, or --no-compare";
/// A file that lacks replicas can stay open much longer, which the report then shows.
const RECOVERY_TIMEOUT: Duration = Duration(15_000);
/// A cautious rate for block reports. They cannot be timed here, because DataNodes join as they
/// finish linking.
const REPORTED_REPLICAS_PER_MS: u64 = 1_000;
/// The text lists this many paths of each kind.
const LISTED_MAX: usize = 50;

#[derive(Args, Debug)]
pub(super) struct ReportArgs {
    /// The HTTP address of one of HDFS's NameNodes [default: those in Hadal's configuration]
    #[arg(long, value_name = "URL")]
    hdfs_url: Vec<String>,
    /// A PEM file with the CAs to trust for HDFS [default: the system's]
    #[arg(long, value_name = "FILE")]
    hdfs_ca: Option<PathBuf>,
    /// Log in to HDFS with the ticket from `kinit` instead of the NameNode's keytab
    #[arg(long)]
    ticket: bool,
    /// HDFS's superuser, if HDFS does not use Kerberos [default: cluster.superuser]
    #[arg(long, value_name = "NAME", conflicts_with = "ticket")]
    hdfs_user: Option<String>,
    /// Do not contact HDFS. Any missing block then fails the report
    #[arg(long, conflicts_with = "hdfs_url")]
    no_compare: bool,
    /// Number of paths to compare. Up to as many files with missing blocks are added
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    samples: usize,
    /// Number of those files whose checksums and bytes are compared
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    reads: usize,
    /// Compare checksums and bytes even if reading a file updates its access time in HDFS
    #[arg(long, conflicts_with = "no_compare")]
    update_access_times: bool,
    /// A file with another host's `status --json`, to include its steps in the downtime
    #[arg(long, value_name = "FILE")]
    host: Vec<PathBuf>,
    /// How long to wait for the DataNodes
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    wait: Duration,
}

impl ReportArgs {
    pub(super) fn has_hdfs_choice(&self) -> bool {
        self.no_compare || !self.hdfs_url.is_empty()
    }
}

#[derive(Serialize)]
struct Report {
    ok: bool,
    nameservice: String,
    hdfs_txid: u64,
    inodes: u64,
    blocks: u64,
    missing_blocks: u64,
    under_replicated_blocks: u64,
    datanodes: u64,
    /// `None` with `--no-compare`.
    hdfs_url: Option<String>,
    #[serde(flatten)]
    findings: Findings,
    /// At most `--samples` paths.
    files_with_missing_blocks: BTreeSet<String>,
    /// The imported files that HDFS has truncated since the conversion began.
    truncated_since_start: BTreeSet<String>,
    conversion: Conversion,
    namenode_resident_bytes: u64,
    namenode_memory_bytes: u64,
    #[serde(flatten)]
    downtime: Downtime,
}

#[derive(Serialize)]
struct Downtime {
    downtime_ms: u64,
    namenode_ms: u64,
    slowest_datanode_ms: Option<u64>,
    measured_datanodes: usize,
    block_reports_ms: u64,
    safe_mode_extension_ms: u64,
}

impl Downtime {
    /// The NameNode and the DataNodes are imported in parallel, and the reports follow.
    fn estimate(
        namenode: &Progress,
        nodes: &[Progress],
        replicas: u64,
        safe_mode_extension_ms: u64,
    ) -> Self {
        let total = |it: &Progress| Some(it.import_ms + it.startup_ms?);
        let datanodes = nodes.iter().filter(|it| it.replicas.is_some());
        let datanodes: BTreeMap<_, _> = datanodes
            .filter_map(|it| Some((&it.id, total(it)?)))
            .collect();
        let namenode_ms = total(namenode).unwrap_or(namenode.import_ms);
        let slowest_datanode_ms = datanodes.values().copied().max();
        let block_reports_ms = replicas / REPORTED_REPLICAS_PER_MS;
        Self {
            downtime_ms: namenode_ms.max(slowest_datanode_ms.unwrap_or(0)) + block_reports_ms,
            namenode_ms,
            slowest_datanode_ms,
            measured_datanodes: datanodes.len(),
            block_reports_ms,
            safe_mode_extension_ms,
        }
    }
}

pub(super) fn run(console: &Console, dir: &Path, args: &ReportArgs) -> Result<i32> {
    let runtime = session::runtime()?;
    let report = runtime.block_on(gather(console, dir, args));
    runtime.shutdown_background();
    let report = report?;
    if console.json {
        console.json(&serde_json::to_value(&report)?);
    } else {
        report.print(console);
    }
    Ok(i32::from(!report.ok))
}

async fn gather(console: &Console, dir: &Path, args: &ReportArgs) -> Result<Report> {
    let status = || Status::read(dir)?.with_context(|| super::not_running(dir));
    let mut wait = Wait::new(args.wait);
    while !status()?.ready {
        let reason = "this host's nodes have not started";
        ensure!(wait.retry(console, reason).await, reason);
    }
    let plan = Plan::read(dir)?.context("the rehearsal has ended")?;
    let node = plan.nodes.iter().find(|it| it.kind == Kind::Namenode);
    let id = &node
        .context("run the report on the host whose NameNode converted the image")?
        .id;
    let config = hadal_config::load(Some(&plan::node_file(dir, id, "toml")), [], &[])?
        .config
        .view_for_namenode(id);
    let hdfs = connect_to_hdfs(&config, id, &plan, args).await?;
    let dfs = plan::connect(&config, id)?;
    while let Err(error) = serving_stats(&dfs, &config).await {
        status()?;
        ensure!(wait.retry(console, &error.to_string()).await, error);
    }
    let mut wait = Wait::new(RECOVERY_TIMEOUT);
    while serving_stats(&dfs, &config).await?.leases_in_recovery > 0
        && wait.retry(console, "open files are being recovered").await
    {}

    let namenode = Progress::read(dir, id)?;
    let conversion = namenode
        .namespace
        .clone()
        .context("the rehearsal has ended")?;
    let info = dfs
        .import_status()
        .await?
        .context("the cluster is not a rehearsal")?
        .summary
        .info;
    let incomplete = files_with_missing_blocks(&dfs, args.samples).await?;
    let mut findings = Findings::default();
    if let Some(hdfs) = &hdfs {
        let mut paths = sample(&dfs, info, args.samples).await?;
        paths.retain(|it| !incomplete.contains(it));
        paths.extend(incomplete.iter().cloned());
        let comparison = Comparison {
            dfs: &dfs,
            hdfs,
            info,
            reads: args.reads,
            own_reads: args.reads,
            may_update_access_times: args.update_access_times,
            access_time_precision_ms: hdfs.access_time_precision().await,
            has_dropped: conversion.dropped > 0,
            incomplete: &incomplete,
            findings,
        };
        findings = comparison.run(paths, &plan.edits_dirs).await?;
    }
    let stats = serving_stats(&dfs, &config).await?;
    dfs.close().await;
    let mut truncations =
        store_hdfs::edits::truncations(&plan.edits_dirs, conversion.truncations_txid)?;
    truncations.retain(|it| info.has_block(BlockId::from_hdfs(it.block)));

    let mut nodes = status()?.nodes;
    for path in &args.host {
        let other: Status =
            plan::read_json(path)?.with_context(|| format!("{} does not exist", path.display()))?;
        nodes.extend(other.nodes);
    }
    let resident = plan::memory(&format!("{}/status", namenode.pid), "VmHWM")
        .context("the NameNode has just exited")?;
    Ok(Report {
        ok: if hdfs.is_some() {
            // If nothing matches, HDFS's address may be that of another cluster.
            findings.same > 0 && findings.different.is_empty() && findings.unverified.is_empty()
        } else {
            stats.missing == 0 && incomplete.is_empty()
        },
        hdfs_txid: info.hdfs_txid.0,
        inodes: stats.inodes,
        blocks: stats.total_blocks,
        missing_blocks: stats.missing,
        under_replicated_blocks: stats.under_replicated,
        datanodes: stats.live_datanodes,
        hdfs_url: hdfs.map(|it| it.url),
        findings,
        files_with_missing_blocks: incomplete,
        truncated_since_start: truncations.into_iter().map(|it| it.path).collect(),
        namenode_resident_bytes: resident,
        namenode_memory_bytes: resident
            .max(conversion.estimated_bytes)
            .max(conversion.peak_bytes),
        downtime: Downtime::estimate(
            &namenode,
            &nodes,
            conversion.replicas,
            config.namenode.safe_mode_extension.0,
        ),
        conversion,
        nameservice: config.cluster.nameservice,
    })
}

async fn connect_to_hdfs(
    config: &Config,
    id: &str,
    plan: &Plan,
    args: &ReportArgs,
) -> Result<Option<WebHdfs>> {
    if args.no_compare {
        return Ok(None);
    }
    let urls = if args.hdfs_url.is_empty() {
        &plan.hdfs_urls
    } else {
        &args.hdfs_url
    };
    ensure!(!urls.is_empty(), NO_URL);
    let member = config.cluster.namenodes.iter().find(|it| it.id == id);
    // This also applies `security.krb5_conf`, which a ticket needs too.
    let own = hadal_launcher::security::namenode_login(
        config,
        member.context("the NameNode is not configured")?,
    )?;
    let login = match &args.hdfs_user {
        Some(user) => Login::User(user.clone()),
        None if args.ticket => Login::Ticket,
        None => own,
    };
    WebHdfs::connect(urls, login, &args.hdfs_ca.clone().unwrap_or_default())
        .await
        .map(Some)
}

/// Returns the active NameNode's figures, or fails if it is not out of safe mode yet.
async fn serving_stats(dfs: &Dfs, config: &Config) -> Result<NamenodeStats> {
    for member in &config.cluster.namenodes {
        let expect = Expect::node(Role::Namenode, member.id.clone());
        let response = dfs
            .admin(&member.address, &expect, &admin::Request::NamenodeStats)
            .await;
        if let Ok(admin::Response::NamenodeStats { stats }) = response
            && stats.state == HaState::Active
        {
            ensure!(
                !stats.safe_mode,
                "safe mode is on, and {} of {} DataNodes have joined",
                stats.live_datanodes,
                config.namenode.safe_mode_min_datanodes
            );
            return Ok(*stats);
        }
    }
    bail!("none of the rehearsal's NameNodes is active")
}

async fn files_with_missing_blocks(dfs: &Dfs, limit: usize) -> Result<BTreeSet<String>> {
    let (mut files, mut cookie) = (BTreeSet::new(), 0);
    while files.len() < limit {
        let (paths, next) = match dfs
            .call(Request::ListCorruptFileBlocks {
                path: "/".into(),
                cookie,
            })
            .await?
        {
            Response::CorruptFiles { paths, cookie } => (paths, cookie),
            other => return Err(unexpected(&other).into()),
        };
        files.extend(paths);
        if std::mem::replace(&mut cookie, next) == next {
            break;
        }
    }
    Ok(files.into_iter().take(limit).collect())
}

impl Report {
    fn print(&self, console: &Console) {
        let Self {
            findings,
            downtime,
            conversion,
            ..
        } = self;
        console.line(format!(
            "hdfs://{}, from HDFS's image at txid {}, saved {}\n  {} files and directories, {} blocks, {} DataNodes\n  Blocks: {} missing, {} under-replicated",
            self.nameservice, self.hdfs_txid, report_time(conversion.image_saved_ms), self.inodes, self.blocks, self.datanodes, self.missing_blocks, self.under_replicated_blocks
        ));
        if conversion.dropped > 0 {
            console.line(format!(
                "  Dropped by --drop-unsupported: {}, which `hadal import check` lists",
                conversion.dropped
            ));
        }
        if let Some(url) = &self.hdfs_url {
            console.line(format!(
                "\nCompared with {url} (the checksums of {} files, and bytes of {})\n  Same: {}",
                findings.checksums, findings.files_read, findings.same
            ));
            for (title, list) in [
                ("Changed since the image", &findings.changed),
                ("Different", &findings.different),
                ("Could not be compared", &findings.unverified),
            ] {
                let lines = list
                    .iter()
                    .map(|Finding { path, reason }| format!("{path}: {reason}"));
                print_list(console, title, &lines.collect());
            }
            if findings.files_verified > 0 {
                console.line(format!(
                    "  Read only through Hadal, and verified with HDFS's stored CRCs: {}\n    To read them through HDFS too, pass --update-access-times.",
                    findings.files_verified
                ));
            }
        } else {
            let title = "Files with missing blocks, which HDFS may have deleted or truncated since";
            print_list(console, title, &self.files_with_missing_blocks);
        }
        if !self.truncated_since_start.is_empty() {
            let title = "Truncated in HDFS since the start, so they may have newer bytes unless they were linked by then";
            print_list(console, title, &self.truncated_since_start);
        }
        console.line(format!(
            "\nMemory needed on each NameNode: at least {}\n  Peak while converting: {}\n  Peak while serving: {}",
            HumanBytes(self.namenode_memory_bytes), HumanBytes(conversion.peak_bytes), HumanBytes(self.namenode_resident_bytes)
        ));
        console.line(format!(
            "\nExpected downtime: {}, plus the time to save HDFS's namespace and stop it\n  Importing and starting the NameNode: {}\n  Meanwhile, the slowest DataNode: {} ({} of {} measured)\n  Block reports: {} (estimated)\n  Add {} of safe mode if blocks are missing or under-replicated at the switch.\n",
            seconds(downtime.downtime_ms), seconds(downtime.namenode_ms),
            downtime.slowest_datanode_ms.map_or_else(|| "unknown without --host".into(), seconds),
            downtime.measured_datanodes, self.datanodes, seconds(downtime.block_reports_ms), seconds(downtime.safe_mode_extension_ms)
        ));
        console.line(match self.hdfs_url {
            None if self.ok => "No blocks are missing. Nothing was compared with HDFS.",
            None => "FAILED: blocks are missing. Check that no DataNode or disk was left out. If HDFS has deleted them since, use a newer image.",
            Some(_) if self.ok && findings.files_read == 0 => "No differences found, but no data was read through HDFS.",
            Some(_) if self.ok => "No differences found.",
            Some(_) if findings.same == 0 => "FAILED: no path matches. Check --hdfs-url, or use a newer image.",
            Some(_) => "FAILED: some paths differ or could not be compared. The handbook's migration reference lists the usual causes.",
        });
    }
}

fn print_list(console: &Console, title: &str, lines: &BTreeSet<String>) {
    console.line(format!("  {title}: {}", lines.len()));
    for line in lines.iter().take(LISTED_MAX) {
        // Any user can choose a name that would forge a line of the report.
        console.line(format!("    {}", printable(line)));
    }
    if lines.len() > LISTED_MAX {
        console.line("    (--json lists the rest)");
    }
}
