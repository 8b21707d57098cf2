//! The memory of a stream that receives a block.
//!
//! A fast writer gets enough for full speed in one lease, so its frames take no lock. If its user
//! has too little left, the writer pays for each frame and for the buffer that it keeps in between.
//! The receive window is reserved at the start, because a peer can use its credit at any time.

use super::upstream::{Arrival, FrameSource};
use crate::common::streams::{Lease, Stream};
use hadal_blockpool::stream_budget::SMALL_PART_BYTES;
use hadal_proto::frame::APPEND_AUX_CAP;
use hadal_types::Planted;

/// A frame, the replica's buffer, the writes in flight and a receive window.
const FULL_SPEED_BYTES: usize = 8 << 20;
/// The largest frame that [`FULL_SPEED_BYTES`] covers.
const FULL_FRAME_BYTES: usize = (1 << 20) + APPEND_AUX_CAP;
/// The replica store gives a larger buffer only to a fast writer.
const SLOW_BUFFER_BYTES: usize = 256 << 10;
/// A writer is filling its window once this many bytes in a row were already waiting.
const BACKLOG_BYTES: usize = 64 << 10;
/// The TCP receive buffer of a writer below full speed. By default, Linux starts with this size.
pub(crate) const TCP_WINDOW_BYTES: usize = 128 << 10;
/// The usual limit to which Linux grows that buffer.
const GROWN_WINDOW_BYTES: usize = 6 << 20;

pub(super) struct WriteMemory<'a> {
    stream: &'a Stream,
    full_speed: Option<Lease>,
    /// The largest buffer that the replica may keep between frames.
    buffer: Option<(usize, Lease)>,
    /// The length of a frame that was paid for separately.
    frame: Option<(usize, Lease)>,
    /// Pays for a TCP window that grew at full speed.
    window: Option<Lease>,
    backlog: usize,
}

impl<'a> WriteMemory<'a> {
    pub(super) fn new(stream: &'a Stream) -> Self {
        Self {
            stream,
            full_speed: None,
            buffer: None,
            frame: None,
            window: None,
            backlog: 0,
        }
    }

    /// Returns the largest frame that needs no lease of its own.
    pub(super) fn usual_frame_max(&self) -> usize {
        match self.full_speed {
            Some(_) => FULL_FRAME_BYTES,
            None => SMALL_PART_BYTES,
        }
    }

    /// Returns the largest frame that is paid for.
    pub(super) fn frame_max(&self) -> usize {
        self.frame
            .as_ref()
            .map_or(self.usual_frame_max(), |it| it.0)
    }

    /// Returns whether [`Self::handle_following`] must be called after the current frame.
    pub(super) fn pays_per_frame(&self) -> bool {
        self.full_speed.is_none() || self.frame.is_some()
    }

    fn try_full_speed(&mut self) -> bool {
        if self.full_speed.is_none() {
            self.full_speed = self.stream.try_buffers(FULL_SPEED_BYTES);
        }
        if self.full_speed.is_some() {
            (self.buffer, self.window) = (None, None);
        }
        self.full_speed.is_some()
    }

    /// Lets the kernel grow the window only if that is paid for.
    fn cover_window(&mut self, source: &mut impl FrameSource) {
        let is_paid = self.try_full_speed() || self.window.is_some();
        source.limit_window((!is_paid).then_some(TCP_WINDOW_BYTES));
    }

    /// Handles [`Arrival::TooLarge`]. Returns the bytes to reserve for the frame, if any.
    pub(super) fn handle_large(
        &mut self,
        source: &mut impl FrameSource,
        length: usize,
    ) -> Option<usize> {
        self.frame = None;
        self.cover_window(source);
        // The frame is copied when it is stored and forwarded.
        (length > self.frame_max()).then(|| length + length.min(FULL_FRAME_BYTES))
    }

    pub(super) fn handle_reserved(&mut self, length: usize, lease: Lease) {
        self.frame = Some((length, lease));
    }

    /// Records that a frame has been forwarded, and what is already waiting behind it.
    pub(super) fn handle_following(
        &mut self,
        source: &mut impl FrameSource,
        following: Option<&Arrival>,
    ) {
        let length = match following {
            Some(Arrival::Whole(frame)) => frame.head.payload_length as usize,
            Some(Arrival::TooLarge(_)) => 0,
            None => {
                self.backlog = 0;
                0
            }
        };
        // A large packet from a Hadoop client becomes several frames.
        if length <= SMALL_PART_BYTES {
            self.frame = None;
        }
        self.backlog += length;
        if self.backlog > BACKLOG_BYTES {
            self.backlog = 0;
            self.cover_window(source);
        }
    }

    /// Returns whether the replica may keep its buffer until the next frame.
    pub(super) fn may_keep(&mut self, buffer_bytes: impl FnOnce() -> usize) -> bool {
        if self.full_speed.is_some() {
            return true;
        }
        let bytes = buffer_bytes();
        if bytes <= self.buffer.as_ref().map_or(0, |it| it.0)
            || (bytes > SLOW_BUFFER_BYTES && self.try_full_speed())
        {
            return true;
        }
        self.buffer = None;
        // The previous buffer may still be on its way to the disk.
        self.buffer = self.stream.try_buffers(2 * bytes).map(|it| (bytes, it));
        self.buffer.is_some() || Planted::KeepUnchargedBuffer.is_on()
    }

    /// Gives up the leases of a slow writer. [`Self::may_keep`] then takes what is still needed.
    pub(super) fn shrink(&mut self, source: &mut impl FrameSource, buffer_bytes: usize) {
        self.buffer = None;
        let was_fast = buffer_bytes <= SLOW_BUFFER_BYTES && self.full_speed.take().is_some();
        if was_fast && source.limit_window(None) {
            // Shrinking is the last resort, because the kernel drops what no longer fits.
            self.window = self.stream.try_window(GROWN_WINDOW_BYTES);
            source.limit_window(self.window.is_none().then_some(TCP_WINDOW_BYTES));
        }
    }
}
