//! Nodes (processes) and the machines they run on.

use crate::disk::DiskCell;
use crate::env::SimEnv;
use crate::executor::{TaskFuture, TaskKey};
use crate::rng::Rng;
use hadal_env::Notify;
use hadal_types::{Principal, Role};
use std::net::SocketAddr;
use std::rc::Rc;

/// Identifies a node in the simulated world.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(pub(crate) u16);

impl NodeId {
    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// How a process crashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Crash {
    /// `kill -9`. The page cache survives, and in-flight operations may or may not complete.
    Process,
    /// The machine loses power. The seed determines whether each unsynced write is lost, kept or
    /// torn. The monotonic clock restarts.
    Power,
}

/// The state of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Status {
    /// The process is running.
    Up,
    /// The process is suspended, as if by SIGSTOP. None of its code runs.
    Paused,
    /// The process has crashed.
    Down,
    /// The process exited by calling `Env::stop`.
    Exited {
        /// The exit code passed to `Env::stop`.
        code: i32,
        /// The reason passed to `Env::stop`.
        reason: String,
    },
}

/// Describes a node to add to the world.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The name in the node's certificate. For a client, this is also the user name.
    pub name: String,
    /// The role in the node's certificate.
    pub role: Role,
    /// One endpoint per shard. Must not be empty.
    pub endpoints: Vec<SocketAddr>,
    /// An existing node whose machine (disk and clock) this node shares, or `None` for a dedicated
    /// machine.
    pub machine_of: Option<NodeId>,
}

impl NodeSpec {
    /// Describes a node with one endpoint and a dedicated machine.
    #[must_use]
    pub fn new(name: impl Into<String>, role: Role, addr: SocketAddr) -> Self {
        Self {
            name: name.into(),
            role,
            endpoints: vec![addr],
            machine_of: None,
        }
    }
}

/// A node's entry point. Called every time the node starts, with a fresh environment and the same
/// disk.
pub(crate) type Start = Rc<dyn Fn(SimEnv) -> TaskFuture>;

pub(crate) struct Node {
    pub(crate) principal: Principal,
    pub(crate) machine: usize,
    /// Indices of the node's endpoints in the network, one per shard.
    pub(crate) endpoints: Vec<usize>,
    pub(crate) start: Option<Start>,
    pub(crate) status: Status,
    /// Incremented whenever the process starts or stops. Handles from an older incarnation have no
    /// effect.
    pub(crate) incarnation: u32,
    /// Whether the node must never start again.
    pub(crate) is_retired: bool,
    /// Tasks that became ready while the node was paused.
    pub(crate) parked: Vec<TaskKey>,
    /// While the node is paused along with its clocks, the world time at which they stopped.
    pub(crate) frozen_at: Option<u64>,
    pub(crate) sigterm: Notify,
    pub(crate) rng: Rng,
}

impl Node {
    /// Returns whether the process exists, either running or paused.
    pub(crate) fn exists(&self) -> bool {
        matches!(self.status, Status::Up | Status::Paused)
    }
}

/// A machine with a disk and a clock. It usually hosts a single node.
pub(crate) struct Machine {
    pub(crate) clock: MachineClock,
    pub(crate) disk: Rc<DiskCell>,
    pub(crate) rng: Rng,
}

/// The wall-clock time at which every world starts (2026-11-21), in milliseconds since the Unix
/// epoch.
const WALL_START_MS: i64 = 1_795_219_200_000;

/// A machine's clocks: a monotonic clock that can drift, and a wall clock that can be offset.
#[derive(Clone, Debug)]
pub(crate) struct MachineClock {
    /// The world time at which the current rate took effect, in nanoseconds.
    since: u64,
    /// The clock reading at `since`.
    base: u64,
    /// Clock drift in parts per million. A positive value makes the clock run fast.
    rate_ppm: i32,
    pub(crate) wall_offset_ms: i64,
}

const MILLION: u128 = 1_000_000;

impl MachineClock {
    pub(crate) const fn new(now: u64, base: u64) -> Self {
        Self {
            since: now,
            base,
            rate_ppm: 0,
            wall_offset_ms: 0,
        }
    }

    const fn factor(&self) -> u128 {
        (1_000_000 + self.rate_ppm as i64) as u128
    }

    /// Returns the clock reading at world time `now`.
    pub(crate) const fn tick(&self, now: u64) -> u64 {
        if self.rate_ppm == 0 {
            return self.base + (now - self.since);
        }
        self.base + ((now - self.since) as u128 * self.factor() / MILLION) as u64
    }

    /// Returns the earliest world time at which the clock reads at least `tick`, or `u64::MAX` if
    /// it never will.
    pub(crate) fn world_time(&self, tick: u64) -> u64 {
        let ahead = u128::from(tick.saturating_sub(self.base));
        let wait = if self.rate_ppm == 0 {
            ahead
        } else {
            (ahead * MILLION).div_ceil(self.factor())
        };
        u64::try_from(wait).map_or(u64::MAX, |wait| self.since.saturating_add(wait))
    }

    pub(crate) fn set_rate_ppm(&mut self, now: u64, rate_ppm: i32) {
        assert!(
            rate_ppm.abs() <= 50_000,
            "clock drift of {rate_ppm} ppm exceeds the fault model's limit of 5%"
        );
        self.base = self.tick(now);
        self.since = now;
        self.rate_ppm = rate_ppm;
    }

    /// Sets both clocks back to what they read at the world time `stopped_at`.
    pub(crate) fn skip_since(&mut self, now: u64, stopped_at: u64) {
        let missed = u128::from(now - stopped_at) * self.factor() / MILLION;
        self.base = self.tick(now) - missed as u64;
        self.since = now;
        self.wall_offset_ms -= ((now - stopped_at) / 1_000_000) as i64;
    }

    /// Restarts the monotonic clock at `base`, as a reboot does.
    pub(crate) fn reboot(&mut self, now: u64, base: u64) {
        self.since = now;
        self.base = base;
    }

    pub(crate) fn wall_ms(&self, now: u64) -> u64 {
        u64::try_from(WALL_START_MS + self.wall_offset_ms + (now / 1_000_000) as i64).unwrap_or(0)
    }
}
