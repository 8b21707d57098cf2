//! Sends and receives the bytes of images, in the format of [`hadal_proto::image`].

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

/// Longest image accepted: far more than any namespace needs, and small enough that sums cannot overflow.
const IMAGE_BYTES_MAX: u64 = 1 << 44;
/// How often a transfer checks whether it is cancelled.
const STOP_CHECK_MS: u64 = 100;
/// Fewest bytes in a frame of a throttled transfer.
const FRAME_BYTES_MIN: u64 = ALIGN as u64;
/// Frames per second of a throttled transfer. The calls that the receiver serves wait while it handles a frame, so frames are
/// small.
const FRAMES_PER_SECOND: u64 = 128;
/// Most pieces of work per second while an image is written at a limited rate, however few bytes they produce.
const PIECES_PER_SECOND: u64 = 256;
/// A checkpoint is not urgent: writing its image takes 1/120 of the checkpoint period, and so does sending it ...
const SPREAD: u64 = 120;
/// ... but the rate is at least this, unless the configured limit is lower.
const GENTLE_BYTES_PER_SECOND: u64 = 8 << 20;
/// Reading an image back for verification may be this many times faster than sending it, since it costs less.
const READ_BACK: u64 = 8;
/// A transfer ends when its receiver takes no frame for so long. Few transfers run at the same time, so that those who only stay
/// connected would keep all others out.
pub(crate) const STALL_MS: u64 = 30_000;
/// A transfer ends when its sender sends nothing for so long. It may read the whole image before the first frame.
const SILENCE_MS: u64 = 600_000;

/// Why the sending of an image ended early.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The image cannot be read.
    Image(store_fsimage::ImageError),
    /// The receiver or the connection failed.
    Net(hadal_env::NetError),
    /// The receiver took nothing for [`STALL_MS`].
    Stalled,
    /// It was cancelled.
    Stopped,
}

/// Resolves once `stop` returns true.
pub(crate) async fn stopped<E: Env>(env: &E, stop: &dyn Fn() -> bool) {
    while !stop() {
        env.sleep_until(env.now().after_ms(STOP_CHECK_MS)).await;
    }
}

/// The value of `future`, or `None` if `stopped` resolves first; then `future` is dropped.
pub(crate) async fn unless<T>(
    stopped: &mut Pin<&mut impl Future<Output = ()>>,
    future: impl Future<Output = T>,
) -> Option<T> {
    match select(pin!(future), stopped).await {
        Either::Left((value, _)) => Some(value),
        Either::Right(_) => None,
    }
}

/// Rate in bytes per second for a checkpoint's image of `length` bytes, at most `most`. The work is spread over a small part of the
/// checkpoint period, so that it slows down neither the clients of the active NameNode nor other processes beside the standby. 0
/// means no limit.
pub(crate) fn gentle_rate(length: u64, period_ms: u64, most: u64) -> u64 {
    let spread_ms = (period_ms / SPREAD).max(1);
    let even = length.saturating_mul(1_000) / spread_ms;
    even.max(GENTLE_BYTES_PER_SECOND).min(most)
}

/// Keeps a transfer, or the writing of an image on a standby, below its rate.
pub(crate) struct Pace {
    start: Tick,
    sent: u64,
    bytes_per_second: u64,
}

impl Pace {
    /// Counts from `start` on. A rate of 0 means no limit.
    pub(crate) fn new(start: Tick, bytes_per_second: u64) -> Self {
        Self {
            start,
            sent: 0,
            bytes_per_second,
        }
    }

    /// The pace for reading back an image that is transferred at `bytes_per_second`. It has a lower bound, because the other side
    /// waits for the result only for a limited time.
    pub(crate) fn reading_back(start: Tick, bytes_per_second: u64) -> Self {
        let rate = match bytes_per_second {
            0 => 0,
            rate => rate.max(GENTLE_BYTES_PER_SECOND).saturating_mul(READ_BACK),
        };
        Self::new(start, rate)
    }

    /// Counts what was sent, and waits until more may follow.
    pub(crate) async fn wait<E: Env>(&mut self, env: &E, bytes: u64) {
        self.sent += bytes;
        if self.due() > env.now() {
            env.sleep_until(self.due()).await;
        }
    }

    /// As [`Self::wait`]; `None` when `stopped` came first.
    pub(crate) async fn after<E: Env>(
        &mut self,
        env: &E,
        bytes: u64,
        stopped: &mut Pin<&mut impl Future<Output = ()>>,
    ) -> Option<()> {
        unless(stopped, self.wait(env, bytes)).await
    }

    /// The number of bytes that a piece of work counts for even if it produces fewer.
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

    /// Bytes per frame, so that many small frames are sent per second.
    fn frame_bytes(&self) -> u64 {
        match self.bytes_per_second {
            0 => IMAGE_FRAME_BYTES as u64,
            rate => (rate / FRAMES_PER_SECOND).clamp(FRAME_BYTES_MIN, IMAGE_FRAME_BYTES as u64),
        }
    }
}

/// Sends the image from `offset` on, then `Finish`. The caller has verified the image.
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
        let wanted = usize::try_from((length - at).min(pace.frame_bytes())).expect("bounded");
        let bytes = image.read_raw(at, wanted).await.map_err(SendError::Image)?;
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

/// Sends one frame. The receiver must have room for it in time.
async fn send_frame<E: Env>(
    env: &E,
    stopped: &mut Pin<&mut impl Future<Output = ()>>,
    sending: impl Future<Output = Result<u64, NetError>>,
) -> Result<(), SendError> {
    let sent = unless(stopped, within(env, STALL_MS, sending)).await;
    let sent = sent.ok_or(SendError::Stopped)?.ok_or(SendError::Stalled)?;
    sent.map(drop).map_err(SendError::Net)
}

/// Refuses offers that cannot describe an image.
pub(crate) fn check_offer(offer: &ImageOffer) -> Result<(), Fault> {
    let length = offer.length;
    let fits = length >= 2 * ALIGN as u64
        && length.is_multiple_of(ALIGN as u64)
        && length <= IMAGE_BYTES_MAX
        && offer.txid.0 > 0;
    if fits {
        Ok(())
    } else {
        Err(Fault::new(
            FaultClass::BadRequest,
            format!(
                "an image of txid {} and {length} bytes cannot be",
                offer.txid
            ),
        ))
    }
}

/// Writes frames into `copy` until `Finish`. Returns `Ok(false)` when the stream broke off or its sender fell silent; a later one
/// can continue the copy.
///
/// # Errors
/// A fault of the sender or of the disk.
pub(crate) async fn take<E: Env, C: Conn, D: Disk>(
    env: &E,
    frames: &mut FrameReceiver<C>,
    copy: &mut ImageCopy<D>,
    offer: &ImageOffer,
) -> Result<bool, Fault> {
    loop {
        let frame = match within(env, SILENCE_MS, frames.next()).await {
            Some(Ok(Some(frame))) => frame,
            Some(Ok(None)) => return Ok(false),
            Some(Err(error)) => {
                tracing::debug!("image {} broke off: {error}", offer.txid);
                return Ok(false);
            }
            None => {
                tracing::warn!("nothing of image {} came for {SILENCE_MS} ms", offer.txid);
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
                let fault = hadal_proto::decode(frame.aux, frames.version())
                    .unwrap_or_else(|_| Fault::new(FaultClass::Retry, "the sender gave up"));
                return Err(fault);
            }
            FrameKind::Finish | FrameKind::Flush | FrameKind::Sync => {
                return Err(Fault::new(
                    FaultClass::BadRequest,
                    format!(
                        "{:?} at {} does not end an image of {} bytes of which {} arrived",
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
                "{length} bytes at {} do not follow {} of {}",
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
                "image {} arrived damaged at byte {}",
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

    /// Slow for a small image in a long period, as fast as allowed for a large image or a short period.
    #[test]
    fn a_checkpoint_goes_as_fast_as_it_must() {
        const MIB: u64 = 1 << 20;
        const HOUR_MS: u64 = 3_600_000;
        let rate = |length| gentle_rate(length, HOUR_MS, 64 * MIB);
        assert_eq!(rate(0), 8 * MIB);
        assert_eq!(rate(54 * MIB), 8 * MIB);
        // Half a minute of an hour.
        assert_eq!(rate(600 * MIB), 20 * MIB);
        assert_eq!(rate(54 << 30), 64 * MIB);
        // A lower limit holds, and 0 stays "no limit".
        assert_eq!(gentle_rate(54 * MIB, HOUR_MS, MIB), MIB);
        assert_eq!(gentle_rate(54 * MIB, HOUR_MS, 0), 0);
        // With a period of one second there is no time to spread the work.
        assert_eq!(gentle_rate(54 * MIB, 1_000, 64 * MIB), 64 * MIB);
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
