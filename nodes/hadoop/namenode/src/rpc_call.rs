//! One call of a Hadoop client, and the request to the NameNode that answers it.

use crate::answer::{Answer, Failure, parts, response};
use crate::server::Shared;
use hadal_hadoop::client::{EmptyProto, FlagProto, TextProto};
use hadal_hadoop::rpc::{Call, RpcError};
use hadal_proto::client::{ClientCall, ProxiedUser, Request, Response};
use hadal_proto::{Fault, admin};
use hadal_types::{CallId, ClientId, TxId};
use prost::Message;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// The client of a connection.
pub(crate) struct Session {
    pub(crate) user: ProxiedUser,
    /// Where the client runs, for the placement of replicas.
    pub(crate) host: IpAddr,
}

/// A call, with what answers it.
pub(crate) struct RpcCall<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) session: &'a Session,
    pub(crate) call: &'a Call,
    /// The id of the client for the retry cache.
    client: u128,
    /// The newest txid in any answer of the NameNode.
    txid: AtomicU64,
}

impl<'a> RpcCall<'a> {
    pub(crate) fn new(shared: &'a Shared, session: &'a Session, call: &'a Call) -> Self {
        Self {
            shared,
            session,
            call,
            client: match <[u8; 16]>::try_from(&call.header.client_id[..]) {
                Ok(bytes) => u128::from_be_bytes(bytes),
                // Clients without an id cannot retry, so each of their calls counts as a new client.
                Err(_) if call.header.client_id.is_empty() => Uuid::new_v4().as_u128(),
                Err(_) => xxh3_128(&call.header.client_id),
            },
            txid: AtomicU64::new(0),
        }
    }

    /// The state that the answer reflects, for clients that read from standbys.
    pub(crate) fn state(&self) -> Option<i64> {
        match self.txid.load(Ordering::Relaxed) {
            0 => None,
            txid => i64::try_from(txid).ok(),
        }
    }

    /// Decodes the request.
    pub(crate) fn request<M: Message + Default>(&self) -> Result<M, RpcError> {
        self.call.request()
    }

    /// Sends a request to the NameNode with the client's own call id, so that a retry is recognized.
    pub(crate) async fn ask(&self, request: Request) -> Result<Response, Fault> {
        let (client, call) = (self.client, self.call.header.call_id.unsigned_abs());
        let call = CallId(call.into());
        self.ask_as(ClientId(client), call, request).await
    }

    /// Sends a request of a writer. In Hadal the client id also holds the leases; in HDFS that is a name. So the id is
    /// derived from the name. Calls of different processes with the same name are still kept apart.
    pub(crate) async fn ask_writer(&self, name: &str, request: Request) -> Result<Response, Fault> {
        let process = xxh3_64(&self.client.to_be_bytes()) << 32;
        let call = process | u64::from(self.call.header.call_id.unsigned_abs());
        let client = ClientId(xxh3_128(name.as_bytes()));
        self.ask_as(client, CallId(call), request).await
    }

    async fn ask_as(
        &self,
        client: ClientId,
        call: CallId,
        request: Request,
    ) -> Result<Response, Fault> {
        // Only clients that read from standbys send a state, after they asked the NameNode for its role.
        let state = self.call.header.state_id;
        let call = ClientCall {
            client,
            call,
            seen: TxId(state.and_then(|state| state.try_into().ok()).unwrap_or(0)),
            from_standby: state.is_some() && request.is_standby_read(),
            proxied: Some(self.session.user.clone()),
            request,
        };
        let reply = self.shared.namenode.call(&call).await?;
        self.txid.fetch_max(reply.txid.0, Ordering::Relaxed);
        Ok(reply.response)
    }

    /// Sends a request whose answer has no content.
    pub(crate) async fn done(&self, request: Request) -> Answer {
        parts!(self.ask(request).await?, Response::Done => response(&EmptyProto {}))
    }

    /// Sends a request whose answer is `true` or `false`.
    pub(crate) async fn flag(&self, request: Request) -> Answer {
        let result = parts!(self.ask(request).await?, Response::Flag { value } => value);
        response(&FlagProto { result })
    }

    /// As [`Self::done`], for a call whose only argument is a path.
    pub(crate) async fn on_path(&self, request: fn(String) -> Request) -> Answer {
        let TextProto { value: path } = self.request()?;
        self.done(request(path)).await
    }

    /// Makes an administrative call if the user is a superuser.
    pub(crate) async fn operate(
        &self,
        request: admin::Request,
    ) -> Result<admin::Response, Failure> {
        let check = ClientCall {
            client: ClientId(self.client),
            call: CallId(0),
            seen: TxId(0),
            // Operators also talk to standbys.
            from_standby: true,
            proxied: Some(self.session.user.clone()),
            request: Request::CheckSuperuser {
                request: Some(Box::new(request.clone())),
            },
        };
        self.shared.namenode.call(&check).await?;
        Ok(self.shared.namenode.admin(&request).await?)
    }

    /// As [`Self::operate`], for a call whose answer has no content.
    pub(crate) async fn administer(&self, request: admin::Request) -> Answer {
        self.operate(request).await?;
        response(&EmptyProto {})
    }
}
