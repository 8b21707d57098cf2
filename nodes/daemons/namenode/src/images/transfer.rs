//! Sends and receives image data in the format defined by [`hadal_proto::image`].

use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_env::{ALIGN, Conn, Disk, Env, NetError, within};
use hadal_proto::frame::FrameKind;
use hadal_proto::image::{IMAGE_FRAME_BYTES, ImageOffer};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{AppendSender, Frame, FrameReceiver};
use hadal_types::Tick;
use std::pin::{Pin, pin};
use store_fsimage::{Image, ImageCopy};
use store_record::checksum::{crc32c, crc32c_append};

/// The maximum accepted image size. This is far more than any namespace needs, but small enough
/// that sums cannot overflow.
const IMAGE_BYTES_MAX: u64 = 1 << 44;
/// How often a transfer checks for cancellation.
const STOP_CHECK_MS: u64 = 100;
/// The minimum frame size in a throttled transfer.
const FRAME_BYTES_MIN: u64 = ALIGN as u64;
/// The frame rate of a throttled transfer. Frames are kept small because the receiver cannot serve
/// calls while it handles one.
const FRAMES_PER_SECOND: u64 = 128;
/// The maximum number of work items per second in a throttled image write, even if each item
/// produces very few bytes.
const PIECES_PER_SECOND: u64 = 256;
/// Checkpoints are not urgent, so writing an image and sending it are each spread over 1/120 of the
/// checkpoint period.
const PERIOD_DIVISOR: u64 = 120;
/// The minimum rate for a checkpoint, unless the configured limit is lower.
const CHECKPOINT_RATE_MIN: u64 = 8 << 20;
/// The ratio of the verification read rate to the transfer rate. Reading an image is cheaper than
/// sending it.
const VERIFY_RATE_FACTOR: u64 = 8;
/// A transfer is aborted if the receiver accepts no frames for this long. Only a few transfers run
/// at once, so idle connections would otherwise lock everyone else out.
pub(crate) const STALL_MS: u64 = 30_000;
/// A transfer is aborted if the sender sends nothing for this long. The sender may read the whole
/// image before sending the first frame.
const SENDER_TIMEOUT_MS: u64 = 600_000;

/// The reason that sending an image stopped early.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The image cannot be read.
    Image(store_fsimage::ImageError),
    /// The receiver or the connection failed.
    Net(hadal_env::NetError),
    /// The receiver accepted no data for [`STALL_MS`].
    Stalled,
    /// The transfer was canceled.
    Stopped,
}

/// Resolves once `stop` returns true.
pub(crate) async fn stopped<E: Env>(env: &E, stop: &dyn Fn() -> bool) {
    while !stop() {
        env.sleep_until(env.now().after_ms(STOP_CHECK_MS)).await;
    }
}

/// Returns the output of `future`, or drops it and returns `None` if `stopped` resolves first.
pub(crate) async fn unless_stopped<T>(
    stopped: &mut Pin<&mut impl Future<Output = ()>>,
    future: impl Future<Output = T>,
) -> Option<T> {
    match select(pin!(future), stopped).await {
        Either::Left((value, _)) => Some(value),
        Either::Right(_) => None,
    }
}

/// Returns the rate in bytes per second for a checkpoint image of `length` bytes, capped at
/// `limit`. The work is spread over a small fraction of the checkpoint period, so that it does not
/// slow down the active NameNode's clients or other processes on the standby's host. A `limit` of 0
/// disables throttling.
pub(crate) fn checkpoint_rate(length: u64, period_ms: u64, limit: u64) -> u64 {
    let spread_ms = (period_ms / PERIOD_DIVISOR).max(1);
    let spread_rate = length.saturating_mul(1_000) / spread_ms;
    spread_rate.max(CHECKPOINT_RATE_MIN).min(limit)
}

/// Rate-limits an image transfer or a standby's image write.
pub(crate) struct Pace {
    start: Tick,
    sent: u64,
    bytes_per_second: u64,
}

impl Pace {
    /// Starts measuring at `start`. A rate of 0 means no limit.
    pub(crate) fn new(start: Tick, bytes_per_second: u64) -> Self {
        Self {
            start,
            sent: 0,
            bytes_per_second,
        }
    }

    /// Returns a rate limiter for the read that verifies an image, given the image's transfer rate.
    /// The read rate has a lower bound, because the other side only waits a limited time for the
    /// result.
    pub(crate) fn for_verification(start: Tick, bytes_per_second: u64) -> Self {
        let rate = match bytes_per_second {
            0 => 0,
            rate => rate
                .max(CHECKPOINT_RATE_MIN)
                .saturating_mul(VERIFY_RATE_FACTOR),
        };
        Self::new(start, rate)
    }

    /// Counts the bytes sent and waits until more may be sent.
    pub(crate) async fn wait<E: Env>(&mut self, env: &E, bytes: u64) {
        self.sent += bytes;
        if self.due() > env.now() {
            env.sleep_until(self.due()).await;
        }
    }

    /// Like [`Self::wait`], but returns `None` if `stopped` resolves first.
    pub(crate) async fn after<E: Env>(
        &mut self,
        env: &E,
        bytes: u64,
        stopped: &mut Pin<&mut impl Future<Output = ()>>,
    ) -> Option<()> {
        unless_stopped(stopped, self.wait(env, bytes)).await
    }

    /// Returns the minimum number of bytes charged per work item.
    pub(crate) fn piece_bytes(&self) -> u64 {
        self.bytes_per_second / PIECES_PER_SECOND
    }

    fn due(&self) -> Tick {
        match self
            .sent
            .saturating_mul(1_000)
            .checked_div(self.bytes_per_second)
        {
            Some(ms) => self.start.after_ms(ms),
            None => self.start,
        }
    }

    /// Returns the frame size, chosen so that many small frames are sent per second.
    fn frame_bytes(&self) -> u64 {
        match self.bytes_per_second {
            0 => IMAGE_FRAME_BYTES as u64,
            rate => (rate / FRAMES_PER_SECOND).clamp(FRAME_BYTES_MIN, IMAGE_FRAME_BYTES as u64),
        }
    }
}

/// Sends the image starting at `offset`, followed by `Finish`. The caller must have verified the
/// image.
pub(crate) async fn send<E: Env, C: Conn>(
    env: &E,
    image: &Image<impl Disk>,
    sender: &mut AppendSender<C>,
    offset: u64,
    bytes_per_second: u64,
    stop: &dyn Fn() -> bool,
) -> Result<(), SendError> {
    let length = image.info().length;
    let mut stopped = pin!(stopped(env, stop));
    let mut pace = Pace::new(env.now(), bytes_per_second);
    let mut at = offset;
    while at < length {
        let frame_len = usize::try_from((length - at).min(pace.frame_bytes()))
            .expect("the frame size fits in a usize");
        let bytes = image
            .read_raw(at, frame_len)
            .await
            .map_err(SendError::Image)?;
        let count = bytes.len() as u64;
        let aux = Bytes::copy_from_slice(&crc32c(&bytes).to_le_bytes());
        let mut payload = [bytes];
        let sending = sender.send(FrameKind::Data, 0, at, aux, &mut payload);
        send_frame(env, &mut stopped, sending).await?;
        if count == 0 {
            // The file is shorter than its header says.
            return Err(SendError::Image(store_fsimage::ImageError::Damaged {
                txid: image.info().txid,
                what: "length",
                offset: at,
            }));
        }
        at += count;
        pace.after(env, count, &mut stopped)
            .await
            .ok_or(SendError::Stopped)?;
    }
    let finish = sender.send(FrameKind::Finish, 0, length, Bytes::new(), &mut []);
    send_frame(env, &mut stopped, finish).await?;
    sender.finish();
    Ok(())
}

/// Sends one frame, failing if the receiver does not make room for it in time.
async fn send_frame<E: Env>(
    env: &E,
    stopped: &mut Pin<&mut impl Future<Output = ()>>,
    sending: impl Future<Output = Result<u64, NetError>>,
) -> Result<(), SendError> {
    let sent = unless_stopped(stopped, within(env, STALL_MS, sending)).await;
    let sent = sent.ok_or(SendError::Stopped)?.ok_or(SendError::Stalled)?;
    sent.map(drop).map_err(SendError::Net)
}

/// Rejects offers that cannot describe a valid image.
pub(crate) fn check_offer(offer: &ImageOffer) -> Result<(), Fault> {
    let length = offer.length;
    let is_valid = length >= 2 * ALIGN as u64
        && length.is_multiple_of(ALIGN as u64)
        && length <= IMAGE_BYTES_MAX
        && offer.txid.0 > 0;
    if is_valid {
        Ok(())
    } else {
        Err(Fault::new(
            FaultClass::BadRequest,
            format!("invalid image offer: txid {}, {length} bytes", offer.txid),
        ))
    }
}

/// Writes frames into `copy` until `Finish`. Returns `Ok(false)` if the stream ended prematurely or
/// the sender timed out, in which case a later stream can resume the copy.
///
/// # Errors
/// Returns a fault from the sender or the disk.
pub(crate) async fn take<E: Env, C: Conn, D: Disk>(
    env: &E,
    frames: &mut FrameReceiver<C>,
    copy: &mut ImageCopy<D>,
    offer: &ImageOffer,
) -> Result<bool, Fault> {
    loop {
        let frame = match within(env, SENDER_TIMEOUT_MS, frames.next()).await {
            Some(Ok(Some(frame))) => frame,
            Some(Ok(None)) => return Ok(false),
            Some(Err(error)) => {
                tracing::debug!(
                    "the transfer of image {} was interrupted: {error}",
                    offer.txid
                );
                return Ok(false);
            }
            None => {
                tracing::warn!(
                    "received no data for image {} in {SENDER_TIMEOUT_MS} ms",
                    offer.txid
                );
                return Ok(false);
            }
        };
        let head = &frame.head;
        match head.kind {
            FrameKind::KeepAlive => {}
            FrameKind::Data => take_data(frame, copy, offer).await?,
            FrameKind::Finish if head.offset == offer.length && copy.offset() == offer.length => {
                return Ok(true);
            }
            FrameKind::Abort => {
                let fault = hadal_proto::decode(frame.aux, frames.version()).unwrap_or_else(|_| {
                    Fault::new(FaultClass::Retry, "the sender aborted the transfer")
                });
                return Err(fault);
            }
            FrameKind::Finish | FrameKind::Flush | FrameKind::Sync => {
                return Err(Fault::new(
                    FaultClass::BadRequest,
                    format!(
                        "unexpected {:?} frame at offset {} in an image of {} bytes, of which {} have arrived",
                        head.kind,
                        head.offset,
                        offer.length,
                        copy.offset()
                    ),
                ));
            }
        }
    }
}

async fn take_data<D: Disk>(
    frame: Frame,
    copy: &mut ImageCopy<D>,
    offer: &ImageOffer,
) -> Result<(), Fault> {
    let length = u64::from(frame.head.payload_length);
    if frame.head.offset != copy.offset() || copy.offset() + length > offer.length {
        return Err(Fault::new(
            FaultClass::BadRequest,
            format!(
                "unexpected frame of {length} bytes at offset {}: received {} of {} bytes so far",
                frame.head.offset,
                copy.offset(),
                offer.length
            ),
        ));
    }
    let crc = frame
        .payload
        .iter()
        .fold(crc32c(&[]), |crc, piece| crc32c_append(crc, piece));
    if frame.aux[..] != crc.to_le_bytes() {
        return Err(Fault::new(
            FaultClass::Corrupt,
            format!(
                "image {} was corrupted in transit at byte {}",
                offer.txid, frame.head.offset
            ),
        ));
    }
    for piece in frame.payload {
        copy.write(piece)
            .await
            .map_err(|error| Fault::new(FaultClass::DiskFailed, error.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate is low for a small image with a long period, and as high as allowed for a large
    /// image or a short period.
    #[test]
    fn checkpoint_rate_scales_with_image_size_and_period() {
        const MIB: u64 = 1 << 20;
        const HOUR_MS: u64 = 3_600_000;
        let rate = |length| checkpoint_rate(length, HOUR_MS, 64 * MIB);
        assert_eq!(rate(0), 8 * MIB);
        assert_eq!(rate(54 * MIB), 8 * MIB);
        // With a one-hour period, the work is spread over 30 seconds.
        assert_eq!(rate(600 * MIB), 20 * MIB);
        assert_eq!(rate(54 << 30), 64 * MIB);
        // A limit below the minimum rate is respected, and 0 still means no limit.
        assert_eq!(checkpoint_rate(54 * MIB, HOUR_MS, MIB), MIB);
        assert_eq!(checkpoint_rate(54 * MIB, HOUR_MS, 0), 0);
        // A one-second period leaves no time to spread out the work.
        assert_eq!(checkpoint_rate(54 * MIB, 1_000, 64 * MIB), 64 * MIB);
    }

    /// Frames are small at low rates and never larger than the protocol allows.
    #[test]
    fn frames_are_small() {
        let frame = |rate| Pace::new(Tick(0), rate).frame_bytes();
        assert_eq!(frame(100), FRAME_BYTES_MIN);
        assert_eq!(frame(8 << 20), 64 << 10);
        assert_eq!(frame(64 << 20), IMAGE_FRAME_BYTES as u64);
        assert_eq!(frame(0), IMAGE_FRAME_BYTES as u64);
    }
}
