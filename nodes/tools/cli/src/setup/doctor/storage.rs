//! Checks that data directories support O_DIRECT and do not share disks.

use super::finding::{Finding, Verdict};
use hadal_config::Config;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::{major, minor};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// O_DIRECT requires buffer addresses and lengths to be multiples of this.
const BLOCK: usize = 4096;

/// Returns the directories given on the command line. If there are none, returns the configured
/// directories that exist.
pub(super) fn directories(config: &Config, explicit: &[PathBuf]) -> Vec<PathBuf> {
    if !explicit.is_empty() {
        return explicit.to_vec();
    }
    let configured = [
        &config.namenode.dir,
        &config.journalnode.dir,
        &config.cluster.shared_edits_dir,
    ];
    let data = data_dirs(config);
    let all = configured.into_iter().chain(&data);
    all.filter(|dir| dir.is_dir()).cloned().collect()
}

/// Returns the data directories, or none if an entry is invalid. Another check reports that.
fn data_dirs(config: &Config) -> Vec<PathBuf> {
    hadal_launcher::data_dirs::data_dirs(&config.datanode)
        .unwrap_or_default()
        .0
}

/// Returns the kernel's name for the disk that holds a directory, or the device number if it is not
/// backed by a single disk.
fn disk(dir: &Path) -> io::Result<String> {
    let device = std::fs::metadata(dir)?.dev();
    let device = format!("{}:{}", major(device), minor(device));
    let Ok(mut block) = std::fs::canonicalize(format!("/sys/dev/block/{device}")) else {
        return Ok(device);
    };
    // In sysfs, a partition is a subdirectory of its disk.
    if block.join("partition").exists() {
        block.pop();
    }
    let name = block.file_name().and_then(|name| name.to_str());
    Ok(name.map_or(device, str::to_owned))
}

/// Checks for directories that share a disk but should each have their own.
pub(super) fn disks(config: &Config) -> Vec<Finding> {
    let disk_pairs = |dirs: &[PathBuf]| -> Vec<(String, String)> {
        let pairs = dirs.iter().filter_map(|dir| {
            let disk = disk(dir).ok()?;
            Some((disk, dir.display().to_string()))
        });
        pairs.collect()
    };
    let data = disk_pairs(&data_dirs(config));
    let journal = disk_pairs(std::slice::from_ref(&config.journalnode.dir));
    check_shared_disks(&data, &journal)
}

/// Finds the disks that are used more than once. Both arguments are lists of (disk, directory)
/// pairs.
fn check_shared_disks(data: &[(String, String)], journal: &[(String, String)]) -> Vec<Finding> {
    let mut disks: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (disk, dir) in data {
        disks.entry(disk).or_default().push(dir);
    }
    let mut findings = Vec::new();
    for (disk, dirs) in &disks {
        let check = format!("disk {disk}");
        if dirs.len() > 1 {
            findings.push(Finding::new(
                &check,
                Verdict::Poor,
                format!("shared by {} (datanode.dirs)", dirs.join(" and ")),
                "these directories fail together and are no faster than a single one: configure one directory per disk",
            ));
        }
        for (_, dir) in journal.iter().filter(|(other, _)| other == disk) {
            findings.push(Finding::new(
                &check,
                Verdict::Poor,
                format!("shared by the journal in {dir} and the data in {}", dirs[0]),
                "every namespace change waits for the journal's disk: move journalnode.dir to a separate disk, preferably an SSD",
            ));
        }
    }
    if findings.is_empty() && !disks.is_empty() {
        let names: Vec<&str> = disks.into_keys().collect();
        let detail = format!("{}: not shared", names.join(", "));
        findings.push(Finding::good("disks", detail));
    }
    findings
}

/// Checks O_DIRECT support, returning one finding per directory.
pub(super) fn check(directories: &[PathBuf]) -> Vec<Finding> {
    if directories.is_empty() {
        return vec![Finding::skipped(
            "O_DIRECT",
            "no data directory exists yet; specify one with --dir",
        )];
    }
    let finding = |dir: &PathBuf| {
        let check = format!("O_DIRECT in {}", dir.display());
        match try_direct_write(dir) {
            Ok(()) => Finding::good(check, "a direct, synchronous write succeeded"),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Finding::new(
                check,
                Verdict::Bad,
                "the file system does not support it",
                "use ext4 or XFS on a local disk, or NFS for cluster.shared_edits_dir; O_DIRECT does not work on some FUSE file systems, or on tmpfs with older kernels",
            ),
            Err(error) => Finding::new(
                check,
                Verdict::Bad,
                error.to_string(),
                "the directory must exist and be writable by this user",
            ),
        }
    };
    directories.iter().map(finding).collect()
}

fn try_direct_write(dir: &Path) -> io::Result<()> {
    // Use a named file, because some file systems do not support anonymous ones.
    let mut file = tempfile::Builder::new()
        .prefix("doctor-")
        .tempfile_in(dir)?;
    // Opening the name again would let the directory's owner swap in a link.
    fcntl(file.as_file(), FcntlArg::F_SETFL(OFlag::O_DIRECT))?;
    let direct = file.as_file_mut();
    let buffer = vec![0u8; 2 * BLOCK];
    let start = buffer.as_ptr().align_offset(BLOCK);
    direct.write_all(&buffer[start..start + BLOCK])?;
    direct.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_directory_is_an_error() {
        let findings = check(&["/nowhere/at/all".into()]);
        assert_eq!(findings[0].verdict, Verdict::Bad);
        assert!(!findings[0].remedy.is_empty());
        assert_eq!(check(&[])[0].verdict, Verdict::Skipped);
    }

    #[test]
    fn directories_sharing_a_disk_are_reported() {
        let disk_pairs = |all: &[(&str, &str)]| -> Vec<(String, String)> {
            let all = all.iter();
            all.map(|(disk, dir)| ((*disk).into(), (*dir).into()))
                .collect()
        };
        let separate = check_shared_disks(
            &disk_pairs(&[("sda", "/1"), ("sdb", "/2")]),
            &disk_pairs(&[("sdc", "/j")]),
        );
        assert_eq!(separate.len(), 1);
        assert_eq!(separate[0].verdict, Verdict::Good);
        let all = check_shared_disks(
            &disk_pairs(&[("sda", "/1"), ("sda", "/2")]),
            &disk_pairs(&[("sda", "/j")]),
        );
        let details: Vec<&str> = all.iter().map(|finding| &*finding.detail).collect();
        assert!(details[0].contains("/1 and /2"), "{details:?}");
        assert!(details[1].contains("/j"), "{details:?}");
        assert!(check_shared_disks(&[], &disk_pairs(&[("sda", "/j")])).is_empty());
    }

    #[test]
    fn every_directory_has_a_disk() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(disk(dir.path()).unwrap(), disk(dir.path()).unwrap());
        assert!(disk(Path::new("/nowhere/at/all")).is_err());
    }

    #[test]
    fn explicit_directories_override_configured_ones() {
        let config = Config::default();
        let explicit = [PathBuf::from("/x")];
        assert_eq!(directories(&config, &explicit), explicit);
    }
}
