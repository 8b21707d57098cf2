//! Group commit: concurrent callers share a single device flush.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::task::{Poll, Waker};

/// Lets concurrent callers share a flush. Each caller waits for a flush that *starts* after its
/// call, because a flush already in progress may not include that caller's writes. The first caller
/// runs the flush. If that caller is canceled, another one takes over.
#[derive(Debug, Default)]
pub(crate) struct GroupSync {
    state: RefCell<FlushState>,
}

#[derive(Debug, Default)]
struct FlushState {
    started: u64,
    completed: u64,
    running: bool,
    wakers: Vec<Waker>,
}

struct FlushGuard<'a>(&'a GroupSync);

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        let wakers = {
            let mut state = self.0.state.borrow_mut();
            state.running = false;
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl GroupSync {
    /// Waits until a flush that started after this call has succeeded, running `flush` if no other
    /// caller does. If a flush fails, only the caller that ran it gets the error, and that caller
    /// must make the failure permanent (see [`crate::volume::Volume::check`]). The other callers
    /// then run their own flushes, which must also fail.
    pub(crate) async fn run<E, F>(&self, flush: impl Fn() -> F) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let needed = self.state.borrow().started + 1;
        loop {
            let is_leader = poll_fn(|cx| {
                let mut state = self.state.borrow_mut();
                if state.completed >= needed {
                    return Poll::Ready(false);
                }
                if !state.running {
                    state.running = true;
                    state.started += 1;
                    return Poll::Ready(true);
                }
                if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                    state.wakers.push(cx.waker().clone());
                }
                Poll::Pending
            })
            .await;
            if !is_leader {
                return Ok(());
            }
            let number = self.state.borrow().started;
            let running = FlushGuard(self);
            flush().await?;
            self.state.borrow_mut().completed = number;
            drop(running);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::cell::Cell;

    fn yield_once() -> impl Future<Output = ()> {
        let mut polled = false;
        poll_fn(move |cx| {
            if std::mem::replace(&mut polled, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    #[test]
    fn many_callers_share_two_flushes() {
        let (sync, flushes) = (GroupSync::default(), Cell::new(0));
        let all = join_all((0..50).map(|_| {
            sync.run(|| async {
                flushes.set(flushes.get() + 1);
                yield_once().await;
                Ok::<(), ()>(())
            })
        }));
        assert!(test_support::block_on(all).iter().all(Result::is_ok));
        assert!(flushes.get() <= 2, "{} flushes", flushes.get());
    }

    #[test]
    fn follower_takes_over_from_dropped_leader() {
        let (sync, flushes) = (GroupSync::default(), Cell::new(0));
        let mut leader = Box::pin(sync.run(|| async {
            std::future::pending::<()>().await;
            Ok::<(), ()>(())
        }));
        assert!((&mut leader).now_or_never().is_none());
        let mut follower = Box::pin(sync.run(|| async {
            flushes.set(flushes.get() + 1);
            Ok::<(), ()>(())
        }));
        assert!((&mut follower).now_or_never().is_none());
        drop(leader);
        assert_eq!(follower.now_or_never(), Some(Ok(())));
        assert_eq!(flushes.get(), 1);
    }
}
