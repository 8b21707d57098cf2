//! Protects the bytes that follow the handshake.

use super::error::SaslError;
use crate::transfer::{PACKET_LEN_MAX, TransferError};
use bytes::{Buf, BufMut, BytesMut};
use hadal_auth::sasl::{AesCtr, Layer};

const LENGTH_BYTES: usize = 4;
/// Clients ignore the negotiated buffer size and wrap each packet whole, with its header.
const WRAPPED_LEN_MAX: usize = PACKET_LEN_MAX + (4 << 10);

/// Both directions of a protected connection.
pub struct Channel(Kind);

enum Kind {
    Wrapped {
        layer: Box<Layer>,
        /// The start of a message whose end has not arrived.
        partial: BytesMut,
    },
    Aes {
        incoming: Box<AesCtr>,
        outgoing: Box<AesCtr>,
    },
}

impl Channel {
    /// Creates a channel of length-prefixed SASL messages.
    #[must_use]
    pub fn wrapped(layer: Layer) -> Self {
        Self(Kind::Wrapped {
            layer: Box::new(layer),
            partial: BytesMut::new(),
        })
    }

    /// Creates a channel of two AES-CTR streams, which hide the data but do not authenticate it.
    #[must_use]
    pub fn aes(incoming: AesCtr, outgoing: AesCtr) -> Self {
        Self(Kind::Aes {
            incoming: Box::new(incoming),
            outgoing: Box::new(outgoing),
        })
    }

    /// Returns whether each call to [`Self::seal`] produces a separate message.
    #[must_use]
    pub fn is_wrapped(&self) -> bool {
        matches!(self.0, Kind::Wrapped { .. })
    }

    /// Consumes `plain` and appends its protected form to `out`. Pass only whole packets and
    /// responses: the Go client loses data if one of its reads spans two wrapped messages.
    ///
    /// # Errors
    /// Fails if the SASL layer does.
    pub fn seal(&mut self, plain: &mut dyn Buf, out: &mut BytesMut) -> Result<(), SaslError> {
        let (start, length) = (out.len(), plain.remaining());
        match &mut self.0 {
            Kind::Wrapped { .. } if length == 0 => {}
            Kind::Wrapped { layer, .. } => {
                out.put_u32(0);
                layer
                    .wrap(&plain.copy_to_bytes(length), out)
                    .inspect_err(|_| out.truncate(start))?;
                let (prefix, message) = out[start..].split_at_mut(LENGTH_BYTES);
                prefix.copy_from_slice(&(message.len() as u32).to_be_bytes());
            }
            Kind::Aes { outgoing, .. } => {
                out.resize(start + length, 0);
                while plain.has_remaining() {
                    let (at, count) = (out.len() - plain.remaining(), plain.chunk().len());
                    outgoing.apply_to(plain.chunk(), &mut out[at..at + count]);
                    plain.advance(count);
                }
            }
        }
        Ok(())
    }

    /// Replaces `buffer[start..]`, which has just been received, with the plaintext that is now
    /// available. That may be nothing.
    ///
    /// # Errors
    /// Fails if a message is too long or has been tampered with.
    pub fn open(&mut self, buffer: &mut BytesMut, start: usize) -> Result<(), SaslError> {
        match &mut self.0 {
            Kind::Aes { incoming, .. } => incoming.apply(&mut buffer[start..]),
            Kind::Wrapped { layer, partial } => {
                partial.extend_from_slice(&buffer[start..]);
                buffer.truncate(start);
                let received = partial.len();
                while let Some(length) = message_len(partial).filter(|it| *it <= partial.len()) {
                    layer
                        .unwrap(&partial[LENGTH_BYTES..length], buffer)
                        .inspect_err(|_| buffer.truncate(start))?;
                    partial.advance(length);
                }
                if partial.len() < received {
                    // Free the allocation, which may have held a very large message.
                    *partial = BytesMut::from(&partial[..]);
                }
            }
        }
        self.check_pending(WRAPPED_LEN_MAX)
    }

    /// Returns the full length of a partially received message, or 0 if there is none.
    #[must_use]
    pub fn pending_len(&self) -> usize {
        match &self.0 {
            Kind::Wrapped { partial, .. } => message_len(partial).unwrap_or(partial.len()),
            Kind::Aes { .. } => 0,
        }
    }

    /// Limits the memory that a partial message can take.
    ///
    /// # Errors
    /// Fails if [`Self::pending_len`] exceeds `max`.
    pub fn check_pending(&self, max: usize) -> Result<(), SaslError> {
        match self.pending_len() {
            length if length > max => Err(SaslError::Format(TransferError::Length {
                item: "wrapped message",
                length: length as u64,
                min: 0,
                max: max as u64,
            })),
            _ => Ok(()),
        }
    }
}

/// Returns the length of the first message, including its prefix.
fn message_len(bytes: &[u8]) -> Option<usize> {
    Some(LENGTH_BYTES.saturating_add(u32::from_be_bytes(*bytes.first_chunk()?) as usize))
}
