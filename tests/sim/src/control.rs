//! Controls for adding, crashing, restarting and pausing nodes, and for adjusting their clocks.

use crate::disk::{DiskCell, SimDisk};
use crate::env::SimEnv;
use crate::node::{Crash, Machine, MachineClock, Node, NodeId, NodeSpec, Start, Status};
use crate::report::Counters;
use crate::rng::Stream;
use crate::trace::Tag;
use crate::world::{HOST, Handle};
use hadal_types::{Principal, Role};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

const HOUR_NS: u64 = 3_600_000_000_000;

impl Handle {
    pub(crate) fn add_host(&self) {
        let addr = SocketAddr::from(([10, 255, 0, 1], 1));
        let host = self.register(&NodeSpec::new("world", Role::Admin, addr), None);
        assert_eq!(host, HOST, "the host is the first node");
    }

    fn register(&self, spec: &NodeSpec, start: Option<Start>) -> NodeId {
        assert!(
            !spec.endpoints.is_empty(),
            "node {} needs an endpoint",
            spec.name
        );
        let shared = &self.shared;
        let id =
            NodeId(u16::try_from(shared.nodes.borrow().len()).expect("fewer than 65536 nodes"));
        let machine = match spec.machine_of {
            Some(other) => shared.nodes.borrow()[other.index()].machine,
            None => {
                let mut machines = shared.machines.borrow_mut();
                let index = machines.len();
                let mut rng = Stream::Clock.rng(self.seed(), index as u64);
                // Randomize the clock's origin, so that a tick from one machine never looks valid
                // on another by accident.
                let clock = MachineClock::new(shared.now.get(), rng.range(HOUR_NS, 1000 * HOUR_NS));
                let disk = DiskCell::new(self.seed(), index, shared.config.disk.clone());
                machines.push(Machine { clock, disk, rng });
                index
            }
        };
        let endpoints = shared.net.borrow_mut().add_endpoints(id, &spec.endpoints);
        shared.nodes.borrow_mut().push(Node {
            principal: Principal {
                role: spec.role,
                name: spec.name.clone(),
            },
            machine,
            endpoints,
            start,
            status: Status::Up,
            incarnation: 1,
            is_retired: false,
            parked: Vec::new(),
            frozen_at: None,
            sigterm: hadal_env::Notify::new(),
            rng: Stream::Env.rng(self.seed(), u64::from(id.0)),
        });
        id
    }

    /// Adds and starts a daemon with one endpoint on its own machine. `start` is called now and on
    /// every restart, each time with a fresh environment on the same disk. The returned future
    /// becomes the node's first task.
    pub fn add_node<F>(&self, name: &str, role: Role, addr: SocketAddr, start: F) -> NodeId
    where
        F: Fn(SimEnv) -> Pin<Box<dyn Future<Output = ()>>> + 'static,
    {
        self.add_node_with(&NodeSpec::new(name, role, addr), start)
    }

    /// Adds and starts a daemon with the given specification.
    pub fn add_node_with<F>(&self, spec: &NodeSpec, start: F) -> NodeId
    where
        F: Fn(SimEnv) -> Pin<Box<dyn Future<Output = ()>>> + 'static,
    {
        let id = self.register(spec, Some(Rc::new(start)));
        self.launch(id);
        id
    }

    /// Adds a client machine for user `name`. The machine is idle until a task is spawned on it.
    pub fn add_client(&self, name: &str) -> NodeId {
        self.add_caller(name, Role::Client)
    }

    /// Like [`Self::add_client`], but with a certificate for any role.
    pub fn add_caller(&self, name: &str, role: Role) -> NodeId {
        let number = self.shared.nodes.borrow().len() as u16;
        let [high, low] = number.to_be_bytes();
        let addr = SocketAddr::from(([10, 200, high, low], 40_000));
        self.register(&NodeSpec::new(name, role, addr), None)
    }

    fn launch(&self, id: NodeId) {
        let start = self.shared.nodes.borrow()[id.index()].start.clone();
        if let Some(start) = start {
            let main = start(self.env_of(id));
            self.shared.executor.borrow_mut().spawn(id, "main", main);
        }
    }

    /// Returns the environment for shard 0 of a node's current process.
    #[must_use]
    pub fn env_of(&self, node: NodeId) -> SimEnv {
        SimEnv::new(self, node, 0)
    }

    /// Returns a node's disk, including its fault injection controls.
    #[must_use]
    pub fn disk_of(&self, node: NodeId) -> SimDisk {
        let nodes = self.shared.nodes.borrow();
        let entry = &nodes[node.index()];
        let cell = Rc::clone(&self.shared.machines.borrow()[entry.machine].disk);
        SimDisk::new(Rc::clone(&self.shared), cell, node, entry.incarnation)
    }

    /// A node's name.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        self.shared.nodes.borrow()[node.index()]
            .principal
            .name
            .clone()
    }

    /// Looks up a node by name.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<NodeId> {
        let nodes = self.shared.nodes.borrow();
        nodes
            .iter()
            .position(|node| node.principal.name == name)
            .map(|index| NodeId(index as u16))
    }

    /// Returns the status of a node's process.
    #[must_use]
    pub fn status(&self, node: NodeId) -> Status {
        self.shared.nodes.borrow()[node.index()].status.clone()
    }

    /// Returns whether the node's process is running.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.status(node) == Status::Up
    }

    /// Returns a counter that increases whenever the node's process starts or stops. Compare two
    /// values to detect a crash or restart in between.
    #[must_use]
    pub fn incarnation(&self, node: NodeId) -> u32 {
        self.shared.nodes.borrow()[node.index()].incarnation
    }

    /// Kills a node's process, stopping each of its tasks at its current await point. Does nothing
    /// if the node is already down. A power failure also kills every other node on the same
    /// machine.
    pub fn crash(&self, node: NodeId, crash: Crash) {
        if crash == Crash::Process {
            self.end(node, Status::Down, "crash");
            return;
        }
        let machine = self.shared.nodes.borrow()[node.index()].machine;
        let count = self.shared.nodes.borrow().len();
        for id in (1..count).map(|index| NodeId(index as u16)) {
            if self.shared.nodes.borrow()[id.index()].machine == machine {
                self.end(id, Status::Down, "power failure");
                self.shared.net.borrow_mut().powered_off.push(id);
            }
        }
        let now = self.shared.now.get();
        let cell = {
            let mut machines = self.shared.machines.borrow_mut();
            let machine = &mut machines[machine];
            let base = machine.rng.range(1_000_000_000, 60_000_000_000);
            machine.clock.reboot(now, base);
            Rc::clone(&machine.disk)
        };
        cell.power_failure();
    }

    /// Sends SIGTERM to a NameNode or DataNode.
    pub fn terminate(&self, node: NodeId) {
        self.shared.nodes.borrow()[node.index()].sigterm.notify();
    }

    pub(crate) fn exit(&self, node: NodeId, code: i32, reason: &str) {
        self.end(
            node,
            Status::Exited {
                code,
                reason: reason.to_owned(),
            },
            reason,
        );
    }

    fn end(&self, node: NodeId, status: Status, reason: &str) {
        assert_ne!(node, HOST, "the host node cannot crash");
        let shared = &self.shared;
        let (old, machine) = {
            let mut nodes = shared.nodes.borrow_mut();
            let entry = &mut nodes[node.index()];
            if !entry.exists() {
                return;
            }
            entry.status = status;
            let old = entry.incarnation;
            entry.incarnation += 1;
            entry.parked.clear();
            entry.frozen_at = None;
            (old, entry.machine)
        };
        shared.note(Tag::Node, u64::from(node.0), 1, || {
            format!("{} stops: {reason}", self.name(node))
        });
        let cell = Rc::clone(&shared.machines.borrow()[machine].disk);
        cell.process_ended(node, old);
        crate::network::node_ended(shared, node);
        let killed = shared.executor.borrow_mut().kill(Some(node));
        shared.drop_killed(killed);
    }

    /// Like [`Self::crash`], but the node stays down even if a restart is already scheduled.
    pub fn retire(&self, node: NodeId, crash: Crash) {
        self.shared.nodes.borrow_mut()[node.index()].is_retired = true;
        self.crash(node, crash);
    }

    /// Restarts a node that is down, using the current contents of its disk. Does nothing if the
    /// node is up or retired.
    pub fn restart(&self, node: NodeId) {
        {
            let mut nodes = self.shared.nodes.borrow_mut();
            let entry = &mut nodes[node.index()];
            if entry.exists() || entry.is_retired {
                return;
            }
            entry.status = Status::Up;
            entry.incarnation += 1;
        }
        self.shared.note(Tag::Node, u64::from(node.0), 2, || {
            format!("{} starts", self.name(node))
        });
        crate::network::node_started(&self.shared, node);
        self.launch(node);
    }

    /// Pauses a running process, like SIGSTOP. In-flight disk operations still complete, but peers
    /// hear nothing from the process.
    pub fn pause(&self, node: NodeId) {
        {
            let mut nodes = self.shared.nodes.borrow_mut();
            if nodes[node.index()].status != Status::Up {
                return;
            }
            nodes[node.index()].status = Status::Paused;
        }
        self.shared.note(Tag::Node, u64::from(node.0), 3, || {
            format!("{} pauses", self.name(node))
        });
        crate::network::update_all_idle_timers(&self.shared);
    }

    /// Like [`Self::pause`], but the machine's clocks stop too, as in a paused virtual machine. The
    /// node must have the machine to itself.
    pub fn freeze(&self, node: NodeId) {
        if self.is_up(node) {
            self.pause(node);
            self.shared.nodes.borrow_mut()[node.index()].frozen_at = Some(self.shared.now.get());
        }
    }

    /// Resumes a paused process.
    pub fn resume(&self, node: NodeId) {
        let parked = {
            let mut nodes = self.shared.nodes.borrow_mut();
            if nodes[node.index()].status != Status::Paused {
                return;
            }
            let entry = &mut nodes[node.index()];
            entry.status = Status::Up;
            if let Some(stopped_at) = entry.frozen_at.take() {
                let clock = &mut self.shared.machines.borrow_mut()[entry.machine].clock;
                clock.skip_since(self.shared.now.get(), stopped_at);
            }
            std::mem::take(&mut entry.parked)
        };
        self.shared.note(Tag::Node, u64::from(node.0), 4, || {
            format!("{} resumes", self.name(node))
        });
        self.shared.executor.borrow_mut().make_ready(parked);
        crate::network::update_all_idle_timers(&self.shared);
    }

    /// Sets the drift of a node's monotonic clock in parts per million, up to 5% in either
    /// direction.
    pub fn set_clock_rate_ppm(&self, node: NodeId, rate_ppm: i32) {
        let machine = self.shared.nodes.borrow()[node.index()].machine;
        let now = self.shared.now.get();
        self.shared.machines.borrow_mut()[machine]
            .clock
            .set_rate_ppm(now, rate_ppm);
    }

    /// Sets the offset of a node's wall clock from true time. A negative offset makes the clock
    /// lag.
    pub fn set_wall_offset_ms(&self, node: NodeId, offset_ms: i64) {
        let machine = self.shared.nodes.borrow()[node.index()].machine;
        self.shared.machines.borrow_mut()[machine]
            .clock
            .wall_offset_ms = offset_ms;
        // Changing the wall clock can change which certificates are valid.
        crate::network::close_untrusted_connections(&self.shared);
    }

    pub(crate) fn add_disk_counters(&self, counters: &mut Counters) {
        for machine in self.shared.machines.borrow().iter() {
            machine.disk.add_counters(counters);
        }
    }
}
