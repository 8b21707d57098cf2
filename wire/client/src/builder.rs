//! Configures a client and logs in.

use crate::client::Client;
use crate::error::{Error, Result};
use hadal_client_core::{ClientError, connect_as_configured};
use hadal_config::config::Member;
use hadal_config::{Config, search};
use std::path::PathBuf;
use std::time::Duration;

/// Configures a [`Client`]. The settings and their defaults are those of the `hadal` command, and
/// the methods here override the configuration file.
///
/// ```no_run
/// # async fn example() -> hadal_client::Result<()> {
/// let client = hadal_client::Client::builder()
///     .namenode("nn1", "nn1.example.org:8020")
///     .namenode("nn2", "nn2.example.org:8020")
///     .certificate("/etc/hadal/tls", "etl")
///     .set("client.read_from", "observer")
///     .build()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClientBuilder {
    reads_environment: bool,
    file: Option<PathBuf>,
    settings: Vec<(String, String)>,
    nameservice: Option<String>,
    namenodes: Vec<(String, String)>,
    certificate: Option<(PathBuf, String)>,
}

impl ClientBuilder {
    /// Starts from the configuration that [`Client::from_env`] uses.
    pub fn from_env() -> Self {
        Self {
            reads_environment: true,
            ..Self::default()
        }
    }

    /// Reads this configuration file instead of any other.
    pub fn config_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.file = Some(path.into());
        self
    }

    /// Selects a nameservice of a federated cluster. The default is the first one.
    pub fn nameservice(mut self, name: impl Into<String>) -> Self {
        self.nameservice = Some(name.into());
        self
    }

    /// Adds a NameNode at `HOST:PORT`, and ignores those in the configuration file. `id` must match
    /// the NameNode's certificate. Add all NameNodes, and the client finds the active one.
    pub fn namenode(mut self, id: impl Into<String>, address: impl Into<String>) -> Self {
        self.namenodes.push((id.into(), address.into()));
        self
    }

    /// Logs in with `ca.pem`, `NAME.pem` and `NAME-key.pem` in `dir`, even if the user has a
    /// Kerberos ticket. If the files are replaced, the client reloads them within a minute. The
    /// settings `tls.ca_file`, `tls.certificate_file` and `tls.key_file` select other file names.
    pub fn certificate(mut self, dir: impl Into<PathBuf>, name: impl Into<String>) -> Self {
        self.certificate = Some((dir.into(), name.into()));
        self
    }

    /// Logs in with the ticket from `kinit`, to NameNodes with a principal such as `nn/_HOST`.
    pub fn kerberos(self, namenode_principal: &str) -> Self {
        self.set("security.kerberos", true)
            .set("security.namenode_principal", namenode_principal)
            .set("tls.prefer_ticket", true)
            .set("tls.name", "")
    }

    /// Sets how long a call is retried before it fails (`client.retry_window`).
    pub fn retry_window(self, window: Duration) -> Self {
        self.set("client.retry_window", format!("{}ms", window.as_millis()))
    }

    /// Sets the bytes that all open files share for read-ahead and unacknowledged writes
    /// (`client.memory_budget`). If the client acts for other users, each can have three quarters.
    ///
    /// No file waits for memory. Once the budget has run out, each further stream buffers only one
    /// packet or stripe, and is slower. Bytes that a read has returned do not count. Where a round
    /// trip takes 4 ms or more, read-ahead can use four times its share.
    pub fn memory_budget(self, bytes: usize) -> Self {
        self.set("client.memory_budget", bytes)
    }

    /// Sets how many UDP sockets, and thus cores, concurrent transfers are spread over
    /// (`client.sockets`).
    pub fn sockets(self, count: u16) -> Self {
        self.set("client.sockets", count)
    }

    /// Sets whether blocks may travel in large packets, Hadal's own extension of QUIC that saves
    /// CPU time (`cluster.large_packets`). With `false`, all of the client's traffic is standard.
    pub fn large_packets(self, allowed: bool) -> Self {
        self.set("cluster.large_packets", allowed)
    }

    /// Labels the client's calls in the audit log and in traces, for example with a job ID
    /// (`client.caller_context`).
    pub fn caller_context(self, context: &str) -> Self {
        self.set("client.caller_context", context)
    }

    /// Overrides any setting, like `hadal -D KEY=VALUE`.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.settings.push((key.into(), value.to_string()));
        self
    }

    /// Loads the configuration and logs in. Connections are established on first use.
    ///
    /// # Errors
    /// Fails if a setting is unknown or invalid, no NameNode is configured, or the login fails.
    pub async fn build(self) -> Result<Client> {
        let tokio = tokio::runtime::Handle::try_current().map_err(Error::setup)?;
        // Reading files, resolving names and calling the Kerberos library can all block.
        let built = tokio.spawn_blocking(move || {
            let config = self.load()?;
            Ok(Client::from_core(
                connect_as_configured(&config)?,
                &config.client,
            ))
        });
        built.await.map_err(Error::setup)?
    }

    fn load(self) -> Result<Config> {
        let loaded = if self.reads_environment {
            search::load_for_client(self.file.as_deref(), &self.settings)
        } else {
            search::load_for_client_from(self.file.as_deref(), Vec::new(), &self.settings)
        };
        let mut config = loaded.map_err(Error::setup)?.config;
        if let Some(name) = self.nameservice {
            let mut views = config.cluster.nameservice_views().into_iter();
            let view = views.find(|view| view.nameservice.eq_ignore_ascii_case(&name));
            config.cluster =
                view.ok_or_else(|| ClientError::Setup(format!("unknown nameservice `{name}'")))?;
        }
        if !self.namenodes.is_empty() {
            config.cluster.namenodes.clear();
        }
        for (id, address) in self.namenodes {
            let (address, http) = (address.parse().map_err(Error::setup)?, None);
            config.cluster.namenodes.push(Member { id, address, http });
        }
        if let Some(certificate) = self.certificate {
            (config.tls.dir, config.tls.name) = certificate;
            config.tls.prefer_ticket = false;
        }
        Ok(config)
    }
}
