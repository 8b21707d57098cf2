//! Distinguishes a silent DataNode from a slow one.
//!
//! A missing ack can mean a slow disk anywhere in the pipeline, which is worth waiting for. While a
//! stream is stalled, its sender therefore probes the peer with handshakes. A handshake needs the
//! peer's thread and both directions of the link, but no disk, buffer or stream slot. Unlike a call
//! on the stream's connection, it does not queue behind block data either.

use futures_util::future::{Either, join, join_all, select};
use hadal_env::{Address, Expect, Net, NetErrorKind, Runtime, until, within};
use hadal_types::{Planted, Role, Tick};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;

/// How long a stream waits before it starts to probe.
pub const STALL_MS: u64 = 1_000;
/// The timeout of a probe, and the interval between probes of one address.
const PROBE_MS: u64 = 2_500;
/// How long [`Liveness::first_miss`] waits before it probes. The probe must end before the caller's
/// own handshake times out. That would cancel the probe, so no miss would be recorded, and every
/// later call would wait just as long.
const FIRST_PROBE_DELAY_MS: u64 = STALL_MS / 4;
/// One miss proves nothing, because this process may have been paused itself.
const MISSES_MIN: u64 = 2;
/// The timeout of a probe that only checks whether a suspect is back.
const REPROBE_MS: u64 = 200;
/// The timeout of a probe that confirms other evidence of a broken link.
const CONFIRM_MS: u64 = 500;
/// How long misses count after the last probe. This spans the steps of a pipeline recovery.
const REMEMBER_MS: u64 = 10_000;
/// How often a stream checks the result of another stream's probe.
const POLL_MS: u64 = 250;

/// The recent probes of one address.
struct Probes {
    next_at: Tick,
    /// Consecutive probes without a response.
    misses: u64,
    last_miss: Tick,
}

#[derive(PartialEq, Eq, Debug)]
enum Step {
    Probe,
    Wait,
    GiveUp,
}

impl Probes {
    const NONE: Self = Self {
        next_at: Tick(0),
        misses: 0,
        last_miss: Tick(0),
    };

    fn is_recent(&self, now: Tick) -> bool {
        now < self.next_at.after_ms(REMEMBER_MS)
    }

    /// Returns the next step for a stream that has been stalled `since`.
    fn poll(&mut self, now: Tick, since: Tick, misses_max: u64) -> Step {
        if !self.is_recent(now) {
            *self = Self::NONE;
        }
        // Earlier misses alone are not enough, because the node may be back.
        if self.misses >= misses_max && self.last_miss >= since {
            return Step::GiveUp;
        }
        if now < self.next_at {
            return Step::Wait;
        }
        // Others take over only if this probe is canceled. One that started just before the result
        // is recorded would wait for a whole probe of its own.
        self.next_at = now.after_ms(PROBE_MS + POLL_MS);
        Step::Probe
    }

    fn handle_result(&mut self, now: Tick, has_responded: bool) {
        // After a pause of this process, another stream may have taken over already.
        if self.next_at <= now.after_ms(POLL_MS) {
            self.next_at = now;
        }
        if !has_responded {
            self.misses += 1;
            self.last_miss = now;
        }
    }
}

/// Probes DataNodes for stalled streams. All streams to an address share its probes.
pub struct Liveness<R> {
    runtime: R,
    /// Holds only recently probed addresses, so the limit on streams bounds it.
    peers: Mutex<BTreeMap<Address, Probes>>,
}

impl<R: Runtime> Liveness<R> {
    /// Creates a prober that dials from the endpoint of `runtime`.
    pub fn new(runtime: R) -> Self {
        Self {
            runtime,
            peers: Mutex::default(),
        }
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<Address, Probes>> {
        self.peers.lock()
    }

    fn with_probes<T>(&self, address: &Address, f: impl FnOnce(&mut Probes) -> T) -> T {
        let (mut peers, now) = (self.peers(), self.runtime.now());
        if !peers.contains_key(address) {
            peers.retain(|_, probes| probes.is_recent(now));
        }
        f(peers.entry(address.clone()).or_insert(Probes::NONE))
    }

    /// Returns whether the node at `address` has just missed a probe.
    pub fn is_suspect(&self, address: &Address) -> bool {
        let is_suspect = |it: &Probes| it.misses > 0 && it.is_recent(self.runtime.now());
        self.peers().get(address).is_some_and(is_suspect)
    }

    /// Records that the node at `address` has responded, to a probe or to anything else.
    pub fn note_response(&self, address: &Address) {
        if let Some(probes) = self.peers().get_mut(address) {
            probes.misses = 0;
        }
    }

    /// Returns the output of `work`, or `None` if it stalls and [`Self::silence`] resolves.
    pub async fn unless_silent<T>(
        &self,
        pipeline: &[Address],
        timeout_ms: u64,
        mut work: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        if let Some(output) = within(&self.runtime, STALL_MS, &mut work).await {
            return Some(output);
        }
        match select(work, Box::pin(self.silence(pipeline, timeout_ms))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Resolves once the first node of `pipeline` has answered no probe for `timeout_ms`, and for
    /// at least five seconds.
    pub async fn silence(&self, pipeline: &[Address], timeout_ms: u64) {
        let Some((first, rest)) = pipeline
            .split_first()
            .filter(|_| !Planted::NeverProbe.is_on())
        else {
            return pending().await;
        };
        let (since, misses_max) = (self.runtime.now(), MISSES_MIN.max(timeout_ms / PROBE_MS));
        // The other nodes are never blamed from here. But they often share a rack with the first,
        // and probing them now saves time when they come first in the rebuilt pipeline.
        let mut others = Vec::new();
        for address in rest {
            others.push(self.watch(address, since, misses_max));
        }
        let others = pin!(join(join_all(others), pending::<()>()));
        select(others, pin!(self.watch(first, since, misses_max))).await;
    }

    /// Resolves once the node misses a single probe. This is for calls where giving up by mistake
    /// costs little, and where a backlog of them may be waiting for the same node.
    pub async fn first_miss(&self, address: &Address) {
        let (since, after_ms) = (self.runtime.now(), |ms| self.runtime.now().after_ms(ms));
        // A short probe is not recorded as a miss, or a distant node would stay a suspect forever.
        if self.is_suspect(address) && !self.probe(address, after_ms(REPROBE_MS)).await {
            return;
        }
        self.runtime
            .sleep_until(after_ms(FIRST_PROBE_DELAY_MS))
            .await;
        self.watch(address, since, 1).await;
    }

    /// Returns whether the node misses one short probe, which always takes its full time. This only
    /// confirms that a reported fault has not ended, and proves nothing by itself.
    pub async fn is_still_unreachable(&self, address: &Address) -> bool {
        let deadline = self.runtime.now().after_ms(CONFIRM_MS);
        !self.probe(address, deadline).await
    }

    async fn watch(&self, address: &Address, since: Tick, misses_max: u64) {
        loop {
            let now = self.runtime.now();
            match self.with_probes(address, |it| it.poll(now, since, misses_max)) {
                Step::Probe => {
                    let has_responded = self.probe(address, now.after_ms(PROBE_MS)).await;
                    let now = self.runtime.now();
                    self.with_probes(address, |it| it.handle_result(now, has_responded));
                }
                Step::Wait => self.runtime.sleep_until(now.after_ms(POLL_MS)).await,
                Step::GiveUp => return,
            }
        }
    }

    /// Waits until `deadline`, and returns whether the node has responded.
    async fn probe(&self, address: &Address, deadline: Tick) -> bool {
        let (runtime, expect) = (&self.runtime, Expect::role(Role::Datanode));
        let dialed = until(runtime, deadline, runtime.net().connect(address, &expect)).await;
        let has_responded = match &dialed {
            Some(Ok(_)) => !Planted::SlowIsSilent.is_on(),
            // Even a rejection shows that the node is running.
            Some(Err(error)) => error.kind != NetErrorKind::Unreachable,
            None => false,
        };
        if has_responded {
            self.note_response(address);
        }
        // The connection stays open meanwhile, so that the peer can finish its handshake.
        runtime.sleep_until(deadline).await;
        has_responded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_probe_ends_well_before_the_callers_handshake_times_out() {
        const TIMER_SLACK_MS: u64 = 200;
        let timeout_ms = u64::from(crate::TransportOptions::default().handshake_timeout_ms);
        assert!(FIRST_PROBE_DELAY_MS + PROBE_MS + TIMER_SLACK_MS <= timeout_ms);
    }

    #[test]
    fn streams_share_probes_and_give_up_only_after_a_fresh_miss() {
        let (mut probes, at) = (Probes::NONE, Tick::from_ms);
        for start in [0, PROBE_MS] {
            assert_eq!(probes.poll(at(start), at(0), 2), Step::Probe);
            assert_eq!(probes.poll(at(start + 1), at(0), 2), Step::Wait);
            assert_eq!(probes.poll(at(start + PROBE_MS), at(0), 2), Step::Wait);
            probes.handle_result(at(start + PROBE_MS), false);
        }
        assert_eq!(probes.poll(at(5_000), at(0), 2), Step::GiveUp);
        assert_eq!(probes.poll(at(6_000), at(6_000), 2), Step::Probe);
        probes.handle_result(at(8_500), false);
        assert_eq!(probes.poll(at(8_500), at(6_000), 2), Step::GiveUp);

        assert_eq!(probes.poll(at(60_000), at(60_000), 2), Step::Probe);
        assert_eq!(probes.misses, 0, "old misses are forgotten");

        assert_eq!(probes.poll(at(65_000), at(60_000), 2), Step::Probe);
        probes.handle_result(at(65_000), false);
        let step = probes.poll(at(65_000), at(60_000), 2);
        assert_eq!(step, Step::Wait, "a late result starts no second probe");
    }
}
