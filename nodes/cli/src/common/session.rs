//! Common setup for client commands: configuration, certificate and connection.

use anyhow::{Context, Result, bail};
use hadal_auth::kerberos;
use hadal_client_core::{ClientOptions, CreateOptions, Dfs, Identity};
use hadal_config::{Config, Loaded, Origin};
use std::path::{Path, PathBuf};

/// Maximum number of worker threads in a client's runtime. They handle QUIC, packets and
/// encryption.
const WORKERS_MAX: usize = 4;
/// Maximum number of threads for local file I/O.
pub(crate) const BLOCKING_THREADS_MAX: usize = 128;

/// The configuration file for the nodes on this host. Clients on the same host can use it too.
const HOST_CONFIG: &str = "/etc/hadal/hadal.toml";

/// Returns the paths that a client searches for its configuration when neither `--config` nor
/// `HADAL_CONFIG` is set. The first file found wins.
fn search_paths() -> Vec<PathBuf> {
    let mut search_paths = vec![super::dev_dir::nearest_dir().join("client.toml")];
    if let Some(home) = std::env::home_dir() {
        search_paths.push(home.join(".config/hadal/client.toml"));
    }
    search_paths.push("/etc/hadal/client.toml".into());
    search_paths.push(HOST_CONFIG.into());
    search_paths
}

/// Returns a daemon's configuration file. Tries `explicit`, then `HADAL_CONFIG`, and then
/// `/etc/hadal/hadal.toml` if it exists.
pub(crate) fn daemon_config_path(explicit: Option<&Path>) -> Option<PathBuf> {
    let host = || Some(PathBuf::from(HOST_CONFIG)).filter(|path| path.is_file());
    explicit_or_env_path(explicit).or_else(host)
}

fn explicit_or_env_path(explicit: Option<&Path>) -> Option<PathBuf> {
    explicit
        .map(Path::to_owned)
        .or_else(|| std::env::var_os("HADAL_CONFIG").map(PathBuf::from))
}

/// Returns a client's configuration file. Tries `explicit`, then `HADAL_CONFIG`, and then the
/// default search paths.
pub(crate) fn config_path(explicit: Option<&Path>) -> Option<PathBuf> {
    explicit_or_env_path(explicit).or_else(|| {
        search_paths()
            .into_iter()
            .find(|candidate| candidate.is_file())
    })
}

/// Loads the configuration file and applies overrides from the environment.
pub(crate) fn load_config(explicit: Option<&Path>) -> Result<Loaded> {
    load_config_with(explicit, &[])
}

/// Like [`load_config`], but also applies `flags`, which are (`section.key`, value) pairs.
pub(crate) fn load_config_with(
    explicit: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Loaded> {
    let environment = std::env::vars_os().filter_map(|(name, value)| {
        // Variables that are not valid UTF-8 cannot be settings.
        Some((name.into_string().ok()?, value.into_string().ok()?))
    });
    let path = config_path(explicit);
    let mut loaded = hadal_config::load(path.as_deref(), environment, flags)?;
    hadal_launcher::apply_disk_backend(&loaded.config);
    // A file is shared by many users and commands, so the certificate it names is only a default.
    if let Some(origin @ (Origin::Flag | Origin::Environment(_))) =
        loaded.origins.get("tls.name").cloned()
        && !loaded.config.tls.name.is_empty()
    {
        loaded.config.tls.prefer_ticket = false;
        loaded.origins.insert("tls.prefer_ticket".into(), origin);
    }
    Ok(loaded)
}

/// Returns the user's identity, which comes from a Kerberos ticket or a certificate.
pub(crate) fn identity(config: &Config) -> Result<Identity> {
    let security = &config.security;
    if !security.kerberos || !config.tls.prefer_ticket {
        return certificate(config);
    }
    if !security.krb5_conf.as_os_str().is_empty() {
        kerberos::use_config(&security.krb5_conf);
    }
    match kerberos::ticket() {
        // A failed login does not fall back to the certificate, which may belong to another user.
        Ok(_) => log_in(config),
        Err(error) if config.tls.name.is_empty() || has_run_kinit() => {
            bail!("{error}; run `kinit', or select a certificate with -D tls.name=NAME")
        }
        Err(error) => certificate(config)
            .with_context(|| format!("no Kerberos ticket or certificate; run `kinit' ({error})")),
    }
}

/// Returns whether the user appears to have obtained a ticket, even if it is no longer usable.
fn has_run_kinit() -> bool {
    !matches!(
        kerberos::has_cache(),
        Ok(false) | Err(kerberos::Error::Library(_))
    )
}

fn log_in(config: &Config) -> Result<Identity> {
    let (options, config) = (options(config)?, config.clone());
    let identity = hadal_client_core::kerberos_login_with(&options, move |namenode| {
        let member = config
            .cluster
            .namenodes
            .iter()
            .find(|member| member.id == namenode.name)
            .expect("the options come from this configuration");
        hadal_launcher::namenode_principal(&config, member)
            .map(|principal| principal.to_string())
            .map_err(|error| format!("{error:#}"))
    })?;
    Ok(identity)
}

/// Loads the user's identity from `tls.dir/ca.pem`, `tls.dir/NAME.pem` and `tls.dir/NAME-key.pem`.
fn certificate(config: &Config) -> Result<Identity> {
    let (dir, name) = (&config.tls.dir, &config.tls.name);
    Identity::load(
        &dir.join("ca.pem"),
        &dir.join(format!("{name}.pem")),
        &dir.join(format!("{name}-key.pem")),
    )
    .with_context(|| {
        format!(
            "cannot load the client certificate (tls.dir = {}, tls.name = {name})",
            dir.display()
        )
    })
}

/// Builds the runtime for client commands.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(processors.clamp(2, WORKERS_MAX))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .build()
        .context("cannot start the client's threads; check `ulimit -u' and `ulimit -n'")
}

/// Connects with the certificate in `config`, so that managing a development cluster does not
/// depend on the user's ticket. Must be called inside a [`runtime`].
pub(crate) fn connect(config: &Config) -> Result<Dfs> {
    Ok(hadal_client_core::connect(
        options(config)?,
        &certificate(config)?,
    )?)
}

/// Like [`connect`], but uses the user's [`identity`] and also returns the user name.
pub(crate) fn connect_as(config: &Config) -> Result<(Dfs, String)> {
    super::dev_dir::require_running(config)?;
    let options = options(config)?;
    let identity = identity(config)?;
    let dfs = hadal_client_core::connect(options, &identity)?;
    Ok((dfs, identity.principal().name.clone()))
}

fn options(config: &Config) -> Result<ClientOptions> {
    if config.cluster.namenodes.is_empty() {
        let search_paths: Vec<String> = search_paths()
            .iter()
            .map(|candidate| candidate.display().to_string())
            .collect();
        bail!(
            "no NameNode is configured (cluster.namenodes is empty): pass --config FILE, set HADAL_CONFIG, or put the configuration in {}",
            search_paths.join(" or ")
        );
    }
    hadal_launcher::client_options(config)
}

/// Returns the options for creating a file with the umask, replication factor and block size
/// configured for the client.
pub(crate) fn create_options(config: &Config) -> CreateOptions {
    let client = &config.client;
    CreateOptions {
        permission: 0o666 & !client.umask.0,
        unmasked: Some(0o666),
        overwrite: false,
        must_exist: false,
        create_parent: false,
        replication: (client.replication > 0).then_some(client.replication),
        block_size: (client.block_size.0 > 0).then_some(client.block_size.0),
        first_block: false,
        ec_policy: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_certificate_overrides_the_ticket() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "tls.name = 'default'").unwrap();
        let prefers_ticket = |flags: &[(String, String)]| {
            let loaded = load_config_with(Some(file.path()), flags).unwrap();
            loaded.config.tls.prefer_ticket
        };
        assert!(prefers_ticket(&[]));
        assert!(prefers_ticket(&[("tls.name".into(), String::new())]));
        assert!(!prefers_ticket(&[("tls.name".into(), "bob".into())]));
    }

    #[test]
    fn missing_namenodes_error_lists_search_paths() {
        let error = options(&Config::default()).unwrap_err().to_string();
        assert!(
            error.contains("hadal-dev/client.toml") && error.contains("HADAL_CONFIG"),
            "{error}"
        );
    }
}
