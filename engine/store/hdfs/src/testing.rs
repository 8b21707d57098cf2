//! Access to the directories and images that real HDFS clusters wrote.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

pub(crate) fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/hdfs-samples")
}

pub(crate) fn unpack(name: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    let status = Command::new("tar")
        .args(["--exclude=blk_*", "-xzf"])
        .arg(samples().join(format!("{name}.tar.gz")))
        .current_dir(dir.path())
        .status();
    assert!(status.unwrap().success());
    dir
}
