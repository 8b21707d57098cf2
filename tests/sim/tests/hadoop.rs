//! Tests the front ends for Hadoop's protocols, using real daemons in a simulated world.

mod rpc;
mod sick_nodes;
mod striping;
mod transfer;
mod transfer_sasl;

use hadal_client::{ClientOptions, DistributedFileSystem};
use hadal_datanode::DatanodeConfig;
use hadal_env::Env;
use hadal_namenode::RunError;
use hadal_types::Role;
use sim::daemons::{
    SUPERUSER, await_datanodes, datanode_address, datanode_config, datanode_name,
    journalnode_address, journalnode_name, namenode_address, namenode_config, namenode_name,
    run_or_format, run_single_journalnode,
};
use sim::hadoop::{self, Client, Connection, Error};
use sim::{NodeSpec, SimEnv, World};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

type Task = Pin<Box<dyn Future<Output = ()>>>;

/// The test fixture, which runs on the superuser's machine.
struct Scene {
    env: SimEnv,
    /// The native client.
    dfs: DistributedFileSystem<SimEnv>,
}

impl Scene {
    fn java(&self, user: &str) -> Client {
        Client::new(&self.env, user, vec![namenode_address(0)])
    }

    async fn connect(&self, address: SocketAddr) -> Connection {
        Connection::open(&self.env, address).await.unwrap()
    }

    async fn connect_as(&self, address: SocketAddr, user: &str) -> Connection {
        let connection = self.connect(address).await;
        connection.greet(user).await.unwrap();
        connection
    }
}

/// Returns the class of the exception that a call threw.
#[track_caller]
fn exception_class<T: std::fmt::Debug>(outcome: Result<T, Error>) -> String {
    match outcome {
        Err(Error::Remote { class, .. }) => class,
        other => panic!("expected an exception, got {other:?}"),
    }
}

/// Runs a test on a cluster with the given number of DataNodes and a world-writable `/`.
fn run(datanodes: usize, test: impl AsyncFn(Scene) + Clone + 'static) {
    run_with(datanodes, hadal_hadoop_namenode::Options::default(), test);
}

/// Runs a test under several seeds, which vary the number of NameNode shards.
fn run_with(
    datanodes: usize,
    options: hadal_hadoop_namenode::Options,
    test: impl AsyncFn(Scene) + Clone + 'static,
) {
    run_configured(datanodes, options, |_| {}, test);
}

/// Like [`run_with`], but lets `configure` adjust each DataNode's settings.
fn run_configured(
    datanodes: usize,
    options: hadal_hadoop_namenode::Options,
    configure: fn(&mut DatanodeConfig),
    test: impl AsyncFn(Scene) + Clone + 'static,
) {
    run_cluster(datanodes, options, &Default::default(), configure, test);
}

/// Like [`run_configured`], but also takes the settings of the DataNodes' front ends.
fn run_cluster(
    datanodes: usize,
    options: hadal_hadoop_namenode::Options,
    datanode_options: &hadal_hadoop_datanode::Options,
    configure: fn(&mut DatanodeConfig),
    test: impl AsyncFn(Scene) + Clone + 'static,
) {
    for seed in 0..3 {
        let world = World::new(seed);
        let start = |env| -> Task { Box::pin(run_single_journalnode(env)) };
        world.add_node(
            &journalnode_name(0),
            Role::Journalnode,
            journalnode_address(0),
            start,
        );
        let options = options.clone();
        let start = move |env| -> Task { Box::pin(namenode(env, options.clone())) };
        world.add_node(
            &namenode_name(0),
            Role::Namenode,
            namenode_address(0),
            start,
        );
        for index in 0..datanodes {
            let address = datanode_address(index);
            let mut spec = NodeSpec::new(datanode_name(index), Role::Datanode, address);
            spec.endpoints
                .push(SocketAddr::new(address.ip(), address.port() + 1));
            let options = datanode_options.clone();
            world.add_node_with(&spec, move |env| -> Task {
                Box::pin(datanode(env, index, options.clone(), configure))
            });
        }
        let spec = NodeSpec::new(SUPERUSER, Role::Admin, ([10, 0, 3, 1], 40_000).into());
        let admin = world.add_node_with(&spec, |_| -> Task { Box::pin(std::future::pending()) });
        let env = world.env_of(admin);
        let (dfs, background) = DistributedFileSystem::new(
            env.clone(),
            ClientOptions::new([(namenode_name(0), namenode_address(0))]),
        );
        world.spawn_on(admin, "client background", background.run());
        let test = test.clone();
        world.block_on(admin, async move {
            while dfs.set_permission("/", 0o777).await.is_err() {}
            if datanodes > 0 {
                await_datanodes(&env, &dfs, datanodes).await;
            }
            test(Scene { env, dfs }).await;
        });
        assert_eq!(world.violation(), None);
    }
}

async fn namenode(env: SimEnv, options: hadal_hadoop_namenode::Options) {
    let config = namenode_config(0, 1, 1);
    let run = async || -> Result<(), RunError> {
        hadoop::run_namenode(env.clone(), config.clone(), options.clone()).await
    };
    run_or_format(&env, &config, run).await;
}

async fn datanode(
    env: SimEnv,
    index: usize,
    mut options: hadal_hadoop_datanode::Options,
    configure: fn(&mut DatanodeConfig),
) {
    let mut config = datanode_config(index, 1);
    config.shards = 2;
    configure(&mut config);
    options.access.remote_superuser = true;
    options.is_superuser = Some(Arc::new(|user| Ok(user == SUPERUSER)));
    let result = hadoop::run_datanode(env.clone(), config, options).await;
    env.stop(1, &format!("{result:?}"));
}
