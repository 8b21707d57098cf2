//! Injects faults into nodes on a schedule derived from the seed. Each seed enables a random subset
//! of the fault kinds, so faults that would mask each other also get tested in isolation.

use crate::disk::{DiskFault, FaultRates, Hang};
use crate::node::{Crash, NodeId, Status};
use crate::rng::{Rng, Stream};
use crate::world::Handle;
use std::time::Duration;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// The process is killed, as with `kill -9`.
    Kill,
    /// The node's machine loses power.
    PowerFailure,
    /// The process is paused for a while, as with SIGSTOP.
    Pause,
    /// A node is paused or cut off for less than a second.
    Hiccup,
    /// One node is cut off from all others.
    Isolate,
    /// The nodes are split into two groups.
    Split,
    /// The link between two nodes is cut in one direction.
    OneWay,
    /// Two nodes are cut off from each other but can still reach the rest.
    Partial,
    /// Messages between two nodes are heavily delayed.
    Clog,
    /// Packets to and from a node are lost and have to be retransmitted.
    Loss,
    /// All connections between two nodes are reset.
    Reset,
    /// Attempts to connect to a node fail.
    FailDials,
    /// A disk becomes up to 100 times slower.
    SlowDisk,
    /// A disk's writes, its reads or all of its operations hang without an error.
    HungDisk,
    /// A disk's reads, writes and syncs fail intermittently.
    DiskErrors,
    /// A disk is full.
    DiskFull,
    /// A monotonic clock drifts by up to 5%.
    ClockRate,
    /// A wall clock is off by up to ten years.
    WallJump,
}

impl Fault {
    /// Every kind of fault.
    pub const ALL: [Self; 18] = [
        Self::Kill,
        Self::PowerFailure,
        Self::Pause,
        Self::Hiccup,
        Self::Isolate,
        Self::Split,
        Self::OneWay,
        Self::Partial,
        Self::Clog,
        Self::Loss,
        Self::Reset,
        Self::FailDials,
        Self::SlowDisk,
        Self::HungDisk,
        Self::DiskErrors,
        Self::DiskFull,
        Self::ClockRate,
        Self::WallJump,
    ];

    /// Returns the name of the counter for this fault.
    #[must_use]
    pub const fn counter(self) -> &'static str {
        match self {
            Self::Kill => "fault kill",
            Self::PowerFailure => "fault power failure",
            Self::Pause => "fault pause",
            Self::Hiccup => "fault hiccup",
            Self::Isolate => "fault isolate",
            Self::Split => "fault split",
            Self::OneWay => "fault one-way cut",
            Self::Partial => "fault partial cut",
            Self::Clog => "fault clog",
            Self::Loss => "fault loss",
            Self::Reset => "fault reset",
            Self::FailDials => "fault failed dials",
            Self::SlowDisk => "fault slow disk",
            Self::HungDisk => "fault hung disk",
            Self::DiskErrors => "fault disk errors",
            Self::DiskFull => "fault disk full",
            Self::ClockRate => "fault clock rate",
            Self::WallJump => "fault wall clock jump",
        }
    }
}

/// Injects faults at random times until a deadline, and restarts nodes that have crashed.
pub struct Nemesis {
    handle: Handle,
    rng: Rng,
    /// Nodes that faults can target.
    nodes: Vec<NodeId>,
    /// Client nodes, which can be partitioned but are never killed.
    bystanders: Vec<NodeId>,
    faults: Vec<Fault>,
    /// Mean time between faults.
    pub mean_gap: Duration,
    /// Maximum number of nodes that may be down or paused at once.
    pub down_max: usize,
}

impl Nemesis {
    /// Creates a schedule for these nodes, with a random subset of `faults` and a random fault
    /// frequency.
    #[must_use]
    pub fn swarm(
        handle: &Handle,
        nodes: &[NodeId],
        bystanders: &[NodeId],
        faults: &[Fault],
    ) -> Self {
        let rng = handle.rng(Stream::Faults, 0);
        Self::with(rng, handle, nodes, bystanders, faults)
    }

    /// Like [`Self::swarm`], but uses the caller's random number generator, so that one run can
    /// have several schedules.
    #[must_use]
    pub fn with(
        mut rng: Rng,
        handle: &Handle,
        nodes: &[NodeId],
        bystanders: &[NodeId],
        faults: &[Fault],
    ) -> Self {
        let mut chosen: Vec<Fault> = faults
            .iter()
            .copied()
            .filter(|_| rng.chance(1, 2))
            .collect();
        if chosen.is_empty() {
            chosen.extend(rng.pick(faults));
        }
        let mean_gap = Duration::from_millis(rng.range(300, 8000));
        let down_max = rng.range(1, nodes.len().max(1) as u64) as usize;
        Self {
            handle: handle.clone(),
            rng,
            nodes: nodes.to_vec(),
            bystanders: bystanders.to_vec(),
            faults: chosen,
            mean_gap,
            down_max,
        }
    }

    /// Injects faults until virtual time `end`, then repairs links and disks and restarts nodes.
    pub async fn run(mut self, end: Duration) {
        while self.handle.now() < end {
            let mean = self.mean_gap.as_millis() as u64;
            let gap = Duration::from_millis(self.rng.range(mean / 4, mean * 7 / 4));
            self.handle
                .sleep(gap.min(end.saturating_sub(self.handle.now())))
                .await;
            self.restart_some();
            if let Some(fault) = self.rng.pick(&self.faults).copied() {
                self.inject(fault);
            }
        }
        repair_all(&self.handle, &self.nodes);
    }

    fn restart_some(&mut self) {
        for node in self.nodes.clone() {
            let down = matches!(
                self.handle.status(node),
                Status::Down | Status::Exited { .. }
            );
            if down && self.rng.chance(1, 2) {
                self.handle.restart(node);
            }
        }
    }

    fn down(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| !self.handle.is_up(**node))
            .count()
    }

    fn schedule(&mut self, low_ms: u64, high_ms: u64, action: impl FnOnce(&Handle) + 'static) {
        let wait = Duration::from_millis(self.rng.range(low_ms, high_ms));
        self.handle.at(wait, action);
    }

    /// Crashes a node, either now or during one of its next few disk operations. Crashes are timed
    /// to hit disk operations, because a crash only does damage between two writes. A crash at a
    /// random time would usually hit an idle node.
    fn end(&mut self, node: NodeId, crash: Crash) {
        if self.rng.chance(1, 3) {
            self.handle.crash(node, crash);
            return;
        }
        let disk = self.handle.disk_of(node);
        let k = disk.operations() + self.rng.below(8);
        let fault = match self.rng.below(4) {
            0 => DiskFault::CrashBefore(crash),
            1 => DiskFault::CrashAfter(crash),
            _ => DiskFault::CrashDuring(crash),
        };
        disk.fail_op(k, fault);
    }

    fn inject(&mut self, fault: Fault) {
        let Some(node) = self.rng.pick(&self.nodes).copied() else {
            return;
        };
        let mut all = [self.nodes.clone(), self.bystanders.clone()].concat();
        self.rng.shuffle(&mut all);
        let Some(other) = all.iter().copied().find(|other| *other != node) else {
            return;
        };
        let stops_node = matches!(fault, Fault::Kill | Fault::PowerFailure | Fault::Pause);
        if stops_node && (!self.handle.is_up(node) || self.down() >= self.down_max) {
            return;
        }
        self.handle.count(fault.counter(), 1);
        let handle = self.handle.clone();
        match fault {
            Fault::Kill => {
                self.end(node, Crash::Process);
                self.schedule(1, 5000, move |handle| handle.restart(node));
            }
            Fault::PowerFailure => {
                self.end(node, Crash::Power);
                self.schedule(100, 10_000, move |handle| handle.restart(node));
            }
            Fault::Pause => {
                handle.pause(node);
                self.schedule(10, 20_000, move |handle| handle.resume(node));
            }
            Fault::Hiccup => _ = hiccup(&handle, &[node], &mut self.rng),
            Fault::Isolate => {
                handle.isolate(node);
                self.schedule(100, 15_000, |handle| handle.heal());
            }
            Fault::Split => {
                let size = self.rng.range(1, all.len() as u64 - 1) as usize;
                handle.split(&all[..size]);
                self.schedule(100, 15_000, |handle| handle.heal());
            }
            Fault::OneWay => {
                handle.cut_one_way(node, other);
                self.schedule(100, 15_000, move |handle| handle.heal_between(node, other));
            }
            Fault::Partial => {
                handle.cut(node, other);
                self.schedule(100, 15_000, move |handle| handle.heal_between(node, other));
            }
            Fault::Clog => {
                let extra = Duration::from_millis(self.rng.range(10, 3000));
                handle.clog(node, other, extra);
                self.schedule(100, 10_000, move |handle| {
                    handle.clog(node, other, Duration::ZERO)
                });
            }
            Fault::Loss => {
                let loss = self.rng.range(10_000, 300_000) as u32;
                handle.set_loss(node, other, loss);
                handle.set_loss(other, node, loss);
                self.schedule(1000, 20_000, move |handle| {
                    handle.set_loss(node, other, 0);
                    handle.set_loss(other, node, 0);
                });
            }
            Fault::Reset => {
                handle.reset_connections(node, other);
            }
            Fault::FailDials => handle.fail_dials(node, self.rng.range(1, 5) as u32),
            Fault::SlowDisk => {
                handle.disk_of(node).set_slow(self.rng.range(10, 100));
                self.schedule(500, 20_000, move |handle| handle.disk_of(node).set_slow(1));
            }
            Fault::HungDisk => {
                let hang =
                    [Hang::Writes, Hang::Reads, Hang::Everything][self.rng.below(3) as usize];
                handle.disk_of(node).hang("/", hang);
                self.schedule(500, 20_000, move |handle| handle.disk_of(node).end_hangs());
            }
            Fault::DiskErrors => {
                let rate = self.rng.range(1000, 100_000) as u32;
                let rates = FaultRates {
                    write_eio: rate,
                    sync_eio: rate,
                    read_eio: rate,
                    ..FaultRates::default()
                };
                handle.disk_of(node).set_rates(rates);
                self.schedule(500, 10_000, move |handle| {
                    handle.disk_of(node).set_rates(FaultRates::default())
                });
            }
            Fault::DiskFull => {
                let disk = handle.disk_of(node);
                disk.set_capacity(disk.used() + self.rng.below(32 << 10));
                self.schedule(500, 10_000, move |handle| {
                    handle.disk_of(node).set_capacity(u64::MAX / 2)
                });
            }
            Fault::ClockRate => {
                handle.set_clock_rate_ppm(node, self.rng.range(0, 100_000) as i32 - 50_000)
            }
            Fault::WallJump => {
                const TEN_YEARS_MS: u64 = 10 * 365 * 24 * 3_600_000;
                handle.set_wall_offset_ms(
                    node,
                    self.rng.range(0, 2 * TEN_YEARS_MS) as i64 - TEN_YEARS_MS as i64,
                );
            }
        }
    }
}

/// Pauses a group of nodes, or cuts it off, for 0.3 to 0.9 s. That outlasts the active NameNode's
/// lease, but not a standby's wait for a silent one. Returns a description.
pub(crate) fn hiccup(handle: &Handle, group: &[NodeId], rng: &mut Rng) -> String {
    let length = Duration::from_millis(rng.range(300, 900));
    if rng.chance(1, 2) {
        for &node in group.iter().filter(|it| handle.is_up(**it)) {
            handle.pause(node);
            handle.at(length, move |handle| handle.resume(node));
        }
        return format!("paused for {length:?}");
    }
    for other in handle.all_nodes() {
        // A link that another fault has cut stays cut.
        let is_intact = |it: &&NodeId| !handle.is_cut(**it, other) && !handle.is_cut(other, **it);
        for &node in group.iter().filter(is_intact) {
            handle.at(length, move |handle| handle.heal_between(node, other));
        }
    }
    handle.split(group);
    format!("cut off for {length:?}")
}

/// Repairs the links, disks and processes of these nodes. From this point on, the system is
/// required to make progress. Flipped bits are not restored, and clocks keep drifting.
pub fn repair_all(handle: &Handle, nodes: &[NodeId]) {
    handle.heal();
    for node in nodes {
        let disk = handle.disk_of(*node);
        disk.set_rates(FaultRates::default());
        disk.set_slow(1);
        disk.set_dead(false);
        disk.end_hangs();
        disk.set_capacity(u64::MAX / 2);
        disk.cancel_planned_faults();
        handle.fail_dials(*node, 0);
        handle.resume(*node);
        handle.restart(*node);
    }
}
