//! Lends views of the namespace to other threads, which translate them into HDFS images.

use super::ImageContents;
use super::memory::MemoryWatch;
use crate::node::Node;
use async_channel::{Receiver, Sender};
use hadal_env::{Env, within};
use hadal_namesystem::View;
use hadal_proto::{Fault, FaultClass};
use std::convert::Infallible;
use std::rc::Rc;

/// How long a view waits for its last edits to be committed.
const COMMIT_TIMEOUT_MS: u64 = 10_000;
/// How often to check on a loan.
const CHECK_MS: u64 = 100;

type Reply = Sender<Result<(ImageContents, Loan), Fault>>;

/// Borrows views from a NameNode in this process, one at a time.
#[derive(Clone)]
pub struct ViewBorrower(Sender<Reply>);

/// The NameNode's end of a [`ViewBorrower`].
pub struct ViewRequests(Receiver<Reply>);

/// The permission to hold a view. Drop it along with the view.
pub struct Loan(Receiver<Infallible>);

impl Loan {
    /// Returns whether the view must be dropped, because the NameNode is running out of memory.
    pub fn is_revoked(&self) -> bool {
        self.0.is_closed()
    }
}

impl ViewBorrower {
    /// Returns both ends. The second belongs in [`crate::Threads::views`].
    pub fn channel() -> (Self, ViewRequests) {
        let (tx, rx) = async_channel::bounded(1);
        (Self(tx), ViewRequests(rx))
    }

    /// Returns the committed namespace. Blocks until the previous loan has ended.
    ///
    /// # Errors
    /// Fails if the NameNode is starting or stopping, or cannot commit its edits.
    pub fn view(&self) -> Result<(ImageContents, Loan), Fault> {
        let (tx, rx) = async_channel::bounded(1);
        drop(self.0.send_blocking(tx));
        let stopping = |_| Fault::new(FaultClass::Retry, "the NameNode is stopping");
        rx.recv_blocking().map_err(stopping)?
    }
}

/// Serves requests until all borrowers are gone.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>, ViewRequests(requests): ViewRequests) {
    while let Ok(reply) = requests.recv().await {
        let view = match committed_view(&node).await {
            Ok(view) => view,
            Err(fault) => {
                drop(reply.try_send(Err(fault)));
                continue;
            }
        };
        let memory = MemoryWatch::start(&node, view.image_bytes());
        let namespace = node.config.namesystem.info.clone();
        // Dropping either end closes this channel, which ends the loan.
        let (tx, rx) = async_channel::bounded(1);
        drop(reply.try_send(Ok((ImageContents { namespace, view }, Loan(rx)))));
        while !tx.is_closed() && !memory.is_exhausted() {
            node.env
                .sleep_until(node.env.now().after_ms(CHECK_MS))
                .await;
        }
    }
}

async fn committed_view<E: Env>(node: &Node<E>) -> Result<View, Fault> {
    let view = match node.namesystem.borrow().as_ref() {
        Some(namesystem) if namesystem.has_caught_up() => namesystem.view(),
        _ => return Err(node.starting()),
    };
    let committed = node.until_committed(view.txid(), node.edit_log.losses());
    let timed_out = || {
        Fault::new(
            FaultClass::Retry,
            "the journal is not committing edits; check the JournalNodes",
        )
    };
    within(&node.env, COMMIT_TIMEOUT_MS, committed)
        .await
        .ok_or_else(timed_out)??;
    Ok(view)
}
