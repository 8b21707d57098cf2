//! Code shared by all daemons: loading the configuration and certificate, creating endpoints, and
//! shutting down.

use crate::NodeArgs;
use crate::descriptors::raise_open_file_limit;
use anyhow::{Context, Result, bail};
use hadal_admission::Reloadable;
use hadal_config::config::{Cluster, Config, DiskBackend, Member};
use hadal_env::{Address, Env, LookupPool, Net};
use hadal_quic::{Identity, LaneSocket, QuicNet, TransportOptions, host};
use hadal_shard::{
    IoBackend, NoticeSocket, Resources, Shard, ShardEnv, ShardHandle, ShardOptions, exit_within,
    run_on_this_thread, udp,
};
use hadal_types::{Role, shell_word};
use nix::sys::stat::{Mode, umask};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU8;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// A lower `memory.limit` most likely lacks its unit.
const MEMORY_LIMIT_MIN: u64 = 64 << 20;

/// Loads the configuration and applies overrides from the environment and the command line.
pub fn load(args: &NodeArgs) -> Result<Config> {
    restrict_umask();
    exit_on_early_signals().context("cannot install signal handlers")?;
    let config = hadal_config::load(args.config.as_deref(), std::env::vars(), &args.set)?.config;
    apply_disk_backend(&config);
    check_settings(&config)?;
    hadal_shard::fit_allocator(config.memory.limit_bytes());
    Ok(config)
}

/// Checks the settings that apply to every role.
pub fn check_settings(config: &Config) -> Result<()> {
    let limit = config.memory.limit.0;
    if (1..MEMORY_LIMIT_MIN).contains(&limit) {
        bail!(
            "memory.limit is {limit} bytes, but a node needs at least {}MiB",
            MEMORY_LIMIT_MIN >> 20
        );
    }
    transport(&config.cluster).check().context("cluster.mtu")
}

/// Like [`load`], for a running node. The file's disk may hang, so another thread reads it.
pub async fn reload(args: &NodeArgs) -> Result<Config> {
    static THREADS: LazyLock<LookupPool> = LazyLock::new(|| LookupPool::new("configuration"));
    let (args, clock) = (args.clone(), hadal_shard::ShardClock::new());
    let loading = THREADS.run_with_timeout(&clock, "operators", move || load(&args));
    loading.await.context("cannot read the configuration")?
}

/// Returns the CPUs of this process, and its memory within `memory.limit`.
pub fn resources(config: &Config) -> Resources {
    Resources {
        memory_bytes: config.memory.limit_bytes(),
        ..Resources::available()
    }
}

/// Applies `disk.backend` to this process, unless a backend has been chosen already.
pub fn apply_disk_backend(config: &Config) {
    match config.disk.backend {
        DiskBackend::Auto => {}
        DiskBackend::IoUring => IoBackend::IoUring.require(),
        DiskBackend::Threads => IoBackend::Threads.require(),
    }
}

/// Like [`load`], but returns the configuration for this NameNode's nameservice. The ID is looked
/// up among NameNodes only, because a node with another role may use the same ID.
pub fn load_for_namenode(args: &NodeArgs) -> Result<Config> {
    let config = load(args)?;
    Ok(match &args.id {
        Some(id) => config.view_for_namenode(id),
        None => config,
    })
}

/// Warns about data in a node's directory that belongs to no configured nameservice.
pub fn warn_about_unknown_nameservices(cluster: &Cluster, dir: &Path) {
    for unknown_dir in cluster.unknown_nameservice_dirs(dir) {
        tracing::warn!(
            "{} belongs to a nameservice that is not listed in cluster.nameservices; if the nameservice was renamed, stop this node and rename the directory to match",
            unknown_dir.display()
        );
    }
}

/// Sets the umask so that other users on this host cannot read the files this process creates,
/// since those files hold every user's data (HDFS: `dfs.datanode.data.dir.perm`).
fn restrict_umask() {
    let before = umask(Mode::S_IRWXO);
    umask(before | Mode::S_IRWXO);
}

/// Loads the node's certificate. It must match this role and ID, or peers would reject it.
pub fn identity(config: &Config, role: Role, id: &str) -> Result<Identity> {
    let tls = &config.tls;
    let path = tls.certificate_path(id);
    let identity = Identity::load(&tls.ca_path(), &path, &tls.key_path(id))?;
    let holder = identity.principal();
    if holder.role != role || holder.name != id {
        bail!(
            "{} is the certificate for {holder}, but this node is {role}/{id}; issue the correct one with `hadal tls issue --role {role} --name {} {}`",
            path.display(),
            shell_word(id),
            shell_word(tls.dir.display())
        );
    }
    // Start the certificate watcher thread now. If it started after a shard had pinned the current
    // thread to a CPU, it would inherit the pinning. The watcher also warns right away if the
    // certificate is about to expire.
    identity.refresh_soon();
    Ok(identity)
}

/// Returns the member with this ID or, if no ID is given, the only member.
pub fn member<'a>(members: &'a [Member], id: Option<&str>, role: &str) -> Result<&'a Member> {
    match id {
        Some(id) => members
            .iter()
            .find(|member| member.id == id)
            .with_context(|| {
                let known: Vec<&str> = members.iter().map(|member| member.id.as_str()).collect();
                format!(
                    "no {role} `{id}' in cluster.{role}s; the configured IDs are: {}",
                    known.join(", ")
                )
            }),
        None => match members {
            [only] => Ok(only),
            [] => {
                bail!("cluster.{role}s is empty: list the cluster's {role}s in the configuration")
            }
            _ => bail!("cluster.{role}s lists more than one node: select one with --id"),
        },
    }
}

/// Returns the cluster's transport settings.
pub fn transport(cluster: &Cluster) -> TransportOptions {
    let timeout_ms = cluster.connection_timeout.0;
    let idle_timeout_ms = u32::try_from(timeout_ms).unwrap_or(u32::MAX).max(300);
    TransportOptions {
        mtu: (cluster.mtu > 0).then_some(cluster.mtu),
        large_packets: cluster.large_packets,
        idle_timeout_ms,
        keep_alive_ms: idle_timeout_ms / 3,
        user_connections: cluster.user_connections as usize,
        refuse_above: cluster.handshakes_max.max(1) as usize,
        ..TransportOptions::default()
    }
}

/// Returns the transport settings for an RPC-only node, that is, a NameNode or a JournalNode.
pub(crate) fn rpc_transport(cluster: &Cluster) -> TransportOptions {
    TransportOptions {
        concurrent_streams: cluster.user_streams.max(1),
        user_window: hadal_namenode::USER_WINDOW_BYTES as u32,
        ..transport(cluster)
    }
}

/// The settings a node needs to create endpoints for its threads. Each endpoint is created on the
/// thread that uses it.
#[derive(Clone)]
pub struct Endpoints {
    /// The address to listen on.
    address: SocketAddr,
    /// The address to bind for outgoing connections.
    wildcard: IpAddr,
    /// The node's certificate, which all of its endpoints present.
    pub identity: Identity,
    transport: TransportOptions,
}

impl Endpoints {
    /// Prepares the endpoints of a node that advertises `address` and listens on `bind`.
    pub fn new(
        address: &Address,
        bind: SocketAddr,
        identity: Identity,
        transport: TransportOptions,
    ) -> Self {
        Self {
            address: bind,
            wildcard: host::wildcard_for(address),
            identity,
            transport,
        }
    }

    /// Creates an endpoint that listens on the configured port plus `port_offset`.
    pub fn listening(&self, port_offset: u16) -> Result<QuicNet> {
        let (ip, port) = (self.address.ip(), self.address.port());
        let port = port.checked_add(port_offset).with_context(|| {
            format!(
                "cannot add {port_offset} to the port of {}: the result is out of range",
                self.address
            )
        })?;
        let net = endpoint((ip, port).into(), &self.identity, &self.transport, true)?;
        self.log_listening(net.local_addr());
        Ok(net)
    }

    /// Binds sockets for `count` threads that all listen on the configured port.
    pub fn bind_lanes(&self, count: NonZeroU8) -> Result<Vec<udp::Bound>> {
        let bound = udp::bind_lanes(self.address, udp::BUFFER_BYTES, count);
        bound.with_context(|| cannot_listen(self.address))
    }

    /// Like [`Self::bind_lanes`], but also receives notices on that port, if the kernel can.
    pub fn bind_lanes_with_notices(
        &self,
        count: NonZeroU8,
        advertised: &Address,
    ) -> Result<(Option<NoticeSocket>, Vec<udp::Bound>)> {
        let advertised = advertised.socket_addr();
        match NoticeSocket::bind_with_lanes(self.address, advertised, udp::BUFFER_BYTES, count) {
            Ok((notices, lanes)) => Ok((Some(notices), lanes)),
            Err(error) => {
                // Some sandboxes cannot route datagrams within a port, but can run a single shard.
                let lanes = self.bind_lanes(count)?;
                tracing::warn!(
                    "cannot receive lease notices ({error}), so reads may be stale for up to ha.lease_ttl after a pause of this machine"
                );
                Ok((None, lanes))
            }
        }
    }

    /// Prepares an endpoint on each socket from [`Self::bind_lanes`].
    pub fn lanes(&self, bound: Vec<udp::Bound>) -> Result<Vec<LaneSocket>> {
        log_small_buffers(&bound[0]);
        let address = bound[0].socket.local_addr()?;
        let sockets = bound.into_iter().map(|bound| bound.socket).collect();
        let lanes = QuicNet::lanes(sockets, udp::runtime(), &self.identity, &self.transport)?;
        self.log_listening(address);
        Ok(lanes)
    }

    fn log_listening(&self, address: SocketAddr) {
        tracing::info!("{} is listening on {address}", self.identity.principal());
    }

    /// Creates an endpoint for outgoing connections only.
    pub fn dialing(&self) -> Result<QuicNet> {
        // The wildcard lets the kernel choose the source address, even after that address changes.
        let any = (self.wildcard, 0).into();
        endpoint(any, &self.identity, &self.transport, false)
    }
}

/// Binds the node's UDP port and creates its endpoint. Runs on the shard's thread.
pub fn endpoint(
    address: SocketAddr,
    identity: &Identity,
    transport: &TransportOptions,
    listen: bool,
) -> Result<QuicNet> {
    let bound = udp::bind(address, udp::BUFFER_BYTES).with_context(|| cannot_listen(address))?;
    log_small_buffers(&bound);
    Ok(QuicNet::new(
        bound.socket,
        udp::runtime(),
        identity,
        transport,
        listen,
    )?)
}

fn cannot_listen(address: SocketAddr) -> String {
    format!(
        "cannot listen on UDP {address}: is another process using the port? (check with `ss -ulpn`)"
    )
}

fn log_small_buffers(bound: &udp::Bound) {
    static IS_LOGGED: AtomicBool = AtomicBool::new(false);
    if !bound.has_buffers_of(udp::BUFFER_BYTES) && !IS_LOGGED.swap(true, Ordering::Relaxed) {
        tracing::info!(
            "UDP socket buffers are {} bytes (receive) and {} bytes (send) instead of the requested {}, which limits throughput; `hadal doctor` shows how to raise them",
            bound.recv_buffer_bytes,
            bound.send_buffer_bytes,
            udp::BUFFER_BYTES
        );
    }
}

/// An additional shard that runs on its own thread. Dropping it notifies the shard's peers and
/// waits for the thread to exit.
pub struct SideShard {
    stop: Option<watch::Sender<()>>,
    shard: Option<Shard<()>>,
}

impl Drop for SideShard {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(shard) = self.shard.take() {
            shard.join();
        }
    }
}

/// Runs a daemon component on a shard with a dedicated thread, and creates the component's endpoint
/// on that thread. Returns once the endpoint has been created.
pub fn spawn_side_shard<F>(
    shard: ShardOptions,
    endpoint: impl FnOnce() -> Result<QuicNet> + Send + 'static,
    component: impl FnOnce(ShardEnv<QuicNet>) -> F + Send + 'static,
) -> Result<SideShard>
where
    F: Future<Output = ()> + 'static,
{
    raise_open_file_limit();
    let (tx, outcome) = mpsc::sync_channel(1);
    let (stop, mut stopped) = watch::channel(());
    let shard = Shard::spawn(shard, move |shard| async move {
        let net = match endpoint() {
            Ok(net) => net,
            Err(error) => return drop(tx.send(Err(error))),
        };
        drop(tx.send(Ok(())));
        tokio::select! {
            () = component(shard.env(net.clone())) => {}
            _ = stopped.changed() => {}
        }
        close_connections(&net).await;
    })?;
    outcome.recv().context("a shard exited during startup")??;
    Ok(SideShard {
        stop: Some(stop),
        shard: Some(shard),
    })
}

/// Buffer pool size for shards that do no disk I/O, in bytes.
pub const DISKLESS_POOL_BYTES: usize = 1 << 20;
/// How long a thread keeps running after it closes its connections.
const CLOSE_WAIT: Duration = Duration::from_millis(10);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Returns whether any shard in this process has started closing its connections.
pub fn is_stopping() -> bool {
    IS_STOPPING.load(Ordering::Relaxed)
}

/// Closes all connections, so that peers do not have to wait for a timeout.
async fn close_connections(net: &QuicNet) {
    IS_STOPPING.store(true, Ordering::Relaxed);
    net.close(0, "stopping");
    // Each connection's task sends its final datagram the next time it is polled, so a brief wait
    // is enough. Waiting for the endpoint to become fully idle would take much longer.
    drop(tokio::time::timeout(CLOSE_WAIT, net.wait_idle()).await);
}

/// Reloads the certificates on every SIGHUP.
async fn refresh_on(mut hangup: Signal, identity: &Identity) -> Infallible {
    while hangup.recv().await.is_some() {
        tracing::info!(
            "SIGHUP: {} is reloading its certificates",
            identity.principal()
        );
        identity.refresh_soon();
    }
    std::future::pending().await
}

/// Reloads `rules` on every SIGHUP. Must be called on a shard.
pub fn reload_on_hangup<T: Send + Sync + 'static>(
    env: &impl Env,
    rules: &Arc<Reloadable<T>>,
) -> Result<()> {
    let mut hangup = signal(SignalKind::hangup()).context("cannot install a SIGHUP handler")?;
    let (clock, rules) = (env.clone(), Arc::clone(rules));
    env.spawn("reload on SIGHUP", async move {
        while hangup.recv().await.is_some() {
            // The reload logs its outcome.
            drop(rules.reload(&clock).await);
        }
    });
    Ok(())
}

/// How long a daemon may take to exit after a signal. Kubernetes sends SIGKILL after 30 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(29);

/// Whether [`run_daemon`] has taken over SIGTERM and SIGINT.
static HANDLES_SIGNALS: AtomicBool = AtomicBool::new(false);

/// Lets SIGTERM and SIGINT end a node that is still starting. The kernel discards the signals that
/// a container's first process has no handler for.
fn exit_on_early_signals() -> std::io::Result<()> {
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
    if std::process::id() != 1 || IS_INSTALLED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let _context = runtime.enter();
        let mut signals = signal(kind)?;
        runtime.spawn(async move {
            signals.recv().await;
            if !HANDLES_SIGNALS.load(Ordering::Relaxed) {
                std::process::exit(128 + kind.as_raw_value());
            }
        });
    }
    let thread = std::thread::Builder::new().name("signals".into());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(())
}

/// How long a daemon may take to exit once it has stopped serving. Its threads normally end within
/// milliseconds, but a thread that is waiting for a hung disk or directory service never exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a daemon's future on a shard until it completes or the process receives SIGTERM or SIGINT.
/// After a signal, the daemon keeps running until `before_exit` completes.
pub fn run_daemon<F>(
    shard: ShardOptions,
    identity: &Identity,
    endpoint: impl FnOnce() -> Result<QuicNet>,
    before_exit: impl Future<Output = ()>,
    daemon: impl FnOnce(ShardEnv<QuicNet>) -> F,
) -> Result<i32>
where
    F: Future<Output = Result<()>>,
{
    raise_open_file_limit();
    let serve = async move |shard: ShardHandle| {
        let name = shard.name().to_owned();
        tracing::info!("{name} uses {}", IoBackend::describe());
        let net = endpoint()?;
        let env = shard.env(net.clone());
        let mut terminate =
            signal(SignalKind::terminate()).context("cannot install a SIGTERM handler")?;
        let mut interrupt =
            signal(SignalKind::interrupt()).context("cannot install a SIGINT handler")?;
        let hangup = signal(SignalKind::hangup()).context("cannot install a SIGHUP handler")?;
        HANDLES_SIGNALS.store(true, Ordering::Relaxed);
        // Keep the daemon future alive, so that its directories stay locked while the tasks it
        // spawned are running.
        let mut daemon = pin!(daemon(env));
        let signal = tokio::select! {
            result = &mut daemon => return result,
            never = refresh_on(hangup, identity) => match never {},
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!("{name} is stopping: {signal}");
        exit_within(STOP_TIMEOUT, 0);
        tokio::select! {
            result = &mut daemon => result?,
            () = before_exit => {}
        }
        close_connections(&net).await;
        Ok(())
    };
    let outcome = run_on_this_thread(shard, async |shard| {
        let outcome = serve(shard).await;
        exit_within(EXIT_TIMEOUT, i32::from(outcome.is_err()));
        outcome
    })?;
    outcome.map(|()| 0)
}
