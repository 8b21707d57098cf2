//! Finds the configuration file. The `hadal` command and the client library share these rules.

use crate::dev_dir::nearest_dir;
use crate::load::{ConfigError, Loaded, Origin, load};
use std::path::{Path, PathBuf};

/// The configuration file for the nodes on this host. Clients on the same host can use it too.
const HOST_CONFIG: &str = "/etc/hadal/hadal.toml";

/// Returns the paths that a client searches for its configuration when neither `--config` nor
/// `HADAL_CONFIG` is set. The first file found wins.
pub fn search_paths() -> Vec<PathBuf> {
    let mut search_paths = vec![nearest_dir().join("client.toml")];
    if let Some(home) = std::env::home_dir() {
        search_paths.push(home.join(".config/hadal/client.toml"));
    }
    search_paths.push("/etc/hadal/client.toml".into());
    search_paths.push(HOST_CONFIG.into());
    search_paths
}

/// Returns a daemon's configuration file. Tries `explicit`, then `HADAL_CONFIG`, and then
/// `/etc/hadal/hadal.toml` if it exists.
pub fn daemon_config_path(explicit: Option<&Path>) -> Option<PathBuf> {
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
pub fn config_path(explicit: Option<&Path>) -> Option<PathBuf> {
    explicit_or_env_path(explicit).or_else(|| {
        search_paths()
            .into_iter()
            .find(|candidate| candidate.is_file())
    })
}

/// Loads the file at [`config_path`], and applies the environment and then `flags`, which are
/// (`section.key`, value) pairs.
pub fn load_for_client(
    explicit: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Loaded, ConfigError> {
    load_for_client_from(config_path(explicit).as_deref(), environment(), flags)
}

/// Returns the environment variables that can be settings, which are those in valid UTF-8.
#[must_use]
pub fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Like [`load_for_client`], but reads only the given sources.
pub fn load_for_client_from(
    file: Option<&Path>,
    environment: Vec<(String, String)>,
    flags: &[(String, String)],
) -> Result<Loaded, ConfigError> {
    let mut loaded = load(file, environment, flags)?;
    // A file is shared by many users and commands, so the certificate it names is only a default.
    if let Some(origin @ (Origin::Flag | Origin::Environment(_))) =
        loaded.origins.get("tls.name").cloned()
        && !loaded.config.tls.name.is_empty()
    {
        loaded.config.tls.prefer_ticket = false;
        loaded.origins.insert("tls.prefer_ticket".into(), origin);
    }
    // This lets a user move the directory that `hadal user add` writes.
    if let Some(file) = file.filter(|_| !loaded.origins.contains_key("tls.dir")) {
        let mut tls = loaded.config.tls.clone();
        tls.dir = file.with_file_name("tls");
        if is_trusted(&tls.dir, file)
            && tls.ca_path().exists()
            && (tls.name.is_empty() || tls.certificate_path(&tls.name).exists())
        {
            loaded.config.tls = tls;
        }
    }
    Ok(loaded)
}

/// Returns whether `dir` belongs to the owner of `file`, to this user or to root. In a directory
/// such as `/tmp`, another user could plant a CA next to the file.
#[cfg(unix)]
fn is_trusted(dir: &Path, file: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let (Ok(dir), Ok(file)) = (dir.symlink_metadata(), file.metadata()) else {
        return false;
    };
    [file.uid(), rustix::process::geteuid().as_raw(), 0].contains(&dir.uid())
}

#[cfg(not(unix))]
fn is_trusted(_: &Path, _: &Path) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn certificates_next_to_the_file_are_used_unless_a_stranger_owns_them() {
        let dir = tempfile::tempdir().unwrap();
        let (file, tls) = (dir.path().join("client.toml"), dir.path().join("tls"));
        std::fs::write(&file, "tls.name = ''").unwrap();
        std::fs::create_dir(&tls).unwrap();
        std::fs::write(tls.join("ca.pem"), "").unwrap();
        let load = || load_for_client_from(Some(&file), Vec::new(), &[]).unwrap();
        assert_eq!(load().config.tls.dir, tls);
        // Only root can give a directory away.
        if std::os::unix::fs::chown(&tls, Some(54_321), None).is_ok() {
            assert_ne!(load().config.tls.dir, tls);
        }
    }

    #[test]
    fn only_an_explicit_certificate_overrides_the_ticket() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "tls.name = 'default'").unwrap();
        let prefers_ticket = |flags: &[(String, String)]| {
            let loaded = load_for_client(Some(file.path()), flags).unwrap();
            loaded.config.tls.prefer_ticket
        };
        assert!(prefers_ticket(&[]));
        assert!(prefers_ticket(&[("tls.name".into(), String::new())]));
        assert!(!prefers_ticket(&[("tls.name".into(), "bob".into())]));
    }
}
