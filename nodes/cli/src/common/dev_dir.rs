//! Locates the development cluster's directory.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Name of the cluster's directory if `--dir` is not given.
pub(crate) const DEFAULT_DIR: &str = "hadal-dev";

/// Finds [`DEFAULT_DIR`] in the current directory or the nearest parent. Defaults to the former.
pub(crate) fn nearest_dir() -> PathBuf {
    let here = PathBuf::from(DEFAULT_DIR);
    if here.exists() {
        return here;
    }
    let Ok(current) = std::env::current_dir() else {
        return here;
    };
    // Another user could plant a configuration in a shared parent such as /tmp.
    let user = nix::unistd::geteuid().as_raw();
    let is_ours = |dir: &Path| dir.symlink_metadata().is_ok_and(|meta| meta.uid() == user);
    current
        .ancestors()
        .map(|parent| parent.join(DEFAULT_DIR))
        .find(|dir| is_ours(dir) && dir.join("client.toml").is_file())
        .unwrap_or(here)
}
