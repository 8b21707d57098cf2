//! Calls to the NameNode beside this server.

use crate::options::Options;
use hadal_client::TokioRuntime;
use hadal_env::{Expect, NetError};
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::client::{ClientCall, ClientProtocol, Reply};
use hadal_proto::{Fault, FaultClass, Protocol};
use hadal_quic::{CallClient, CallError, ConnectionPool, KeptStream, QuicConn};
use hadal_types::Role;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long calls are repeated while the NameNode is busy, starting or changing its role.
const PATIENCE: Duration = Duration::from_secs(5);
/// The pause between two attempts, unless the NameNode asks for another one.
const PAUSE_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 1_000;
/// The most users with an open call stream. Above that, streams without a call are closed.
const USERS_MAX: usize = 1024;

pub(crate) struct Namenode {
    pool: ConnectionPool<TokioRuntime>,
    address: SocketAddr,
    expect: Expect,
    /// One call stream for each user: the NameNode delays the streams of users that take more than their share.
    users: Mutex<HashMap<String, CallClient<ClientProtocol>>>,
    admin: KeptStream<AdminProtocol>,
}

impl Namenode {
    pub(crate) fn new(runtime: TokioRuntime, options: &Options) -> Self {
        let loopback: IpAddr = if options.namenode.is_ipv6() {
            Ipv6Addr::LOCALHOST.into()
        } else {
            Ipv4Addr::LOCALHOST.into()
        };
        let address = if options.namenode.ip().is_unspecified() {
            (loopback, options.namenode.port()).into()
        } else {
            options.namenode
        };
        Self {
            pool: ConnectionPool::new(runtime, 1),
            address,
            expect: Expect::node(Role::Namenode, options.name.clone()),
            users: Mutex::default(),
            admin: KeptStream::default(),
        }
    }

    /// Makes a call for a user.
    ///
    /// If the connection is lost, the outcome is unknown, and the call is repeated once. With the same call id it is
    /// still executed only once. On `Standby` the client tries the other NameNode.
    pub(crate) async fn call(&self, call: &ClientCall) -> Result<Reply, Fault> {
        let user = call.proxied.as_ref().map_or("", |user| &user.name);
        let began = Instant::now();
        let mut is_lost = false;
        loop {
            let outcome = match self.of_user(user).await {
                Ok(stream) => stream.call(call).await,
                Err(error) => Err(error.into()),
            };
            let pause_ms = match outcome {
                Ok(reply) => return Ok(reply),
                Err(CallError::Fault(fault)) => {
                    let passes = matches!(fault.class, FaultClass::Busy | FaultClass::Retry);
                    if !passes || began.elapsed() > PATIENCE {
                        return Err(fault);
                    }
                    fault.value.clamp(PAUSE_MS, PAUSE_MAX_MS)
                }
                Err(CallError::Net(_)) if !is_lost => {
                    is_lost = true;
                    0
                }
                Err(error) => return Err(self.unreachable(&error)),
            };
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Makes an administrative call. The caller must check that the user may do that.
    pub(crate) async fn admin(&self, request: &admin::Request) -> Result<admin::Response, Fault> {
        let outcome = match self.of_operators().await {
            Ok(stream) => stream.call(request).await,
            Err(error) => Err(error.into()),
        };
        outcome.map_err(|error| match error {
            CallError::Fault(fault) => fault,
            error => self.unreachable(&error),
        })
    }

    fn unreachable(&self, error: &CallError) -> Fault {
        let name = self.expect.name.as_deref().unwrap_or_default();
        let message = format!("NameNode {name} does not answer: {error}");
        Fault::new(FaultClass::Standby, message)
    }

    async fn of_user(&self, user: &str) -> Result<CallClient<ClientProtocol>, NetError> {
        let mut users = self.users.lock().await;
        if let Some(stream) = users.get(user).filter(|stream| !stream.is_closed()) {
            return Ok(stream.clone());
        }
        let conn = self.pool.connect(self.address, &self.expect).await?;
        if users.len() >= USERS_MAX {
            users.retain(|_, stream| !stream.is_closed() && stream.in_flight() > 0);
        }
        let stream = open(&conn).await?;
        users.insert(user.to_owned(), stream.clone());
        Ok(stream)
    }

    async fn of_operators(&self) -> Result<CallClient<AdminProtocol>, NetError> {
        let conn = self.pool.connect(self.address, &self.expect).await?;
        self.admin.get_or_open(open(&conn)).await
    }
}

/// Opens a call stream. It ends when the returned client is dropped.
async fn open<P: Protocol>(conn: &QuicConn) -> Result<CallClient<P>, NetError> {
    let (client, driver) = CallClient::open(conn).await?;
    tokio::spawn(async move {
        let ended = driver.await;
        tracing::debug!("a call stream ended: {ended}");
    });
    Ok(client)
}
