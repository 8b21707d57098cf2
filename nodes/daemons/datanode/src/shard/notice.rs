//! What the shards tell the [`BlockPoolService`](crate::block_pool_service), which lives on the first thread.

use async_channel::{Receiver, Sender};
use hadal_env::Env;
use hadal_proto::datanode::{ChangeKind, Request, Response};
use hadal_proto::transfer::DatanodeInfo;
use hadal_proto::{Fault, FaultClass, admin};
use hadal_types::{Block, DatanodeUuid, StorageUuid};

/// Notices that may wait before senders have to wait.
const WAITING_MAX: usize = 4_096;
/// How often a sender checks whether there is room again.
const PAUSE_MS: u64 = 1;

/// What a shard tells the service of its nameservice.
pub(crate) enum Notice {
    /// A replica changed. `delete_hint` names the DataNode whose replica should be deleted in exchange, after a move by the balancer;
    /// otherwise it is zero.
    Changed {
        storage: StorageUuid,
        block: Block,
        kind: ChangeKind,
        delete_hint: DatanodeUuid,
    },
    /// A replica is corrupt.
    Corrupt { storage: StorageUuid, block: Block },
    /// A copy that a NameNode ordered failed. The target is to blame, unless it is zero.
    CopyFailed { block: Block, target: DatanodeUuid },
    /// An operation failed in a way that may come from a broken volume.
    VolumesSuspected,
    /// A request for the NameNode that is active now. The answer is an error if there is none, or if it refuses.
    ForActive {
        request: Box<Request>,
        answer: Sender<Result<Response, Fault>>,
    },
    /// Somebody asks about this DataNode.
    Describe {
        answer: Sender<Result<DatanodeInfo, Fault>>,
    },
    /// An operator's request that came through the Hadoop front end.
    Operate {
        request: Box<admin::Request>,
        answer: Sender<Result<admin::Response, Fault>>,
    },
}

/// An admin request, and the channel for its response.
pub(crate) type AdminCall = (Box<admin::Request>, Sender<Result<admin::Response, Fault>>);

/// Sends notices. Clones share the queue.
#[derive(Clone)]
pub(crate) struct NoticeSender(Sender<Notice>);

/// Receives notices. Clones share the queue.
#[derive(Clone)]
pub(crate) struct NoticeReceiver(Receiver<Notice>);

/// A queue of notices. Sending never waits, because they must arrive in the order in which things happened. The queue is bounded by
/// [`NoticeSender::wait_for_room`].
pub(crate) fn notices() -> (NoticeSender, NoticeReceiver) {
    let (sender, receiver) = async_channel::unbounded();
    (NoticeSender(sender), NoticeReceiver(receiver))
}

impl NoticeSender {
    /// Sends a notice. It arrives after all that were sent before.
    pub(crate) fn send(&self, notice: Notice) {
        // This cannot fail while the process lives: a shard ends only with it.
        drop(self.0.try_send(notice));
    }

    /// Calls the NameNode that is active now. The caller limits the wait.
    pub(crate) async fn call_active(&self, request: Request) -> Result<Response, Fault> {
        let (tx, rx) = async_channel::bounded(1);
        self.send(Notice::ForActive {
            request: Box::new(request),
            answer: tx,
        });
        let answer = rx.recv().await;
        answer.unwrap_or_else(|_| Err(Fault::new(FaultClass::Retry, "the DataNode is stopping")))
    }

    /// Waits while too many notices are queued. Tasks that send often call it after each one, so the queue exceeds its limit by at
    /// most one for each task.
    pub(crate) async fn wait_for_room<E: Env>(&self, env: &E) {
        while self.0.len() >= WAITING_MAX {
            env.sleep_until(env.now().after_ms(PAUSE_MS)).await;
        }
    }
}

impl NoticeReceiver {
    /// The next notice. `None` when the process ends.
    pub(crate) async fn next(&self) -> Option<Notice> {
        self.0.recv().await.ok()
    }

    /// The next notice, if there is one already.
    pub(crate) fn try_next(&self) -> Option<Notice> {
        self.0.try_recv().ok()
    }
}
