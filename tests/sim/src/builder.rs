//! Builds the clusters that scenarios and tests run on.

use crate::daemons::{self, SUPERUSER, datanode_address, journalnode_address, namenode_address};
use crate::env::SimEnv;
use crate::executor::TaskFuture;
use crate::node::{NodeId, NodeSpec};
use crate::world::Handle;
use hadal_datanode::DatanodeConfig;
use hadal_journalnode::{JournalnodeConfig, ProbeTarget};
use hadal_namenode::NamenodeConfig;
use hadal_proto::election::Port;
use hadal_types::Role;
use std::net::SocketAddr;
use std::rc::Rc;

/// The number of endpoints of each DataNode, and thus the most shards that it can run.
pub(crate) const DATANODE_SHARDS: u16 = 3;

type Tune<C> = Rc<dyn Fn(usize, &mut C)>;

/// The daemons of one role, with configuration type `C`.
#[derive(Clone)]
struct Group<C> {
    count: usize,
    tunes: Vec<Tune<C>>,
    process: Rc<dyn Fn(SimEnv, usize, C) -> TaskFuture>,
}

impl<C: Clone + 'static> Group<C> {
    fn new(count: usize, process: fn(SimEnv, usize, C) -> TaskFuture) -> Self {
        Self {
            count,
            tunes: Vec::new(),
            process: Rc::new(process),
        }
    }

    fn add(&self, world: &Handle, spec: &NodeSpec, index: usize, mut config: C) -> NodeId {
        for tune in &self.tunes {
            tune(index, &mut config);
        }
        let process = Rc::clone(&self.process);
        world.add_node_with(spec, move |env| process(env, index, config.clone()))
    }
}

/// Describes a cluster. The default has one JournalNode, one NameNode and no DataNodes, with the
/// settings in [`daemons`].
///
/// The `tune_` methods change a role's settings, in the order of the calls. The `_process` methods
/// replace what a node runs each time it starts. A process receives the node's index and settings.
#[derive(Clone)]
#[must_use]
pub struct ClusterBuilder {
    journalnodes: Group<JournalnodeConfig>,
    namenodes: Group<NamenodeConfig>,
    datanodes: Group<DatanodeConfig>,
}

/// The nodes of a cluster.
pub struct Nodes {
    /// `jn1`, `jn2` and so on.
    pub journalnodes: Vec<NodeId>,
    /// The first NameNode formats the namespace, and the others copy it.
    pub namenodes: Vec<NodeId>,
    /// `dn1`, `dn2` and so on.
    pub datanodes: Vec<NodeId>,
    /// The superuser's machine.
    pub admin: NodeId,
}

impl Default for ClusterBuilder {
    fn default() -> Self {
        Self {
            journalnodes: Group::new(1, |env, _, config| daemons::journalnode(env, config)),
            namenodes: Group::new(1, |env, index, config| {
                daemons::namenode(env, index, config, Default::default())
            }),
            datanodes: Group::new(0, |env, _, config| {
                daemons::datanode(env, config, Default::default())
            }),
        }
    }
}

impl ClusterBuilder {
    /// Sets the number of JournalNodes.
    pub fn journalnodes(mut self, count: usize) -> Self {
        self.journalnodes.count = count;
        self
    }

    /// Changes the settings of each JournalNode.
    pub fn tune_journalnode(mut self, tune: impl Fn(&mut JournalnodeConfig) + 'static) -> Self {
        self.journalnodes.tunes.push(Rc::new(move |_, it| tune(it)));
        self
    }

    /// Runs `process` instead of [`daemons::journalnode`].
    pub fn journalnode_process(
        mut self,
        process: impl Fn(SimEnv, usize, JournalnodeConfig) -> TaskFuture + 'static,
    ) -> Self {
        self.journalnodes.process = Rc::new(process);
        self
    }

    /// Sets the number of NameNodes.
    pub fn namenodes(mut self, count: usize) -> Self {
        self.namenodes.count = count;
        self
    }

    /// Changes the settings of each NameNode.
    pub fn tune_namenode(mut self, tune: impl Fn(&mut NamenodeConfig) + 'static) -> Self {
        self.namenodes.tunes.push(Rc::new(move |_, it| tune(it)));
        self
    }

    /// Runs `process` instead of [`daemons::namenode`].
    pub fn namenode_process(
        mut self,
        process: impl Fn(SimEnv, usize, NamenodeConfig) -> TaskFuture + 'static,
    ) -> Self {
        self.namenodes.process = Rc::new(process);
        self
    }

    /// Sets the number of DataNodes.
    pub fn datanodes(mut self, count: usize) -> Self {
        self.datanodes.count = count;
        self
    }

    /// Changes the settings of each DataNode, given its index.
    pub fn tune_datanode(mut self, tune: impl Fn(usize, &mut DatanodeConfig) + 'static) -> Self {
        self.datanodes.tunes.push(Rc::new(tune));
        self
    }

    /// Runs `process` instead of [`daemons::datanode`].
    pub fn datanode_process(
        mut self,
        process: impl Fn(SimEnv, usize, DatanodeConfig) -> TaskFuture + 'static,
    ) -> Self {
        self.datanodes.process = Rc::new(process);
        self
    }

    /// Adds all nodes to `world`. They come up once the world runs.
    pub fn start(&self, world: &Handle) -> Nodes {
        let (journalnodes, namenodes) = (self.journalnodes.count, self.namenodes.count);
        let add_journalnode = |index| {
            let mut config = daemons::journalnode_config(index, journalnodes);
            config
                .probe_targets
                .extend((0..namenodes).map(|nn| ProbeTarget {
                    namenode: daemons::namenode_name(nn),
                    port: Port::Quic,
                    address: namenode_address(nn).into(),
                }));
            let spec = NodeSpec::new(&config.name, Role::Journalnode, journalnode_address(index));
            self.journalnodes.add(world, &spec, index, config)
        };
        let add_namenode = |index| {
            let config = daemons::namenode_config(index, namenodes, journalnodes);
            let spec = NodeSpec::new(&config.name, Role::Namenode, namenode_address(index));
            self.namenodes.add(world, &spec, index, config)
        };
        let add_datanode = |index| self.add_datanode(world, index);
        Nodes {
            journalnodes: (0..journalnodes).map(add_journalnode).collect(),
            namenodes: (0..namenodes).map(add_namenode).collect(),
            datanodes: (0..self.datanodes.count).map(add_datanode).collect(),
            admin: world.add_caller(SUPERUSER, Role::Admin),
        }
    }

    /// Adds one more DataNode to a cluster that has started.
    pub fn add_datanode(&self, world: &Handle, index: usize) -> NodeId {
        let config = daemons::datanode_config(index, self.namenodes.count);
        let address = datanode_address(index);
        let mut spec = NodeSpec::new(&config.name, Role::Datanode, address);
        let endpoint = |shard| SocketAddr::new(address.ip(), address.port() + shard);
        spec.endpoints.extend((1..DATANODE_SHARDS).map(endpoint));
        self.datanodes.add(world, &spec, index, config)
    }
}
