//! Imports one node's clones, and then becomes its daemon. Nodes wait for those that they depend
//! on, so hosts can start in any order.

use crate::common::console::Console;
use crate::common::humanize::now_ms;
use crate::common::session;
use crate::common::step::Report;
use crate::common::wait::Wait;
use crate::setup::takeover::LocalNode;
use anyhow::{Context, Result, bail, ensure};
use hadal_client_core::{ClientError, Dfs, unexpected};
use hadal_config::{Config, Duration};
use hadal_launcher::NodeArgs;
use hadal_migration::import::{Options, Work};
use hadal_proto::client::{Request, Response};
use hadal_proto::import::ImportInfo;
use hadal_rehearsal::plan::{self, Conversion, Kind, Plan, PlannedNode, Progress};
use hadal_rehearsal::{self as rehearsal, ImageBlocks, Namespace};
use hadal_types::{Block, BlockId};
use nix::sys::signal::Signal;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Instant, UNIX_EPOCH};
use tokio::runtime::Runtime;

/// How long to wait for other hosts, which may be converting a large image.
const PEER_TIMEOUT: Duration = Duration(2 * 3_600_000);
/// The client's own retries back off, which would delay the start.
const ATTEMPT_TIMEOUT: Duration = Duration(2_000);

pub(super) fn run(console: &Console, dir: &Path, id: &str, supervisor: u32) -> Result<i32> {
    plan::end_with_parent(supervisor, Signal::SIGKILL)?;
    let plan = Plan::read(dir)?.context("the rehearsal has ended")?;
    let node = plan
        .nodes
        .iter()
        .find(|it| it.id == id)
        .context("the rehearsal has no such node")?;
    yield_to_hdfs(node.kind, console);
    let config = plan::node_file(dir, id, "toml");
    let mut progress = Progress::read(dir, id)?;
    if progress.prepared_ms.is_none() {
        let args = NodeArgs {
            config: Some(config.clone()),
            id: Some(id.into()),
            set: Vec::new(),
        };
        let local = LocalNode::load(args.clone(), node.kind.role())?;
        let preparation = Preparation {
            plan: &plan,
            node,
            local,
            console,
            runtime: session::runtime()?,
        };
        match node.kind {
            Kind::Journalnode => {}
            Kind::Namenode => preparation.convert(&mut progress)?,
            Kind::Standby => preparation.bootstrap(&args)?,
            Kind::Datanode => preparation.link(&mut progress)?,
        }
        progress.prepared_ms = Some(now_ms());
        progress.write(dir)?;
    }
    console.flush();
    let role = format!("{:?}", node.kind.role()).to_lowercase();
    let mut daemon = Command::new(std::env::current_exe()?);
    Err(daemon
        .arg(role)
        .args(["--id", id, "--config"])
        .arg(config)
        .exec()
        .into())
}

/// Must run before any thread starts, because threads inherit the I/O priority.
fn yield_to_hdfs(kind: Kind, console: &Console) {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "1000") {
        console.error(format!(
            "warning: cannot make this node the OOM killer's first choice: {error}"
        ));
    }
    if kind == Kind::Datanode {
        // The system call has no safe binding.
        let status = Command::new("ionice")
            .args(["-c", "3", "-p", &std::process::id().to_string()])
            .status();
        if !status.is_ok_and(|it| it.success()) {
            console.error("warning: cannot lower the I/O priority, because `ionice` failed");
        }
    }
}

struct Preparation<'a> {
    plan: &'a Plan,
    node: &'a PlannedNode,
    local: LocalNode,
    console: &'a Console,
    runtime: Runtime,
}

impl Preparation<'_> {
    fn connect(&self, view: &Config) -> Result<Dfs> {
        let _context = self.runtime.enter();
        plan::connect(view, &self.node.id)
    }

    fn wait_for<T>(
        &self,
        view: &Config,
        peer: &str,
        call: impl AsyncFn(&Dfs) -> Result<T, ClientError>,
    ) -> Result<T> {
        let mut view = view.clone();
        view.client.retry_window = ATTEMPT_TIMEOUT;
        let (dfs, mut wait) = (self.connect(&view)?, Wait::new(PEER_TIMEOUT));
        self.runtime.block_on(async {
            loop {
                let reason = match call(&dfs).await {
                    Ok(value) => return Ok(value),
                    Err(error) => format!("the rehearsal's {peer} is not available: {error}"),
                };
                ensure!(wait.retry(self.console, &reason).await, reason);
            }
        })
    }

    fn own_view(&self) -> Config {
        self.local
            .node
            .config
            .clone()
            .view_for_namenode(&self.node.id)
    }

    fn convert(&self, progress: &mut Progress) -> Result<()> {
        let view = self.own_view();
        for member in &view.cluster.journalnodes {
            self.wait_for(&view, "JournalNode", async |dfs| {
                dfs.journal_state(&member.address, &member.id).await
            })?;
        }
        let saved = rehearsal::clone_name_dir(
            &self.node.hdfs_dirs,
            self.plan.image.as_deref(),
            &view.import.namenode_dirs[0],
        )?;
        // A replica that was truncated and has grown back looks like one that was only appended to.
        let image_txid = self.local.node.name_dirs()?.image_txid;
        let truncations = store_hdfs::edits::truncations(&self.plan.edits_dirs, image_txid)?;
        let truncated = truncations.iter().map(|it| it.block).collect();
        let began = Instant::now();
        let takeover = self.local.plan(Options {
            drop_unsupported: self.plan.drop_unsupported,
            truncated,
            ..Options::default()
        })?;
        let Work::Namespace(converted) = &takeover.work else {
            bail!("the rehearsal's NameNode has already been imported");
        };
        let report = converted.report.clone();
        self.local.run(takeover, &mut Report::new(self.console))?;
        progress.import_ms = began.elapsed().as_millis() as u64;
        progress.namespace = Some(Conversion {
            image_saved_ms: saved.duration_since(UNIX_EPOCH)?.as_millis() as u64,
            truncations_txid: truncations.last().map_or(image_txid, |it| it.txid),
            dropped: report.dropped.len(),
            replicas: report.totals.replicas,
            estimated_bytes: report.memory_bytes,
            peak_bytes: plan::memory("self/status", "VmHWM")
                .context("cannot read /proc/self/status")?,
        });
        Ok(())
    }

    fn bootstrap(&self, args: &NodeArgs) -> Result<()> {
        self.wait_for(&self.own_view(), "NameNode", async |dfs| {
            dfs.import_status().await
        })?;
        let code = hadal_offline_launcher::bootstrap_standby(args, false, true)?;
        ensure!(code == 0, "cannot bootstrap the standby");
        Ok(())
    }

    fn link(&self, progress: &mut Progress) -> Result<()> {
        let config = &self.local.node.config;
        let mut images = Vec::new();
        for view in config.nameservice_views() {
            let status = self.wait_for(&view, "NameNode", async |dfs| dfs.import_status().await)?;
            let (info, namespace) = status
                .and_then(|it| Some((it.summary.info, it.namespace?)))
                .context("another cluster is using the rehearsal's ports")?;
            let image = RemoteImage {
                runtime: &self.runtime,
                dfs: self.connect(&view)?,
                info,
            };
            images.push((
                view.cluster.nameservice,
                namespace.block_pool_id.to_string(),
                image,
            ));
        }
        let namespaces: Vec<_> = images
            .iter()
            .map(|(name, pool, blocks)| Namespace {
                name: name.clone(),
                pool: pool.clone(),
                blocks,
            })
            .collect();
        self.console.remark("linking the replicas");
        let (pools, counts) = rehearsal::clone_volumes(
            &self.node.hdfs_dirs,
            &config.import.datanode_dirs,
            &self.node.sharing,
            &namespaces,
            self.plan.link_rate,
        )?;
        let began = Instant::now();
        self.local.run(
            self.local.plan(Options {
                pools,
                ..Options::default()
            })?,
            &mut Report::new(self.console),
        )?;
        // The clones are still cached, whereas the real import may have to read the disks.
        progress.import_ms = counts.listing_ms.max(began.elapsed().as_millis() as u64);
        progress.replicas = Some(counts);
        Ok(())
    }
}

/// The image as the rehearsal's NameNode serves it.
struct RemoteImage<'a> {
    runtime: &'a Runtime,
    dfs: Dfs,
    info: ImportInfo,
}

impl ImageBlocks for RemoteImage<'_> {
    fn info(&self) -> ImportInfo {
        self.info
    }

    fn look_up(&self, block: BlockId) -> io::Result<Option<(Block, bool)>> {
        match self
            .runtime
            .block_on(self.dfs.call(Request::LookUpBlock { block }))
            .map_err(io::Error::other)?
        {
            Response::StoredBlock { block, is_open } => Ok(Some((block, is_open))),
            Response::Done => Ok(None),
            other => Err(io::Error::other(unexpected(&other))),
        }
    }
}
