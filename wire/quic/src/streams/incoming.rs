//! Accepts streams opened by a peer. The prelude and the peer's role are checked before anything
//! else is read.

use crate::streams::answers::CallStream;
use crate::streams::append::{AppendReceiver, StreamError, read_prefixed};
use crate::streams::code;
use crate::streams::read::ReadResponder;
use crate::streams::reader::Reader;
use crate::streams::refusals::RejectionLog;
use bytes::Bytes;
use hadal_env::{Conn, NetError, RecvStream, SendStream};
use hadal_proto::codec::Wire;
use hadal_proto::frame::{Prelude, STREAM_HEADER_CAP, StreamKind};
use hadal_proto::{FaultClass, ProtocolId};
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of streams that this process has rejected, for metrics.
static REFUSED: AtomicU64 = AtomicU64::new(0);

/// Returns the number of streams that [`accept`] has rejected in this process, either as malformed
/// or as forbidden for the caller's role.
#[must_use]
pub fn refused_streams() -> u64 {
    REFUSED.load(Ordering::Relaxed)
}

/// A stream opened by a peer.
pub enum Incoming<C: Conn> {
    /// A call stream.
    Call(ProtocolId, CallStream<C>),
    /// An append stream.
    Append(ProtocolId, AppendReceiver<C>),
    /// A read stream, whose response is a sequence of frames.
    Read(ProtocolId, ReadResponder<C>),
}

impl<C: Conn> Incoming<C> {
    /// The protocol that the stream was opened for.
    #[must_use]
    pub fn protocol(&self) -> ProtocolId {
        match self {
            Self::Call(protocol, _) | Self::Append(protocol, _) | Self::Read(protocol, _) => {
                *protocol
            }
        }
    }

    /// Resets the stream with the code for `class`. Use this for protocols that the node does not
    /// serve.
    pub fn refuse(self, class: FaultClass) {
        let (mut send, mut reader) = match self {
            Self::Call(_, stream) => (stream.send, stream.reader),
            Self::Append(_, stream) => (stream.send, stream.reader),
            Self::Read(_, stream) => (stream.send, stream.reader),
        };
        refuse(&mut send, &mut reader, class);
    }
}

/// Accepts the next stream that has a valid prelude and a protocol that the peer's role may use
/// ([`ProtocolId::allows`]). Other streams are reset with the code for [`FaultClass::BadRequest`]
/// or [`FaultClass::Forbidden`] and counted in [`refused_streams`]. The connection stays open.
///
/// This function is not cancel safe: dropping the future may reset a stream whose first bytes were
/// being read. Run it in a dedicated task.
///
/// While this function waits for one stream's header, it accepts no other streams. If users may
/// send on many streams at once, use [`admit`] instead.
///
/// # Errors
/// Fails only if the connection has ended.
pub async fn accept<C: Conn>(conn: &C) -> Result<Incoming<C>, NetError> {
    loop {
        if let Some(incoming) = admit(conn, conn.accept().await?).await {
            return Ok(incoming);
        }
    }
}

/// Runs the checks from [`accept`] on one stream returned by [`Conn::accept`]. Returns `None` if
/// the stream was rejected.
///
/// Run this in a separate task for each stream, to avoid a deadlock. If later streams have filled
/// the connection's window, this stream's header cannot arrive until those streams are read.
pub async fn admit<C: Conn>(conn: &C, (mut send, recv): (C::Send, C::Recv)) -> Option<Incoming<C>> {
    let mut reader = Reader::new(recv);
    let refusals = RejectionLog::of(conn);
    let (prelude, header) = match read_opening(conn, &mut reader).await {
        Ok(opening) => opening,
        // A caller that asks several nodes cancels its other calls once it has an answer.
        Err(OpeningError::Canceled(error)) => {
            tracing::debug!(peer = %conn.peer(), "a stream was canceled before it began: {error}");
            return None;
        }
        Err(OpeningError::Refused { class, reason }) => {
            refusals.log_stream(&reason);
            refuse(&mut send, &mut reader, class);
            return None;
        }
    };
    let Prelude { kind, protocol } = prelude;
    let version = conn.version();
    Some(match kind {
        StreamKind::Call => Incoming::Call(
            protocol,
            CallStream {
                version,
                refusals,
                protocol,
                send,
                reader,
            },
        ),
        StreamKind::Append => Incoming::Append(
            protocol,
            AppendReceiver {
                version,
                refusals,
                header,
                send,
                reader,
            },
        ),
        StreamKind::Read => Incoming::Read(
            protocol,
            ReadResponder {
                version,
                refusals,
                header,
                send,
                reader,
            },
        ),
    })
}

enum OpeningError {
    Canceled(NetError),
    Refused { class: FaultClass, reason: String },
}

impl From<StreamError> for OpeningError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Net(error) => Self::Canceled(error),
            malformed => Self::Refused {
                class: FaultClass::BadRequest,
                reason: malformed.to_string(),
            },
        }
    }
}

async fn read_opening<C: Conn>(
    conn: &C,
    reader: &mut Reader<C::Recv>,
) -> Result<(Prelude, Bytes), OpeningError> {
    match reader.fill(Prelude::MIN_LEN).await {
        Ok(true) => {}
        Ok(false) => {
            return Err(OpeningError::Refused {
                class: FaultClass::BadRequest,
                reason: "the stream ended in the middle of its prelude".into(),
            });
        }
        Err(error) => return Err(StreamError::from(error).into()),
    }
    let prelude: Prelude = hadal_proto::decode(reader.take(Prelude::MIN_LEN), conn.version())
        .map_err(StreamError::Malformed)?;
    let role = conn.peer().role;
    if !prelude.protocol.allows(role) {
        return Err(OpeningError::Refused {
            class: FaultClass::Forbidden,
            reason: format!("role {role} may not use protocol {:?}", prelude.protocol),
        });
    }
    if prelude.kind == StreamKind::Call {
        return Ok((prelude, Bytes::new()));
    }
    match read_prefixed(reader, "stream header", STREAM_HEADER_CAP).await {
        Ok(Some(header)) => Ok((prelude, header)),
        Ok(None) => Err(OpeningError::Refused {
            class: FaultClass::BadRequest,
            reason: "the stream ended before its header".into(),
        }),
        Err(error) => Err(error.into()),
    }
}

fn refuse<S: SendStream, R: RecvStream>(send: &mut S, reader: &mut Reader<R>, class: FaultClass) {
    REFUSED.fetch_add(1, Ordering::Relaxed);
    send.reset(code::of(class));
    reader.stop(code::of(class));
}
