//! The threads that requests run on.

use crate::error::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::{future, io, thread};
use tokio::runtime::{Builder, Handle};

const THREAD_NAME: &str = "http client";

/// Returns the runtime that all clients share. If it cannot start, the next call tries again.
pub(crate) fn runtime() -> Result<Handle, Error> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    let mut slot = RUNTIME.lock();
    let handle = slot
        .take()
        .map_or_else(start, Ok)
        .map_err(Error::connection)?;
    Ok(slot.insert(handle).clone())
}

fn start() -> io::Result<Handle> {
    let (tx, rx) = std::sync::mpsc::channel();
    // The thread builds the runtime, because dropping one in an async caller would panic.
    thread::Builder::new()
        .name(THREAD_NAME.into())
        .spawn(move || {
            match Builder::new_current_thread()
                .thread_name(THREAD_NAME)
                .enable_all()
                .build()
            {
                Ok(runtime) => {
                    let _ = tx.send(Ok(runtime.handle().clone()));
                    runtime.block_on(future::pending::<()>());
                }
                Err(error) => drop(tx.send(Err(error))),
            }
        })?;
    rx.recv().map_err(io::Error::other)?
}

/// Runs blocking calls one at a time. They cannot be cancelled, so a hung KDC or name server would
/// otherwise cost a thread for every request that times out.
#[derive(Default)]
pub(crate) struct BlockingLane(Arc<tokio::sync::Mutex<()>>);

impl BlockingLane {
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let guard = Arc::clone(&self.0).lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            work()
        });
        task.await.map_err(Error::connection)?
    }
}
