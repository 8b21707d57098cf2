//! Calls from a front end that runs on one of the NameNode's own shards.

use super::client_calls::Opened;
use super::mailbox::{Mailbox, StreamNumber};
use crate::calls::log::ClientPeer;
use crate::calls::open_call::OpenCall;
use async_channel::{Receiver, Sender};
use hadal_env::Clock;
use hadal_proto::Fault;
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::client::{ClientCall, Reply};
use hadal_quic::Responder;
use std::rc::Rc;

/// Administrative calls of one shard that may wait for the namespace.
const ADMIN_CALLS_MAX: usize = 64;

pub(crate) type AdminCall = (admin::Request, Responder<AdminProtocol>);

/// Starts a front end on a shard, once the NameNode takes calls from there.
pub type StartFrontEnd = Box<dyn FnOnce(LocalCalls)>;

/// The calls of one client. When one of them has to wait for its turn, the later ones wait behind it.
#[derive(Clone, Copy, Debug)]
pub struct LocalStream(StreamNumber);

/// A front end's handle to the NameNode. Its calls go through the same mailbox as those of native
/// clients. The front end must limit how many calls each of its clients has in flight.
pub struct LocalCalls {
    mailbox: Rc<Mailbox<Opened>>,
    admin: Sender<AdminCall>,
    peer: ClientPeer,
}

impl LocalCalls {
    /// The handle, and the administrative calls that the namespace must serve for it.
    pub(crate) fn new(mailbox: Rc<Mailbox<Opened>>) -> (Self, Receiver<AdminCall>) {
        let (admin, admin_calls) = async_channel::bounded(ADMIN_CALLS_MAX);
        let peer = ClientPeer::front_end();
        (
            Self {
                mailbox,
                admin,
                peer,
            },
            admin_calls,
        )
    }

    /// Adds a client.
    #[must_use]
    pub fn stream(&self) -> LocalStream {
        LocalStream(self.mailbox.add_stream())
    }

    /// Makes a call for the user in [`ClientCall::proxied`].
    ///
    /// # Errors
    /// The NameNode's, as a native client would get them.
    pub async fn call(
        &self,
        clock: &impl Clock,
        stream: LocalStream,
        call: ClientCall,
    ) -> Result<Reply, Fault> {
        let (responder, outcome) = Responder::local();
        if let Some(open) = OpenCall::new(clock, &self.peer, &call, responder) {
            self.mailbox.post(stream.0, (call, open)).await;
        }
        outcome.await
    }

    /// Makes an administrative call. The front end must have checked that its user may do so.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn admin(&self, request: admin::Request) -> Result<admin::Response, Fault> {
        let (responder, outcome) = Responder::local();
        // If the namespace is gone, dropping the responder answers the call.
        drop(self.admin.send((request, responder)).await);
        outcome.await
    }
}
