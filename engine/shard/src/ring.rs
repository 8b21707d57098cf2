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

/// The maximum number of kernel threads that run a shard's blocking file operations, such as syncs.
const WORKERS_MAX: u32 = 512;

/// Lets this thread's file operations use up to [`WORKERS_MAX`] kernel threads. The kernel's
/// default is [`SUBMISSION_ENTRIES`]. With that default, a few operations stuck on one disk would
/// block I/O on all other disks. Threads are started only when all the existing ones are blocked.
pub(crate) fn raise_worker_limit() -> std::io::Result<()> {
    // The limit belongs to the thread, so any ring can set it. Use a temporary ring, because
    // tokio-uring does not expose its own.
    let ring = tokio_uring::uring_builder().build(1)?;
    let submitter = ring.submitter();
    submitter.register_iowq_max_workers(&mut [WORKERS_MAX, 0])
}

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
