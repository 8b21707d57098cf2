//! The state that a SASL handshake leaves on a connection. It moves between shards with the socket.

use bytes::BytesMut;
use hadal_hadoop::transfer::sasl::Channel;
use std::cell::RefCell;
use tokio::sync::Mutex;

/// What a connection's handshake has established.
pub(crate) enum Security {
    /// There has been no handshake.
    Anonymous,
    /// The client has logged in, but the data travels as is.
    Authenticated,
    Protected(Box<Protected>),
}

pub(crate) struct Protected {
    pub(crate) channel: RefCell<Channel>,
    /// Sealed bytes that the socket has not accepted yet. Sealing advances the cipher, so these
    /// bytes must go out first, even if the send that produced them was canceled.
    pub(crate) unsent: Mutex<BytesMut>,
}

impl Security {
    pub(crate) fn established(channel: Option<Channel>) -> Self {
        match channel {
            Some(channel) => Self::Protected(Box::new(Protected {
                channel: RefCell::new(channel),
                unsent: Mutex::default(),
            })),
            None => Self::Authenticated,
        }
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous)
    }

    pub(crate) fn protected(&self) -> Option<&Protected> {
        match self {
            Self::Protected(protected) => Some(protected),
            _ => None,
        }
    }

    /// See [`Channel::is_wrapped`].
    pub(crate) fn is_wrapped(&self) -> bool {
        self.protected()
            .is_some_and(|it| it.channel.borrow().is_wrapped())
    }

    /// See [`Channel::pending_len`].
    pub(crate) fn pending_len(&self) -> usize {
        self.protected()
            .map_or(0, |it| it.channel.borrow().pending_len())
    }

    /// Frees the output buffer of a connection that is about to become idle.
    pub(crate) fn shrink(&self) {
        if let Some(mut unsent) = self.protected().and_then(|it| it.unsent.try_lock().ok()) {
            *unsent = BytesMut::from(&unsent[..]);
        }
    }
}
