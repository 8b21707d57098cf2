//! Checks that yielding also lets tasks outside the shard's `LocalSet` run.

use crate::common::{NoNet, on_shard};
use hadal_env::Env;
use hadal_shard::udp;
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The number of times that the test task yields. After that many yields, every task that was ready
/// at the start must have run. The number is deliberately small. If `yield_now` only woke the
/// calling task, it would take many more yields for anything outside the `LocalSet` to run, and the
/// test would fail.
const YIELDS: usize = 4;

#[test]
fn yielding_lets_quinn_tasks_and_main_future_run() {
    on_shard(async |shard| {
        let env = shard.env(NoNet);
        let (sent, seen) = (Arc::new(AtomicBool::new(false)), Rc::new(Cell::new(false)));
        let (task_ran, main_ran) = (Arc::clone(&sent), Rc::clone(&seen));
        let waker = Rc::new(Cell::new(None));
        let wake_main = Rc::clone(&waker);
        let yielder = env.clone();
        let (result_tx, mut result_rx) = tokio::sync::oneshot::channel();
        env.spawn("yields", async move {
            // Spawn this the way quinn spawns a connection's driver.
            let driver = async move { sent.store(true, Ordering::Relaxed) };
            udp::runtime().spawn(Box::pin(driver));
            let main: Option<std::task::Waker> = wake_main.take();
            main.expect("the main future should be waiting").wake();
            for _ in 0..YIELDS {
                yielder.yield_now().await;
            }
            let sent = result_tx.send((task_ran.load(Ordering::Relaxed), main_ran.get()));
            assert!(sent.is_ok(), "the main future should be waiting");
        });
        let mut first = true;
        let outcome = poll_fn(|cx| {
            if !std::mem::take(&mut first) {
                seen.set(true);
            }
            waker.set(Some(cx.waker().clone()));
            std::pin::Pin::new(&mut result_rx).poll(cx)
        });
        assert_eq!(outcome.await, Ok((true, true)));
    });
}
