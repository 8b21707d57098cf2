//! WebHDFS on a NameNode: handles metadata operations and redirects clients for file data.

use crate::datanodes::{Datanode, Datanodes, Excluded, nearest_holder};
use crate::delegation;
use crate::fsck::Servlet;
use crate::json::{self, Reply};
use crate::limits::response_bytes;
use crate::namespace::PathRequest;
use crate::operation::Operation;
use crate::options::{DataPath, Options};
use crate::pages::{self, BlockFormat};
use crate::request::{Admitted, Nameservice};
use crate::transfer;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use data_encoding::BASE64;
use hadal_client::Client;
use hadal_client_core::{
    ClientError, ClientOptions, Dfs, FaultClass, FileStatus, NamenodeAddress, ProxiedUser, connect,
};
use hadal_hadoop::exception::AUTHORIZATION;
use hadal_hadoop::hdfs::FileEncryptionInfoProto;
use hadal_http::exception::{FILE_NOT_FOUND, ILLEGAL_ARGUMENT, IO, RemoteException, STANDBY};
use hadal_http::parameters::{NAMESERVICE, PREFIX, escape_path};
use hadal_http::upload::{Upload, finish, split_request};
use hadal_http::url_token::DELEGATION;
use hadal_http::{Credential, GRANT, ReverseDns, STATIC_USER};
use hadal_proto::encryption::FileEncryption;
use hadal_proto::topology::ClientRacks;
use hadal_proto::{Fault, check_new_path, client};
use hadal_types::{HaState, InodeId};
use prost::Message;
use std::sync::Arc;

/// Timeout for checking whether the local NameNode is active.
const ACTIVE_CHECK_TIMEOUT_MS: u64 = 1_000;

/// The query parameter that asks this server to proxy the file data. HttpFS sets it on the second
/// step of a two-step write, and the web UI sets it on every request.
const DATA: &str = "data";

/// The request header with which a client offers to decrypt a file itself.
const ACCEPT_EZ: &str = "x-hadoop-accept-ez";
/// The response header that gives such a client the file's wrapped key.
const FE_INFO: &str = "x-hadoop-feinfo";

struct Namenode {
    nameservice: Nameservice,
    /// A client that talks only to the local NameNode.
    local_namenode: Dfs,
    fsck: Servlet,
    datanodes: Datanodes,
    host_names: ReverseDns,
    /// Whether redirects use the names that the DataNodes registered.
    use_datanode_hostname: bool,
    data: DataPath,
}

/// Builds the `/webhdfs/v1` and `/fsck` routes for a NameNode. `local_namenode` is the local
/// NameNode. While that NameNode is not active, clients get an error that makes them try another
/// NameNode. Must be called inside the tokio runtime that will serve the routes.
///
/// # Errors
/// Returns [`ClientError::Setup`] if a socket cannot be opened.
pub fn namenode(
    options: Options,
    local_namenode: NamenodeAddress,
    data: DataPath,
    client_racks: ClientRacks,
) -> Result<Router, ClientError> {
    let mut local = ClientOptions {
        namenodes: vec![local_namenode.clone()],
        proxied: Some(ProxiedUser {
            name: STATIC_USER.into(),
            may_be_superuser: false,
            client: None,
        }),
        ..options.client.clone()
    };
    local.failover.window_ms = ACTIVE_CHECK_TIMEOUT_MS;
    let local = connect(local, &options.identity)?;
    let node = Namenode {
        use_datanode_hostname: options.client.use_datanode_hostname,
        nameservice: Nameservice::new(options)?,
        local_namenode: local.clone(),
        fsck: Servlet::new(local_namenode.clone()),
        datanodes: Datanodes::new(local, local_namenode, client_racks),
        host_names: ReverseDns::default(),
        data,
    };
    let routes = Router::new()
        .route("/fsck", get(fsck))
        .route(PREFIX, any(handle))
        .route(&format!("{PREFIX}/"), any(handle))
        .route(&format!("{PREFIX}/{{*path}}"), any(handle));
    Ok(routes.with_state(Arc::new(node)))
}

async fn handle(State(node): State<Arc<Namenode>>, request: Request) -> Response {
    let (parts, mut upload) = split_request(request);
    let reply = node.reply(&parts, &mut upload).await;
    finish(reply, upload).await
}

async fn fsck(State(node): State<Arc<Namenode>>, request: Parts) -> Reply {
    node.fsck
        .reply(&node.nameservice, &request, node.check_active(&request))
        .await
}

impl Namenode {
    async fn reply(&self, parts: &Parts, upload: &mut Option<Upload>) -> Reply {
        let admitted = self.nameservice.admit(parts)?;
        // Operations that later wait for memory or for their client return this first.
        let call = admitted.account.begin_call().await?;
        // Requests with `data=true` are served even if this NameNode is not active, because the web
        // UI depends on that: its browser may reach only a standby, and cannot follow a redirect to
        // a DataNode. The client library used below finds the active NameNode on its own.
        let data = if admitted.parameters.flag(DATA, false)? {
            DataPath::Namenode
        } else {
            self.check_active(parts).await?;
            self.data
        };
        let dfs = self.nameservice.client(&admitted.user);
        if admitted.real_user().is_some() {
            check_impersonation(&self.nameservice, dfs.core(), &admitted).await?;
        } else {
            self.nameservice.check_service_acl(&admitted.user).await?;
        }
        match (admitted.operation, data) {
            (
                Operation::Open
                | Operation::Create
                | Operation::Append
                | Operation::GetFileChecksum,
                DataPath::Datanodes,
            ) => {
                let status = target_status(dfs.core(), &admitted).await?;
                let node = self
                    .datanode_for(dfs.core(), &admitted, status.as_ref())
                    .await?;
                let authority = if self.use_datanode_hostname {
                    format!("{}:{}", node.host, node.http.port())
                } else if self.nameservice.https {
                    self.host_names.authority(node.http).await
                } else {
                    node.http.to_string()
                };
                if client_decrypts(parts, &admitted)
                    && let Some(status) = &status
                    && let Some(encryption) = &status.encryption
                {
                    return self.redirect_to_ciphertext(
                        admitted,
                        &authority,
                        status.inode,
                        encryption,
                    );
                }
                self.redirect(&admitted, &authority, &[])
            }
            (Operation::GetFileChecksum, DataPath::Namenode) => {
                drop(call);
                transfer::checksum(&dfs, &admitted).await
            }
            (Operation::Open | Operation::Create | Operation::Append, DataPath::Namenode) => {
                drop(call);
                self.proxy_data(dfs, &admitted, upload).await
            }
            (operation @ (Operation::ListStatus | Operation::ListStatusBatch), _) => {
                drop(call);
                pages::list(
                    dfs.core(),
                    admitted,
                    operation == Operation::ListStatusBatch,
                )
                .await
            }
            (Operation::GetFileBlockLocations, _) => {
                drop(call);
                pages::locate(dfs.core(), admitted, BlockFormat::Locations).await
            }
            (Operation::GetBlockLocations, _) => {
                drop(call);
                let (nodes, https) = (self.datanodes.all().await?, self.nameservice.https);
                pages::locate(dfs.core(), admitted, BlockFormat::Located { nodes, https }).await
            }
            (Operation::Token(operation), _) => {
                delegation::reply(&self.nameservice, dfs.core(), &admitted, operation).await
            }
            (Operation::GetServerDefaults, _) => {
                let defaults = dfs.core().server_defaults().await?;
                let value =
                    json::server_defaults(&defaults, self.nameservice.encrypt_data_transfer);
                json::reply(&value)
            }
            (operation, _) => {
                let request = PathRequest {
                    dfs: &dfs,
                    user: &admitted.user.name,
                    path: &admitted.path,
                    parameters: &admitted.parameters,
                    report_bytes_max: admitted.account.limits.request_bytes_max,
                };
                let Some(bytes) = response_bytes(operation) else {
                    return request.reply(operation).await;
                };
                drop(call);
                let share = admitted.account.reserve(bytes).await?;
                let response = request.reply(operation).await?;
                Ok(share.settle_response(response).await)
            }
        }
    }

    /// Fails if the local NameNode is not active. The client library could find the active NameNode
    /// on its own, but Hadoop clients expect this error and use it to remember which NameNode is
    /// active.
    async fn check_active(&self, request: &Parts) -> Result<(), RemoteException> {
        let (state, detail) = match self.local_namenode.service_state().await {
            Ok((HaState::Active, _)) => return Ok(()),
            Ok((state, active)) if active.is_empty() => {
                (state, "No active NameNode is known".into())
            }
            Ok((state, active)) => (state, format!("{active} is active")),
            Err(error) => (
                HaState::Initializing,
                format!("The state is unknown: {error}"),
            ),
        };
        let fault = Fault::not_active(state, !request.method.is_safe(), &detail);
        Err(RemoteException::new(STANDBY, fault.message))
    }

    /// Returns the DataNode to redirect the client to. Prefers a node that holds the requested
    /// bytes or, for an append, the end of the file.
    async fn datanode_for(
        &self,
        dfs: &Dfs,
        admitted: &Admitted,
        status: Option<&FileStatus>,
    ) -> Result<Datanode, RemoteException> {
        let excluded = Excluded::parse(admitted.parameters.text("excludedatanodes"));
        let nodes = self.datanodes.all().await?;
        if let Some(status) = status
            && let Some(offset) = locality_offset(status, admitted)?
        {
            let located = dfs
                .locations_for(&admitted.path, offset, 1, admitted.peer)
                .await?;
            let replicas = located.blocks.first().map(|block| &*block.locations);
            if let Some(node) = nearest_holder(&nodes, replicas.unwrap_or_default(), &excluded) {
                return Ok(node.clone());
            }
        }
        let node = self.datanodes.any(&nodes, admitted.peer, &excluded)?;
        Ok(node.clone())
    }

    /// Redirects the client to the server at `address`, or returns the URL in the body if the
    /// client set `noredirect`.
    fn redirect(&self, admitted: &Admitted, address: &str, extra: &[(&str, &str)]) -> Reply {
        // Otherwise, a stolen grant could be traded for a fresh one indefinitely.
        if admitted.credential == Some(Credential::Grant) {
            let message = "a grant is valid only at the URL that it was issued for";
            return Err(RemoteException::new(AUTHORIZATION, message));
        }
        let op = admitted.parameters.op();
        let mut first = vec![
            ("op", &*op),
            // As in HDFS, this parameter must not come last, because programs that edit the URL
            // look for the `&` after it.
            (NAMESERVICE, &*self.nameservice.authority),
        ];
        let mut omitted = vec!["noredirect", "excludedatanodes"];
        let authenticator = self.nameservice.authenticator.as_ref();
        if authenticator.is_some() {
            omitted.extend([DELEGATION, GRANT, "doas", "token", "user.name"]);
        } else {
            first.push((
                "user.name",
                admitted.real_user().unwrap_or(&admitted.user.name),
            ));
        }
        first.extend(extra);
        let mut query = admitted.parameters.query(&omitted, &first);
        if let Some(authenticator) = authenticator {
            query = authenticator.add_grant(&admitted.user, &admitted.path, &query)?;
        }
        let scheme = if self.nameservice.https {
            "https"
        } else {
            "http"
        };
        let url = format!(
            "{scheme}://{address}{PREFIX}{}?{query}",
            escape_path(&admitted.path)
        );
        if admitted.parameters.flag("noredirect", false)? {
            return json::reply(&json::location(&url));
        }
        let location = HeaderValue::try_from(url).map_err(|error| {
            RemoteException::new(IO, format!("cannot build a URL for {address}: {error}"))
        })?;
        Ok((
            StatusCode::TEMPORARY_REDIRECT,
            [(header::LOCATION, location)],
        )
            .into_response())
    }

    /// Gives the client a file's wrapped key, and redirects it to the stored bytes. No node then
    /// sees the key or the plaintext.
    fn redirect_to_ciphertext(
        &self,
        mut admitted: Admitted,
        address: &str,
        inode: InodeId,
        encryption: &FileEncryption,
    ) -> Reply {
        admitted.path.insert_str(0, "/.reserved/raw");
        // Clients reuse the URL after a seek, and would decrypt a replaced file with the wrong key.
        let id = inode.0.to_string();
        let redirect = self.redirect(&admitted, address, &[(transfer::FILE_ID, &id)])?;
        let info = BASE64.encode(&FileEncryptionInfoProto::from(encryption).encode_to_vec());
        Ok(([(FE_INFO, info)], redirect).into_response())
    }

    /// Proxies data through this server. Clients that write in two steps are redirected back to
    /// this server for the second step.
    async fn proxy_data(
        &self,
        dfs: Client,
        admitted: &Admitted,
        upload: &mut Option<Upload>,
    ) -> Reply {
        let parameters = &admitted.parameters;
        let is_second_step = match admitted.operation {
            Operation::Open => !parameters.flag("noredirect", false)?,
            _ => parameters.flag(DATA, false)?,
        };
        if !is_second_step {
            let host = admitted.host.as_deref().ok_or_else(|| {
                let message = "cannot build the data URL because the request has no Host header";
                RemoteException::new(ILLEGAL_ARGUMENT, message)
            })?;
            return self.redirect(admitted, host, &[(DATA, "true")]);
        }
        match admitted.operation {
            Operation::Open => transfer::open(&dfs, admitted).await,
            Operation::Append => transfer::append(dfs, admitted, upload).await,
            _ => transfer::create(dfs, admitted, upload, &self.nameservice.authority).await,
        }
    }
}

/// Fails if the proxy user is not allowed to impersonate the effective user. The NameNode checks
/// this on every call, but some operations never call the NameNode.
async fn check_impersonation(
    nameservice: &Nameservice,
    dfs: &Dfs,
    admitted: &Admitted,
) -> Result<(), RemoteException> {
    match dfs.call(client::Request::GetServerDefaults).await {
        Err(ClientError::Fault(fault)) if fault.class == FaultClass::Forbidden => {
            if let Some(authenticator) = &nameservice.authenticator
                && let Some(address) = admitted.peer
            {
                authenticator.log_refusal(address, admitted.real_user(), &fault.message);
            }
            Err(RemoteException::login(AUTHORIZATION, fault))
        }
        outcome => Ok(outcome.map(drop)?),
    }
}

/// Returns whether the client should be sent the ciphertext, if the file is encrypted.
fn client_decrypts(request: &Parts, admitted: &Admitted) -> bool {
    let offer = request.headers.get(ACCEPT_EZ);
    admitted.operation == Operation::Open
        && offer.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
        // An inode path has no raw form.
        && !admitted.path.starts_with("/.reserved/")
}

/// Returns the status of the file that a transfer is about, or `None` if it is yet to be created.
async fn target_status(
    dfs: &Dfs,
    admitted: &Admitted,
) -> Result<Option<FileStatus>, RemoteException> {
    check_new_path(&admitted.path).map_err(ClientError::Fault)?;
    if admitted.operation == Operation::Create {
        return Ok(None);
    }
    let path = &admitted.path;
    let Some(status) = dfs.try_file_status(path).await? else {
        let message = format!("File {path} not found.");
        return Err(RemoteException::new(FILE_NOT_FOUND, message));
    };
    Ok(Some(status))
}

/// Returns the file offset that determines which DataNode should serve the request, or `None` if
/// any DataNode will do.
fn locality_offset(
    status: &FileStatus,
    admitted: &Admitted,
) -> Result<Option<u64>, RemoteException> {
    let (path, size) = (&admitted.path, status.length);
    if admitted.operation != Operation::Open {
        return Ok(size.checked_sub(1));
    }
    let offset = admitted.parameters.number("offset", i64::MAX as u64)?;
    let offset = offset.unwrap_or(0);
    // An open file may be longer than the length recorded by the NameNode.
    if offset >= size && size > 0 && !status.under_construction {
        let message = format!("Offset={offset} out of the range [0, {size}); OPEN, path={path}");
        return Err(RemoteException::new(IO, message));
    }
    Ok((size > 0).then_some(offset))
}
