//! Client calls that arrive while this NameNode takes over the active role or hands it over. They wait until that is decided.
//! Refusing them would cost clients more time, since they pause before they try again.

use super::open_call::OpenCall;
use hadal_proto::client::ClientCall;
use hadal_proto::encode;
use hadal_types::FormatVersion;
use std::cell::RefCell;
use std::collections::VecDeque;

/// Most calls that wait. Any more are answered at once, as a standby would.
const CALLS_MAX: usize = 4096;
/// Most bytes of all waiting calls, encoded: a single call can be as large as a frame.
const BYTES_MAX: usize = 64 << 20;

/// A call and its responder.
type Answerable<R> = (ClientCall, R);

/// The waiting calls in the order of their arrival.
pub(crate) struct AwaitingRole<R = Box<OpenCall>>(RefCell<Queue<R>>);

struct Queue<R> {
    calls: VecDeque<Call<R>>,
    bytes: usize,
}

pub(crate) struct Call<R> {
    pub(crate) shard: u16,
    pub(crate) call: ClientCall,
    pub(crate) responder: R,
    bytes: usize,
}

impl<R> Default for Queue<R> {
    fn default() -> Self {
        Self {
            calls: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<R> Default for AwaitingRole<R> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<R> AwaitingRole<R> {
    /// Keeps a call; gives it back when there is no room.
    #[expect(clippy::result_large_err, reason = "what comes back is what went in")]
    pub(crate) fn push(
        &self,
        shard: u16,
        call: ClientCall,
        responder: R,
    ) -> Result<(), Answerable<R>> {
        let mut queue = self.0.borrow_mut();
        let bytes = encode(&call, FormatVersion::NEWEST).len();
        if queue.calls.len() >= CALLS_MAX || queue.bytes + bytes > BYTES_MAX {
            return Err((call, responder));
        }
        queue.bytes += bytes;
        queue.calls.push_back(Call {
            shard,
            call,
            responder,
            bytes,
        });
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().calls.is_empty()
    }

    pub(crate) fn pop(&self) -> Option<Call<R>> {
        let mut queue = self.0.borrow_mut();
        let first = queue.calls.pop_front()?;
        queue.bytes -= first.bytes;
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::client::Request;
    use hadal_types::{CallId, ClientId, TxId};

    fn rename(bytes: usize) -> ClientCall {
        ClientCall {
            client: ClientId(1),
            call: CallId(1),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            request: Request::Rename {
                from: "/".into(),
                to: "x".repeat(bytes),
                overwrite: false,
                to_trash: false,
            },
            trace: None,
        }
    }

    /// Large calls cannot fill the memory, and small ones still find room after them.
    #[test]
    fn waiting_calls_are_bounded_by_bytes_too() {
        let awaiting_role = AwaitingRole::<u32>::default();
        let large = 7 << 20;
        for number in 0..9 {
            assert!(awaiting_role.push(0, rename(large), number).is_ok());
        }
        let (call, responder) = awaiting_role
            .push(0, rename(large), 9)
            .expect_err("no room");
        assert_eq!((call, responder), (rename(large), 9));
        assert!(awaiting_role.push(0, rename(10), 10).is_ok());
    }
}
