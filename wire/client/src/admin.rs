//! Calls of operators and of the balancer to a single node.

use crate::dfs::DistributedFileSystem;
use crate::error::{Attempt, ClientError};
use crate::namenode::STILL_THERE_MS;
use hadal_env::{Expect, Runtime, until};
use hadal_proto::admin::{Request, Response};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::qjournal::{JournalState, QjournalProtocol};
use hadal_proto::transfer::DatanodeInfo;
use hadal_proto::{Fault, FaultClass, qjournal, transfer};
use hadal_quic::CallClient;
use hadal_types::{Block, DatanodeUuid, Role};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::OnceLock;

impl<R: Runtime> DistributedFileSystem<R> {
    /// One call of the admin protocol to the node at `address`; needs a certificate of the admin role. Calls that may take
    /// minutes are waited for while the node answers GetStatus.
    ///
    /// # Errors
    /// [`ClientError`]: `Unreachable` when the node does not answer within the retry window.
    pub async fn admin(
        &self,
        address: SocketAddr,
        expect: &Expect,
        request: &Request,
    ) -> Result<Response, ClientError> {
        let shared = &self.shared;
        let deadline = shared
            .runtime
            .now()
            .after_ms(shared.options.failover.window_ms);
        let connected = OnceLock::new();
        let mut attempt = pin!(async {
            let client = shared.peers.admin(address, expect).await?;
            let client = connected.get_or_init(|| client);
            Ok::<_, Attempt>(client.call(request).await?)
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
            let answer = until(&shared.runtime, now.after_ms(STILL_THERE_MS), status).await;
            if !matches!(answer, Some(Ok(_))) {
                break;
            }
            let next = now.after_ms(STILL_THERE_MS);
            outcome = until(&shared.runtime, next, attempt.as_mut()).await;
        }
        let reason = match outcome {
            Some(Ok(response)) => return Ok(response),
            Some(Err(Attempt::Fault(fault))) => return Err(fault.into()),
            Some(Err(Attempt::Net(reason))) => reason,
            None => format!("no answer within {} ms", shared.options.failover.window_ms),
        };
        let node = expect.name.as_deref().unwrap_or("any");
        Err(ClientError::Unreachable {
            namenodes: format!("{} {node} at {address}", expect.role),
            reason,
        })
    }

    /// Makes `proxy` copy a block to `target`, to replace the replica on `delete_hint`. The NameNode deletes that
    /// replica once it knows of the copy (HDFS's replaceBlock). Returns when the copy is done; needs a certificate of
    /// the admin role.
    ///
    /// # Errors
    /// [`ClientError`]: `Unreachable` when the proxy is lost; a fault of class `Busy` when the proxy or the target
    /// already runs as many copies for the balancer as it may.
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
        let address = proxy
            .address_for(block.id)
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
            Ok::<_, Attempt>(client.call(&request).await?)
        };
        match attempt.await {
            Ok(transfer::Response::Done) => Ok(()),
            Ok(other) => {
                let message = format!("{} does not answer ReplaceBlock", other.name());
                Err(Fault::new(FaultClass::BadRequest, message).into())
            }
            Err(Attempt::Fault(fault)) => Err(fault.into()),
            Err(Attempt::Net(reason)) => Err(unreachable(reason)),
        }
    }

    /// State of the DataNode at `address`, which must have this name if one is given.
    ///
    /// # Errors
    /// [`ClientError`]: `Unreachable` when it does not answer within the retry window; a fault of class `Retry` when
    /// it has not registered with a NameNode yet.
    pub async fn datanode_info(
        &self,
        address: SocketAddr,
        name: Option<&str>,
    ) -> Result<DatanodeInfo, ClientError> {
        let shared = &self.shared;
        let window_ms = shared.options.failover.window_ms;
        let deadline = shared.runtime.now().after_ms(window_ms);
        let expect = Expect {
            name: name.map(str::to_owned),
            ..Expect::role(Role::Datanode)
        };
        let attempt = async {
            let client = shared.peers.transfer(address, &expect).await?;
            Ok::<_, Attempt>(client.call(&transfer::Request::GetDatanodeInfo).await?)
        };
        let reason = match until(&shared.runtime, deadline, attempt).await {
            Some(Ok(transfer::Response::DatanodeInfo { info })) => return Ok(info),
            Some(Ok(other)) => {
                let message = format!("{} does not answer GetDatanodeInfo", other.name());
                return Err(ClientError::Protocol(message));
            }
            Some(Err(Attempt::Fault(fault))) => return Err(fault.into()),
            Some(Err(Attempt::Net(reason))) => reason,
            None => format!("no answer within {window_ms} ms"),
        };
        Err(ClientError::Unreachable {
            namenodes: format!("DataNode {} at {address}", name.unwrap_or("")),
            reason,
        })
    }

    /// State of the JournalNode `name` at `address`. Only NameNodes and JournalNodes may ask for it.
    ///
    /// # Errors
    /// [`ClientError`]: `Unreachable` when it does not answer within the retry window.
    pub async fn journal_state(
        &self,
        address: SocketAddr,
        name: &str,
    ) -> Result<JournalState, ClientError> {
        let shared = &self.shared;
        let window_ms = shared.options.failover.window_ms;
        let deadline = shared.runtime.now().after_ms(window_ms);
        let expect = Expect::node(Role::Journalnode, name.to_owned());
        let request = qjournal::Request {
            namespace_id: 0,
            call: qjournal::Call::GetState,
        };
        let attempt = async {
            let conn = shared.peers.connect(address, &expect).await?;
            let answer = CallClient::<QjournalProtocol>::call_once(&conn, &request).await;
            Ok::<_, Attempt>(answer?)
        };
        let reason = match until(&shared.runtime, deadline, attempt).await {
            Some(Ok(qjournal::Response::State { state })) => return Ok(state),
            Some(Ok(other)) => {
                let message = format!("{} does not answer GetState", other.name());
                return Err(ClientError::Protocol(message));
            }
            Some(Err(Attempt::Fault(fault))) => return Err(fault.into()),
            Some(Err(Attempt::Net(reason))) => reason,
            None => format!("no answer within {window_ms} ms"),
        };
        Err(ClientError::Unreachable {
            namenodes: format!("JournalNode {name} at {address}"),
            reason,
        })
    }
}
