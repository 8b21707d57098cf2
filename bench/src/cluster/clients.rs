//! Creates clients for the cluster under test.

use super::Cluster;
use anyhow::{Context, Result, bail};
use hadal_client_core::{ClientOptions, Dfs, Identity, connect_on};
use hadal_env::{Expect, Net};
use hadal_proto::admin::{Request, Response};
use hadal_proto::datanode::DatanodeProtocol;
use hadal_quic::{CallClient, ClusterCa, QuicNet, TransportOptions, Validity};
use hadal_shard::udp;
use hadal_types::{NamespaceInfo, Role};
use std::net::Ipv4Addr;

/// The user for calls that must not run as the superuser.
pub(crate) const USER: &str = "bench";

impl Cluster {
    /// Creates `count` clients, each with its own endpoint and connections. Must be called from
    /// within a runtime.
    ///
    /// # Errors
    /// Fails if an endpoint cannot be created.
    pub fn clients(&self, count: usize, as_superuser: bool) -> Result<Vec<Dfs>> {
        let identity = if as_superuser {
            self.superuser()?
        } else {
            self.user()?
        };
        (0..count).map(|_| self.client(&identity, false)).collect()
    }

    /// Creates a client that reads the DataNodes' files directly. All other clients read over the
    /// network.
    ///
    /// # Errors
    /// See [`Self::clients`].
    pub fn local_reader(&self) -> Result<Dfs> {
        self.client(&self.superuser()?, true)
    }

    pub(crate) fn client(&self, identity: &Identity, local_reads: bool) -> Result<Dfs> {
        let client = &self.config.client;
        let namenodes = self.config.cluster.namenodes.iter();
        let mut options =
            ClientOptions::new(namenodes.map(|namenode| (namenode.id.clone(), &namenode.address)));
        options.packet_bytes = u32::try_from(client.packet_size.0)?;
        options.write_window_bytes = usize::try_from(client.write_window.0)?;
        options.stream_timeout_ms = client.stream_timeout.0;
        options.close_timeout_ms = client.close_timeout.0;
        options.sync_on_close = client.sync_on_close;
        // Benchmarks choose their parallelism through the number of clients.
        options.sockets = 1;
        options.local_reads = local_reads;
        let mtu = self.config.cluster.mtu;
        options.mtu = (mtu > 0).then_some(mtu);
        Ok(connect_on(options, identity, udp::runtime())?)
    }

    fn superuser(&self) -> Result<Identity> {
        let tls = &self.config.tls;
        let path = |name: String| tls.dir.join(name);
        Ok(Identity::load(
            &path("ca.pem".into()),
            &path(format!("{}.pem", tls.name)),
            &path(format!("{}-key.pem", tls.name)),
        )?)
    }

    fn user(&self) -> Result<Identity> {
        self.identity(Role::Client, USER)
    }

    pub(crate) fn identity(&self, role: Role, name: &str) -> Result<Identity> {
        issue(&ClusterCa::load(&self.config.tls.dir)?, role, name)
    }

    /// Connects to a NameNode using the certificate of DataNode `name`. Must be called from within
    /// a runtime, which drives the connection.
    ///
    /// # Errors
    /// Fails if the NameNode is unreachable.
    pub async fn as_datanode(
        &self,
        namenode: &str,
        name: &str,
    ) -> Result<(NamespaceInfo, CallClient<DatanodeProtocol>)> {
        let members = &self.config.cluster.namenodes;
        let member = members.iter().find(|member| member.id == namenode);
        let member = member.with_context(|| format!("no NameNode {namenode}"))?;
        let expect = Expect::node(Role::Namenode, namenode.to_owned());
        let admin = self.client(&self.superuser()?, false)?;
        let status = admin.admin(&member.address, &expect, &Request::GetStatus);
        let Response::Status { status } = status.await? else {
            bail!("{namenode} did not return its status");
        };
        let socket = udp::bind((Ipv4Addr::LOCALHOST, 0).into(), udp::BUFFER_BYTES)?.socket;
        let identity = self.identity(Role::Datanode, name)?;
        let options = TransportOptions {
            mtu: Some(self.config.cluster.mtu).filter(|mtu| *mtu > 0),
            large_packets: self.config.cluster.large_packets,
            ..TransportOptions::default()
        };
        let runtime = udp::runtime();
        let net = QuicNet::new(socket, runtime, &identity, &options, false)?;
        let conn = net.connect(&member.address, &expect).await?;
        let (client, driver) = CallClient::open(&conn).await?;
        tokio::spawn(async move {
            // Keep the endpoint and the connection alive until the driver finishes.
            let _open = (net, conn);
            driver.await
        });
        Ok((status.info, client))
    }
}

/// Issues a certificate that exists only in memory.
pub(crate) fn issue(ca: &ClusterCa, role: Role, name: &str) -> Result<Identity> {
    let issued = ca.issue(role, name, &[], Validity::days(1))?;
    let now = std::time::SystemTime::now();
    Ok(Identity::from_pem(
        ca.certificate_pem(),
        &issued.certificate_pem,
        &issued.key_pem,
        now,
    )?)
}
