//! What a pipeline node may acknowledge: only what it and every node downstream of it have done.

use alloc::collections::VecDeque;
use hadal_types::Tick;

/// The frames that are not acknowledged upstream yet, and how far this node and the next one got. Frames are forwarded
/// one to one, so a sequence number means the same frame along the whole pipeline.
#[derive(Clone, Debug)]
pub(crate) struct AckBook {
    /// (sequence, block offset at the end of the frame), in order.
    open: VecDeque<(u64, u64)>,
    /// Last sequence done on this node.
    local: Option<u64>,
    /// Last sequence the next node acknowledged.
    downstream: Option<u64>,
    has_downstream: bool,
}

impl AckBook {
    /// For a node with another one downstream, or for the last of the pipeline.
    pub(crate) fn new(has_downstream: bool) -> Self {
        Self {
            open: VecDeque::new(),
            local: None,
            downstream: None,
            has_downstream,
        }
    }

    /// Frames not yet acknowledged upstream.
    pub(crate) fn open_frames(&self) -> usize {
        self.open.len()
    }

    /// A frame arrived that ends at `end` bytes of the block.
    pub(crate) fn handle_received(&mut self, sequence: u64, end: u64) {
        if let Some((last, _)) = self.open.back() {
            assert!(sequence > *last, "frames arrive in order");
        }
        self.open.push_back((sequence, end));
    }

    /// This node did what the frames up to `sequence` ask for: verified and written, flushed, synced or finalised.
    pub(crate) fn handle_local(&mut self, sequence: u64) {
        self.local = self.local.max(Some(sequence));
    }

    /// The next node acknowledged everything up to `sequence`.
    pub(crate) fn handle_downstream(&mut self, sequence: u64) {
        self.downstream = self.downstream.max(Some(sequence));
    }

    /// Whether every node downstream has acknowledged everything up to `sequence`. A replica is finalised only then,
    /// so that one finalised replica proves that all nodes of the pipeline have the bytes.
    pub(crate) fn downstream_has(&self, sequence: u64) -> bool {
        !self.has_downstream || self.downstream >= Some(sequence)
    }

    /// Whether every node downstream has acknowledged all that this node has done.
    pub(crate) fn downstream_has_what_is_here(&self) -> bool {
        !self.has_downstream || self.downstream >= self.local
    }

    /// Whether the nodes downstream have acknowledged everything that was received. If their stream ends now, that is no
    /// failure.
    pub(crate) fn downstream_is_complete(&self) -> bool {
        self.open
            .back()
            .is_none_or(|(sequence, _)| self.downstream_has(*sequence))
    }

    /// The acknowledgement to send upstream, if there is a new one: (sequence, bytes of the block that this node and all
    /// downstream have).
    pub(crate) fn poll_ack(&mut self) -> Option<(u64, u64)> {
        let reach = if self.has_downstream {
            self.local.min(self.downstream)
        } else {
            self.local
        };
        let mut newest = None;
        while let Some(&(sequence, end)) = self.open.front() {
            if Some(sequence) > reach {
                break;
            }
            newest = Some((sequence, end));
            self.open.pop_front();
        }
        newest
    }
}

/// Times how long the next node takes to acknowledge. A writer may pause as long as it likes, so silence alone is no
/// failure. The time runs only while a frame is unacknowledged: from when that frame was sent, or from the last
/// acknowledgement if more are outstanding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct AckTimer {
    since: Option<Tick>,
}

impl AckTimer {
    /// A frame went to the next node.
    pub(crate) fn sent(self, now: Tick) -> Self {
        Self {
            since: self.since.or(Some(now)),
        }
    }

    /// The next node acknowledged; `complete` when nothing is left to acknowledge.
    pub(crate) fn after_ack(now: Tick, complete: bool) -> Self {
        Self {
            since: (!complete).then_some(now),
        }
    }

    /// When the next node counts as failed unless it acknowledges. While nothing is outstanding: when to check again.
    pub(crate) fn deadline(self, now: Tick, timeout_ms: u64) -> Tick {
        self.since.unwrap_or(now).after_ms(timeout_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_acknowledged_before_this_node_and_the_next_have_it() {
        let mut book = AckBook::new(true);
        for sequence in 0..4 {
            book.handle_received(sequence, (sequence + 1) * 100);
        }
        assert_eq!(book.poll_ack(), None);
        book.handle_local(2);
        assert_eq!(book.poll_ack(), None, "the next node has nothing");
        book.handle_downstream(0);
        assert_eq!(book.poll_ack(), Some((0, 100)));
        book.handle_downstream(3);
        assert_eq!(book.poll_ack(), Some((2, 300)));
        assert_eq!(book.poll_ack(), None);
        assert!(
            book.downstream_is_complete(),
            "the next node may be done before this one"
        );
        book.handle_local(3);
        assert_eq!(book.poll_ack(), Some((3, 400)));
        assert_eq!(book.open_frames(), 0);
    }

    #[test]
    fn the_last_node_acknowledges_what_it_has() {
        let mut book = AckBook::new(false);
        book.handle_received(0, 10);
        book.handle_received(1, 20);
        assert!(book.downstream_has(7));
        book.handle_local(1);
        assert_eq!(book.poll_ack(), Some((1, 20)));
    }

    #[test]
    fn a_pause_of_the_writer_does_not_count_against_the_next_node() {
        let at = Tick::from_ms;
        let timer = AckTimer::default().sent(at(0));
        assert_eq!(timer.deadline(at(5), 60), at(60));
        let idle = AckTimer::after_ack(at(10), true);
        assert!(idle.deadline(at(69), 60) > at(69), "nothing is outstanding");
        let after_pause = idle.sent(at(69)).sent(at(80));
        assert_eq!(
            after_pause.deadline(at(90), 60),
            at(129),
            "the oldest frame"
        );
        let more = AckTimer::after_ack(at(100), false);
        assert_eq!(more.deadline(at(110), 60), at(160));
    }
}
