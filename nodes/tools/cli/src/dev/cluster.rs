//! Starts and stops the whole development cluster.

use super::kdc;
use super::kerberos::{self, KDC_ID};
use super::layout::{Layout, NodeId};
use super::process::{log_tail, pid_of, signal_and_wait, spawn};
use super::shape::UpArgs;
use super::status;
use crate::common::console::Console;
use crate::common::paths::home_of;
use crate::common::session;
use anstream::{eprintln, println};
use anyhow::{Context, Result, anyhow, bail};
use hadal_datanode_launcher::write_buffers::DevBuffers;
use hadal_types::Role;
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// How long to wait for the cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Startup counts as stalled if it makes no progress for this long. An open file that lacks a
/// replica is recovered only on the second attempt, after about 12 seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(16);
/// How long `hadal dev start` watches a node, which may be waiting for others that are down.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running cluster, which is stopped on drop.
pub(crate) struct Cluster {
    pub(crate) layout: Layout,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = stop_all(&self.layout, Signal::SIGKILL) {
            eprintln!("hadal: {error:#}");
        }
    }
}

impl Cluster {
    /// Starts a cluster and waits until it is ready.
    pub(crate) fn start(args: &UpArgs) -> Result<Self> {
        let layout = Layout::prepare(args)?;
        let cluster = Self { layout };
        launch(&cluster.layout)?;
        wait_ready(&cluster.layout)?;
        Ok(cluster)
    }

    /// Kills every daemon with SIGKILL, then restarts them all.
    pub(crate) fn crash_and_restart(&self) -> Result<()> {
        stop_all(&self.layout, Signal::SIGKILL)?;
        launch(&self.layout)?;
        wait_ready(&self.layout)
    }

    /// Restarts one node.
    pub(crate) fn start_node(&self, id: &str) -> Result<()> {
        spawn(&self.layout, &self.layout.node(id)?).map(|_| ())
    }
}

/// Sends SIGKILL to one node. Returns `false` if it was not running.
pub(crate) fn kill_process(layout: &Layout, id: &str) -> Result<bool> {
    signal_and_wait(layout, id, Signal::SIGKILL)
}

/// `hadal dev`.
pub(crate) fn up(args: &UpArgs) -> Result<i32> {
    // Fail before anything is stopped, deleted or created.
    if args.kerberos {
        kdc::require_installed()?;
    }
    let mut existing = Layout::read(&args.dir)?;
    if args.fresh || existing.is_none() {
        let mut settings = vec![("security.kerberos".to_owned(), args.kerberos.to_string())];
        settings.extend_from_slice(&args.settings);
        hadal_config::load(None, [], &settings)?;
    }
    if args.fresh
        && let Some(existing) = existing.take()
    {
        super::import::release(args, true)?;
        stop_all(&existing, Signal::SIGKILL)?;
    }
    let running = existing.filter(|existing| !running_nodes(existing).is_empty());
    if let Some(running) = running.as_ref().filter(|_| !args.detach) {
        bail!(
            "a cluster is already running in {}: stop it with `hadal dev down`",
            running.dir.display()
        );
    }
    let layout = super::import::prepare(args)?;
    if args.upgrade {
        convert(&layout)?;
    }
    let is_new = layout.shape.hdfs.is_none() && !is_formatted(&layout, "nn1");
    if let Err(mut error) = launch(&layout).and_then(|()| wait_ready(&layout)) {
        let mut stopped = layout.nodes();
        stopped.retain(|node| pid_of(&layout, &node.id).is_none());
        if let Some(port) = stopped.iter().find_map(|node| layout.busy_port(node)) {
            error = error.context(format!("port {port} is already in use"));
        }
        if format!("{error:#}").contains("hadal namenode -upgrade") {
            stop_all(&layout, Signal::SIGTERM)?;
            bail!("{error:#}\nto convert this development cluster, run `hadal dev --upgrade`");
        }
        // Leave the healthy nodes running. They may be all that the user needs, and they help with
        // diagnosing the failure.
        return match running_nodes(&layout) {
            ids if ids.is_empty() => kill_process(&layout, KDC_ID).and(Err(error)),
            ids => Err(anyhow!(
                "{error:#}\nstill running: {}; use `hadal dev --detach` to start the remaining nodes, or `hadal dev down` to stop them all",
                ids.join(", ")
            )),
        };
    }
    if is_new && args.create_home {
        create_home(&layout)?;
    }
    let dir = layout.dir.display();
    match running {
        Some(_) => println!("already running in {dir}"),
        None => println!("cluster ready in {dir}"),
    }
    println!("client configuration: {}", layout.client_config().display());
    println!("web UI: {}", layout.web_ui("nn1")?);
    if layout.has_kdc() {
        kerberos::print_login(&layout.dir);
    }
    if args.detach {
        return Ok(0);
    }
    println!("press Ctrl-C to stop it");
    wait_for_interrupt()?;
    stop_all(&layout, Signal::SIGTERM)?;
    Ok(0)
}

fn create_home(layout: &Layout) -> Result<()> {
    let mut config = layout.admin_config()?;
    config.tls.prefer_ticket = false;
    session::runtime()?.block_on(async {
        for view in config.nameservice_views() {
            let (dfs, user) = session::connect_as(&view)?;
            let home = home_of(&user);
            let created = dfs.mkdirs(&home, 0o755, true).await;
            dfs.close().await;
            created.with_context(|| format!("the cluster is running, but cannot create {home}"))?;
        }
        Ok(())
    })
}

/// Returns the IDs of the nodes that are running.
pub(super) fn running_nodes(layout: &Layout) -> Vec<String> {
    let ids = layout.nodes().into_iter().map(|node| node.id);
    ids.filter(|id| pid_of(layout, id).is_some()).collect()
}

fn wait_for_interrupt() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut terminate =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    })?;
    Ok(())
}

/// Starts every node that is not already running. In a new nameservice, the first NameNode formats
/// the namespace, and the others bootstrap from it by copying the namespace identity and latest
/// image.
pub(super) fn launch(layout: &Layout) -> Result<()> {
    if layout.has_kdc() {
        kerberos::start_kdc(layout)?;
    }
    let nodes = layout.nodes();
    for node in nodes.iter().filter(|node| node.role == Role::Journalnode) {
        spawn(layout, node)?;
    }
    for namenodes in layout.nameservices() {
        let namenodes = namenodes.iter();
        let (formatted, new): (Vec<_>, Vec<_>) =
            namenodes.partition(|node| is_formatted(layout, &node.id));
        for node in &formatted {
            spawn(layout, node)?;
        }
        for (index, node) in new.iter().enumerate() {
            let flag = match index {
                0 if formatted.is_empty() => "-format",
                _ => "-bootstrapStandby",
            };
            prepare_namenode(layout, &node.id, flag)?;
            spawn(layout, node)?;
        }
    }
    for node in nodes.iter().filter(|node| node.role == Role::Datanode) {
        spawn(layout, node)?;
    }
    Ok(())
}

/// Converts each nameservice whose NameNodes are stopped, and leaves the JournalNodes running.
fn convert(layout: &Layout) -> Result<()> {
    for node in layout.nodes() {
        if node.role == Role::Journalnode {
            spawn(layout, &node)?;
        }
    }
    for namenodes in layout.nameservices() {
        let is_stopped = namenodes.iter().all(|it| pid_of(layout, &it.id).is_none());
        let formatted = namenodes.iter().find(|it| is_formatted(layout, &it.id));
        if let Some(node) = formatted.filter(|_| is_stopped) {
            prepare_namenode(layout, &node.id, "-upgrade")?;
        }
    }
    Ok(())
}

fn is_formatted(layout: &Layout, id: &str) -> bool {
    let dir = layout.dir.join("data").join(id);
    dir.join("VERSION").exists()
}

/// Runs `namenode` with a startup option in a separate process, because a shard needs a
/// thread with no other runtime on it.
fn prepare_namenode(layout: &Layout, id: &str, flag: &str) -> Result<()> {
    let output = Command::new(std::env::current_exe()?)
        .args(["namenode", flag, "-nonInteractive", "--id", id, "--config"])
        .arg(layout.config(id))
        .output()?;
    if !output.status.success() {
        bail!(
            "namenode {flag} failed for {id}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}

/// Waits until each nameservice has an active NameNode that has left safe mode and registered all
/// DataNodes. The other NameNodes must be in standby.
pub(super) fn wait_ready(layout: &Layout) -> Result<()> {
    let config = layout.admin_config()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let deadline = Instant::now() + READY_TIMEOUT;
    runtime.block_on(async {
        let dfs = session::connect(&config)?;
        let (mut last_reason, mut changed_at) = (String::new(), Instant::now());
        loop {
            let stalled_on = (changed_at.elapsed() > STALL_TIMEOUT).then_some(last_reason.as_str());
            let reason = match status::readiness(&dfs, layout, stalled_on).await {
                Ok(()) => {
                    dfs.close().await;
                    return Ok(());
                }
                Err(reason) => reason,
            };
            for node in layout.nodes() {
                if pid_of(layout, &node.id).is_none() {
                    bail!(
                        "{} exited during cluster startup:\n{}",
                        node.id,
                        log_tail(layout, &node.id)
                    );
                }
            }
            if Instant::now() > deadline {
                bail!(
                    "the cluster is still not ready after {} s: {reason}",
                    READY_TIMEOUT.as_secs()
                );
            }
            if reason != last_reason {
                (last_reason, changed_at) = (reason, Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

pub(super) fn stop_all(layout: &Layout, signal: Signal) -> Result<()> {
    let mut nodes = layout.nodes();
    nodes.reverse();
    for node in nodes {
        signal_and_wait(layout, &node.id, signal)
            .with_context(|| format!("cannot stop {}", node.id))?;
    }
    signal_and_wait(layout, KDC_ID, signal).context("cannot stop the KDC")?;
    // SIGKILL stands for a crash, which the next start has to recover from.
    if signal != Signal::SIGKILL {
        release_write_buffers(layout)?;
    }
    Ok(())
}

/// Writes out what killed DataNodes have left in their write buffers, and frees the memory.
fn release_write_buffers(layout: &Layout) -> Result<()> {
    // The cluster may have been deleted while it was running.
    let Ok(buffers) = DevBuffers::of(&layout.dir) else {
        return Ok(());
    };
    for node in layout.nodes() {
        if node.role == Role::Datanode && buffers.has_leftovers() {
            let (id, path) = (&node.id, layout.log(&node.id));
            let log = std::fs::File::options()
                .create(true)
                .append(true)
                .open(&path)
                .with_context(|| format!("cannot write {}", path.display()))?;
            let status = Command::new(std::env::current_exe()?)
                .args(["datanode", "-drain", "--id", id, "--config"])
                .arg(layout.config(id))
                .stdout(log.try_clone()?)
                .stderr(log)
                .status()?;
            if !status.success() {
                eprintln!("warning: cannot drain {id}:\n{}", log_tail(layout, id));
            }
        }
    }
    if buffers.has_leftovers() {
        eprintln!("warning: some write buffers stay in /dev/shm until their volumes are back");
    } else {
        buffers.remove();
    }
    Ok(())
}

/// `hadal dev down`.
pub(crate) fn down(dir: &Path) -> Result<i32> {
    stop_all(&Layout::require(dir)?, Signal::SIGTERM)?;
    Ok(0)
}

/// `hadal dev kill ID`.
pub(crate) fn kill(dir: &Path, id: &str) -> Result<i32> {
    signal_node(dir, id, Signal::SIGKILL)
}

/// `hadal dev stop ID`.
pub(crate) fn stop(dir: &Path, id: &str) -> Result<i32> {
    signal_node(dir, id, Signal::SIGTERM)
}

fn signal_node(dir: &Path, id: &str, signal: Signal) -> Result<i32> {
    let layout = Layout::require(dir)?;
    if id != KDC_ID {
        layout.node(id)?;
    }
    if signal_and_wait(&layout, id, signal)? {
        return Ok(0);
    }
    bail!("{id} is not running");
}

/// `hadal dev start ID`.
pub(crate) fn start(dir: &Path, id: &str, wait: bool) -> Result<i32> {
    let layout = Layout::require(dir)?;
    if id == KDC_ID && layout.has_kdc() {
        kerberos::start_kdc(&layout)?;
    } else {
        let node = layout.node(id)?;
        spawn(&layout, &node)?;
        if wait {
            session::runtime()?.block_on(wait_started(&layout, &node))?;
        }
    }
    Ok(0)
}

/// Waits for a node to respond, and fails if it exits instead.
async fn wait_started(layout: &Layout, node: &NodeId) -> Result<()> {
    let id = &node.id;
    let mut config = layout.admin_config()?;
    config.tls.prefer_ticket = false;
    let dfs = session::connect(&config)?;
    let waited = tokio::time::timeout(START_TIMEOUT, async {
        while pid_of(layout, id).is_some() && !status::responds(&dfs, layout, node).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
    .await;
    dfs.close().await;
    if pid_of(layout, id).is_none() {
        bail!("{id} exited during startup:\n{}", log_tail(layout, id));
    }
    if waited.is_err() {
        eprintln!("warning: {id} is running but not responding yet; see `hadal dev logs {id}`");
    }
    Ok(())
}

/// `hadal dev restart [ID]`.
pub(crate) fn restart(dir: &Path, id: Option<&str>) -> Result<i32> {
    if let Some(id) = id {
        signal_and_wait(&Layout::require(dir)?, id, Signal::SIGTERM)?;
        return start(dir, id, true);
    }
    down(dir)?;
    up(&UpArgs {
        dir: dir.to_owned(),
        detach: true,
        ..UpArgs::default()
    })
}

/// `hadal dev logs [ID]`.
pub(crate) fn logs(console: &Console, dir: &Path, id: Option<&str>) -> Result<i32> {
    let layout = Layout::require(dir)?;
    let ids = match id {
        Some(KDC_ID) => vec![KDC_ID.to_owned()],
        Some(id) => vec![layout.node(id)?.id],
        None => layout
            .nodes()
            .into_iter()
            .map(|node| node.id)
            .filter(|id| layout.log(id).exists())
            .collect(),
    };
    for id in ids {
        let path = layout.log(&id);
        let context = || format!("cannot read {}", path.display());
        let file = std::fs::File::open(&path).with_context(context)?;
        for line in BufReader::new(file).split(b'\n') {
            let line = line.with_context(context)?;
            console.line(format!("{id} | {}", String::from_utf8_lossy(&line)));
        }
    }
    console.flush();
    Ok(0)
}
