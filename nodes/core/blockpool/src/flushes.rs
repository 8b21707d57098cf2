//! When a DataNode flushes the frames of a stream, writes buffered bytes out, and frees buffers.

use crate::receiver::{Durability, durability_of};
use hadal_proto::frame::AppendFrame;
use hadal_types::Tick;

/// A frame counts as at least this many bytes, which bounds the number of frames too.
const FRAME_BYTES_MIN: u64 = 4 << 10;
/// A flush is postponed for at most this many bytes.
const POSTPONED_BYTES_MAX: u64 = 256 << 10;
/// The longest that flushed bytes stay in a write buffer before their write starts.
const WRITE_BEHIND_MS: u64 = 1_000;
/// If no frame arrives for this long, the replica's buffers are freed for other streams.
const IDLE_MS: u64 = 1_000;

/// Work on a replica that no frame asks for. No frame is stored or flushed until it is done, so acks
/// stop if the disk falls behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upkeep {
    /// Write out the flushed bytes.
    WriteBehind,
    /// Write out all bytes, and free the buffers. A pause is not a failure, because a dead writer is
    /// detected through its connection.
    Rest,
    /// The pause continues. Check that the stream still owns the replica.
    Check,
}

/// The schedule of one stream. Consecutive requests for a flush or a sync share one.
#[derive(Debug)]
pub struct Flushes {
    /// The strongest request that was postponed, and the bytes that have been stored since the first.
    postponed: Option<(Durability, u64)>,
    write_behind_at: Option<Tick>,
    if_idle: (Tick, Upkeep),
    check_ms: u64,
}

impl Flushes {
    /// Creates the schedule of a stream that is checked every `check_ms` while it is paused.
    #[must_use]
    pub fn new(now: Tick, check_ms: u64) -> Self {
        Self {
            postponed: None,
            write_behind_at: None,
            if_idle: (now.after_ms(IDLE_MS), Upkeep::Rest),
            check_ms,
        }
    }

    /// Returns the durability to give the replica after storing a frame that asks for `wanted`. With
    /// `None`, the flush of the `following` frame covers this one, which must not be acknowledged
    /// before then.
    pub fn handle_stored(
        &mut self,
        now: Tick,
        wanted: Durability,
        following: Option<&AppendFrame>,
    ) -> Option<Durability> {
        let (earlier, mut bytes) = self.postponed.take().unwrap_or((Durability::Received, 0));
        let durability = earlier.max(wanted);
        if let Some(following) = following {
            bytes += u64::from(following.payload_length).max(FRAME_BYTES_MIN);
            // A flush never waits for a sync, which takes much longer.
            let is_covered = |it| (Durability::Flushed..=durability).contains(&it);
            if durability_of(following).is_some_and(is_covered) && bytes <= POSTPONED_BYTES_MAX {
                self.postponed = Some((durability, bytes));
                return None;
            }
        }
        if durability != Durability::Received {
            self.write_behind_at
                .get_or_insert(now.after_ms(WRITE_BEHIND_MS));
        }
        Some(durability)
    }

    /// Records that the stream is ready for its next frame. Time spent on the disk is not a pause.
    pub fn handle_ready(&mut self, now: Tick) {
        self.if_idle = (now.after_ms(IDLE_MS), Upkeep::Rest);
    }

    /// Returns when to call [`Self::poll_upkeep`].
    #[must_use]
    pub fn deadline(&self) -> Tick {
        self.write_behind_at
            .map_or(self.if_idle.0, |it| it.min(self.if_idle.0))
    }

    /// Returns the work that is due, if any.
    pub fn poll_upkeep(&mut self, now: Tick) -> Option<Upkeep> {
        if self.write_behind_at.take_if(|at| *at <= now).is_some() {
            return Some(Upkeep::WriteBehind);
        }
        let next = (now.after_ms(self.check_ms), Upkeep::Check);
        (self.if_idle.0 <= now).then(|| core::mem::replace(&mut self.if_idle, next).1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Durability::{Flushed, Received, Synced};
    use alloc::vec::Vec;
    use hadal_proto::frame::{FLAG_HFLUSH, FLAG_HSYNC, FrameKind};

    fn at(ms: u64) -> Tick {
        Tick::default().after_ms(ms)
    }

    fn frame(kind: FrameKind, payload_length: u32, durability: Durability) -> AppendFrame {
        AppendFrame {
            kind,
            flags: [0, FLAG_HFLUSH, FLAG_HSYNC][durability as usize],
            aux_length: 0,
            payload_length,
            crc: 0,
            sequence: 0,
            offset: 0,
        }
    }

    /// Returns the durability that each frame gets if they all arrive at once.
    fn store(payload_length: u32, requests: &[Durability]) -> Vec<Option<Durability>> {
        let mut flushes = Flushes::new(at(0), 60_000);
        let store_one = |(index, wanted): (usize, &Durability)| {
            let following = requests.get(index + 1);
            let following = following.map(|it| frame(FrameKind::Data, payload_length, *it));
            flushes.handle_stored(at(0), *wanted, following.as_ref())
        };
        requests.iter().enumerate().map(store_one).collect()
    }

    #[test]
    fn no_frame_is_acknowledged_with_less_durability_than_it_asked_for() {
        for number in 0..3_usize.pow(6) {
            let request = |digit| [Received, Flushed, Synced][number / 3_usize.pow(digit) % 3];
            let requests: Vec<_> = (0..6).map(request).collect();
            let mut owed = None;
            for (asked, given) in requests.iter().zip(store(80 << 10, &requests)) {
                owed = owed.max(Some(*asked));
                if given.is_some() {
                    assert_eq!(given, owed.take());
                }
            }
            assert_eq!(owed, None);
        }
    }

    #[test]
    fn queued_requests_share_flushes_but_cannot_postpone_them_forever() {
        assert_eq!(store(1, &[Flushed; 256]).iter().flatten().count(), 4);
    }

    #[test]
    fn end_of_block_waits_until_all_data_is_stored() {
        let end = frame(FrameKind::Finish, 0, Synced);
        let given = Flushes::new(at(0), 60_000).handle_stored(at(0), Synced, Some(&end));
        assert_eq!(given, Some(Synced));
    }

    #[test]
    fn busy_stream_writes_behind_every_second_and_rests_once_it_pauses() {
        let (mut flushes, mut work) = (Flushes::new(at(0), 2_000), Vec::new());
        for ms in (0..6_000).step_by(100) {
            while flushes.deadline() <= at(ms) {
                work.push((ms, flushes.poll_upkeep(at(ms)).unwrap()));
            }
            if ms <= 1_500 {
                flushes.handle_stored(at(ms), Flushed, None);
                flushes.handle_ready(at(ms));
            }
        }
        let expected = [
            (1_000, Upkeep::WriteBehind),
            (2_000, Upkeep::WriteBehind),
            (2_500, Upkeep::Rest),
            (4_500, Upkeep::Check),
        ];
        assert_eq!(work, expected);
    }
}
