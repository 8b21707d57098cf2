//! Read streams: a single request, followed by a reply and a sequence of frames.

use crate::streams::append::{
    AppendSender, FrameReceiver, StreamError, malformed, open, read_prefixed,
};
use crate::streams::calls::CallError;
use crate::streams::reader::Reader;
use crate::streams::refusals::RejectionLog;
use bytes::Bytes;
use hadal_env::{Conn, NetError, NetErrorKind, SendStream};
use hadal_proto::codec::{Output, Wire};
use hadal_proto::frame::{Answer, STREAM_HEADER_CAP, StreamKind, put_outcome};
use hadal_proto::{DecodeError, Fault, FaultClass, ProtocolId};
use hadal_types::FormatVersion;

/// Sends the request and waits for the reply. The returned receiver yields the frames that follow.
/// Dropping it tells the peer to stop.
///
/// # Errors
/// Returns [`CallError::Fault`] if the peer rejected the request. Returns [`CallError::Net`] for
/// network errors, or if the header exceeds [`STREAM_HEADER_CAP`].
pub async fn open_read<C: Conn, H: Wire, R: Wire>(
    conn: &C,
    protocol: ProtocolId,
    header: &H,
) -> Result<(R, FrameReceiver<C>), CallError> {
    let (mut send, recv) = open(conn, StreamKind::Read, protocol, header).await?;
    send.finish();
    let mut reader = Reader::new(recv);
    let bytes = match read_prefixed(&mut reader, "reply", STREAM_HEADER_CAP).await {
        Ok(Some(bytes)) => bytes,
        Ok(None) => {
            return Err(CallError::Net(NetError::new(
                NetErrorKind::Closed,
                "the peer ended the stream without a reply",
            )));
        }
        Err(StreamError::Net(error)) => return Err(CallError::ended(error)),
        Err(StreamError::Malformed(error)) => return Err(CallError::BadResponse(error)),
        Err(error) => return Err(CallError::Net(malformed("reply", &error))),
    };
    let version = conn.version();
    match hadal_proto::decode::<Answer<R>>(bytes, version) {
        Ok(Answer(Ok(reply))) => Ok((reply, FrameReceiver::new(reader, version))),
        Ok(Answer(Err(fault))) => Err(CallError::Fault(fault)),
        Err(error) => Err(CallError::BadResponse(error)),
    }
}

/// A read stream opened by a peer.
pub struct ReadResponder<C: Conn> {
    pub(crate) version: FormatVersion,
    pub(crate) refusals: RejectionLog,
    pub(crate) header: Bytes,
    pub(crate) send: C::Send,
    pub(crate) reader: Reader<C::Recv>,
}

impl<C: Conn> ReadResponder<C> {
    /// The negotiated format version.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// Decodes the header as `H`, the protocol's header type.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the header is malformed.
    pub fn header<H: Wire>(&self) -> Result<H, DecodeError> {
        hadal_proto::decode(self.header.clone(), self.version)
    }

    /// Accepts the read by sending the reply, and returns a sender for the frames. If the reader
    /// stops the stream early, the next write fails with [`NetErrorKind::Reset`].
    ///
    /// # Errors
    /// Fails if the stream fails.
    ///
    /// # Panics
    /// Panics if the reply exceeds [`STREAM_HEADER_CAP`] or cannot be encoded in this version.
    pub async fn accept<R: Wire>(mut self, reply: &R) -> Result<AppendSender<C>, NetError> {
        let reply = prefixed_outcome(Ok(reply), self.version);
        self.send.write_chunk(reply).await?;
        Ok(AppendSender::new(self.send, self.version))
    }

    /// Rejects the read with a fault.
    pub async fn refuse(mut self, fault: Fault) {
        self.refusals.log(&fault);
        let reply = prefixed_outcome::<bool>(Err(&fault), self.version);
        if let Err(error) = self.send.write_chunk(reply).await {
            tracing::debug!(%error, "failed to send the rejection");
            return;
        }
        self.send.finish();
    }

    /// Rejects the read by resetting the stream, without waiting.
    pub fn reset(mut self, class: FaultClass) {
        let code = crate::streams::code::of(class);
        self.reader.stop(code);
        self.send.reset(code);
    }
}

fn prefixed_outcome<R: Wire>(outcome: Result<&R, &Fault>, version: FormatVersion) -> Bytes {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(&[0; 4]);
    let mut out = Output::new(&mut bytes, version);
    put_outcome(&mut out, outcome);
    if let Err(unsupported) = out.check() {
        panic!("{unsupported}");
    }
    let length = bytes.len() - 4;
    assert!(
        length <= STREAM_HEADER_CAP,
        "a reply is limited to {STREAM_HEADER_CAP} bytes, but has {length}"
    );
    bytes[..4].copy_from_slice(&(length as u32).to_le_bytes());
    Bytes::from(bytes)
}
