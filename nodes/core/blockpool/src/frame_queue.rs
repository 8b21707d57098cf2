//! The frames that a DataNode has forwarded but not yet stored, and when it flushes them.

use crate::receiver::Durability;
use alloc::collections::VecDeque;
use hadal_proto::frame::{AppendFrame, FrameKind};

/// A queue accepts frames until it holds this many bytes.
const QUEUED_BYTES_MAX: u64 = 1 << 20;
/// A frame counts as at least this many bytes, which bounds the number of frames too.
const FRAME_BYTES_MIN: u64 = 4 << 10;
/// A flush is postponed for at most this many bytes.
const POSTPONED_BYTES_MAX: u64 = 256 << 10;

#[derive(Debug)]
struct Queued<T> {
    frame: T,
    durability: Durability,
    bytes: u64,
}

/// A bounded queue of frames, in which consecutive requests for a flush or a sync share one.
#[derive(Debug)]
pub struct FrameQueue<T> {
    frames: VecDeque<Queued<T>>,
    queued_bytes: u64,
    length: u64,
    /// The strongest request that was postponed, and the bytes that have been stored since the first.
    postponed: Option<(Durability, u64)>,
    is_busy: bool,
    pauses: usize,
}

impl<T> FrameQueue<T> {
    /// Creates a queue for a replica that has `length` bytes.
    #[must_use]
    pub fn new(length: u64) -> Self {
        Self {
            frames: VecDeque::new(),
            queued_bytes: 0,
            length,
            postponed: None,
            is_busy: false,
            pauses: 0,
        }
    }

    /// The length that the replica will have once the queued frames are stored.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns whether the caller may receive another frame.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.queued_bytes < QUEUED_BYTES_MAX
    }

    /// Returns whether every frame has been stored, and the replica is not in use.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.frames.is_empty() && !self.is_busy
    }

    /// Returns whether a frame may be forwarded yet. The last one lets the next node finalize its
    /// replica, which must prove that this node has the data too.
    #[must_use]
    pub fn may_forward(&self, kind: FrameKind) -> bool {
        self.pauses == 0 && (kind != FrameKind::Finish || self.is_idle())
    }

    /// Stops forwarding until a matching call to [`Self::resume`].
    pub fn pause(&mut self) {
        self.pauses += 1;
    }

    /// Ends a pause.
    pub fn resume(&mut self) {
        self.pauses -= 1;
    }

    /// Discards the frames of a stream that has ended.
    pub fn clear(&mut self) {
        *self = Self {
            pauses: self.pauses,
            ..Self::new(0)
        };
    }

    /// Queues a frame that may be acknowledged once it has the given durability.
    pub fn push(&mut self, head: &AppendFrame, durability: Durability, frame: T) {
        let payload = u64::from(head.payload_length);
        if head.kind == FrameKind::Data {
            self.length = self.length.max(head.offset.saturating_add(payload));
        }
        let bytes = (payload + u64::from(head.aux_length)).max(FRAME_BYTES_MIN);
        self.queued_bytes += bytes;
        self.frames.push_back(Queued {
            frame,
            durability,
            bytes,
        });
    }

    /// Returns the next frame to store, and the durability to give the replica afterward. With `None`,
    /// a later frame's flush covers this frame, which must not be acknowledged before then.
    pub fn pop(&mut self) -> Option<(T, Option<Durability>)> {
        let next = self.frames.pop_front()?;
        self.queued_bytes -= next.bytes;
        self.handle_busy();
        let (earlier, bytes) = self.postponed.take().unwrap_or((Durability::Received, 0));
        let durability = earlier.max(next.durability);
        // A flush never waits for a sync, which takes much longer.
        if let Some(following) = self.frames.front()
            && (Durability::Flushed..=durability).contains(&following.durability)
            && bytes + following.bytes <= POSTPONED_BYTES_MAX
        {
            self.postponed = Some((durability, bytes + following.bytes));
            return Some((next.frame, None));
        }
        Some((next.frame, Some(durability)))
    }

    /// Records that the caller has started work on the replica, which must not be interrupted.
    pub fn handle_busy(&mut self) {
        self.is_busy = true;
    }

    /// Records that the work after [`Self::pop`] or [`Self::handle_busy`] has finished.
    pub fn handle_done(&mut self) {
        self.is_busy = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Durability::{Flushed, Received, Synced};
    use alloc::vec::Vec;

    fn push(queue: &mut FrameQueue<Durability>, payload_length: u32, durability: Durability) {
        let head = AppendFrame {
            kind: FrameKind::Data,
            flags: 0,
            aux_length: 0,
            payload_length,
            crc: 0,
            sequence: 0,
            offset: queue.length(),
        };
        queue.push(&head, durability, durability);
    }

    #[test]
    fn no_frame_is_acknowledged_with_less_durability_than_it_asked_for() {
        for mut requests in 0..3_usize.pow(6) {
            let mut queue = FrameQueue::new(0);
            for _ in 0..6 {
                push(
                    &mut queue,
                    80 << 10,
                    [Received, Flushed, Synced][requests % 3],
                );
                requests /= 3;
            }
            let mut owed = None;
            while let Some((asked, given)) = queue.pop() {
                owed = owed.max(Some(asked));
                if given.is_some() {
                    assert_eq!(given, owed.take());
                }
            }
            assert_eq!(owed, None);
        }
    }

    #[test]
    fn queued_requests_share_flushes_but_cannot_postpone_them_forever() {
        let mut queue = FrameQueue::new(0);
        while queue.has_room() {
            push(&mut queue, 1, Flushed);
        }
        let given: Vec<_> = core::iter::from_fn(|| Some(queue.pop()?.1)).collect();
        assert_eq!((given.len(), given.iter().flatten().count()), (256, 4));
    }

    #[test]
    fn end_of_block_waits_until_all_data_is_stored() {
        let mut queue = FrameQueue::new(0);
        push(&mut queue, 1, Received);
        assert!(queue.may_forward(FrameKind::Data));
        assert!(!queue.may_forward(FrameKind::Finish));
        queue.pop();
        assert!(!queue.may_forward(FrameKind::Finish));
        queue.handle_done();
        assert!(queue.may_forward(FrameKind::Finish));
    }
}
