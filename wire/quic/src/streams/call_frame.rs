//! Reads the request and response frames written by [`hadal_proto::frame::put_call_frame`].

use crate::streams::reader::Reader;
use bytes::Bytes;
use hadal_env::{NetError, RecvStream};
use hadal_proto::DecodeError;
use hadal_proto::frame::CallHead;

const CALL_HEAD_LEN: usize = size_of::<CallHead>();

/// An error from reading a call frame.
pub(crate) enum FrameError {
    Net(NetError),
    Malformed(DecodeError),
}

/// Reads the next call frame, which may be at most `cap` bytes, and returns its ID and body.
/// Returns `None` at the end of the stream. This function is cancel safe.
pub(crate) async fn read_call_frame<R: RecvStream>(
    reader: &mut Reader<R>,
    cap: usize,
) -> Result<Option<(u64, Bytes)>, FrameError> {
    if !reader.fill(CALL_HEAD_LEN).await.map_err(FrameError::Net)? {
        if reader.buffered() == 0 {
            return Ok(None);
        }
        return Err(FrameError::Malformed(DecodeError::Truncated {
            what: "call frame",
        }));
    }
    let head: CallHead = zerocopy::transmute!(reader.peek::<CALL_HEAD_LEN>());
    let length = head.length.get() as usize;
    if length > cap {
        return Err(FrameError::Malformed(DecodeError::TooLong {
            what: "call frame",
            length,
            cap,
        }));
    }
    if length < CALL_HEAD_LEN - 4 {
        return Err(FrameError::Malformed(DecodeError::Invalid {
            what: "call frame length",
        }));
    }
    if !reader.fill(4 + length).await.map_err(FrameError::Net)? {
        return Err(FrameError::Malformed(DecodeError::Truncated {
            what: "call frame",
        }));
    }
    reader.skip(CALL_HEAD_LEN);
    Ok(Some((
        head.id.get(),
        reader.take(length + 4 - CALL_HEAD_LEN),
    )))
}
