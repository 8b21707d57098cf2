//! Reads striped groups. [`StripeRead`] decides which members to load.
//!
//! Each member in use has one stream, which stays open from stripe to stripe. The DataNodes fill
//! the streams' flow control windows while the caller consumes a stripe, which provides read-ahead.

use super::source::{ReadFailure, Source};
use super::{DfsInputStream, SKIP_MAX};
use crate::dfs::ClientInner;
use crate::error::ClientError;
use crate::local::LocalReads;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_datastream::{MemberBuffer, ReplicaChoice, StripeRead};
use hadal_env::{Runtime, within};
use hadal_proto::client::{BadReplica, LocatedBlock, ReplicaTarget};
use hadal_proto::erasure::BlockGroup;
use hadal_types::BlockPoolId;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

impl<R: Runtime> DfsInputStream<R> {
    /// Implements [`Self::fill`] for a striped file.
    pub(super) async fn fill_striped(&mut self) -> Result<(), ClientError> {
        let position = self.position;
        if self
            .group
            .as_ref()
            .is_none_or(|it| !it.range.contains(&position))
        {
            let block = self.block_at_position().await?;
            self.group = Some(Box::new(GroupReader::new(block, self.length)?));
        }
        let reader = self
            .group
            .as_deref_mut()
            .expect("the reader was created above");
        let shared = &*self.dfs.shared;
        let mut read = reader.plan(shared, &self.choice, position..self.window.end(position));
        let failures = reader.load(shared, &self.located.pool, &mut read).await;
        if read.is_done() {
            let members = &reader.members;
            let length =
                read.assemble(|index| &members[usize::from(index)].buffer, &mut self.ready);
            reader.next = position + length;
            for member in &mut reader.members {
                self.local.bytes += std::mem::take(&mut member.local.bytes);
                self.chunk = member.chunk.or(self.chunk);
            }
            if read.is_degraded() {
                shared.runtime.count_event("stripes decoded by readers");
            }
            self.decrypt_ready();
            self.choice.handle_progress();
        } else if failures.is_empty() {
            // No replica is left to try.
            let (block, reason) = (reader.group.block, reader.describe_loss());
            return self.retry_all_replicas(block, &reason).await;
        }
        self.members_failed(failures, read.is_done()).await
    }

    /// `has_data` is set if the read succeeded despite the failures.
    async fn members_failed(
        &mut self,
        failures: Vec<(BadReplica, ReadFailure)>,
        has_data: bool,
    ) -> Result<(), ClientError> {
        let shared = &self.dfs.shared;
        // While other members can supply the data, a new token is not worth reopening the streams.
        let renews_token = !has_data
            && failures
                .iter()
                .any(|it| matches!(it.1, ReadFailure::Token(_)))
            && self.choice.handle_rejected_token();
        let mut bad = Vec::new();
        for (replica, failure) in failures {
            let node = replica.datanode;
            match failure {
                ReadFailure::Token(_) if renews_token => continue,
                // To a reader with faulty memory, every member would look corrupt.
                ReadFailure::Mismatch(_) if !has_data => {}
                ReadFailure::Mismatch(_) | ReadFailure::Corrupt(_) => bad.push(replica),
                // A gateway's other users should not avoid the node.
                ReadFailure::Busy(_) => {}
                ReadFailure::Token(_) | ReadFailure::Other(_) => {
                    shared.hedging.lock().avoid(shared.runtime.now(), node);
                }
            }
            self.choice.handle_failure(node);
        }
        self.report_bad_replicas(bad).await;
        if renews_token {
            self.dfs.shared.runtime.count_event("block tokens renewed");
            self.locate().await?;
        }
        Ok(())
    }
}

/// The streams and buffers for one group.
pub(super) struct GroupReader<R: Runtime> {
    /// The whole group. Its parity covers all of it, even if a snapshot shows only a part.
    group: BlockGroup,
    /// The file offsets from the start of the group to where the reader stops.
    range: Range<u64>,
    /// The file offset at which a sequential read continues.
    next: u64,
    /// Every member, by index.
    members: Vec<Member<R>>,
    last_error: Option<String>,
}

impl<R: Runtime> GroupReader<R> {
    fn new(mut block: LocatedBlock, stream_length: u64) -> Result<Self, ClientError> {
        let located = block.group.take();
        let Some(located) = located.filter(|it| it.group.block.length >= block.block.length) else {
            let message = format!("the locations of {} do not cover its group", block.block);
            return Err(ClientError::Protocol(message));
        };
        let length = block.block.length.min(stream_length - block.offset);
        let group = located.group.clone();
        let member = |index: u8| {
            let replicas = located.members.iter().filter(|it| it.index == index);
            Member {
                block: LocatedBlock {
                    block: group.member(index),
                    offset: 0,
                    locations: replicas.map(|it| it.target.clone()).collect(),
                    token: block.token.clone(),
                    group: None,
                    ..block
                },
                end: 0,
                chosen: None,
                source: None,
                local: LocalReads::default(),
                buffer: MemberBuffer::default(),
                chunk: None,
            }
        };
        let members = (0..group.policy.width()).map(member).collect();
        Ok(Self {
            group,
            range: block.offset..block.offset + length,
            next: block.offset,
            members,
            last_error: None,
        })
    }

    /// Chooses a replica of each member, and plans a read of the first bytes of `window`, which
    /// holds the file offsets that may be requested.
    fn plan(
        &mut self,
        shared: &ClientInner<R>,
        choice: &ReplicaChoice,
        window: Range<u64>,
    ) -> StripeRead {
        let (start, is_sequential) = (self.range.start, window.start == self.next);
        let range = window.start - start..window.end.min(self.range.end) - start;
        let (hedging, now) = (shared.hedging.lock(), shared.runtime.now());
        let mut available = Vec::new();
        for (index, member) in (0u8..).zip(&mut self.members) {
            member.end = self.group.policy.internal_length(range.end, index);
            let replicas = member.block.locations.iter().enumerate();
            let best = replicas
                .filter(|(_, node)| !choice.has_failed(node.datanode))
                .map(|(at, node)| (hedging.is_slow(now, node.datanode), at))
                .min();
            let chosen = best.map(|(_, at)| at);
            if member.chosen != chosen {
                (member.chosen, member.source) = (chosen, None);
            }
            available.extend(best.map(|(is_slow, _)| (index, is_slow)));
        }
        StripeRead::new(&self.group, range, is_sequential, available)
    }

    /// Loads members concurrently until `read` is done or has none left. Returns the replicas that
    /// failed.
    async fn load(
        &mut self,
        shared: &ClientInner<R>,
        pool: &BlockPoolId,
        read: &mut StripeRead,
    ) -> Vec<(BadReplica, ReadFailure)> {
        let (runtime, hedging) = (&shared.runtime, &shared.hedging);
        let mut idle: Vec<_> = self.members.iter_mut().map(Some).collect();
        let mut loads = FuturesUnordered::new();
        let (mut failed, mut overdue, mut thresholds) = (Vec::new(), Vec::new(), 0);
        hedging.fetches.fetch_add(1, Relaxed);
        while !read.is_done() {
            while let Some(index) = read.poll_load() {
                let member = idle[usize::from(index)]
                    .take()
                    .expect("a member is tried only once");
                let offsets = read.offsets();
                loads.push(async move { (index, member.load(shared, pool, offsets).await) });
            }
            let next = match shared.options.hedged_read_threshold_ms {
                Some(threshold_ms) if read.can_hedge() => {
                    within(runtime, threshold_ms.max(1), loads.next()).await
                }
                _ => Some(loads.next().await),
            };
            match next {
                Some(Some((index, Ok(())))) => read.handle_loaded(index),
                Some(Some((index, Err(failure)))) => {
                    read.handle_failed(index);
                    failed.push((index, failure));
                }
                Some(None) => break,
                None => {
                    thresholds += 1;
                    let fetches = hedging.fetches.load(Relaxed);
                    if hedging.lock().admit(runtime.now(), fetches, thresholds) {
                        runtime.count_event("hedged reads");
                        (overdue, thresholds) = (read.pending().to_vec(), 0);
                        read.hedge();
                    }
                }
            }
        }
        drop(loads);
        if !overdue.is_empty() {
            self.end_race(shared, read, &overdue);
        }
        let failed = failed.into_iter();
        failed
            .map(|(index, failure)| (self.record_failure(index, &failure), failure))
            .collect()
    }

    /// Records whether hedging overtook the `overdue` members, and closes the streams that lost.
    fn end_race(&mut self, shared: &ClientInner<R>, read: &StripeRead, overdue: &[u8]) {
        let (mut hedging, now) = (shared.hedging.lock(), shared.runtime.now());
        if !read.is_degraded() {
            hedging.handle_lost(now);
        }
        for index in read.pending() {
            let member = &mut self.members[usize::from(*index)];
            member.source = None;
            if read.is_degraded() && overdue.contains(index) {
                hedging.handle_won(now, member.node().datanode);
            }
        }
    }

    fn record_failure(&mut self, index: u8, failure: &ReadFailure) -> BadReplica {
        let member = &self.members[usize::from(index)];
        let (block, node) = (member.block.block, member.node());
        tracing::debug!("failed to read {block} from {}: {failure}", node.name);
        self.last_error = Some(format!("{}: {failure}", node.name));
        BadReplica {
            block,
            datanode: node.datanode,
            storage: node.storage,
        }
    }

    fn describe_loss(&self) -> String {
        let indices = self.group.members().map(|(index, _)| index);
        let lost: Vec<u8> = indices
            .filter(|index| self.members[usize::from(*index)].chosen.is_none())
            .collect();
        let policy = self.group.policy;
        format!(
            "internal blocks {lost:?} of this group are unavailable, and {policy} tolerates the loss of only {} ({})",
            policy.parity(),
            self.last_error
                .as_deref()
                .unwrap_or("no usable replica is known")
        )
    }
}

/// The read state of one internal block. All positions are offsets within that block.
struct Member<R: Runtime> {
    block: LocatedBlock,
    /// The offset up to which streams read ahead.
    end: u64,
    /// The index in `block.locations` of the replica to read, or `None` if all have failed.
    chosen: Option<usize>,
    source: Option<Source<R>>,
    local: LocalReads,
    buffer: MemberBuffer,
    /// The number of data bytes per checksum, once known.
    chunk: Option<u32>,
}

impl<R: Runtime> Member<R> {
    fn node(&self) -> &ReplicaTarget {
        &self.block.locations[self.chosen.expect("only available members are loaded")]
    }

    /// Buffers the bytes that the member has at `offsets`. This method is cancel safe.
    async fn load(
        &mut self,
        shared: &ClientInner<R>,
        pool: &BlockPoolId,
        offsets: Range<u64>,
    ) -> Result<(), ReadFailure> {
        let length = self.block.block.length;
        let end = offsets.end.min(length);
        self.buffer.seek(offsets.start);
        while self.buffer.end() < end {
            let at = self.buffer.end();
            let open = self
                .source
                .take()
                .filter(|it| (it.next..it.end).contains(&at) && at - it.next <= SKIP_MAX);
            let mut source = match open {
                Some(source) => source,
                None => {
                    let range = at..end.max(self.end);
                    let local = self.local.read(shared, pool, &self.block, range.clone());
                    if let Some((bytes, chunk)) = local.await {
                        self.buffer.extend(at, [bytes], length);
                        self.chunk = Some(chunk);
                        continue;
                    }
                    Source::open(shared, pool, &self.block, self.node(), range).await?
                }
            };
            let verified = source.next(shared).await?;
            self.buffer
                .extend(verified.range.start, verified.pieces, length);
            self.chunk = Some(source.bytes_per_checksum);
            if !source.is_at_end() {
                self.source = Some(source);
            }
        }
        Ok(())
    }
}
