//! Assembles a NameNode's components and starts the threads they run on.

use crate::calls::groups;
use crate::checkpoint::lending::{self, ViewRequests};
use crate::checkpoint::{checkpointer, refetch, upgrade};
use crate::config::NamenodeConfig;
use crate::connection::NetConn;
use crate::election::lease_keeper::LeaseKeeper;
use crate::election::stop::GracefulStop;
use crate::error::RunError;
use crate::format_check;
use crate::frontends::client_calls::ClientCalls;
use crate::frontends::local::StartFrontEnd;
use crate::frontends::quic::{self, Arrival};
use crate::identity::{self, Identity};
use crate::images::rollback::require_finished;
use crate::journal::keeper::JournalKeeper;
use crate::node::{Node, dispatch, election, feed, health, pauses, segments};
use crate::role::{links, run_roles};
use futures_util::future::{Either, select};
use hadal_env::{Conn, Env, Net};
use hadal_failover::{Controller, ControllerConfig};
use hadal_qjournal::writer::{Writer, WriterConfig};
use hadal_types::NamespaceInfo;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// How often to check whether the include and exclude lists have changed.
const HOSTS_CHECK_MS: u64 = 1_000;
/// How often to check whether new Ranger policies have been loaded.
const POLICIES_CHECK_MS: u64 = 100;

/// Starts a [`LeaseKeeper`] or a [`JournalKeeper`] on another thread.
pub type Start<Keeper> = Box<dyn FnOnce(Keeper) -> Result<(), String>>;

/// Determines which parts of a NameNode run off the namespace thread. By default, none do.
pub struct Threads<C: Conn> {
    /// Starts the thread that maintains the lease. Without it, there is no [`crate::PortCheck`], and
    /// a killed peer counts as silent.
    pub lease: Option<Start<LeaseKeeper>>,
    /// Starts the thread that writes the journal.
    pub journal: Option<Start<JournalKeeper>>,
    /// Streams accepted by the threads that run [`crate::receive`].
    pub arrivals: Option<async_channel::Receiver<Arrival<C>>>,
    /// Starts a front end on the namespace thread, for a NameNode without network shards.
    pub front_end: Option<StartFrontEnd>,
    /// Requests from threads that read the whole namespace.
    pub views: Option<ViewRequests>,
    /// Lets another task on the namespace thread stop the NameNode.
    pub stop: GracefulStop,
}

impl<C: Conn> Default for Threads<C> {
    fn default() -> Self {
        Self {
            lease: None,
            journal: None,
            arrivals: None,
            front_end: None,
            views: None,
            stop: GracefulStop::default(),
        }
    }
}

/// Runs a NameNode on a single thread until the process exits.
///
/// # Errors
/// Returns a [`RunError`] if the NameNode cannot start or its journal cannot be read.
pub async fn run<E: Env>(env: E, config: NamenodeConfig) -> Result<(), RunError> {
    run_with(env, config, Threads::default()).await
}

/// Like [`run`], but runs some parts on other threads.
///
/// # Errors
/// Fails for the same reasons as [`run`].
pub async fn run_with<E: Env>(
    env: E,
    config: NamenodeConfig,
    threads: Threads<NetConn<E>>,
) -> Result<(), RunError> {
    let (_lock, identity) = format_check::open_directory(&env, &config).await?;
    require_finished(env.disk(), &config.dir).await?;
    let starts = identity::count_start(env.disk(), &config.dir, env.wall_ms()).await?;
    let (node, keepers) = assemble(env.clone(), config, identity, starts);
    // Do this before the lease keeper starts, because a NameNode that has not loaded its namespace
    // must not request the lease.
    node.role.controller.update().handle_ready(env.now(), false);
    keepers.start(&node, threads.lease, threads.journal)?;
    threads
        .stop
        .attach(env.clone(), node.role.controller.clone());
    node.calls.are_relayed.set(threads.arrivals.is_some());
    env.spawn("namenode checkpoints", checkpointer::run(Rc::clone(&node)));
    env.spawn("namenode upgrade", upgrade::run(Rc::clone(&node)));
    env.spawn("namenode health", election::probe(Rc::clone(&node)));
    env.spawn(
        "namenode journal space",
        segments::watch_space(Rc::clone(&node)),
    );
    env.spawn("namenode feed", feed::run(Rc::clone(&node)));
    env.spawn("namenode refetch", refetch::run(Rc::clone(&node)));
    env.spawn(
        "namenode directory",
        health::watch_directory(Rc::clone(&node)),
    );
    env.spawn(
        "namenode group probe",
        groups::probe(env.clone(), Rc::clone(&node.calls.groups)),
    );
    let shared = Rc::clone(&node);
    env.spawn("namenode rounds", async move {
        shared.calls.share.begin_rounds(&shared.env).await;
    });
    if let Some(changed) = node.config.refreshes.hosts_changed.clone() {
        env.spawn(
            "namenode host lists",
            watch_hosts(Rc::clone(&node), changed),
        );
    }
    if node.config.refreshes.policies.is_some() {
        env.spawn("namenode policies", watch_policies(Rc::clone(&node)));
    }
    if let Some(requests) = threads.views {
        env.spawn("namenode views", lending::run(Rc::clone(&node), requests));
    }
    pauses::observe(&node);
    dispatch::serve_queues(&node);
    let clients = ClientCalls::start(&node);
    if let Some(start) = threads.front_end {
        quic::start_front_end(&clients, start);
    }
    let accepting = async {
        match threads.arrivals {
            Some(arrivals) => quic::take_arrivals(&clients, arrivals).await,
            None => quic::accept_connections(&clients).await,
        }
    };
    let accepting = pin!(accepting);
    let roles = pin!(run_roles(&node));
    match select(roles, accepting).await {
        Either::Left((ended, _)) => ended,
        // Exit, or this NameNode would keep renewing the lease while it is unreachable.
        Either::Right(((), _)) => Err(RunError::EndpointClosed),
    }
}

/// Reloads the include and exclude lists whenever they change, as `-refreshNodes` does.
async fn watch_hosts<E: Env>(node: Rc<Node<E>>, changed: Arc<dyn Fn() -> bool + Send + Sync>) {
    // The first lists are checked once the DataNodes have had time to register.
    let mut checks_left = node.config.blocks.stale_interval_ms / HOSTS_CHECK_MS + 1;
    loop {
        let next = node.env.now().after_ms(HOSTS_CHECK_MS);
        node.env.sleep_until(next).await;
        if checks_left > 0 && node.namesystem.borrow().is_some() {
            checks_left -= 1;
            if checks_left == 0 {
                node.warn_about_idle_hosts();
            }
        }
        if changed() {
            match node.refresh_nodes().await {
                Ok(_) => tracing::info!("the include and exclude lists changed and were reloaded"),
                Err(error) => tracing::error!("{error}; keeping the previous lists"),
            }
        }
    }
}

async fn watch_policies<E: Env>(node: Rc<Node<E>>) {
    loop {
        node.policies.refresh(node.namesystem.borrow_mut().as_mut());
        let next = node.env.now().after_ms(POLICIES_CHECK_MS);
        node.env.sleep_until(next).await;
    }
}

/// The components that may run on their own threads. One maintains the lease, and the other writes
/// the journal.
pub(crate) struct Keepers {
    lease: LeaseKeeper,
    journal: JournalKeeper,
}

impl Keepers {
    /// Starts each keeper, either on its own thread or on this one.
    pub(crate) fn start<E: Env>(
        self,
        node: &Rc<Node<E>>,
        lease: Option<Start<LeaseKeeper>>,
        journal: Option<Start<JournalKeeper>>,
    ) -> Result<(), RunError> {
        let env = &node.env;
        let failed = |reason| RunError::Thread { reason };
        match lease {
            Some(start) => start(self.lease).map_err(failed)?,
            None => {
                let keeping = self
                    .lease
                    .run(env.clone(), Box::new(|_| Box::pin(async { false })));
                env.spawn("namenode lease", keeping);
            }
        }
        match (node.edit_log.directory(), journal) {
            // The journal is a shared directory, which this thread reads and writes.
            (Some(directory), _) => {
                let writing = self.journal.run_in(env.clone(), Rc::clone(directory));
                env.spawn("namenode journal", writing);
            }
            (None, Some(start)) => start(self.journal).map_err(failed)?,
            (None, None) => env.spawn("namenode journal", self.journal.run(env.clone())),
        }
        Ok(())
    }
}

/// Creates the node and spawns its connections to the journal. The caller must start the keepers.
pub(crate) fn assemble<E: Env>(
    env: E,
    mut config: NamenodeConfig,
    identity: Identity,
    starts: u64,
) -> (Rc<Node<E>>, Keepers) {
    let Identity { info, version } = identity;
    config.namesystem.info = info.clone();
    config.namesystem.format_version = version;
    config.namesystem.formats = env.net().formats();
    config.namesystem.name.clone_from(&config.name);
    config.namesystem.software.clone_from(&config.software);
    if let Some(dir) = &config.shared_edits_dir {
        tracing::info!("using the shared edits directory {}", dir.display());
        config.journalnodes = vec![links::shared_edits()];
    }
    let controller = controller(&env, &config, &info, starts);
    let mut journal = WriterConfig::new(journalnode_names(&config));
    journal.window_bytes = journal.window_bytes.min(config.namesystem.memory.edits / 2);
    let writer = Writer::new(journal, info.clone(), env.random_u64());
    let node = Rc::new(Node::new(env.clone(), config, writer, controller));
    let keepers = Keepers {
        lease: LeaseKeeper::new(
            node.role.controller.clone(),
            &node.config,
            info,
            node.edit_log.writer.latency.clone(),
        ),
        journal: JournalKeeper {
            journal: node.edit_log.writer.clone(),
            controller: Some(node.role.controller.clone()),
            journalnodes: node.config.journalnodes.clone(),
        },
    };
    for jn in 0..node.edit_log.members.len() {
        env.spawn("namenode journal link", links::run(Rc::clone(&node), jn));
    }
    (node, keepers)
}

fn journalnode_names(config: &NamenodeConfig) -> Vec<String> {
    let names = config.journalnodes.iter();
    names.map(|peer| peer.name.clone()).collect()
}

fn controller<E: Env>(
    env: &E,
    config: &NamenodeConfig,
    info: &NamespaceInfo,
    starts: u64,
) -> Controller {
    let peers = config.peers.iter().map(|peer| peer.name.clone()).collect();
    let settings = ControllerConfig {
        namespace_id: info.namespace_id,
        starts,
        shared_directory: config.shared_edits_dir.is_some(),
        automatic: config.ha.automatic,
        starts_as_observer: config.ha.starts_as_observer,
        lease_ttl_ms: config.ha.lease_ttl_ms,
        renew_interval_ms: config.ha.renew_interval_ms,
        ..ControllerConfig::new(config.name.clone(), peers, journalnode_names(config))
    };
    Controller::new(settings, env.random_u64(), env.now())
}
