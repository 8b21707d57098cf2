//! Reads the same range of several members, one step at a time.
//!
//! A source that is ahead of the others waits for its stream's flow control. That blocks no other
//! stream: connections between nodes have no shared receive window, and no task holds a background
//! turn while it waits for the network.

use super::retry;
use super::source::Source;
use crate::shard::Shard;
use futures_util::future::join_all;
use hadal_blockpool::group::{Pass, Pieces, Plan};
use hadal_env::Env;
use hadal_proto::erasure::Fingerprint;
use hadal_proto::transfer::ReadPurpose;
use hadal_proto::{Fault, FaultClass};
use std::ops::Range;

/// Bytes per member and step. Even with the smallest chunks, a step's checksums fit in one frame.
pub(super) const STEP_BYTES: u64 = 512 << 10;

/// A pass and its open sources. A method that returns `None` has told the plan which sources
/// failed, and the caller continues with the plan's next pass.
pub(super) struct Lockstep<E: Env> {
    pub(super) pass: Pass,
    pub(super) step_bytes: u64,
    sources: Vec<Source<E>>,
    remaining: Range<u64>,
}

impl<E: Env> Lockstep<E> {
    pub(super) async fn open(
        shard: &Shard<E>,
        plan: &mut Plan,
        pass: Pass,
        range: Range<u64>,
        purpose: ReadPurpose,
        user: Option<&str>,
        timeout_ms: u64,
    ) -> Option<Self> {
        let located = plan.located();
        let opened = join_all(pass.sources().map(|source| {
            let member = &located.members[source];
            let block = located.group.member(member.index);
            let open = Source::open(shard, &member.target, block, range.clone(), purpose, user);
            shard.within(timeout_ms, Box::pin(open))
        }))
        .await;
        let sources = unless_any_failed(shard, plan, &pass, opened)?;
        Some(Self {
            pass,
            step_bytes: STEP_BYTES,
            sources,
            remaining: range,
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Returns the [`Source::fingerprint`] of each source. There is at least one.
    pub(super) fn fingerprints(&self) -> Vec<Fingerprint> {
        self.sources.iter().map(Source::fingerprint).collect()
    }

    /// Returns the arguments for the next [`Pass::step`].
    pub(super) async fn read(
        &mut self,
        shard: &Shard<E>,
        plan: &mut Plan,
        timeout_ms: u64,
    ) -> Option<(Range<u64>, Vec<Pieces>)> {
        // If the sources are ahead, nothing below has to wait.
        shard.env.yield_now().await;
        let start = self.remaining.start;
        let end = self.remaining.end.min(start + self.step_bytes);
        self.remaining.start = end;
        let sources = self.sources.iter_mut();
        let taken = join_all(sources.map(|it| shard.within(timeout_ms, it.take(end)))).await;
        let inputs = unless_any_failed(shard, plan, &self.pass, taken)?;
        Some((start..end, inputs))
    }
}

/// Takes one result for each source of `pass`, where `None` stands for a timeout.
fn unless_any_failed<E: Env, T>(
    shard: &Shard<E>,
    plan: &mut Plan,
    pass: &Pass,
    results: Vec<Option<Result<T, Fault>>>,
) -> Option<Vec<T>> {
    let (count, mut values) = (results.len(), Vec::new());
    for (source, result) in pass.sources().zip(results) {
        match result.unwrap_or_else(|| Err(retry("timed out"))) {
            Ok(value) => values.push(value),
            Err(fault) => handle_failure(shard, plan, source, &fault),
        }
    }
    (values.len() == count).then_some(values)
}

fn handle_failure<E: Env>(shard: &Shard<E>, plan: &mut Plan, source: usize, fault: &Fault) {
    let member = &plan.located().members[source];
    if let Some(suppressed) = shard.may_log() {
        let (block, name) = (
            plan.located().group.member(member.index),
            &member.target.name,
        );
        tracing::info!("cannot read {block} from {name}: {fault}{suppressed}");
    }
    if fault.class == FaultClass::Retry {
        let mut silent = shard.silent_peers.borrow_mut();
        silent.insert(shard.env.now(), member.target.datanode);
    }
    if fault.class == FaultClass::Corrupt {
        plan.handle_corrupt(source);
    } else {
        plan.handle_unavailable(source);
    }
}
