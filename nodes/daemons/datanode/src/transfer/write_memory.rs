//! The memory of a stream that receives a block.
//!
//! A fast writer gets enough for full speed in one lease, so its frames take no lock. If its user
//! has too little left, the writer pays for each frame and for the buffer that it keeps in between.

use super::upstream::{Arrival, FrameSource};
use crate::common::streams::{Lease, Stream};
use hadal_blockpool::stream_budget::SMALL_PART_BYTES;
use hadal_proto::frame::APPEND_AUX_CAP;
use hadal_proto::sharing::Shortage;
use hadal_types::Planted;

/// A frame, the replica's buffer, the writes in flight and a receive window.
const FULL_SPEED_BYTES: usize = 8 << 20;
/// The largest frame that [`FULL_SPEED_BYTES`] covers.
const FULL_FRAME_BYTES: usize = (1 << 20) + APPEND_AUX_CAP;
/// The replica store gives a larger buffer only to a fast writer.
const SLOW_BUFFER_BYTES: usize = 256 << 10;
/// A writer is filling its window once this many bytes in a row were already waiting.
const BACKLOG_BYTES: usize = 64 << 10;
/// The TCP window of a writer below full speed.
const LIMITED_WINDOW_BYTES: usize = 256 << 10;
/// The TCP window of a writer that cannot pay for one. The kernel drops what no longer fits.
const UNPAID_WINDOW_BYTES: usize = 64 << 10;

pub(super) struct WriteMemory<'a> {
    stream: &'a Stream,
    stream_window: usize,
    full_speed: Option<Lease>,
    /// The largest buffer that the replica may keep between frames.
    buffer: Option<(usize, Lease)>,
    /// The length of a frame that was paid for separately.
    frame: Option<(usize, Lease)>,
    window: Option<Lease>,
    /// Lasts until full speed, because every shrinking of the window can cost a retransmission.
    is_window_unpaid: bool,
    backlog: usize,
}

impl<'a> WriteMemory<'a> {
    pub(super) fn new(stream: &'a Stream, stream_window: usize) -> Self {
        Self {
            stream,
            stream_window,
            full_speed: None,
            buffer: None,
            frame: None,
            window: None,
            is_window_unpaid: false,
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

    fn cover_window(&mut self, source: &mut impl FrameSource) -> Result<(), Shortage> {
        if self.try_full_speed() {
            self.is_window_unpaid = false;
            source.limit_window(None);
        } else if self.window.is_none() && !self.is_window_unpaid {
            if !source.limit_window(Some(LIMITED_WINDOW_BYTES)) {
                self.window = Some(self.stream.admit_window(self.stream_window)?);
            } else if let Some(lease) = self.stream.try_window(LIMITED_WINDOW_BYTES) {
                self.window = Some(lease);
            } else {
                self.is_window_unpaid = true;
                source.limit_window(Some(UNPAID_WINDOW_BYTES));
            }
        }
        Ok(())
    }

    /// Handles [`Arrival::TooLarge`]. Returns the bytes to reserve for the frame, if any.
    pub(super) fn handle_large(
        &mut self,
        source: &mut impl FrameSource,
        length: usize,
    ) -> Result<Option<usize>, Shortage> {
        self.frame = None;
        self.cover_window(source)?;
        // The frame is copied when it is stored and forwarded.
        Ok((length > self.frame_max()).then(|| length + length.min(FULL_FRAME_BYTES)))
    }

    pub(super) fn handle_reserved(&mut self, length: usize, lease: Lease) {
        self.frame = Some((length, lease));
    }

    /// Records that a frame has been forwarded, and what is already waiting behind it.
    pub(super) fn handle_following(
        &mut self,
        source: &mut impl FrameSource,
        following: Option<&Arrival>,
    ) -> Result<(), Shortage> {
        let length = match following {
            Some(Arrival::Whole(frame)) => frame.head.payload_length as usize,
            Some(Arrival::TooLarge(_)) => 0,
            None => {
                (self.window, self.backlog) = (None, 0);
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
            self.cover_window(source)?;
        }
        Ok(())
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
    pub(super) fn shrink(&mut self, buffer_bytes: usize) {
        self.buffer = None;
        if buffer_bytes <= SLOW_BUFFER_BYTES {
            self.full_speed = None;
        }
    }
}
