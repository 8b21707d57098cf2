//! One file system: a nameservice of the cluster, or the local disk.

use crate::common::paths::home_of;
use crate::shell::failure::{At, Failure};
use hadal_client::{Client, FileWriter};
use hadal_config::Config;
use std::sync::Arc;

/// A connection to one nameservice.
pub(crate) struct Connection {
    pub(crate) dfs: Client,
    /// The configuration, narrowed to this nameservice.
    pub(crate) config: Config,
}

/// Removes an abandoned file, unless the file has changed since `writer` wrote it. This check is
/// needed because the path may now refer to a different file.
pub(crate) async fn discard(writer: FileWriter, path: &str) {
    if let Err(error) = writer.discard().await {
        tracing::warn!("could not remove {path}: {error}");
    }
}

/// The file system that holds a path.
#[derive(Clone)]
pub(crate) enum FileSystem {
    Local,
    Cluster {
        /// The scheme and authority as the user wrote them, for use in messages.
        uri: Arc<str>,
        client: Arc<Connection>,
    },
}

impl FileSystem {
    /// Returns the scheme and authority. Appending an absolute path yields a URI.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Local => "file:",
            Self::Cluster { uri, .. } => uri,
        }
    }

    /// Returns the connection, or `None` for the local disk.
    pub(crate) fn client(&self) -> Option<&Connection> {
        match self {
            Self::Local => None,
            Self::Cluster { client, .. } => Some(client),
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Local)
    }

    /// Returns the base for relative paths: the process's working directory on the local disk, or
    /// the user's home directory in the cluster.
    pub(crate) fn working_directory(&self) -> Result<String, Failure> {
        if let Some(client) = self.client() {
            return Ok(home_of(client.dfs.user()));
        }
        let directory = std::env::current_dir().at(".")?;
        let directory = directory.into_os_string().into_string();
        directory.map_err(|name| Failure::not_utf8(&name.to_string_lossy()))
    }
}

impl PartialEq for FileSystem {
    /// Two different URIs for the same nameservice compare equal.
    fn eq(&self, other: &Self) -> bool {
        self.client().map(std::ptr::from_ref) == other.client().map(std::ptr::from_ref)
    }
}
