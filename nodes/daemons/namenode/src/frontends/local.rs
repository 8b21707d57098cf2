//! Calls from a front end that runs on one of the NameNode's own shards.

use super::client_calls::Opened;
use super::mailbox::Mailbox;
use crate::calls::Published;
use crate::calls::accounts::{Account, Accounts, Charge, Purpose};
use crate::calls::log::ClientPeer;
use crate::calls::open_call::{OpenCall, Recipient, call_bytes};
use async_channel::{Receiver, Sender};
use hadal_admission::Service;
use hadal_env::Clock;
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::client::{ClientCall, Reply};
use hadal_proto::sharing::{Resource, Shortage};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::Responder;
use hadal_types::TxId;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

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
pub struct LocalStream {
    number: u64,
    account: Arc<Account>,
    response: Cell<Option<Charge>>,
}

impl LocalStream {
    /// The account that the stream's calls are charged to.
    #[must_use]
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Takes the charge for the latest response, if that was large. It holds up other calls, so the
    /// front end must take it before its task suspends.
    #[inline]
    pub fn take_response_charge(&self) -> Option<Charge> {
        self.response.take()
    }
}

/// A front end's handle to the NameNode. Its calls go through the same mailbox as those of native
/// clients. The front end must limit how many calls each of its clients has in flight.
pub struct LocalCalls {
    mailbox: Rc<Mailbox<Opened>>,
    admin: Sender<AdminCall>,
    peer: ClientPeer,
    accounts: Arc<Accounts>,
    published: Arc<Published>,
}

impl LocalCalls {
    pub(crate) fn new(
        mailbox: Rc<Mailbox<Opened>>,
        admin: Sender<AdminCall>,
        accounts: Arc<Accounts>,
        published: Arc<Published>,
    ) -> Self {
        Self {
            mailbox,
            admin,
            accounts,
            peer: ClientPeer::front_end(),
            published,
        }
    }

    /// Returns a counter that increases when delegation tokens are cancelled or removed after
    /// expiring. A front end needs to recheck its connections' tokens only when this has changed.
    #[must_use]
    pub fn tokens_cancelled(&self) -> u64 {
        self.published.tokens_cancelled.load(Ordering::Relaxed)
    }

    /// Returns a txid that precedes every call on a TCP connection that is accepted now.
    #[must_use]
    pub fn txid_before_new_connections(&self) -> TxId {
        TxId(
            self.published
                .txid_before_new_connections
                .load(Ordering::Relaxed),
        )
    }

    /// Creates a stream for a new client.
    #[must_use]
    pub fn stream(&self, user: &str) -> LocalStream {
        LocalStream {
            number: self.mailbox.add_stream(),
            account: self.account(user),
            response: Cell::new(None),
        }
    }

    /// Looks up or creates an account. This takes a lock.
    #[must_use]
    pub fn account(&self, user: &str) -> Arc<Account> {
        self.accounts.of(user)
    }

    /// Returns whether several users have made calls in the last few seconds.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.accounts.totals.is_shared.load(Ordering::Relaxed)
    }

    /// Tells the operator that the front end has run out of connections.
    pub fn note_connection_shortage(&self, describe: impl FnOnce() -> Shortage) {
        self.accounts
            .totals
            .note_shortage(Resource::Connections, describe);
    }

    /// Makes a call on behalf of the user in [`ClientCall::proxied`]. The ACL of `service`
    /// applies to it, regardless of the request. `length` is the request's size on the wire.
    ///
    /// # Errors
    /// Returns the same faults that a native client would get from the NameNode.
    pub fn call(
        &self,
        clock: &impl Clock,
        stream: &LocalStream,
        service: Option<Service>,
        call: Box<ClientCall>,
        length: usize,
    ) -> impl Future<Output = Result<Reply, Fault>> {
        let (tx, rx) = oneshot::channel();
        let charge = stream.account.charge(Purpose::Requests, call_bytes(length));
        if let Some(mut open) =
            OpenCall::new(clock, &self.peer, &call, Recipient::Local(tx), charge)
        {
            open.service = service;
            open.is_hadoop_rpc = true;
            self.mailbox.post((stream.number, call, open));
        }
        async move {
            let Ok((outcome, charge)) = rx.await else {
                let message = "the NameNode stopped before the call's outcome was known; try again";
                return Err(Fault::new(FaultClass::Retry, message));
            };
            if charge.bytes(Purpose::Responses) > 0 {
                stream.response.set(Some(charge));
            }
            outcome
        }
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
