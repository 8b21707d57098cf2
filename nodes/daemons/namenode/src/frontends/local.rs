//! Calls from a front end that runs on one of the NameNode's own shards.

use super::client_calls::Opened;
use super::mailbox::{Mailbox, StreamNumber};
use crate::calls::log::ClientPeer;
use crate::calls::open_call::OpenCall;
use async_channel::{Receiver, Sender};
use hadal_admission::Service;
use hadal_env::Clock;
use hadal_proto::Fault;
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::client::{ClientCall, Reply};
use hadal_quic::Responder;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of admin calls from one shard that may wait for the namespace.
const ADMIN_CALLS_MAX: usize = 64;

pub(crate) type AdminCall = (admin::Request, Responder<AdminProtocol>);

/// Creates the queue for one shard's admin calls.
pub(crate) fn admin_queue() -> (Sender<AdminCall>, Receiver<AdminCall>) {
    async_channel::bounded(ADMIN_CALLS_MAX)
}

/// Starts a front end on a shard once the NameNode accepts calls from that shard.
pub type StartFrontEnd = Box<dyn FnOnce(LocalCalls)>;

/// One client's stream of calls. If a call has to wait for its turn, later calls queue behind it.
#[derive(Clone, Copy, Debug)]
pub struct LocalStream(StreamNumber);

/// A front end's handle to the NameNode. Its calls go through the same mailbox as those of native
/// clients. The front end must limit how many calls each of its clients has in flight.
pub struct LocalCalls {
    mailbox: Rc<Mailbox<Opened>>,
    admin: Sender<AdminCall>,
    peer: ClientPeer,
    tokens_cancelled: Arc<AtomicU64>,
}

impl LocalCalls {
    pub(crate) fn new(
        mailbox: Rc<Mailbox<Opened>>,
        admin: Sender<AdminCall>,
        tokens_cancelled: Arc<AtomicU64>,
    ) -> Self {
        Self {
            mailbox,
            admin,
            peer: ClientPeer::front_end(),
            tokens_cancelled,
        }
    }

    /// Returns a counter that increases when delegation tokens are cancelled or removed after
    /// expiring. A front end needs to recheck its connections' tokens only when this has changed.
    #[must_use]
    pub fn tokens_cancelled(&self) -> u64 {
        self.tokens_cancelled.load(Ordering::Relaxed)
    }

    /// Creates a stream for a new client.
    #[must_use]
    pub fn stream(&self) -> LocalStream {
        LocalStream(self.mailbox.add_stream())
    }

    /// Makes a call on behalf of the user in [`ClientCall::proxied`]. The ACL of `service`
    /// applies to it, regardless of the request.
    ///
    /// # Errors
    /// Returns the same faults that a native client would get from the NameNode.
    pub async fn call(
        &self,
        clock: &impl Clock,
        stream: LocalStream,
        service: Option<Service>,
        call: ClientCall,
    ) -> Result<Reply, Fault> {
        let (responder, outcome) = Responder::local();
        if let Some(mut open) = OpenCall::new(clock, &self.peer, &call, responder) {
            open.service = service;
            open.is_hadoop_rpc = true;
            self.mailbox.post(stream.0, (call, open)).await;
        }
        outcome.await
    }

    /// Makes an admin call. The front end must already have checked that its user is authorized.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::call`].
    pub async fn admin(&self, request: admin::Request) -> Result<admin::Response, Fault> {
        let (responder, outcome) = Responder::local();
        // If the namespace has shut down, dropping the responder completes the call.
        drop(self.admin.send((request, responder)).await);
        outcome.await
    }
}
