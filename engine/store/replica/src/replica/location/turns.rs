//! Read-ahead for long reads on a spinning disk.
//!
//! A seek takes as long as transferring 1.5 MiB, so readers that alternate part by part waste most
//! of the disk's time. Instead, they take *turns* at loading several groups into the page cache. A
//! slow reader then holds no pooled buffers, and the kernel can reclaim what it has not consumed.

use super::Source;
use crate::queue::{DiskQueue, DiskWork};
use crate::replica::Replica;
use futures_util::future::{Either, LocalBoxFuture, select};
use hadal_env::{Disk, File};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// Groups in a full turn. At 200 MB/s, this delays other I/O by about 40 ms.
pub(crate) const TURN_GROUPS: u64 = 8;
/// Groups in the first turn of a reader that may stop early.
const TURN_GROUPS_MIN: u64 = 2;
/// The groups that a volume's waiting readers divide among themselves. With hundreds of readers,
/// full turns would make them time out.
const ROUND_GROUPS: u64 = 512;
/// The number of groups whose checksums are loaded with one seek, typically 512 KiB of them.
pub(crate) const CHECKSUM_GROUPS: u64 = 64;

/// One reader's progress. All offsets are positions in the block.
pub(crate) struct Turns {
    group: u64,
    start: u64,
    /// Whether the range runs to the end of the replica. Streams ask for that however little they
    /// need, so their turns grow with what they have consumed.
    may_stop_early: bool,
    data_end: u64,
    checksums_end: u64,
    /// The start of the last turn, until the reader has seen its data arrive.
    queued: Option<(u64, LocalBoxFuture<'static, ()>)>,
}

impl Turns {
    pub(crate) fn new(group: usize, start: u64, may_stop_early: bool) -> Self {
        Self {
            group: group as u64,
            start,
            may_stop_early,
            data_end: start,
            checksums_end: start,
            queued: None,
        }
    }

    /// Returns whether the byte at `position` has been requested already.
    pub(crate) fn covers(&self, position: u64) -> bool {
        position < self.data_end
    }

    /// Waits until the first part of `rest` is cached. Without a `queue`, the disk works only during
    /// this call, so that the caller can take the turn. Cancel-safe.
    pub(crate) async fn advance<D: Disk>(
        &mut self,
        replica: &Rc<Replica<D>>,
        source: &Source<D>,
        rest: Range<u64>,
        queue: Option<&Rc<dyn DiskQueue>>,
    ) {
        loop {
            let consumed = rest.start - self.start;
            let lead = match queue.map(|it| it.pace()) {
                None => 0,
                // A reader that asks late loses its turn to another user.
                Some(Some(pace)) => consumed.min(pace.groups * self.group),
                Some(None) => (consumed / 4).min(TURN_GROUPS * self.group),
            };
            if self.queued.is_none() && self.data_end < rest.end.min(rest.start + lead + 1) {
                self.request(replica, source, &rest, queue);
            }
            let Some((_, loaded)) = self.queued.as_mut().filter(|it| it.0 <= rest.start) else {
                return;
            };
            let _waiting = Arc::clone(&replica.volume.shared.turn_waiters);
            loaded.await;
            self.queued = None;
        }
    }

    fn request<D: Disk>(
        &mut self,
        replica: &Rc<Replica<D>>,
        source: &Source<D>,
        rest: &Range<u64>,
        queue: Option<&Rc<dyn DiskQueue>>,
    ) {
        let (start, group) = (self.data_end, self.group);
        let readers = Arc::strong_count(&replica.volume.shared.turn_waiters) as u64;
        let mut groups = ROUND_GROUPS / readers;
        if self.may_stop_early {
            groups = groups.min(2 * (rest.start - self.start).div_ceil(group));
        }
        let pace = queue.and_then(|it| it.pace());
        let groups = groups.clamp(TURN_GROUPS_MIN, TURN_GROUPS);
        let groups = pace.map_or(groups, |it| groups.min(it.groups));
        let mut end = (start / group + groups) * group;
        // A short remainder is not worth a seek of its own.
        if rest.end <= end + groups / 2 * group {
            end = rest.end;
        }
        self.data_end = end;
        let data = source.data_span(start..end);
        let Some((_, range)) = data.filter(|(data, range)| !data.is_cached(range.clone())) else {
            return;
        };
        let mut checksums = None;
        if self.checksums_end < end {
            self.checksums_end = rest.end.min(end + CHECKSUM_GROUPS * group);
            checksums = Some(start..self.checksums_end);
        }
        let (replica, source) = (replica.clone(), source.clone());
        let load = async move {
            if let Some((meta, range)) = checksums.and_then(|it| source.checksum_span(it)) {
                meta.prefetch(range).await;
            }
            source.load(&replica, range).await;
        };
        // A lone user's first bytes do not wait for the turns of all their other streams.
        let is_first = end - self.start <= (TURN_GROUPS_MIN + 1) * group;
        let Some(queue) = queue.filter(|_| pace.is_some() || !is_first) else {
            self.queued = Some((start, Box::pin(load)));
            return;
        };
        // Nothing is sent. Each side only learns that the other is gone.
        let ((tx, rx), owner) = (async_channel::bounded::<()>(1), queue.clone());
        queue.spawn(Box::pin(async move {
            let turn = owner.turn(DiskWork::Run((end - start).div_ceil(group)));
            if let Either::Right((_turn, _)) = select(pin!(tx.closed()), turn).await {
                load.await;
            }
        }));
        self.queued = Some((start, Box::pin(async move { _ = rx.recv().await })));
    }
}
