//! Holds client calls that arrive while this NameNode is taking over or handing over the active
//! role, or is waiting for a lapsed lease. Holding the calls is faster than rejecting them, because
//! a rejected client backs off before retrying.

use super::open_call::OpenCall;
use hadal_proto::client::ClientCall;
use hadal_proto::encode;
use hadal_types::FormatVersion;
use std::cell::RefCell;
use std::collections::VecDeque;

/// The maximum total encoded size of the waiting calls. A single call can be as large as a frame.
const BYTES_MAX: usize = 64 << 20;

/// A call and its responder.
type CallWithResponder<R> = (ClientCall, R);

/// The waiting calls, in arrival order.
pub(crate) struct AwaitingRole<R = Box<OpenCall>>(RefCell<Queue<R>>);

struct Queue<R> {
    calls: VecDeque<Call<R>>,
    /// Additional calls immediately get the response that a standby would give.
    calls_max: usize,
    bytes: usize,
}

pub(crate) struct Call<R> {
    pub(crate) shard: u16,
    pub(crate) call: ClientCall,
    pub(crate) responder: R,
    bytes: usize,
}

impl<R> AwaitingRole<R> {
    pub(crate) fn new(calls_max: usize) -> Self {
        Self(RefCell::new(Queue {
            calls: VecDeque::new(),
            calls_max,
            bytes: 0,
        }))
    }

    /// Queues a call, or hands it back if the queue is full.
    #[expect(
        clippy::result_large_err,
        reason = "the error hands the arguments back to the caller"
    )]
    pub(crate) fn push(
        &self,
        shard: u16,
        call: ClientCall,
        responder: R,
    ) -> Result<(), CallWithResponder<R>> {
        let mut queue = self.0.borrow_mut();
        let bytes = encode(&call, FormatVersion::NEWEST).len();
        if queue.calls.len() >= queue.calls_max || queue.bytes + bytes > BYTES_MAX {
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

    pub(crate) fn len(&self) -> usize {
        self.0.borrow().calls.len()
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
            context: None,
            supports_encryption: true,
        }
    }

    /// Large calls cannot exhaust memory, and small calls still fit after a large one is rejected.
    #[test]
    fn queue_is_bounded_by_total_call_size() {
        let awaiting_role = AwaitingRole::<u32>::new(100);
        let large = 7 << 20;
        for number in 0..9 {
            assert!(awaiting_role.push(0, rename(large), number).is_ok());
        }
        let (call, responder) = awaiting_role
            .push(0, rename(large), 9)
            .expect_err("the queue is full");
        assert_eq!((call, responder), (rename(large), 9));
        assert!(awaiting_role.push(0, rename(10), 10).is_ok());
    }
}
