//! The buffers of a connection, and the limits on how long a client may keep them filled.

use crate::front_end::Shared;
use bytes::BytesMut;
use std::sync::atomic::Ordering;

/// The least room for a read.
const READ: usize = 2 << 10;
/// Buffers are counted in steps of this size, so ordinary calls never touch the shared counter.
const STEP: usize = 32 << 10;
/// No further calls start while this much is unsent.
const OUTPUT_MAX: usize = 256 << 10;

pub(crate) struct Buffers<'a, D> {
    shared: &'a Shared<D>,
    pub(crate) input: BytesMut,
    pub(crate) output: BytesMut,
    /// This connection's part of [`Shared::buffered`].
    counted: usize,
    /// How long `counted` has been above zero, in ms.
    counted_ms: u64,
    /// How long the client has neither completed a request that it began nor taken any bytes of a
    /// response, in ms.
    stalled_ms: u64,
}

impl<'a, D> Buffers<'a, D> {
    pub(crate) fn new(shared: &'a Shared<D>) -> Self {
        Self {
            shared,
            input: BytesMut::new(),
            output: BytesMut::new(),
            counted: 0,
            counted_ms: 0,
            stalled_ms: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.input.is_empty() && self.output.is_empty()
    }

    /// Makes room for a read. Memory grows as bytes arrive, not as the client announces them.
    pub(crate) fn reserve_input(&mut self) {
        if self.input.capacity() - self.input.len() < READ {
            self.input.reserve(self.input.len().max(4 * READ));
        }
    }

    /// Whether the client may send more. A client that does not read its responses may not.
    pub(crate) fn has_room(&mut self) -> bool {
        self.count((self.input.len() + self.output.len()) / STEP * STEP);
        self.output.len() < OUTPUT_MAX && (self.counted == 0 || !self.shared.is_short_of_memory())
    }

    pub(crate) fn note_progress(&mut self) {
        self.stalled_ms = 0;
    }

    /// Advances the timers, and returns whether the client is too slow to keep.
    pub(crate) fn is_overdue_after(&mut self, elapsed_ms: u64) -> bool {
        if self.counted == 0 {
            // The buffers would otherwise keep the allocations of their largest messages, uncounted.
            (self.input, self.output) = (self.input[..].into(), self.output[..].into());
        }
        if self.is_empty() {
            return false;
        }
        self.stalled_ms += elapsed_ms;
        let held_a_whole_tick = self.counted_ms > 0;
        if self.counted > 0 {
            self.counted_ms += elapsed_ms;
        }
        self.stalled_ms > self.shared.options.client_timeout_ms
            || (held_a_whole_tick && self.shared.is_short_of_memory())
    }

    fn count(&mut self, bytes: usize) {
        if bytes + OUTPUT_MAX < self.counted {
            // A long message has left. What follows it must not keep its allocation.
            (self.input, self.output) = (self.input[..].into(), self.output[..].into());
        }
        if bytes != self.counted {
            // Wraps around to subtract.
            self.shared
                .buffered
                .fetch_add(bytes.wrapping_sub(self.counted), Ordering::Relaxed);
            self.counted = bytes;
        }
        if bytes == 0 {
            self.counted_ms = 0;
        }
    }
}

impl<D> Drop for Buffers<'_, D> {
    fn drop(&mut self) {
        self.count(0);
    }
}
