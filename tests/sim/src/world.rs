//! The simulated world: a set of nodes with their network and disks, driven by one virtual clock
//! and one seed.

use crate::disk::{DiskCell, DiskConfig, OpKey};
use crate::executor::{Executor, Running, TaskFuture};
use crate::network::{NetConfig, NetEvent, NetState};
use crate::node::{Machine, Node, NodeId, Status};
use crate::report::{self, Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::timers::{TimerKey, Timers};
use crate::trace::{Tag, Trace, hash_name};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io::Write;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The configuration of a world. Everything else is derived from the seed.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    /// The seed for all randomness in the world.
    pub seed: u64,
    /// Network delays, timeouts and limits.
    pub net: NetConfig,
    /// Latencies and sizes that apply to every disk.
    pub disk: DiskConfig,
    /// The maximum number of polls at a single instant of virtual time. Exceeding it means that a
    /// task is spinning, and fails the run.
    pub poll_limit: u64,
    /// The command that reproduces this run. Included in panic messages.
    pub repeat: String,
}

impl WorldConfig {
    /// Returns the default configuration for `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            net: NetConfig::default(),
            disk: DiskConfig::default(),
            poll_limit: 200_000,
            repeat: format!("World::new({seed}) in this test"),
        }
    }
}

/// What happens when a timer fires.
pub(crate) enum Fire {
    Wake(Waker),
    Disk { cell: Rc<DiskCell>, op: OpKey },
    Net(NetEvent),
    Call(Box<dyn FnOnce(&Handle)>),
}

/// The entire state of a world. Its `RefCell`s are borrowed only briefly, and no borrow is held
/// across a task poll.
pub(crate) struct WorldState {
    pub(crate) config: WorldConfig,
    pub(crate) now: Cell<u64>,
    pub(crate) executor: RefCell<Executor>,
    pub(crate) timers: RefCell<Timers<Fire>>,
    pub(crate) trace: RefCell<Trace>,
    pub(crate) nodes: RefCell<Vec<Node>>,
    pub(crate) machines: RefCell<Vec<Machine>>,
    pub(crate) net: RefCell<NetState>,
    schedule: RefCell<Rng>,
    /// The futures of killed tasks. Their destructors access the world, so they are dropped only
    /// when no task is being polled.
    killed: RefCell<Vec<TaskFuture>>,
    polling: Cell<bool>,
    /// How many times the current poll has asked to sleep until a time that has passed.
    pub(crate) overdue_sleeps: Cell<u32>,
    polls: Cell<u64>,
    polls_total: Cell<u64>,
    ending: Cell<bool>,
    violation: RefCell<Option<Violation>>,
    counters: RefCell<Counters>,
}

impl WorldState {
    #[inline]
    pub(crate) fn note(&self, tag: Tag, a: u64, b: u64, describe: impl FnOnce() -> String) {
        self.trace
            .borrow_mut()
            .event(self.now.get(), tag, a, b, describe);
    }

    pub(crate) fn arm(&self, at: u64, fire: Fire) -> TimerKey {
        self.timers.borrow_mut().arm(at.max(self.now.get()), fire)
    }

    pub(crate) fn arm_in(&self, delay: u64, fire: Fire) -> TimerKey {
        self.arm(self.now.get().saturating_add(delay), fire)
    }

    /// Returns whether the given incarnation of a node is still alive.
    pub(crate) fn alive(&self, node: NodeId, incarnation: u32) -> bool {
        let nodes = self.nodes.borrow();
        let node = &nodes[node.index()];
        node.incarnation == incarnation && node.exists()
    }

    /// Returns the wall-clock time on a node's machine, in milliseconds since the Unix epoch.
    pub(crate) fn wall_ms(&self, node: NodeId) -> u64 {
        let machine = self.nodes.borrow()[node.index()].machine;
        let now = self.now.get();
        self.machines.borrow()[machine].clock.wall_ms(now)
    }

    /// Returns whether the world is being dropped, in which case handle destructors must not start
    /// new work.
    pub(crate) fn ending(&self) -> bool {
        self.ending.get()
    }

    pub(crate) fn drop_killed(&self, futures: Vec<TaskFuture>) {
        self.killed.borrow_mut().extend(futures);
        if !self.polling.get() {
            self.drop_killed_now();
        }
    }

    fn drop_killed_now(&self) {
        loop {
            let futures = std::mem::take(&mut *self.killed.borrow_mut());
            if futures.is_empty() {
                return;
            }
            drop(futures);
        }
    }
}

/// A handle to the world, for the controllers, checkers and fault schedules that run inside it.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Rc<WorldState>,
}

/// A simulated world. Dereferences to [`Handle`], which provides the methods that control it.
pub struct World {
    handle: Handle,
}

impl Deref for World {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let shared = &self.handle.shared;
        shared.ending.set(true);
        let killed = shared.executor.borrow_mut().kill(None);
        drop(killed);
        shared.drop_killed_now();
        let timers = shared.timers.borrow_mut().drain();
        drop(timers);
        // Drop the nodes' start closures. They may hold handles to this world, which would keep it
        // alive.
        let starts: Vec<_> = shared
            .nodes
            .borrow_mut()
            .iter_mut()
            .map(|node| node.start.take())
            .collect();
        drop(starts);
    }
}

impl World {
    /// Creates a world with the given seed and the default configuration.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_config(WorldConfig::new(seed))
    }

    /// Creates a world with the given configuration.
    #[must_use]
    pub fn with_config(config: WorldConfig) -> Self {
        let seed = config.seed;
        let shared = Rc::new(WorldState {
            now: Cell::new(0),
            executor: RefCell::new(Executor::new()),
            timers: RefCell::new(Timers::new()),
            trace: RefCell::new(Trace::new(seed)),
            nodes: RefCell::new(Vec::new()),
            machines: RefCell::new(Vec::new()),
            net: RefCell::new(NetState::new(seed, config.net.clone())),
            schedule: RefCell::new(Stream::Schedule.rng(seed, 0)),
            killed: RefCell::new(Vec::new()),
            polling: Cell::new(false),
            overdue_sleeps: Cell::new(0),
            polls: Cell::new(0),
            polls_total: Cell::new(0),
            ending: Cell::new(false),
            violation: RefCell::new(None),
            counters: RefCell::new(Counters::default()),
            config,
        });
        let handle = Handle { shared };
        handle.add_host();
        Self { handle }
    }

    /// Returns a handle for code that runs inside the world.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }
}

/// Converts a duration to virtual nanoseconds.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The node that runs controllers and checkers. It never fails.
pub(crate) const HOST: NodeId = NodeId(0);

impl Handle {
    /// Returns the world's seed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.shared.config.seed
    }

    /// Returns the virtual time elapsed since the world started.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.shared.now.get())
    }

    /// Returns the hash of all events so far.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.shared.trace.borrow().hash()
    }

    /// Returns the total number of task polls.
    #[must_use]
    pub fn polls(&self) -> u64 {
        self.shared.polls_total.get()
    }

    /// Returns the number of live tasks.
    #[must_use]
    pub fn task_count(&self) -> usize {
        self.shared.executor.borrow().len()
    }

    /// Writes all subsequent events to `log`. Logging affects neither the run nor its hash.
    pub fn log_to(&self, log: Box<dyn Write>) {
        self.shared.trace.borrow_mut().log_to(Some(log));
    }

    /// Adds a custom event to the trace and the log, which helps locate where two runs diverge.
    pub fn trace_note(&self, name: &'static str, value: u64) {
        self.shared
            .note(Tag::Note, hash_name(name.as_bytes()), value, || {
                format!("{name} {value}")
            });
    }

    /// Returns a random stream that depends only on the seed, `purpose` and `index`.
    #[must_use]
    pub fn rng(&self, purpose: Stream, index: u64) -> Rng {
        // Use odd indices, so that these streams never collide with the world's internal streams.
        purpose.rng(self.seed(), index.wrapping_mul(2).wrapping_add(0x8000_0001))
    }

    /// Increases one of the run's counters.
    pub fn count(&self, name: &'static str, amount: u64) {
        self.shared.counters.borrow_mut().add(name, amount);
    }

    /// Returns the run's counters, including both the test's counters and the world's own fault
    /// counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let mut all = self.shared.counters.borrow().clone();
        self.add_disk_counters(&mut all);
        self.add_net_counters(&mut all);
        all
    }

    /// Records an invariant violation and stops the run immediately, even when called from a task.
    /// Only the first violation is kept.
    pub fn violate(&self, invariant: Invariant, detail: impl Into<String>) {
        let mut slot = self.shared.violation.borrow_mut();
        if slot.is_none() {
            *slot = Some(Violation {
                invariant,
                detail: detail.into(),
            });
        }
    }

    /// Returns the first invariant violation, if any.
    #[must_use]
    pub fn violation(&self) -> Option<Violation> {
        self.shared.violation.borrow().clone()
    }

    /// Sleeps in virtual time. Intended for controllers that run inside the world.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<> {
        let at = self.shared.now.get().saturating_add(nanos(duration));
        WorldSleep {
            shared: Rc::clone(&self.shared),
            at,
            timer: None,
        }
    }

    /// Spawns a controller or checker inside the world. The task belongs to no node, so faults do
    /// not affect it.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        self.spawn_on(HOST, name, task);
    }

    /// Spawns a task in a node's current process. If the node is down, the task is dropped
    /// immediately.
    pub fn spawn_on(
        &self,
        node: NodeId,
        name: &'static str,
        task: impl Future<Output = ()> + 'static,
    ) {
        if !self.shared.ending() && self.shared.nodes.borrow()[node.index()].exists() {
            self.shared
                .executor
                .borrow_mut()
                .spawn(node, name, Box::pin(task));
        }
    }

    /// Runs an action after a virtual delay.
    pub fn at(&self, delay: Duration, action: impl FnOnce(&Self) + 'static) {
        self.shared
            .arm_in(nanos(delay), Fire::Call(Box::new(action)));
    }

    /// Runs the world for `duration`, stopping early if an invariant is violated.
    pub fn run_for(&self, duration: Duration) {
        let limit = self.shared.now.get().saturating_add(nanos(duration));
        self.run(limit, || false);
    }

    /// Runs the world until `done` returns `true`. `done` is called whenever no task is ready at
    /// the current instant. Returns `false` if `limit` elapses in virtual time first, or if an
    /// invariant is violated.
    pub fn run_until(&self, limit: Duration, done: impl FnMut() -> bool) -> bool {
        let limit = self.shared.now.get().saturating_add(nanos(limit));
        self.run(limit, done)
    }

    /// Runs `task` to completion on a node and returns its result.
    ///
    /// # Panics
    /// Panics if the task does not finish within one virtual hour, or if its node goes down.
    pub fn block_on<T: 'static>(&self, node: NodeId, task: impl Future<Output = T> + 'static) -> T {
        let slot = Rc::new(RefCell::new(None));
        let result = Rc::clone(&slot);
        self.spawn_on(node, "block_on", async move {
            let value = task.await;
            *result.borrow_mut() = Some(value);
        });
        self.run_until(Duration::from_secs(3600), || slot.borrow().is_some());
        let value = slot.borrow_mut().take();
        value.unwrap_or_else(|| {
            panic!(
                "seed {}: the task did not finish within an hour of virtual time; violation: {:?}",
                self.seed(),
                self.violation()
            )
        })
    }

    fn run(&self, limit: u64, mut done: impl FnMut() -> bool) -> bool {
        let shared = &self.shared;
        loop {
            while shared.violation.borrow().is_none() && self.poll_one() {}
            if shared.violation.borrow().is_some() {
                return false;
            }
            if done() {
                return true;
            }
            let next = shared.timers.borrow_mut().next_at();
            let Some(at) = next.filter(|at| *at <= limit) else {
                if limit != u64::MAX {
                    shared.now.set(limit);
                }
                return false;
            };
            if at > shared.now.get() {
                shared.now.set(at);
                shared.polls.set(0);
            }
            loop {
                let fire = shared.timers.borrow_mut().pop_due(at);
                let Some(fire) = fire else { break };
                self.fire(fire);
            }
        }
    }

    fn fire(&self, fire: Fire) {
        match fire {
            Fire::Wake(waker) => waker.wake(),
            Fire::Disk { cell, op } => crate::disk::complete(self, &cell, op),
            Fire::Net(event) => crate::network::handle_event(&self.shared, event),
            Fire::Call(action) => action(self),
        }
    }

    /// Polls one ready task. Returns `false` if no task is ready.
    fn poll_one(&self) -> bool {
        let shared = &self.shared;
        let next = shared
            .executor
            .borrow_mut()
            .next_ready(&mut shared.schedule.borrow_mut());
        let Some(key) = next else { return false };
        let Some(node) = shared.executor.borrow_mut().node_of(key) else {
            return true;
        };
        {
            let mut nodes = shared.nodes.borrow_mut();
            let node = &mut nodes[node.index()];
            if node.status == Status::Paused {
                node.parked.push(key);
                return true;
            }
        }
        let Some(running) = shared.executor.borrow_mut().take(key) else {
            return true;
        };
        let Running {
            key,
            node,
            name,
            name_hash,
            mut future,
            waker,
        } = running;
        shared.polls_total.set(shared.polls_total.get() + 1);
        shared.polls.set(shared.polls.get() + 1);
        assert!(
            shared.polls.get() <= shared.config.poll_limit,
            "seed {}: task '{name}' on {} is spinning: {} polls at the same virtual instant; repeat with: {}",
            self.seed(),
            self.name(node),
            shared.config.poll_limit,
            shared.config.repeat,
        );
        shared.note(Tag::Poll, u64::from(node.0), name_hash, || {
            format!("{} {name}", self.name(node))
        });
        shared.overdue_sleeps.set(0);
        shared.polling.set(true);
        let polled = catch_unwind(AssertUnwindSafe(|| {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        }));
        match polled {
            Ok(Poll::Pending) => {
                let killed = shared.executor.borrow_mut().put_back(key, future);
                drop(killed);
            }
            Ok(Poll::Ready(())) => {
                shared.executor.borrow_mut().finish(key);
                drop(future);
            }
            Err(panic) => {
                shared.executor.borrow_mut().finish(key);
                shared.polling.set(false);
                report::panicked(&format!(
                    "seed {}: task '{name}' on {} panicked at virtual time {:.6} s (trace hash {:#018x}); repeat with: {}",
                    self.seed(),
                    self.name(node),
                    shared.now.get() as f64 / 1e9,
                    self.trace_hash(),
                    shared.config.repeat,
                ));
                resume_unwind(panic);
            }
        }
        shared.drop_killed_now();
        shared.polling.set(false);
        true
    }
}

/// A future that completes at a given world time.
struct WorldSleep {
    shared: Rc<WorldState>,
    at: u64,
    timer: Option<TimerKey>,
}

impl Future for WorldSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        poll_until(&self.shared.clone(), self.at, &mut self.timer, cx)
    }
}

impl Drop for WorldSleep {
    fn drop(&mut self) {
        disarm(&self.shared, &mut self.timer);
    }
}

/// Returns `Ready` once world time has reached `at`. Otherwise arms or refreshes the timer.
pub(crate) fn poll_until(
    shared: &WorldState,
    at: u64,
    timer: &mut Option<TimerKey>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    if shared.now.get() >= at {
        disarm(shared, timer);
        return Poll::Ready(());
    }
    let fire = Fire::Wake(cx.waker().clone());
    let mut timers = shared.timers.borrow_mut();
    match *timer {
        Some(key) => {
            // If the clock rate changed, the timer may have fired early and must be rearmed.
            let waker = cx.waker().clone();
            if !timers.replace(key, fire) {
                *timer = Some(timers.arm(at, Fire::Wake(waker)));
            }
        }
        None => *timer = Some(timers.arm(at, fire)),
    }
    Poll::Pending
}

/// Cancels a timer.
pub(crate) fn disarm(shared: &WorldState, timer: &mut Option<TimerKey>) {
    if let Some(key) = timer.take() {
        let fire = shared.timers.borrow_mut().cancel(key);
        drop(fire);
    }
}

/// Runs a test task to completion on a node.
#[cfg(test)]
pub(crate) fn on<T: 'static, F: Future<Output = T> + 'static>(
    world: &World,
    node: NodeId,
    work: impl FnOnce(crate::SimEnv) -> F,
) -> T {
    world.block_on(node, work(world.env_of(node)))
}
