//! Starts a DataNode, which runs one thread per shard.

use crate::common::Common;
use crate::config::{DatanodeConfig, DiskHost, NamenodeList};
use crate::error::RunError;
use crate::frontends::local::LocalShard;
use crate::frontends::quic;
use crate::service::{BlockPoolService, actors, admin, failed_volumes, notices, peer_probes};
use crate::shard::jobs::{JobReceiver, JobSender, jobs};
use crate::shard::notice::{NoticeReceiver, NoticeSender, notices};
use crate::shard::pools::Pools;
use crate::shard::short_circuit::LocalReads;
use crate::shard::{Shard, scanner};
use crate::volumes::{Disks, startup};
use hadal_env::Env;
use hadal_proto::activity::{DatanodeActivity, FlushCounts};
use hadal_proto::admin::ReportTimes;
use std::cell::OnceCell;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// The first shard of a DataNode. It opens the volumes and talks to the NameNodes on behalf of all
/// shards.
pub struct FirstShard<E: Env> {
    /// The shard's state for each nameservice.
    parts: Vec<FirstPart<E>>,
    /// The first nameservice's service, once it is running.
    service: Rc<OnceCell<Weak<BlockPoolService<E>>>>,
    host: Option<Rc<dyn DiskHost>>,
}

/// The first shard's state for one nameservice.
struct FirstPart<E: Env> {
    config: DatanodeConfig,
    common: Arc<Common>,
    notices: NoticeReceiver,
    notice_sender: NoticeSender,
    others: Vec<JobSender<Shard<E>>>,
}

/// Any shard other than the first. The caller moves it to its own thread.
pub struct OtherShard<E: Env> {
    index: u16,
    /// The shard's state for each nameservice.
    parts: Vec<OtherPart<E>>,
}

/// The state of an [`OtherShard`] for one nameservice.
struct OtherPart<E: Env> {
    config: DatanodeConfig,
    common: Arc<Common>,
    jobs: JobReceiver<Shard<E>>,
    notice_sender: NoticeSender,
}

/// Creates a DataNode's `config.shards` shards. The caller must run all of them, each with its own
/// endpoint. Shard k listens on the port of `config.address` plus k.
#[must_use]
pub fn shards<E: Env>(config: DatanodeConfig) -> (FirstShard<E>, Vec<OtherShard<E>>) {
    federated_shards(vec![config])
}

/// Like [`shards`], but for a DataNode that serves multiple nameservices, with one entry in
/// `configs` for each. The entries differ in their nameservice, NameNodes, and directories. All
/// entries must have the same number of directories, and directories at the same position are on
/// the same disk.
#[must_use]
pub fn federated_shards<E: Env>(
    configs: Vec<DatanodeConfig>,
) -> (FirstShard<E>, Vec<OtherShard<E>>) {
    let shards = configs.first().map_or(1, |config| config.shards);
    let mut others: Vec<OtherShard<E>> = (1..shards)
        .map(|index| OtherShard {
            index,
            parts: Vec::new(),
        })
        .collect();
    let mut parts: Vec<FirstPart<E>> = Vec::new();
    for config in configs {
        let common = match parts.first() {
            None => Common::new(&config),
            Some(first) => first.common.for_other_nameservice(&config),
        };
        let (notice_sender, notices) = notices();
        let mut senders = Vec::new();
        for other in &mut others {
            let (sender, jobs) = jobs();
            other.parts.push(OtherPart {
                config: config.clone(),
                common: Arc::clone(&common),
                jobs,
                notice_sender: notice_sender.clone(),
            });
            senders.push(sender);
        }
        parts.push(FirstPart {
            config,
            common,
            notices,
            notice_sender,
            others: senders,
        });
    }
    let service = Rc::default();
    (
        FirstShard {
            parts,
            service,
            host: None,
        },
        others,
    )
}

/// Runs a single-shard DataNode until the process exits.
///
/// # Errors
/// Returns a [`RunError`] if the DataNode cannot start.
pub async fn run<E: Env>(env: E, config: DatanodeConfig) -> Result<(), RunError> {
    let config = DatanodeConfig {
        shards: 1,
        ..config
    };
    shards(config).0.run(env, None, None).await
}

/// Checks the settings, as a DataNode does when it starts.
///
/// # Errors
/// Returns [`RunError::Config`].
pub fn check(config: &DatanodeConfig) -> Result<(), RunError> {
    if config.dirs.is_empty() {
        return Err(RunError::Config(
            "datanode.dirs is empty: specify at least one data directory".into(),
        ));
    }
    if config.namenodes.is_empty() {
        return Err(RunError::Config(
            "must pass at least one NameNode: cluster.namenodes is empty".into(),
        ));
    }
    Ok(())
}

impl<E: Env> FirstShard<E> {
    /// Enables `dfsadmin -reconfig`, and has `host` check each data directory before it is used.
    #[must_use]
    pub fn with_host(self, host: impl DiskHost + 'static) -> Self {
        Self {
            host: Some(Rc::new(host)),
            ..self
        }
    }

    /// Returns a future that prepares the DataNode and its writers for a restart. Await it while the
    /// DataNode is still running, and then end the process. It usually takes less than a second,
    /// and at most 27 s.
    pub fn before_exit(&self) -> impl Future<Output = ()> + use<E> {
        let service = Rc::clone(&self.service);
        async move {
            if let Some(service) = service.get().and_then(Weak::upgrade) {
                service.stop().await;
            }
        }
    }

    /// Returns a function that sums up the flushes of all nameservices. Any thread can call it.
    pub fn flushes(&self) -> impl Fn() -> FlushCounts + Send + Sync + use<E> {
        let parts = self.parts.iter();
        let all: Vec<Arc<Common>> = parts.map(|part| Arc::clone(&part.common)).collect();
        move || {
            let mut total = FlushCounts::default();
            for common in &all {
                let flushes = *common.activity.flushes();
                total.buffered += flushes.buffered;
                total.written += flushes.written;
                total.format = total.format.into_iter().chain(flushes.format).min();
            }
            total
        }
    }

    /// Returns a function that reads the counters, and lists how long heartbeats and block reports
    /// have taken by NameNode ID. Any thread can call it.
    pub fn activity(
        &self,
    ) -> impl Fn() -> (DatanodeActivity, Vec<(String, ReportTimes)>) + Send + Sync + use<E> {
        let parts = self.parts.iter();
        let all: Vec<Arc<Common>> = parts.map(|part| Arc::clone(&part.common)).collect();
        move || {
            let (mut activity, mut times) = (DatanodeActivity::default(), Vec::new());
            for common in &all {
                activity += common.activity.total();
                times.extend(common.report_times().clone());
            }
            (activity, times)
        }
    }

    /// Returns a function for each nameservice, which counts the bytes that a front end in this
    /// process has read from replica files for a user and a host. Any thread can call it.
    pub fn local_read_meters(
        &self,
    ) -> Vec<impl Fn(&str, Option<IpAddr>, u64) + Send + Sync + use<E>> {
        let meters = self.parts.iter().map(|part| {
            let (common, activity) = (Arc::clone(&part.common), part.common.activity.add_shard());
            move |user: &str, host, bytes| {
                common.usage.open(&user.into(), host).add_read(bytes);
                activity.update(|it| {
                    it.bytes_read += bytes;
                    it.client_bytes_read += bytes;
                });
            }
        });
        meters.collect()
    }

    /// Runs until the process exits. `namenodes` reloads the list of NameNodes for
    /// `dfsadmin -refreshNamenodes`, and `local` holds the tickets for short-circuit reads. Both
    /// are optional.
    ///
    /// # Errors
    /// Returns a [`RunError`] if the DataNode cannot start.
    pub async fn run(
        self,
        env: E,
        namenodes: Option<NamenodeList>,
        local: Option<LocalReads>,
    ) -> Result<(), RunError> {
        self.run_with(env, namenodes, local, drop).await
    }

    /// Like [`Self::run`], but also calls `front_end` once the shard can accept requests.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::run`].
    pub async fn run_with(
        self,
        env: E,
        namenodes: Option<NamenodeList>,
        local: Option<LocalReads>,
        front_end: impl FnOnce(LocalShard<E>),
    ) -> Result<(), RunError> {
        self.parts.iter().try_for_each(|part| check(&part.config))?;
        if self.parts.is_empty() {
            return Err(RunError::Config("no nameservice is configured".into()));
        }
        let pools = self
            .parts
            .iter()
            .map(|it| (it.config.clone(), Arc::clone(&it.common)));
        let disks = Disks::new(env.clone(), self.host, pools);
        let (uuid, recorded) = startup::start(&disks).await?;
        let (mut shards, mut services) = (Vec::new(), Vec::new());
        for (pool, (part, recorded)) in self.parts.into_iter().zip(recorded).enumerate() {
            let shard = Shard::new(env.clone(), part.config, 0, part.common, part.notice_sender);
            let service = BlockPoolService::new(
                uuid,
                Rc::clone(&shard),
                part.others,
                part.notices,
                (Rc::clone(&disks), pool, recorded),
                namenodes.clone(),
                local.clone(),
            );
            env.spawn("datanode notices", notices::run(Rc::clone(&service)));
            shards.push(shard);
            services.push(service);
        }
        for service in &services {
            service.set_services(&services);
            for disk in disks.list() {
                service.serve_disk(&disk);
            }
            for peer in service.config.namenodes.clone() {
                actors::start(service, peer);
            }
            env.spawn(
                "datanode volumes",
                failed_volumes::watch(Rc::clone(service)),
            );
            env.spawn("datanode scanners", start_scanners(Rc::clone(service)));
            if service.config.peer_check_interval_ms > 0 {
                env.spawn("datanode peer probes", peer_probes::run(Rc::clone(service)));
            }
        }
        if let Some(first) = services.first() {
            env.spawn("datanode admin", admin::serve_forwarded(Rc::clone(first)));
            self.service.get_or_init(|| Rc::downgrade(first));
        }
        let pools = Pools::new(shards);
        front_end(LocalShard::new(pools.clone()));
        quic::accept_connections(pools, services.into_iter().next()).await;
        Ok(())
    }
}

impl<E: Env> OtherShard<E> {
    /// The shard's index, which is at least 1.
    #[must_use]
    pub fn index(&self) -> u16 {
        self.index
    }

    /// Runs until the process exits. The shard starts serving its blocks once the first shard has
    /// opened the volumes.
    pub async fn run(self, env: E) {
        self.run_with(env, drop).await;
    }

    /// Like [`Self::run`], but also calls `front_end` once the shard can accept requests.
    pub async fn run_with(self, env: E, front_end: impl FnOnce(LocalShard<E>)) {
        let mut shards = Vec::new();
        for part in self.parts {
            let shard = Shard::new(
                env.clone(),
                part.config,
                self.index,
                part.common,
                part.notice_sender,
            );
            env.spawn("datanode jobs", part.jobs.run(Rc::clone(&shard)));
            shards.push(shard);
        }
        let pools = Pools::new(shards);
        front_end(LocalShard::new(pools.clone()));
        quic::accept_connections(pools, None).await;
    }
}

/// Starts the scanners on every shard once a NameNode has received a report for every storage. The
/// reports take priority because a starting cluster needs them first.
async fn start_scanners<E: Env>(service: Rc<BlockPoolService<E>>) {
    loop {
        let mark = service.response_received.mark();
        let reported = service
            .slots()
            .iter()
            .any(|slot| slot.actor.borrow().has_reported());
        if reported && service.first.is_open() {
            break;
        }
        service.response_received.changed(mark).await;
    }
    service.on_each(scanner::scan_all);
}
