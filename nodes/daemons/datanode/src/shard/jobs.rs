//! Gives the first thread access to the state of the other shards. State never leaves its thread.
//! Instead, a closure is sent to the thread that owns the state. Messages in the other direction go
//! through the `notice` module.

use async_channel::{Receiver, Sender};
use std::future::Future;
use std::rc::Rc;

type Job<T> = Box<dyn FnOnce(&Rc<T>) + Send>;

/// Sends jobs to the thread that owns a `T`.
pub(crate) struct JobSender<T>(Sender<Job<T>>);

/// Receives jobs on the thread that owns a `T`.
pub(crate) struct JobReceiver<T>(Receiver<Job<T>>);

/// Creates a job queue. Sending never blocks, because jobs must arrive in the order of the events
/// that caused them. The queue length is bounded by the number of commands and report requests that
/// NameNodes send at once.
pub(crate) fn jobs<T>() -> (JobSender<T>, JobReceiver<T>) {
    let (sender, receiver) = async_channel::unbounded();
    (JobSender(sender), JobReceiver(receiver))
}

impl<T: 'static> JobSender<T> {
    /// Runs a job on the owning thread, after all previously sent jobs.
    pub(crate) fn send(&self, job: impl FnOnce(&Rc<T>) + Send + 'static) {
        // This cannot fail, because shards live as long as the process.
        drop(self.0.try_send(Box::new(job)));
    }

    /// Like [`Self::send`], but resolves to the job's result. The job is sent immediately, not when
    /// the future is first polled.
    pub(crate) fn query<R, J>(&self, job: J) -> impl Future<Output = R> + use<T, R, J>
    where
        R: Send + 'static,
        J: FnOnce(&Rc<T>) -> R + Send + 'static,
    {
        let (reply, response) = async_channel::bounded(1);
        self.send(move |remote_state| drop(reply.try_send(job(remote_state))));
        async move {
            match response.recv().await {
                Ok(response) => response,
                // The process is exiting.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

impl<T> JobReceiver<T> {
    /// Runs jobs as they arrive, for the life of the process.
    pub(crate) async fn run(self, state: Rc<T>) {
        while let Ok(job) = self.0.recv().await {
            job(&state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::RefCell;

    #[test]
    fn jobs_run_in_send_order() {
        let (sender, receiver) = jobs::<RefCell<Vec<u32>>>();
        let list = Rc::new(RefCell::new(Vec::new()));
        sender.send(|list| list.borrow_mut().push(1));
        let length = sender.query(|list| list.borrow().len());
        sender.send(|list| list.borrow_mut().push(2));
        assert!(receiver.run(Rc::clone(&list)).now_or_never().is_none());
        assert_eq!(length.now_or_never(), Some(1));
        assert_eq!(*list.borrow(), [1, 2]);
    }
}
