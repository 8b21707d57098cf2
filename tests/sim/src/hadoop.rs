//! Hadoop's protocols in the simulator: daemons that run the Hadoop front ends, and clients that
//! behave like the Java client.

mod client;
mod connection;
mod settings;
mod writer;

pub(crate) use client::Contacts;
pub use client::{CLIENT_PROTOCOL, Client};
pub use connection::{Connection, Error, JAVA_CHECKSUM, header_of, write_request};
pub use settings::Settings;
pub use writer::Writer;

use crate::daemons;
use crate::env::SimEnv;
use futures_util::future::select;
use hadal_datanode::DatanodeConfig;
use hadal_env::Env;
use hadal_namenode::{GracefulStop, NamenodeConfig, StartFrontEnd};
use std::pin::pin;

/// Like [`daemons::run_namenode`], but with the Hadoop RPC front end.
pub(crate) async fn run_namenode(
    env: SimEnv,
    config: NamenodeConfig,
    options: hadal_hadoop_namenode::Options,
) -> Result<(), hadal_namenode::RunError> {
    let front_ends = |shards| {
        let servers = hadal_hadoop_namenode::Server::for_shards(options, shards);
        let starter =
            |(index, server): (usize, hadal_hadoop_namenode::Server<_>)| -> StartFrontEnd {
                let env = env.clone();
                Box::new(move |calls| {
                    let front_end = server.start(env.clone(), calls);
                    if index == 0 {
                        front_end.listen(env.listen());
                    }
                })
            };
        servers.into_iter().enumerate().map(starter).collect()
    };
    let stop = GracefulStop::default();
    let daemon = daemons::run_namenode(env.clone(), config, stop.clone(), front_ends);
    until_terminated(&env, pin!(daemon), stop.before_exit()).await
}

/// Runs a daemon, and handles SIGTERM as the launcher does.
async fn until_terminated<E>(
    env: &SimEnv,
    daemon: impl Future<Output = Result<(), E>> + Unpin,
    before_exit: impl Future<Output = ()>,
) -> Result<(), E> {
    let sigterm = env.shared.nodes.borrow()[env.node.index()].sigterm.clone();
    let stopped = pin!(async {
        sigterm.changed(sigterm.mark()).await;
        before_exit.await;
        Ok(())
    });
    select(daemon, stopped).await.factor_first().0
}

/// Runs a DataNode with the front end for Hadoop clients. The node must have an endpoint for each
/// shard.
pub(crate) async fn run_datanode(
    env: SimEnv,
    config: DatanodeConfig,
    mut options: hadal_hadoop_datanode::Options,
) -> Result<(), hadal_datanode::RunError> {
    options.stream_timeout_ms = config.stream_timeout_ms;
    let mut servers = hadal_hadoop_datanode::Server::for_shards(options, config.shards);
    let (first, others) = hadal_datanode::shards(config);
    for (other, server) in others.into_iter().zip(servers.split_off(1)) {
        let env = env.shard(other.index().into());
        let running = other.run_with(env.clone(), |shard| drop(server.start(shard)));
        env.spawn("datanode shard", running);
    }
    let (server, listener) = (servers.remove(0), env.listen());
    let before_exit = first.before_exit();
    let daemon = first.run_with(env.clone(), None, None, |shard| {
        server.start(shard).listen(listener)
    });
    until_terminated(&env, pin!(daemon), before_exit).await
}
