//! Request handling common to all servers: access checks, parsing and error responses.

use crate::limits::{Account, Limits};
use crate::operation::Operation;
use crate::options::Options;
use axum::http::header::HOST;
use axum::http::request::Parts;
use hadal_admission::{Service, ServiceAcls};
use hadal_client::Client;
use hadal_client_core::{ClientError, ProxiedUser, connect};
use hadal_env::{Address, uptime};
use hadal_hadoop::access::{Access, Origin};
use hadal_http::exception::{AUTHORIZATION, RemoteException};
use hadal_http::parameters::{Parameters, file_path};
use hadal_http::{Authenticated, Authenticator, Credential, Hosts, Peer, admit};
use hadal_proto::client::Request;
use hadal_types::LogLimit;
use std::net::IpAddr;
use std::sync::Arc;

/// A request that passed the access checks.
pub(crate) struct Admitted {
    pub(crate) operation: Operation,
    pub(crate) user: ProxiedUser,
    pub(crate) account: Account,
    /// `None` if Kerberos is off.
    pub(crate) credential: Option<Credential>,
    /// The client's address.
    pub(crate) peer: Option<IpAddr>,
    /// The file path that the request refers to.
    pub(crate) path: String,
    pub(crate) parameters: Parameters,
    /// The host and port that the client used to reach this server.
    pub(crate) host: Option<String>,
}

impl Admitted {
    /// Returns the proxy user that is acting on the user's behalf (`doas`), if any.
    pub(crate) fn real_user(&self) -> Option<&str> {
        self.user.client.as_ref()?.real_user.as_deref()
    }
}

/// WebHDFS state for one nameservice: its access rules and the connections to its nodes.
pub(crate) struct Nameservice {
    client: Client,
    limits: Arc<Limits>,
    access: Access,
    service_acls: ServiceAcls,
    pub(crate) hosts: Hosts,
    refusal_limit: LogLimit,
    /// The cluster's name in URIs.
    pub(crate) authority: String,
    /// The NameNodes' RPC addresses.
    pub(crate) namenodes: Vec<Address>,
    pub(crate) https: bool,
    pub(crate) encrypt_data_transfer: bool,
    /// `None` if Kerberos is off.
    pub(crate) authenticator: Option<Arc<Authenticator>>,
}

impl Nameservice {
    pub(crate) fn new(options: Options) -> Result<Self, ClientError> {
        if options.authenticator.is_some() {
            tracing::info!("WebHDFS is enabled: clients need a Kerberos ticket or a token");
        } else {
            tracing::info!("WebHDFS is enabled: {}", options.access);
        }
        let mut client = options.client;
        // This host's label does not describe its users' calls.
        client.caller_context = None;
        // The names may resolve only outside the cluster.
        client.use_datanode_hostname = false;
        client.packet_bytes = client.packet_bytes.min(options.limits.packet_max);
        Ok(Self {
            namenodes: client
                .namenodes
                .iter()
                .map(|it| it.address.clone())
                .collect(),
            client: connect(client, &options.identity)?.into(),
            limits: options.limits,
            access: options.access,
            service_acls: options.service_acls,
            hosts: options.hosts,
            refusal_limit: LogLimit::default(),
            authority: options.authority,
            https: options.https,
            encrypt_data_transfer: options.encrypt_data_transfer,
            authenticator: options.authenticator,
        })
    }

    pub(crate) fn admit(&self, request: &Parts) -> Result<Admitted, RemoteException> {
        let parameters = Parameters::parse(request.uri.query().unwrap_or_default())?;
        let user = self.user(request, &parameters)?;
        let peer = request.extensions.get::<Peer>();
        let host = request.headers.get(HOST);
        let login = request.extensions.get::<Authenticated>();
        Ok(Admitted {
            operation: Operation::parse(&request.method, &parameters.op())?,
            account: self.account(&user),
            user,
            credential: login.map(|login| login.credential.clone()),
            peer: peer.map(|Peer(client)| client.address),
            path: file_path(request.uri.path())?,
            parameters,
            host: host.and_then(|host| Some(host.to_str().ok()?.to_owned())),
        })
    }

    /// Like [`Self::authorize`], but logs a refusal.
    pub(crate) fn user(
        &self,
        request: &Parts,
        parameters: &Parameters,
    ) -> Result<ProxiedUser, RemoteException> {
        let origin = origin_of(request);
        let user = self.authorize(request, origin, parameters);
        user.inspect_err(|refusal| {
            if let Some(authenticator) = &self.authenticator {
                authenticator.log_refusal(origin.address, None, &refusal.message);
            } else if let Some(suppressed) = self.refusal_limit.admit(uptime()) {
                let (address, reason) = (origin.address, &refusal.message);
                tracing::info!("rejected a request from {address}: {reason}{suppressed}");
            }
        })
    }

    /// Runs the access checks and returns the request's effective user.
    fn authorize(
        &self,
        request: &Parts,
        origin: Origin,
        parameters: &Parameters,
    ) -> Result<ProxiedUser, RemoteException> {
        let login = request.extensions.get::<Authenticated>();
        // Browsers never attach a grant on their own, so other sites cannot abuse one. The NameNode
        // chose the URL's host name, which this node may not know as its own.
        if let Some(login) = login
            && login.credential == Credential::Grant
        {
            return Ok(login.user.clone());
        }
        let hosts = &self.hosts;
        let checked = hosts.check(&request.method, &request.headers, origin);
        checked.map_err(|reason| RemoteException::new(AUTHORIZATION, reason))?;
        if self.authenticator.is_none() {
            return admit(&self.access, origin, parameters);
        }
        login
            .map(|login| login.user.clone())
            .ok_or_else(|| RemoteException::new(AUTHORIZATION, "the request is not authenticated"))
    }

    /// Fails if the service ACL refuses the user. The NameNode checks this on every call, but some
    /// requests are answered without one.
    pub(crate) async fn check_service_acl(&self, user: &ProxiedUser) -> Result<(), ClientError> {
        if self.service_acls.restricts(Service::Client) {
            let client = self.client(user);
            client.core().call(Request::GetServerDefaults).await?;
        }
        Ok(())
    }

    pub(crate) fn account(&self, user: &ProxiedUser) -> Account {
        Account {
            limits: Arc::clone(&self.limits),
            user: user.name.as_str().into(),
        }
    }

    pub(crate) fn client(&self, user: &ProxiedUser) -> Client {
        self.client.as_proxied(user)
    }
}

pub(crate) fn origin_of(request: &Parts) -> Origin {
    let peer = request.extensions.get::<Peer>();
    peer.map_or_else(Origin::unknown, |Peer(client)| *client)
}
