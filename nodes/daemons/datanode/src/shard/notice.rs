//! Notices that shards send to the [`BlockPoolService`](crate::service::BlockPoolService), which
//! runs on the first thread.

use async_channel::{Receiver, Sender};
use bytes::Bytes;
use hadal_env::Env;
use hadal_proto::datanode::{ChangeKind, Request, Response};
use hadal_proto::erasure::{Fingerprint, ReplicaFingerprint};
use hadal_proto::transfer::{DatanodeInfo, ReadBlock, ReadReply};
use hadal_proto::{Fault, FaultClass, admin};
use hadal_types::{Block, DatanodeUuid, StorageUuid};
use store_replica::{ReadPart, ReplicaInfo};

/// Verified bytes on their way from a replica's shard to the shard that is copying the replica.
pub(crate) struct SourcePart {
    pub(crate) source: ReplicaInfo,
    pub(crate) data: Bytes,
    pub(crate) checksums: Vec<u8>,
}

pub(crate) type PartSender = Sender<Result<SourcePart, Fault>>;

/// A read stream between two shards of this DataNode.
pub(crate) struct MemberRead {
    pub(crate) header: ReadBlock,
    pub(crate) reply: Sender<Result<ReadReply, Fault>>,
    pub(crate) parts: Sender<Result<ReadPart, Fault>>,
}

/// The number of queued notices at which senders start waiting.
const WAITING_MAX: usize = 4_096;
/// How often a sender checks whether there is room again.
const PAUSE_MS: u64 = 1;

/// A message from a shard to the service for its nameservice.
pub(crate) enum Notice {
    /// A replica changed. After a balancer move, `delete_hint` is the DataNode whose replica should
    /// be deleted. It is this DataNode if the replica is damaged, and otherwise zero.
    Changed {
        storage: StorageUuid,
        block: Block,
        kind: ChangeKind,
        delete_hint: DatanodeUuid,
        /// The fingerprint of a finalized internal block, if it was computed as the data arrived.
        fingerprint: Option<Fingerprint>,
    },
    /// An internal block was read and found intact.
    Fingerprint(ReplicaFingerprint),
    /// A request to read a member of a group, which any shard may own.
    ReadMember(Box<MemberRead>),
    /// A replica is corrupt.
    Corrupt { storage: StorageUuid, block: Block },
    /// A transfer requested by a NameNode succeeded.
    Copied,
    /// A transfer requested by a NameNode failed. `target` is the DataNode that caused the failure,
    /// or zero if no target was at fault.
    CopyFailed { block: Block, target: DatanodeUuid },
    /// A request for the first `source.length` bytes of a replica that any shard may own.
    ReadSource { source: Block, parts: PartSender },
    /// An operation failed in a way that suggests a volume failure.
    VolumesSuspected,
    /// Duplicates that awaited removal are back in service. This takes a full block report, because
    /// an incremental one cannot describe a replica that is waiting for recovery.
    Reinstated,
    /// A request for the currently active NameNode. The reply is an error if there is no active
    /// NameNode or the request is rejected.
    ForActive {
        request: Box<Request>,
        answer: Sender<Result<Response, Fault>>,
    },
    /// A request for information about this DataNode.
    Describe {
        answer: Sender<Result<DatanodeInfo, Fault>>,
    },
    /// An admin request that arrived through the Hadoop front end.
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

/// Creates a notice queue. Sending never blocks, because notices must arrive in the order of the
/// events that caused them. [`NoticeSender::wait_for_capacity`] keeps the queue bounded.
pub(crate) fn notices() -> (NoticeSender, NoticeReceiver) {
    let (sender, receiver) = async_channel::unbounded();
    (NoticeSender(sender), NoticeReceiver(receiver))
}

impl NoticeSender {
    /// Sends a notice, which arrives after all previously sent notices.
    pub(crate) fn send(&self, notice: Notice) {
        // This cannot fail, because shards live as long as the process.
        drop(self.0.try_send(notice));
    }

    /// Calls the currently active NameNode. The caller must apply a timeout.
    pub(crate) async fn call_active(&self, request: Request) -> Result<Response, Fault> {
        let (tx, rx) = async_channel::bounded(1);
        self.send(Notice::ForActive {
            request: Box::new(request),
            answer: tx,
        });
        let answer = rx.recv().await;
        answer.unwrap_or_else(|_| Err(Fault::new(FaultClass::Retry, "the DataNode is stopping")))
    }

    /// Waits while too many notices are queued. Tasks that send frequently call this after each
    /// notice, so the queue exceeds its limit by at most one notice per task.
    pub(crate) async fn wait_for_capacity<E: Env>(&self, env: &E) {
        while self.0.len() >= WAITING_MAX {
            env.sleep_until(env.now().after_ms(PAUSE_MS)).await;
        }
    }
}

impl NoticeReceiver {
    /// Waits for the next notice. Returns `None` when the process is exiting.
    pub(crate) async fn next(&self) -> Option<Notice> {
        self.0.recv().await.ok()
    }

    /// Returns the next notice if one is already queued.
    pub(crate) fn try_next(&self) -> Option<Notice> {
        self.0.try_recv().ok()
    }
}
