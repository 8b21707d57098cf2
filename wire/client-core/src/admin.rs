//! Calls that operators and the balancer make to a single node.

use crate::dfs::DistributedFileSystem;
use crate::error::{AttemptError, ClientError};
use crate::namenode::LIVENESS_CHECK_MS;
use hadal_env::{Address, Conn, Expect, Runtime, until};
use hadal_proto::admin::{Request, Response};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::qjournal::{JournalState, QjournalProtocol};
use hadal_proto::transfer::DatanodeInfo;
use hadal_proto::{Fault, FaultClass, qjournal, transfer};
use hadal_quic::CallClient;
use hadal_types::{Block, DatanodeUuid, NamespaceInfo, Role};
use std::pin::pin;
use std::sync::OnceLock;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Sends an admin protocol request to the node at `address`. Most requests require a
    /// certificate with the admin role.
    ///
    /// Some requests can take minutes. For those, the client keeps waiting as long as the node
    /// responds to `GetStatus`.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the node does not respond within the retry window.
    pub async fn admin(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
        request: &Request,
    ) -> Result<Response, ClientError> {
        let address = &address.into();
        let shared = &self.shared;
        let deadline = shared
            .runtime
            .now()
            .after_ms(shared.options.failover.window_ms);
        let connected = OnceLock::new();
        let mut attempt = pin!(async {
            let client = shared.peers.admin(address, expect).await?;
            let client = connected.get_or_init(|| client);
            Ok::<_, AttemptError>(client.call(request).await?)
        });
        let may_take_minutes = matches!(
            request,
            Request::SaveNamespace | Request::MetaSave { .. } | Request::NamespaceDigest
        );
        let mut outcome = until(&shared.runtime, deadline, attempt.as_mut()).await;
        while may_take_minutes
            && outcome.is_none()
            && let Some(client) = connected.get()
        {
            let now = shared.runtime.now();
            let status = client.call(&Request::GetStatus);
            let reply = until(&shared.runtime, now.after_ms(LIVENESS_CHECK_MS), status).await;
            if !matches!(reply, Some(Ok(_))) {
                break;
            }
            let next = now.after_ms(LIVENESS_CHECK_MS);
            outcome = until(&shared.runtime, next, attempt.as_mut()).await;
        }
        let reason = match outcome {
            Some(Ok(response)) => return Ok(response),
            Some(Err(AttemptError::Fault(fault))) => return Err(fault.into()),
            Some(Err(AttemptError::Net(reason))) => reason,
            None => format!(
                "no response within {} ms",
                shared.options.failover.window_ms
            ),
        };
        let node = expect.name.as_deref().unwrap_or("any");
        Err(ClientError::Unreachable {
            namenodes: format!("{} {node} at {address}", expect.role),
            reason,
        })
    }

    /// Returns when a node's certificate expires, in seconds since the Unix epoch, or `None` if the
    /// transport has no certificates.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the handshake fails.
    pub async fn certificate_expiry(
        &self,
        address: Address,
        expect: &Expect,
    ) -> Result<Option<i64>, ClientError> {
        match self.shared.peers.connect(&address, expect).await {
            Ok(conn) => Ok(conn.peer_not_after_s()),
            Err(AttemptError::Fault(fault)) => Err(fault.into()),
            Err(AttemptError::Net(reason)) => Err(ClientError::Unreachable {
                namenodes: format!("{} at {address}", expect.role),
                reason,
            }),
        }
    }

    /// Tells the DataNode `proxy` to copy a block to `target`. The new replica replaces the one on
    /// the DataNode identified by `delete_hint`. Equivalent to `replaceBlock` in HDFS. Requires a
    /// certificate with the admin role.
    ///
    /// Returns once the transfer is complete. The NameNode deletes the old replica when it learns
    /// of the new one.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the proxy cannot be reached, or a fault of class
    /// `Busy` if the proxy or the target is already at its limit of concurrent balancer transfers.
    pub async fn replace_block(
        &self,
        block: Block,
        proxy: &ReplicaTarget,
        target: &ReplicaTarget,
        delete_hint: DatanodeUuid,
    ) -> Result<(), ClientError> {
        let unreachable = |reason: String| ClientError::Unreachable {
            namenodes: format!("DataNode {} at {}", proxy.name, proxy.address),
            reason,
        };
        let address = self
            .shared
            .options
            .address_of(proxy, block.id)
            .ok_or_else(|| unreachable("the address is malformed".into()))?;
        let request = transfer::Request::ReplaceBlock {
            pool: self.server_defaults().await?.pool,
            block,
            target: target.clone(),
            delete_hint,
        };
        let expect = Expect::node(Role::Datanode, proxy.name.clone());
        let attempt = async {
            let client = self.shared.peers.transfer(address, &expect).await?;
            Ok::<_, AttemptError>(client.call(&request).await?)
        };
        match attempt.await {
            Ok(transfer::Response::Done) => Ok(()),
            Ok(other) => {
                let message = format!("unexpected response to ReplaceBlock: {}", other.name());
                Err(Fault::new(FaultClass::BadRequest, message).into())
            }
            Err(AttemptError::Fault(fault)) => Err(fault.into()),
            Err(AttemptError::Net(reason)) => Err(unreachable(reason)),
        }
    }

    /// Returns the state of the DataNode at `address`. If `name` is given, the DataNode must have
    /// that name.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the DataNode does not respond within the retry
    /// window, or a fault of class `Retry` if it has not yet registered with a NameNode.
    pub async fn datanode_info(
        &self,
        address: impl Into<Address>,
        name: Option<&str>,
    ) -> Result<DatanodeInfo, ClientError> {
        let address = &address.into();
        let shared = &self.shared;
        let window_ms = shared.options.failover.window_ms;
        let deadline = shared.runtime.now().after_ms(window_ms);
        let expect = Expect {
            name: name.map(str::to_owned),
            ..Expect::role(Role::Datanode)
        };
        let attempt = async {
            let client = shared.peers.transfer(address, &expect).await?;
            Ok::<_, AttemptError>(client.call(&transfer::Request::GetDatanodeInfo).await?)
        };
        let reason = match until(&shared.runtime, deadline, attempt).await {
            Some(Ok(transfer::Response::DatanodeInfo { info })) => return Ok(info),
            Some(Ok(other)) => {
                let message = format!("unexpected response to GetDatanodeInfo: {}", other.name());
                return Err(ClientError::Protocol(message));
            }
            Some(Err(AttemptError::Fault(fault))) => return Err(fault.into()),
            Some(Err(AttemptError::Net(reason))) => reason,
            None => format!("no response within {window_ms} ms"),
        };
        Err(ClientError::Unreachable {
            namenodes: format!("DataNode {} at {address}", name.unwrap_or("")),
            reason,
        })
    }

    /// Returns the state of the JournalNode `name` at `address`. Only NameNodes, JournalNodes and
    /// operators may make this call.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if the JournalNode does not respond within the retry
    /// window.
    pub async fn journal_state(
        &self,
        address: impl Into<Address>,
        name: &str,
    ) -> Result<JournalState, ClientError> {
        self.call_journalnode(&address.into(), name, qjournal::Call::GetState)
            .await
    }

    /// Records the request for a new namespace on a JournalNode that is still empty, and returns
    /// the node's state. Requires a certificate with the admin role.
    ///
    /// # Errors
    /// Fails like [`Self::journal_state`].
    pub async fn request_format(
        &self,
        address: impl Into<Address>,
        name: &str,
        info: NamespaceInfo,
    ) -> Result<JournalState, ClientError> {
        let call = qjournal::Call::RequestFormat { info };
        self.call_journalnode(&address.into(), name, call).await
    }

    async fn call_journalnode(
        &self,
        address: &Address,
        name: &str,
        call: qjournal::Call,
    ) -> Result<JournalState, ClientError> {
        let shared = &self.shared;
        let window_ms = shared.options.failover.window_ms;
        let deadline = shared.runtime.now().after_ms(window_ms);
        let expect = Expect::node(Role::Journalnode, name.to_owned());
        let request = qjournal::Request {
            namespace_id: 0,
            call,
        };
        let attempt = async {
            let conn = shared.peers.connect(address, &expect).await?;
            let reply = CallClient::<QjournalProtocol>::call_once(&conn, &request).await;
            Ok::<_, AttemptError>(reply?)
        };
        let reason = match until(&shared.runtime, deadline, attempt).await {
            Some(Ok(qjournal::Response::State { state })) => return Ok(state),
            Some(Ok(other)) => {
                let message = format!("unexpected response from {name}: {}", other.name());
                return Err(ClientError::Protocol(message));
            }
            Some(Err(AttemptError::Fault(fault))) => return Err(fault.into()),
            Some(Err(AttemptError::Net(reason))) => reason,
            None => format!("no response within {window_ms} ms"),
        };
        Err(ClientError::Unreachable {
            namenodes: format!("JournalNode {name} at {address}"),
            reason,
        })
    }
}
