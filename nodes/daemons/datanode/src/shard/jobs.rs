//! How the first thread uses the state of the other shards. State never leaves its thread: a closure is sent to the thread that has it.
//! Shards answer with a `notice`.

use async_channel::{Receiver, Sender};
use std::future::Future;
use std::rc::Rc;

type Job<T> = Box<dyn FnOnce(&Rc<T>) + Send>;

/// Sends jobs to the thread that has a `T`.
pub(crate) struct JobSender<T>(Sender<Job<T>>);

/// The jobs for a `T`.
pub(crate) struct JobReceiver<T>(Receiver<Job<T>>);

/// A queue of jobs. Sending never waits, because jobs must arrive in the order in which things happened. What waits there is bounded by
/// the commands and reports that NameNodes ask for at once.
pub(crate) fn jobs<T>() -> (JobSender<T>, JobReceiver<T>) {
    let (sender, receiver) = async_channel::unbounded();
    (JobSender(sender), JobReceiver(receiver))
}

impl<T: 'static> JobSender<T> {
    /// Runs a job there, after all that were sent before.
    pub(crate) fn send(&self, job: impl FnOnce(&Rc<T>) + Send + 'static) {
        // This cannot fail while the process lives: a shard ends only with it.
        drop(self.0.try_send(Box::new(job)));
    }

    /// Like [`Self::send`], and resolves to what the job returns. The job is sent at once, not when the future is first polled.
    pub(crate) fn ask<R, J>(&self, job: J) -> impl Future<Output = R> + use<T, R, J>
    where
        R: Send + 'static,
        J: FnOnce(&Rc<T>) -> R + Send + 'static,
    {
        let (reply, answer) = async_channel::bounded(1);
        self.send(move |there| drop(reply.try_send(job(there))));
        async move {
            match answer.recv().await {
                Ok(answer) => answer,
                // The process is ending.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

impl<T> JobReceiver<T> {
    /// Runs jobs as they arrive, for ever.
    pub(crate) async fn run(self, here: Rc<T>) {
        while let Ok(job) = self.0.recv().await {
            job(&here);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::RefCell;

    #[test]
    fn jobs_run_in_the_order_in_which_they_were_sent() {
        let (sender, receiver) = jobs::<RefCell<Vec<u32>>>();
        let list = Rc::new(RefCell::new(Vec::new()));
        sender.send(|list| list.borrow_mut().push(1));
        let length = sender.ask(|list| list.borrow().len());
        sender.send(|list| list.borrow_mut().push(2));
        assert!(receiver.run(Rc::clone(&list)).now_or_never().is_none());
        assert_eq!(length.now_or_never(), Some(1));
        assert_eq!(*list.borrow(), [1, 2]);
    }
}
