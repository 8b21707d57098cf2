//! Connection buffers, with limits on how long a client may keep them full.

use crate::front_end::ServerContext;
use bytes::BytesMut;
use hadal_hadoop::rpc::sasl::Channel;
use std::sync::atomic::Ordering;

/// Minimum free space for a read between requests. It fits a typical call.
const IDLE_READ_SPACE: usize = 512;
/// Minimum free space for a read in the middle of a request.
const MIN_READ_SPACE: usize = 2 << 10;
/// Buffer usage is rounded down to a multiple of this size, so that ordinary small calls never have
/// to update the shared counter.
const ACCOUNTING_STEP: usize = 32 << 10;
/// No new calls start while this many bytes are waiting to be sent.
const OUTPUT_MAX: usize = 256 << 10;

pub(crate) struct Buffers<'a, D> {
    shared: &'a ServerContext<D>,
    pub(crate) input: BytesMut,
    pub(crate) output: BytesMut,
    /// All frames pass through here on their way from `input` and to `output`.
    pub(crate) channel: Channel,
    /// The number of bytes that this connection has added to [`ServerContext::buffered`].
    charged_bytes: usize,
    /// How long `charged_bytes` has been above zero, in ms.
    charged_ms: u64,
    /// How long the client has been stalled, in ms. A stall lasts until the client completes its
    /// partial request or reads some response bytes.
    stalled_ms: u64,
}

impl<'a, D> Buffers<'a, D> {
    pub(crate) fn new(shared: &'a ServerContext<D>) -> Self {
        Self {
            shared,
            input: BytesMut::new(),
            output: BytesMut::new(),
            channel: Channel::default(),
            charged_bytes: 0,
            charged_ms: 0,
            stalled_ms: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        self.input.len() + self.channel.requests_len() + self.output_len()
    }

    /// Returns how many bytes are waiting to be sent.
    pub(crate) fn output_len(&self) -> usize {
        self.output.len() + self.channel.responses_len()
    }

    /// Returns the buffer to append responses to.
    pub(crate) fn responses(&mut self) -> &mut BytesMut {
        self.channel.responses(&mut self.output)
    }

    fn shrink(&mut self) {
        (self.input, self.output) = (self.input[..].into(), self.output[..].into());
        self.channel.shrink();
    }

    /// Makes room for a read. The buffer grows as bytes arrive, regardless of the length that the
    /// client declares.
    pub(crate) fn reserve_input(&mut self) {
        if self.input.is_empty() {
            self.input.reserve(IDLE_READ_SPACE);
        } else if self.input.capacity() - self.input.len() < MIN_READ_SPACE {
            self.input.reserve(self.input.len().max(4 * MIN_READ_SPACE));
        }
    }

    /// Returns whether to accept more input. A client that does not read its responses gets
    /// backpressure.
    pub(crate) fn has_room(&mut self) -> bool {
        self.set_charged_bytes(self.len() / ACCOUNTING_STEP * ACCOUNTING_STEP);
        self.output_len() < OUTPUT_MAX
            && (self.charged_bytes == 0 || !self.shared.is_over_memory_budget())
    }

    pub(crate) fn note_progress(&mut self) {
        self.stalled_ms = 0;
    }

    /// Advances the timers and returns whether the client is so slow that it should be dropped.
    pub(crate) fn is_overdue_after(&mut self, elapsed_ms: u64) -> bool {
        if self.charged_bytes == 0 {
            // Shrink the buffers. Otherwise they would keep the allocation from their largest
            // message, and that memory would go untracked.
            self.shrink();
        }
        if self.is_empty() {
            return false;
        }
        self.stalled_ms += elapsed_ms;
        let charged_for_full_tick = self.charged_ms > 0;
        if self.charged_bytes > 0 {
            self.charged_ms += elapsed_ms;
        }
        self.stalled_ms > self.shared.options.client_timeout_ms
            || (charged_for_full_tick && self.shared.is_over_memory_budget())
    }

    fn set_charged_bytes(&mut self, bytes: usize) {
        if bytes + OUTPUT_MAX < self.charged_bytes {
            // A large message has just been consumed. Copy the remaining bytes to free its
            // allocation.
            self.shrink();
        }
        if bytes != self.charged_bytes {
            // If `bytes` is below `charged_bytes`, the addition wraps around and acts as a
            // subtraction.
            self.shared
                .buffered
                .fetch_add(bytes.wrapping_sub(self.charged_bytes), Ordering::Relaxed);
            self.charged_bytes = bytes;
        }
        if bytes == 0 {
            self.charged_ms = 0;
        }
    }
}

impl<D> Drop for Buffers<'_, D> {
    fn drop(&mut self) {
        self.set_charged_bytes(0);
    }
}
