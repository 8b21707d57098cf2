//! One file system: a nameservice of the cluster, or the local disk.

use crate::common::paths::home_of;
use crate::shell::failure::{At, Failure};
use hadal_client::{Dfs, DfsOutputStream, TokioRuntime};
use hadal_config::Config;
use std::sync::Arc;

/// A connection to one nameservice.
pub(crate) struct Client {
    pub(crate) dfs: Dfs,
    /// The configuration as this nameservice sees it.
    pub(crate) config: Config,
    /// The user named in the certificate.
    pub(crate) user: String,
}

impl Client {
    /// Removes a file that will not be completed, unless it has changed since `stream` wrote it:
    /// another file may have its path by now.
    pub(crate) async fn discard(&self, stream: DfsOutputStream<TokioRuntime>) {
        let file = stream.written_file();
        drop(stream);
        if let Err(error) = self.dfs.discard(&file).await {
            tracing::warn!("could not remove {}: {error}", file.path);
        }
    }
}

/// The file system that holds a path.
#[derive(Clone)]
pub(crate) enum FileSystem {
    Local,
    Cluster {
        /// Scheme and authority as the user spelled them, for messages.
        uri: Arc<str>,
        client: Arc<Client>,
    },
}

impl FileSystem {
    /// Scheme and authority. Appending an absolute path gives a URI.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Local => "file:",
            Self::Cluster { uri, .. } => uri,
        }
    }

    /// The connection, or `None` for the local disk.
    pub(crate) fn client(&self) -> Option<&Client> {
        match self {
            Self::Local => None,
            Self::Cluster { client, .. } => Some(client),
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Local)
    }

    /// Where relative paths start: the process's working directory, or the user's home.
    pub(crate) fn working_directory(&self) -> Result<String, Failure> {
        if let Some(client) = self.client() {
            return Ok(home_of(&client.user));
        }
        let directory = std::env::current_dir().at(".")?;
        let directory = directory.into_os_string().into_string();
        directory.map_err(|name| Failure::not_utf8(&name.to_string_lossy()))
    }
}

impl PartialEq for FileSystem {
    /// Two spellings of one nameservice are the same file system.
    fn eq(&self, other: &Self) -> bool {
        self.client().map(std::ptr::from_ref) == other.client().map(std::ptr::from_ref)
    }
}
