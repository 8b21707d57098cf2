//! Submits io_uring operations immediately, even while the shard is busy.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// The size of the submission ring. tokio-uring submits only when the thread parks or the ring is
/// full, so a task that is always ready could keep operations from ever reaching the kernel. To
/// prevent this, the ring is tiny, and each operation is followed by as many NOPs as the ring has
/// entries. The last NOP finds the ring full and forces a submit.
pub(crate) const SUBMISSION_ENTRIES: u32 = 4;

/// The size of the completion ring. NOPs complete immediately and stay in the ring until the thread
/// reaps them. The ring is large to avoid overflow, which the kernel handles correctly but slowly.
pub(crate) const COMPLETION_ENTRIES: u32 = 4096;

/// Runs one operation, and submits it to the kernel right after its first poll.
pub(crate) async fn submitted<F: Future>(operation: F) -> F::Output {
    let mut operation = pin!(operation);
    let mut flushed = false;
    std::future::poll_fn(|cx| {
        let poll = operation.as_mut().poll(cx);
        if poll.is_pending() && !flushed {
            flushed = true;
            flush();
        }
        poll
    })
    .await
}

/// Forces the submission of everything queued so far.
fn flush() {
    for _ in 0..SUBMISSION_ENTRIES {
        let mut nop = pin!(tokio_uring::no_op());
        let nop: Pin<&mut _> = nop.as_mut();
        // The first poll queues the NOP. Its result is not needed, so the future is dropped.
        match nop.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(_) | Poll::Pending => {}
        }
    }
}
