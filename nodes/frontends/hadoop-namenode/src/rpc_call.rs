//! One call of a Hadoop client, and the request to the NameNode that answers it.

use crate::answer::{Answer, Failure, parts, response};
use crate::front_end::FrontEnd;
use hadal_env::Sockets;
use hadal_hadoop::client::{EmptyProto, FlagProto, TextProto};
use hadal_hadoop::rpc::{Call, RpcError};
use hadal_namenode::LocalStream;
use hadal_proto::client::{ClientCall, ProxiedUser, Reply, Request, Response};
use hadal_proto::{Fault, FaultClass, admin};
use hadal_types::{CallId, ClientId, TxId};
use prost::Message;
use std::cell::Cell;
use std::net::IpAddr;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// How long a call is repeated while the NameNode is busy, starting or changing its role.
const RETRY_WINDOW_MS: u64 = 5_000;
/// The pause between two attempts, unless the NameNode asks for a longer one.
const PAUSE_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 1_000;

/// The client of a connection.
pub(crate) struct Session {
    pub(crate) user: ProxiedUser,
    /// Where the client runs, for the placement of replicas.
    pub(crate) host: IpAddr,
    pub(crate) stream: LocalStream,
}

/// A call, with what answers it.
pub(crate) struct RpcCall<'a, E: Sockets> {
    pub(crate) front_end: &'a FrontEnd<E>,
    pub(crate) session: &'a Session,
    pub(crate) call: &'a Call,
    /// The id of the client for the retry cache.
    client: u128,
    /// The newest txid in any answer of the NameNode.
    txid: Cell<u64>,
}

impl<'a, E: Sockets> RpcCall<'a, E> {
    pub(crate) fn new(front_end: &'a FrontEnd<E>, session: &'a Session, call: &'a Call) -> Self {
        Self {
            front_end,
            session,
            call,
            client: match <[u8; 16]>::try_from(&call.header.client_id[..]) {
                Ok(bytes) => u128::from_be_bytes(bytes),
                // Clients without an id cannot retry, so each of their calls counts as a new client.
                Err(_) if call.header.client_id.is_empty() => {
                    let env = &front_end.env;
                    u128::from(env.random_u64()) << 64 | u128::from(env.random_u64())
                }
                Err(_) => xxh3_128(&call.header.client_id),
            },
            txid: Cell::new(0),
        }
    }

    /// The state that the answer reflects, for clients that read from standbys.
    pub(crate) fn state(&self) -> Option<i64> {
        match self.txid.get() {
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
            trace: None,
        };
        let reply = self.send(&call).await?;
        self.txid.set(self.txid.get().max(reply.txid.0));
        Ok(reply.response)
    }

    /// Repeats the call while the NameNode asks for that, which is much sooner than Java's client
    /// would. With the same call id it is still executed only once.
    async fn send(&self, call: &ClientCall) -> Result<Reply, Fault> {
        let FrontEnd { env, namenode, .. } = self.front_end;
        let mut deadline = None;
        loop {
            match namenode.call(env, self.session.stream, call.clone()).await {
                Err(fault) if matches!(fault.class, FaultClass::Busy | FaultClass::Retry) => {
                    let now = env.now();
                    if now > *deadline.get_or_insert(now.after_ms(RETRY_WINDOW_MS)) {
                        return Err(fault);
                    }
                    env.sleep_until(now.after_ms(fault.value.clamp(PAUSE_MS, PAUSE_MAX_MS)))
                        .await;
                }
                outcome => return outcome,
            }
        }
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
            trace: None,
        };
        self.send(&check).await?;
        Ok(self.front_end.namenode.admin(request).await?)
    }

    /// As [`Self::operate`], for a call whose answer has no content.
    pub(crate) async fn administer(&self, request: admin::Request) -> Answer {
        self.operate(request).await?;
        response(&EmptyProto {})
    }
}
