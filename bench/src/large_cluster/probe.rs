//! A Hadoop client that keeps writing, and records how long it waits. It has its own thread, so
//! that the fake DataNodes do not delay it.

use super::rpc::Rpc;
use crate::cluster::one_worker;
use anyhow::Result;
use hadal_hadoop::client::{EmptyProto, SetTimesRequestProto};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

/// The pause between writes, and between the attempts of one write.
const PAUSE: Duration = Duration::from_millis(10);
const QUEUE_MAX: usize = 1 << 16;

pub(super) struct Write {
    pub(super) finished: Instant,
    pub(super) wait: Duration,
    /// The NameNode that acknowledged the write.
    pub(super) outcome: Result<usize>,
}

/// Writes to the root directory as `user`, until the receiver is dropped.
pub(super) fn start(namenodes: [SocketAddr; 2], user: &str) -> Result<Receiver<Write>> {
    let (sender, receiver) = sync_channel(QUEUE_MAX);
    let (runtime, mut rpc) = (one_worker()?, Rpc::new(namenodes, user, PAUSE));
    std::thread::Builder::new()
        .name("probe".into())
        .spawn(move || {
            for time in 1.. {
                let request = SetTimesRequestProto {
                    src: "/".into(),
                    mtime: time,
                    atime: time,
                };
                let started = Instant::now();
                let outcome = runtime.block_on(rpc.call::<EmptyProto>("setTimes", request));
                let write = Write {
                    finished: Instant::now(),
                    wait: started.elapsed(),
                    outcome: outcome.map(|_| rpc.current),
                };
                if sender.send(write).is_err() {
                    return;
                }
                std::thread::sleep(PAUSE);
            }
        })?;
    Ok(receiver)
}
