//! The environment that the code under test runs in: the simulator's implementation of the
//! `engine/env` traits.

use crate::disk::SimDisk;
use crate::network::ModelNet;
use crate::node::NodeId;
use crate::report::Invariant;
use crate::timers::TimerKey;
use crate::transport::{SimNet, Transport};
use crate::world::{Handle, WorldState, disarm, poll_until};
use hadal_env::{Clock, Compute, Env, Random, Runtime};
use hadal_quic::QuicNet;
use hadal_types::Tick;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The environment for one shard of one process. Handles that outlive the process become inert:
/// anything they send is dropped, and their futures never complete.
#[derive(Clone)]
pub struct SimEnv {
    pub(crate) shared: Rc<WorldState>,
    pub(crate) node: NodeId,
    pub(crate) incarnation: u32,
    net: SimNet,
    /// Carries TCP, even if `net` is QUIC.
    pub(crate) model_net: ModelNet,
    disk: SimDisk,
}

impl SimEnv {
    pub(crate) fn new(handle: &Handle, node: NodeId, shard: usize) -> Self {
        let shared = Rc::clone(&handle.shared);
        let nodes = shared.nodes.borrow();
        let entry = &nodes[node.index()];
        let incarnation = entry.incarnation;
        let cell = Rc::clone(&shared.machines.borrow()[entry.machine].disk);
        let endpoint = *entry
            .endpoints
            .get(shard)
            .unwrap_or_else(|| panic!("{} has no shard {shard}", entry.principal));
        let model_net = ModelNet::new(Rc::clone(&shared), node, incarnation, endpoint);
        let disk = SimDisk::new(Rc::clone(&shared), cell, node, incarnation);
        drop(nodes);
        Self {
            shared,
            node,
            incarnation,
            net: SimNet(Transport::Model(model_net.clone())),
            model_net,
            disk,
        }
    }

    pub(crate) fn over_quic(&self, net: QuicNet) -> Self {
        Self {
            net: SimNet(Transport::Quic(Box::new(net))),
            ..self.clone()
        }
    }

    /// Returns the QUIC endpoint.
    ///
    /// # Panics
    /// Panics unless the environment comes from [`crate::quic::Datagrams::env`].
    #[must_use]
    pub fn quic(&self) -> &QuicNet {
        match &self.net.0 {
            Transport::Quic(net) => net,
            Transport::Model(_) => panic!("this node does not use QUIC"),
        }
    }

    /// The node that this environment belongs to.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the environment for another shard of the same process, which has its own endpoint.
    ///
    /// # Panics
    /// Panics if the node has no such shard.
    #[must_use]
    pub fn shard(&self, shard: usize) -> Self {
        let mut env = Self::new(&self.world(), self.node, shard);
        env.incarnation = self.incarnation;
        if let Transport::Quic(_) = self.net.0 {
            assert_eq!(shard, 0, "only the first shard has a QUIC endpoint");
            env.net = self.net.clone();
        }
        env
    }

    /// Returns a handle to the simulated world.
    #[must_use]
    pub fn world(&self) -> Handle {
        Handle {
            shared: Rc::clone(&self.shared),
        }
    }

    fn machine(&self) -> usize {
        self.shared.nodes.borrow()[self.node.index()].machine
    }
}

impl Clock for SimEnv {
    fn now(&self) -> Tick {
        let now = self.shared.now.get();
        Tick(
            self.shared.machines.borrow()[self.machine()]
                .clock
                .tick(now),
        )
    }

    fn wall_ms(&self) -> u64 {
        self.shared.wall_ms(self.node)
    }

    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()> {
        if deadline <= self.now() {
            // Computation takes no virtual time, so nothing else would reveal such a loop.
            let count = &self.shared.overdue_sleeps;
            count.update(|count| count + 1);
            assert!(
                count.get() <= OVERDUE_SLEEPS_MAX,
                "a task keeps running its timers without yielding"
            );
        }
        Sleep {
            shared: Rc::clone(&self.shared),
            machine: self.machine(),
            deadline,
            timer: None,
        }
    }
}

impl Random for SimEnv {
    fn random_u64(&self) -> u64 {
        self.shared.nodes.borrow_mut()[self.node.index()]
            .rng
            .next_u64()
    }
}

impl Runtime for SimEnv {
    type Net = SimNet;

    fn net(&self) -> &SimNet {
        &self.net
    }

    fn count_event(&self, event: &'static str) {
        self.world().count(event, 1);
    }
}

/// Runs work inline, because events must have a single deterministic order.
impl Compute for SimEnv {}

impl Env for SimEnv {
    type Disk = SimDisk;

    fn disk(&self) -> &SimDisk {
        &self.disk
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        if self.shared.alive(self.node, self.incarnation) && !self.shared.ending() {
            self.shared
                .executor
                .borrow_mut()
                .spawn(self.node, name, Box::pin(task));
        }
    }

    fn send_notice(&self, to: SocketAddr, payload: u128) {
        if self.shared.alive(self.node, self.incarnation) && !self.shared.ending() {
            self.world().send_notice(self.node, to, payload);
        }
    }

    fn stop(&self, exit_code: i32, reason: &str) {
        if self.shared.alive(self.node, self.incarnation) && !self.shared.ending() {
            self.world().exit(self.node, exit_code, reason);
        }
    }

    fn queue_length(&self, queue: &'static str, length: usize, limit: usize) {
        let world = self.world();
        world.count("queue length checks", 1);
        if length > limit {
            let name = world.name(self.node);
            let detail = format!("{length} {queue} are queued at {name}, but the limit is {limit}");
            world.violate(Invariant::P9, detail);
        }
    }
}

/// A task that asks for more overdue sleeps than this in one poll would starve a real shard.
const OVERDUE_SLEEPS_MAX: u32 = 100;

/// A future that sleeps until a deadline on the machine's own clock.
struct Sleep {
    shared: Rc<WorldState>,
    machine: usize,
    deadline: Tick,
    timer: Option<TimerKey>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let at = this.shared.machines.borrow()[this.machine]
            .clock
            .world_time(this.deadline.0);
        poll_until(&this.shared, at, &mut this.timer, cx)
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        disarm(&self.shared, &mut self.timer);
    }
}
