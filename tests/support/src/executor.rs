//! Runs one future on the calling thread, without a runtime.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a future to completion. Panics if the future is pending and nothing will wake it.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let flag = Arc::new(WakeFlag::default());
    let waker = Waker::from(flag.clone());
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        let is_woken = flag.0.swap(false, Ordering::Relaxed);
        assert!(is_woken, "deadlock: nothing will wake this future");
    }
}

/// Polls a future up to `polls` times, then drops it.
pub fn poll_and_drop<T>(future: impl Future<Output = T>, polls: usize) -> Option<T> {
    let (mut future, mut cx) = (pin!(future), Context::from_waker(Waker::noop()));
    (0..polls).find_map(|_| match future.as_mut().poll(&mut cx) {
        Poll::Ready(value) => Some(value),
        Poll::Pending => None,
    })
}
