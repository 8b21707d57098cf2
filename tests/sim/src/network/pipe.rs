//! One direction of a stream: the data in flight, the data that has arrived, and the flow control
//! credit.

use bytes::Bytes;
use std::collections::VecDeque;
use std::task::Waker;

/// A unit of data or control information sent on a pipe.
#[derive(Clone, Debug)]
pub(super) enum Item {
    Data(Bytes),
    Fin,
    Reset(u64),
}

impl Item {
    pub(super) fn len(&self) -> usize {
        if let Self::Data(bytes) = self {
            bytes.len()
        } else {
            0
        }
    }
}

/// One direction of a stream.
#[derive(Default)]
pub(super) struct Pipe {
    /// The items in flight and their arrival times, earliest first.
    in_flight: VecDeque<(u64, Item)>,
    /// The arrival time of the most recently sent item.
    pub(super) last_at: u64,
    /// Whether a delivery event is scheduled.
    pub(super) scheduled: bool,
    /// Whether the pipe is waiting for a cut link to be repaired.
    pub(super) stalled: bool,
    /// When the first data arrived whose TCP acknowledgment could not get back to the sender.
    pub(super) unacknowledged_since: Option<u64>,
    /// Data that has arrived but has not been read yet.
    arrived: VecDeque<Bytes>,
    fin_arrived: bool,
    reset_arrived: Option<u64>,
    /// The number of bytes that have been sent but not yet credited back to the sender.
    outstanding: usize,
    /// Credit that is held back because the link to the sender is cut.
    pub(super) held_credit: usize,
    /// Whether the sender has finished or reset the stream.
    pub(super) sender_done: bool,
    /// The reader's stop code, once it has reached the sender.
    pub(super) stopped: Option<u64>,
    /// Whether the reader has stopped reading.
    pub(super) reader_done: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// The result of a read.
pub(super) enum ReadOutcome {
    Bytes(Bytes),
    End,
    Reset(u64),
    Nothing,
}

impl Pipe {
    /// Queues an item. If the caller needs to schedule a delivery event, returns the time for that
    /// event.
    pub(super) fn push(&mut self, at: u64, item: Item) -> Option<u64> {
        self.outstanding += item.len();
        self.last_at = self.last_at.max(at);
        self.in_flight.push_back((self.last_at, item));
        if self.scheduled || self.stalled {
            return None;
        }
        self.scheduled = true;
        Some(self.last_at)
    }

    /// Delivers the items whose arrival time has passed. Returns the number of bytes delivered and
    /// the next item's arrival time.
    pub(super) fn arrive(&mut self, now: u64) -> (usize, Option<u64>) {
        let mut bytes = 0;
        while let Some((at, _)) = self.in_flight.front() {
            if *at > now {
                self.scheduled = true;
                return (bytes, Some(*at));
            }
            match self.in_flight.pop_front() {
                Some((_, Item::Data(data))) => {
                    bytes += data.len();
                    if self.reader_done {
                        self.credit(data.len());
                    } else {
                        self.arrived.push_back(data);
                    }
                }
                Some((_, Item::Fin)) => self.fin_arrived = true,
                Some((_, Item::Reset(code))) => {
                    self.arrived.clear();
                    self.reset_arrived = Some(code);
                }
                None => {}
            }
        }
        (bytes, None)
    }

    pub(super) fn room(&self, window: usize) -> usize {
        window.saturating_sub(self.outstanding)
    }

    pub(super) fn outstanding(&self) -> usize {
        self.outstanding
    }

    pub(super) fn credit(&mut self, bytes: usize) {
        self.outstanding = self.outstanding.saturating_sub(bytes);
        self.wake_writer();
    }

    /// Reads at most `max` bytes.
    pub(super) fn take(&mut self, max: usize) -> ReadOutcome {
        if let Some(code) = self.reset_arrived {
            return ReadOutcome::Reset(code);
        }
        match self.arrived.front_mut() {
            Some(front) if front.len() > max => ReadOutcome::Bytes(front.split_to(max)),
            Some(_) => self
                .arrived
                .pop_front()
                .map_or(ReadOutcome::Nothing, ReadOutcome::Bytes),
            None if self.fin_arrived => ReadOutcome::End,
            None => ReadOutcome::Nothing,
        }
    }

    /// Discards all items still in flight.
    pub(super) fn discard_in_flight(&mut self) {
        self.in_flight.clear();
    }

    /// Marks the reader as stopped and discards unread data. Returns the number of bytes discarded.
    pub(super) fn discard_arrived(&mut self) -> usize {
        self.reader_done = true;
        self.arrived.drain(..).map(|bytes| bytes.len()).sum()
    }

    /// Returns whether the reader has reached the end of the stream.
    pub(super) fn is_fully_read(&self) -> bool {
        self.reset_arrived.is_some() || (self.fin_arrived && self.arrived.is_empty())
    }

    pub(super) fn has_writer_waiting(&self) -> bool {
        self.writer.is_some()
    }

    pub(super) fn set_reader_waker(&mut self, waker: &Waker) {
        self.reader = Some(waker.clone());
    }

    pub(super) fn set_writer_waker(&mut self, waker: &Waker) {
        self.writer = Some(waker.clone());
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(waker) = self.reader.take() {
            waker.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(waker) = self.writer.take() {
            waker.wake();
        }
    }
}
