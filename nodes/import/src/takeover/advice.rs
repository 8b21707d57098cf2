//! Inspects a host's directories while HDFS may still be running.

use super::{Node, Result, Role, TakeoverError, io_error};
use nix::sys::statvfs::statvfs;

/// A disk with less free space than this, in percent, gets a warning.
const FREE_PERCENT_MIN: u64 = 10;
/// The packaged systemd units hide these directories, or make them read-only.
const SANDBOXED: [&str; 6] = ["/home", "/root", "/tmp", "/var/tmp", "/usr", "/etc"];

impl Node {
    /// Fails if one of this host's HDFS directories is unreadable, fenced or being upgraded.
    pub fn check_while_running(&self) -> Result<()> {
        for dir in self.hdfs_dirs()? {
            dir.check_not_finalized()?;
            dir.check_no_upgrade()?;
            if dir.is_fenced {
                return Err(TakeoverError::Fenced(dir.root));
            }
        }
        Ok(())
    }

    /// Returns a warning for each of this host's disks that is nearly full.
    pub fn space_warnings(&self) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for dir in self.hdfs_dirs()? {
            let disk = statvfs(&dir.root).map_err(|errno| io_error(&dir.root)(errno.into()))?;
            let reserved = match self.role {
                Role::DataNode => self.config.datanode.reserved.0,
                _ => 0,
            };
            let free = (disk.blocks_available() * disk.fragment_size()).saturating_sub(reserved);
            if free < disk.blocks() * disk.fragment_size() / 100 * FREE_PERCENT_MIN {
                warnings.push(format!(
                    "{} has only {} MiB free, which is under {FREE_PERCENT_MIN}% of its disk. Deleting imported files frees no space until the import is finalized, so make room in HDFS first",
                    dir.root.display(),
                    free >> 20
                ));
            }
        }
        Ok(warnings)
    }

    /// Returns a warning for each directory that a daemon could not use under systemd.
    pub fn sandbox_warnings(&self) -> Vec<String> {
        let dirs = self.dirs.iter();
        dirs.filter(|dir| SANDBOXED.iter().any(|it| dir.starts_with(it)))
            .map(|dir| format!(
                "Hadal's systemd units cannot write to {}: turn off ProtectHome, PrivateTmp or ProtectSystem in a drop-in file",
                dir.display()
            ))
            .collect()
    }
}
