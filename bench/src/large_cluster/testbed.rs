//! The running cluster with its load, and the steps that events are made of.

use super::clients::Client;
use super::cpu_shares::{CpuReading, CpuShares};
use super::disks::Disks;
use super::fleet::Fleet;
use super::layout::Layout;
use super::links::{Links, SharedFleet};
use super::probe;
use super::recorder::Recorder;
use super::results::Outcome;
use super::servers::{NAMENODES, Servers, run};
use crate::memory::resident;
use crate::report::amount;
use anyhow::{Result, bail, ensure};
use hadal_blockpool::ActorConfig;
use hadal_proto::admin::{DatanodeStatus, NamenodeStats, Request, Response};
use hadal_types::HaState;
use nix::unistd::Pid;
use std::cell::RefCell;
use std::mem::take;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const POLL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Testbed {
    tasks: JoinSet<()>,
    pub(super) links: Links,
    pub(super) fleet: SharedFleet,
    pub(super) servers: Rc<Servers>,
    pub(super) recorder: Rc<RefCell<Recorder>>,
    pub(super) layout: Layout,
    pub(super) connections: usize,
    /// How long a DataNode takes to copy a block. It is a second with the default heartbeats.
    pub(super) copy_time: Duration,
    /// How long a client is idle between operations. It is 15 seconds with the default heartbeats.
    pub(super) client_period: Duration,
}

impl Testbed {
    /// Starts watching the NameNodes, which are not running yet.
    pub(super) fn new(servers: Servers, disks: Disks, connections: usize) -> Result<Self> {
        let (layout, settings) = (disks.layout, &servers.config.datanode);
        let config = ActorConfig {
            heartbeat_interval_ms: settings.heartbeat_interval.0,
            delete_report_interval_ms: settings.delete_report_interval.0,
            handshake_retry_ms: settings.handshake_retry.0,
            ..ActorConfig::default()
        };
        let heartbeat = Duration::from_millis(config.heartbeat_interval_ms);
        let fleet = Rc::new(RefCell::new(Fleet::new(
            disks,
            config,
            servers.datanode_port(),
        )));
        let links = Links::new(Rc::clone(&fleet), &servers.config)?;
        let (servers, recorder) = (Rc::new(servers), Rc::new(RefCell::new(Recorder::new())));
        let (mut tasks, copy_time) = (JoinSet::new(), heartbeat / 3);
        for namenode in 0..NAMENODES.len() {
            tasks.spawn_local(watch(Rc::clone(&servers), Rc::clone(&recorder), namenode));
        }
        tasks.spawn_local(finish_copies(
            Rc::clone(&fleet),
            Rc::clone(&recorder),
            copy_time,
        ));
        Ok(Self {
            tasks,
            links,
            fleet,
            servers,
            recorder,
            layout,
            connections,
            copy_time,
            client_period: heartbeat * 5,
        })
    }

    pub(super) fn client(&self, number: usize) -> Client {
        Client::new(self.servers.rpc_addresses(), Rc::clone(&self.fleet), number)
    }

    /// Starts the clients and the probe.
    pub(super) fn start_load(&mut self) -> Result<()> {
        for number in 0..self.connections {
            let (client, recorder) = (self.client(number), Rc::clone(&self.recorder));
            let record = move |outcome| recorder.borrow_mut().record_operation(outcome);
            self.tasks
                .spawn_local(client.run(self.client_period, record));
        }
        let writes = probe::start(
            self.servers.rpc_addresses(),
            &self.servers.config.cluster.superuser,
        )?;
        let recorder = Rc::clone(&self.recorder);
        self.tasks.spawn_local(async move {
            loop {
                writes
                    .try_iter()
                    .for_each(|it| recorder.borrow_mut().record_probe(it));
                sleep(POLL).await;
            }
        });
        Ok(())
    }

    pub(super) fn progress(&self, text: &str) {
        let recorder = self.recorder.borrow();
        let seconds = recorder.started.elapsed().as_secs();
        eprintln!(
            "{:3}:{:02} {}: {text}",
            seconds / 60,
            seconds % 60,
            recorder.outcome.event
        );
    }

    pub(super) fn figure(&self, name: &str, value: f64, goal: Option<f64>) {
        self.progress(&format!("{name}: {value:.1}"));
        self.recorder.borrow_mut().record_figure(name, value, goal);
    }

    /// Records how the CPUs have been shared since `before`.
    pub(super) fn record_cpu(&self, period: &str, before: &CpuReading) -> Result<()> {
        let shares = CpuShares::between(period, before, &self.servers.read_cpu()?);
        self.progress(&shares.to_string());
        self.recorder.borrow_mut().outcome.cpu.push(shares);
        Ok(())
    }

    /// Polls until `check` returns a value, and shows the cluster's state meanwhile.
    pub(super) async fn wait<T>(
        &self,
        what: &str,
        mut check: impl FnMut(&Fleet, &Recorder) -> Option<T>,
    ) -> Result<T> {
        let limit = harness::WAIT_LIMIT + Duration::from_micros(20 * self.layout.blocks as u64);
        let (started, mut shown) = (Instant::now(), Instant::now());
        loop {
            if let Some(value) = check(&self.fleet.borrow(), &self.recorder.borrow()) {
                return Ok(value);
            }
            self.servers.ensure_running()?;
            ensure!(
                started.elapsed() < limit,
                "timed out waiting for {what}: {}",
                self.state()
            );
            if shown.elapsed() > PROGRESS_INTERVAL {
                shown = Instant::now();
                self.progress(&format!("waiting for {what}: {}", self.state()));
            }
            sleep(POLL).await;
        }
    }

    fn state(&self) -> String {
        let redundancy = &self.fleet.borrow().disks.redundancy;
        let mut text = format!(
            "{} replicas to repair, {} to delete",
            redundancy.lacking, redundancy.excess
        );
        for (id, stats) in NAMENODES.iter().zip(&self.recorder.borrow().stats) {
            let Some(it) = stats else { continue };
            text += &format!(
                "; {id}: {}, {} live, {} safe, {} under-replicated, {} postponed, {} open",
                it.state,
                it.live_datanodes,
                it.safe_blocks,
                it.under_replicated,
                it.postponed,
                it.open_files
            );
        }
        text
    }

    /// Waits until the active NameNode's statistics satisfy `check`, and returns them.
    pub(super) async fn wait_for_active(
        &self,
        what: &str,
        check: impl Fn(&NamenodeStats) -> bool,
    ) -> Result<(usize, NamenodeStats)> {
        self.wait(what, |_, recorder| {
            recorder
                .active()
                .filter(|(_, it)| check(it))
                .map(|(at, it)| (at, it.clone()))
        })
        .await
    }

    pub(super) async fn active(&self) -> Result<(usize, NamenodeStats)> {
        self.wait_for_active("an active NameNode", |_| true).await
    }

    /// Waits until every block has the right number of replicas, and both NameNodes are up to date.
    pub(super) async fn settle(&self) -> Result<()> {
        let committed = self.active().await?.1.committed;
        self.wait("the cluster to settle", |fleet, recorder| {
            let is_ready = |at: usize| {
                recorder.stats[at].as_ref().is_some_and(|it| {
                    it.state != HaState::Initializing
                        && !it.safe_mode
                        && it.last_applied >= committed
                        && it.live_datanodes == fleet.running().count() as u64
                        && fleet.has_reported(at)
                })
            };
            let redundancy = &fleet.disks.redundancy;
            (redundancy.lacking + redundancy.excess == 0 && is_ready(0) && is_ready(1))
                .then_some(())
        })
        .await
    }

    pub(super) async fn datanode_report(&self) -> Result<Vec<DatanodeStatus>> {
        let (active, _) = self.active().await?;
        match self
            .servers
            .ask_namenode(active, &Request::DatanodeReport)
            .await?
        {
            Response::Datanodes { nodes, .. } => Ok(nodes),
            other => bail!("unexpected response to DatanodeReport: {}", other.name()),
        }
    }

    /// Runs `hadal` as the superuser.
    pub(super) async fn hadal(&self, words: &[&str]) -> Result<()> {
        run(self.servers.client(words)).await
    }

    pub(super) async fn fail_over(&self) -> Result<()> {
        let (from, _) = self.active().await?;
        let command = ["haadmin", "-failover", NAMENODES[from], NAMENODES[1 - from]];
        let before = self.servers.read_cpu()?;
        while let Err(error) = self.hadal(&command).await {
            // The standby may lag after a burst of work. This refusal changes nothing.
            let is_early = format!("{error:#}").contains("is not ready to become active");
            if !is_early || before.at.elapsed() > harness::WAIT_LIMIT {
                return Err(error);
            }
            self.progress(&format!("retrying: {error:#}"));
            sleep(POLL).await;
        }
        self.await_successor(from, &before).await.map(drop)
    }

    /// Waits for an election that the event asked for. Returns when the probe first wrote again.
    pub(super) async fn await_successor(&self, of: usize, before: &CpuReading) -> Result<Instant> {
        self.recorder.borrow_mut().outcome.elections -= 1;
        let first_write = self
            .wait("the failover", |_, recorder| {
                let (serving, since) = recorder.serving?;
                (serving != of && recorder.active()?.0 != of).then_some(since)
            })
            .await?;
        self.record_cpu(&format!("failover to {}", NAMENODES[1 - of]), before)?;
        Ok(first_write)
    }

    /// Returns a reading from the moment of the kill.
    pub(super) async fn kill_namenode(&self, namenode: usize) -> Result<CpuReading> {
        self.read_counters(namenode).await?;
        let killed = self.servers.read_cpu()?;
        self.servers.kill(NAMENODES[namenode]).await?;
        self.recorder.borrow_mut().record_exit(namenode);
        Ok(killed)
    }

    /// Stops DataNodes, and waits until they have been declared dead and repairs have started.
    pub(super) async fn kill_datanodes(&mut self, nodes: Range<usize>) -> Result<()> {
        let live = self.fleet.borrow().running().count() as u64;
        self.links.stop(nodes);
        self.wait_for_active("a dead DataNode", |it| it.live_datanodes < live)
            .await?;
        self.await_repairs(Instant::now()).await
    }

    /// Waits for the first repair of a loss that the NameNode has known about `since` then.
    pub(super) async fn await_repairs(&self, since: Instant) -> Result<()> {
        let first = self
            .wait("the first repair", |fleet, _| fleet.work.first_repair)
            .await?;
        self.recorder.borrow_mut().outcome.repair_delay = Some((first - since).as_secs_f64());
        Ok(())
    }

    async fn read_counters(&self, namenode: usize) -> Result<()> {
        let stats = self.servers.stats(namenode).await?;
        self.recorder.borrow_mut().record_counters(namenode, stats);
        Ok(())
    }

    pub(super) fn begin_event(&self, name: &str) {
        let recorder = &mut *self.recorder.borrow_mut();
        recorder.outcome.event = name.into();
        recorder.outcome.start = recorder.started.elapsed().as_secs_f64();
    }

    pub(super) async fn finish_event(&self) -> Result<Outcome> {
        self.settle().await?;
        self.read_counters(0).await?;
        self.read_counters(1).await?;
        let Outcome {
            pause_ms, wait_ms, ..
        } = self.recorder.borrow().outcome;
        self.progress(&format!(
            "done; pauses up to {}, longest wait {}",
            amount(pause_ms, "ms"),
            amount(wait_ms, "ms")
        ));
        let (fleet, recorder) = (
            &mut *self.fleet.borrow_mut(),
            &mut *self.recorder.borrow_mut(),
        );
        let (outcome, received) = (take(&mut recorder.outcome), take(&mut fleet.work).repairs);
        let repairs: u64 = received.iter().map(|it| u64::from(*it)).sum();
        // A replica is replaced within its zone, so only the nodes of one zone are comparable.
        let busiest = (0..received.len())
            .max_by_key(|it| received[*it])
            .unwrap_or(0);
        let is_peer = |node: &usize| self.layout.zone_of(*node) == self.layout.zone_of(busiest);
        let in_zone: u32 = (0..received.len())
            .filter(is_peer)
            .map(|it| received[it])
            .sum();
        let eligible = fleet
            .running()
            .filter(|it| is_peer(it) && fleet.disks.is_in_service(*it))
            .count();
        Ok(Outcome {
            seconds: recorder.started.elapsed().as_secs_f64() - outcome.start,
            repairs,
            share: (
                f64::from(in_zone) / eligible as f64,
                received.into_iter().fold(0, u32::max),
            ),
            ..outcome
        })
    }
}

async fn watch(servers: Rc<Servers>, recorder: Rc<RefCell<Recorder>>, namenode: usize) {
    loop {
        sleep(POLL).await;
        let Some(pid) = servers.pid(NAMENODES[namenode]) else {
            continue;
        };
        // Both of these fail while the NameNode is starting or being killed.
        let stats = timeout(STATS_TIMEOUT, servers.stats(namenode))
            .await
            .ok()
            .and_then(Result::ok);
        let memory = resident(Pid::from_raw(pid)).unwrap_or(0);
        let recorder = &mut *recorder.borrow_mut();
        recorder.record_stats(namenode, stats);
        recorder.memory = recorder.memory.max(memory);
    }
}

async fn finish_copies(fleet: SharedFleet, recorder: Rc<RefCell<Recorder>>, copy_time: Duration) {
    loop {
        sleep(copy_time).await;
        recorder
            .borrow_mut()
            .record_redundancy(&fleet.borrow().disks.redundancy);
        fleet.borrow_mut().finish_copies();
    }
}
