//! The file systems that shell commands operate on: the cluster's nameservices and the local disk.

mod attributes;
mod expand;
pub(super) mod local;
pub(super) mod local_acl;
mod local_reader;
mod operations;
pub(crate) mod path;
mod reader;
pub(super) mod system;

pub(super) use reader::{Reader, SMALL_FILE_MAX};

use super::failure::Failure;
use crate::common::paths::home_of;
use crate::common::{session, uri};
use hadal_config::Config;
use hadal_config::config::Cluster;
use parking_lot::Mutex;
use path::{PathData, absolute};
use std::sync::Arc;
use system::{Connection, FileSystem};

/// Resolves path arguments to file systems. A nameservice is contacted only on first use, so a
/// command that uses only local paths needs neither a cluster nor a certificate.
pub(crate) struct FileSystems {
    config: Config,
    /// The URI given with `-fs` or `fs.defaultFS`.
    default: Option<String>,
    clients: Mutex<Vec<Arc<Connection>>>,
}

impl FileSystems {
    pub(crate) fn new(config: Config, default: Option<String>) -> Self {
        Self {
            config,
            default,
            clients: Mutex::default(),
        }
    }

    /// Resolves `argument` as a literal path, without looking up its status.
    pub(crate) fn resolve(&self, argument: &str) -> Result<PathData, Failure> {
        if argument.is_empty() {
            return Err(Failure::empty_path());
        }
        let default = self.default.as_deref();
        let has_scheme = uri::path_start(argument) > 0;
        if uri::is_local(argument) || !has_scheme && default.is_some_and(uri::is_local) {
            let path = uri::local_path_of(argument).map_err(Failure::Usage)?;
            return PathData::local(argument, path);
        }
        let nameservice_config = uri::nameservice_of(argument, &self.config.cluster);
        let client = self.connect(nameservice_config.as_ref().unwrap_or(&self.config.cluster))?;
        let cluster = &client.config.cluster;
        let path = absolute(argument, &home_of(client.dfs.user()), cluster)?;
        let mut candidates = std::iter::once(argument).chain(default);
        let uri = match candidates.find(|it| uri::has_authority(it) && !uri::is_local(it)) {
            Some(candidate) => candidate[..uri::path_start(candidate)].into(),
            None => uri::default_fs(cluster)
                .expect("a connected cluster has a NameNode")
                .into(),
        };
        let fs = FileSystem::Cluster { uri, client };
        Ok(PathData::new(fs, argument, path))
    }

    fn connect(&self, cluster: &Cluster) -> Result<Arc<Connection>, Failure> {
        let mut clients = self.clients.lock();
        let mut open = clients.iter();
        if let Some(client) = open.find(|it| it.config.cluster.nameservice == cluster.nameservice) {
            return Ok(Arc::clone(client));
        }
        let config = Config {
            cluster: cluster.clone(),
            ..self.config.clone()
        };
        let (dfs, _) = session::connect_as(&config)
            .map_err(|error| Failure::Fatal(crate::common::exit::error_report(&error)))?;
        let dfs = hadal_client::Client::from_core(dfs, &config.client);
        let client = Arc::new(Connection { dfs, config });
        clients.push(Arc::clone(&client));
        Ok(client)
    }

    /// Closes all connections.
    pub(crate) async fn close(&self) {
        let clients = std::mem::take(&mut *self.clients.lock());
        for client in clients {
            client.dfs.close().await;
        }
    }
}
