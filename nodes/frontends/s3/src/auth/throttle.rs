//! Limits the load that made-up key IDs put on the NameNode.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Addresses are hashed to this many queues, so that a flood delays few other clients.
const QUEUES: usize = 16;
/// The time from a lookup that fails to the next one in its queue.
const INTERVAL: Duration = Duration::from_millis(10);

/// Shared by all threads. The limits on connections bound the length of its queues.
#[derive(Default)]
pub(crate) struct Throttle {
    hasher: RandomState,
    /// When each queue's next lookup may start, if it has to wait.
    queues: [Mutex<Option<Instant>>; QUEUES],
}

impl Throttle {
    /// Runs `lookup` when it is the turn of the client at `address`.
    pub(super) async fn run<T, E>(
        &self,
        address: IpAddr,
        lookup: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut next = self.queues[self.queue_of(address)].lock().await;
        if let Some(time) = *next {
            sleep_until(time).await;
        }
        // Set in advance, so that a client gains nothing by disconnecting.
        *next = Some(Instant::now() + INTERVAL);
        let found = lookup.await?;
        *next = None;
        Ok(found)
    }

    fn queue_of(&self, address: IpAddr) -> usize {
        self.hasher.hash_one(address) as usize % QUEUES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    #[tokio::test(start_paused = true)]
    async fn only_failed_lookups_slow_down_their_queue() {
        let (throttle, start) = (Throttle::default(), Instant::now());
        let mut addresses = (0..=255).map(|it| IpAddr::from([10, 0, 0, it]));
        let attacker = addresses.next().unwrap();
        let user = addresses.find(|it| throttle.queue_of(*it) != throttle.queue_of(attacker));
        let time = async |address, outcome: Result<(), ()>| {
            join_all((0..=100).map(|_| throttle.run(address, std::future::ready(outcome)))).await;
            start.elapsed()
        };
        let times = tokio::join!(time(attacker, Err(())), time(user.unwrap(), Ok(())));
        assert_eq!(times, (INTERVAL * 100, Duration::ZERO));
    }
}
