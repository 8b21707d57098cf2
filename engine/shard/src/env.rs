//! Bundles a shard's clock, randomness, network, disk and tasks.

use crate::panic::{spawn_guarded, stop_process};
use crate::{Cores, ShardClock, ShardDisk, systemd, watchdog};
use crate::{notices, passes};
use hadal_env::{Clock, Compute, Env, Net, PassObserver, Random, Runtime};
use hadal_types::Tick;
use std::future::Future;
use std::net::SocketAddr;

/// The [`Env`] for drivers that run on a shard, generic over the network. Clones share all state.
/// Created by [`crate::ShardHandle::env`].
#[derive(Clone, Debug)]
pub struct ShardEnv<N> {
    clock: ShardClock,
    disk: ShardDisk,
    net: N,
}

impl<N: Net> ShardEnv<N> {
    pub(crate) fn new(disk: ShardDisk, net: N) -> Self {
        Self {
            clock: ShardClock::new(),
            disk,
            net,
        }
    }
}

impl<N: Net> Clock for ShardEnv<N> {
    fn now(&self) -> Tick {
        self.clock.now()
    }

    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()> {
        self.clock.sleep_until(deadline)
    }
}

impl<N: Net> Random for ShardEnv<N> {
    fn random_u64(&self) -> u64 {
        self.clock.random_u64()
    }
}

impl<N: Net> Runtime for ShardEnv<N> {
    type Net = N;

    fn net(&self) -> &N {
        &self.net
    }
}

impl<N: Net> Compute for ShardEnv<N> {
    fn parallelism(&self) -> usize {
        Cores.parallelism()
    }

    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        Cores.compute(work)
    }

    fn is_cpu_contended(&self) -> bool {
        Cores.is_cpu_contended()
    }

    fn compute_low_priority<T: Send + 'static>(
        &self,
        step: impl FnMut() -> Option<T> + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        Cores.compute_low_priority(step)
    }
}

impl<N: Net> Env for ShardEnv<N> {
    type Disk = ShardDisk;

    fn disk(&self) -> &ShardDisk {
        &self.disk
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        spawn_guarded(name, Box::pin(task));
    }

    fn send_notice(&self, to: SocketAddr, payload: u128) {
        if let Err(error) = notices::send(to, payload) {
            tracing::debug!("cannot send a notice to {to}: {error}");
        }
    }

    /// Yields through tokio. The default implementation only wakes the current task, which is not
    /// enough here: tokio polls up to 61 `LocalSet` tasks before it runs the shard's main future or
    /// quinn's tasks.
    async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    fn observe_passes(&self, observer: PassObserver) {
        passes::observe(Some(observer));
    }

    fn name_work(&self, name: &'static str) {
        passes::switch_to(Some(name));
    }

    fn notify_ready(&self) {
        systemd::notify_ready();
    }

    fn stuck_shard(&self) -> Option<String> {
        watchdog::stuck_shard()
    }

    fn stop(&self, exit_code: i32, reason: &str) {
        stop_process(exit_code, reason);
    }
}
