//! Finds out from sysfs whether a file is on a spinning disk.

use rustix::fs::{major, minor};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Name prefixes of virtual and network disks, which claim to rotate whatever is behind them.
const VIRTUAL_NAMES: [&str; 4] = ["vd", "xvd", "nbd", "rbd"];
/// The same for emulated SCSI and ATA disks, by their vendor or model in lowercase.
const VIRTUAL_MODELS: [&str; 6] = ["qemu", "vmware", "vbox", "virtual", "google", "blockvolume"];
/// The maximum number of stacked devices to follow.
const DEPTH_MAX: u8 = 16;

/// Returns `false` for a file system without a single block device, such as NFS, ZFS or Btrfs.
/// This can wait for the disk.
pub(crate) fn is_rotational(path: &Path) -> io::Result<bool> {
    Ok(device_of(path)?.is_some_and(|device| rotates(&device, DEPTH_MAX)))
}

/// Returns the sysfs directory of the block device that holds `path`.
fn device_of(path: &Path) -> io::Result<Option<PathBuf>> {
    let number = fs::metadata(path)?.dev();
    let link = format!("/sys/dev/block/{}:{}", major(number), minor(number));
    Ok(fs::canonicalize(link).ok())
}

fn rotates(device: &Path, depth: u8) -> bool {
    let (Ok(mut device), Some(depth)) = (device.canonicalize(), depth.checked_sub(1)) else {
        return false;
    };
    if device.join("partition").exists() {
        device.pop();
    }
    let attribute = |name| fs::read_to_string(device.join(name)).unwrap_or_default();
    if attribute("queue/rotational").trim() != "1" {
        return false;
    }
    // LVM, md and loop devices inherit the flag, so it is only as credible as the disks below.
    let members = fs::read_dir(device.join("slaves")).into_iter().flatten();
    let mut lower: Vec<PathBuf> = members.flatten().map(|entry| entry.path()).collect();
    if let Ok(backing) = device_of(Path::new(attribute("loop/backing_file").trim_end())) {
        lower.extend(backing);
    }
    if !lower.is_empty() {
        return lower.iter().any(|device| rotates(device, depth));
    }
    let name = device.file_name().unwrap_or_default().to_string_lossy();
    let model = (attribute("device/vendor") + &attribute("device/model")).to_lowercase();
    !VIRTUAL_NAMES.iter().any(|it| name.starts_with(it))
        && !VIRTUAL_MODELS.iter().any(|it| model.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_physical_disks_and_devices_on_them_rotate() {
        let sys = tempfile::tempdir().unwrap();
        let path = |device: &str, name: &str| {
            let path = sys.path().join(device).join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            path
        };
        for (device, flag, model, members, expected) in [
            ("sda", "1\n", "ST8000NM", &[][..], true),
            ("sdb", "0\n", "Samsung SSD", &[], false),
            ("sdc", "1\n", "QEMU HARDDISK", &[], false),
            ("vda", "1\n", "", &[], false),
            ("loop0", "1\n", "", &[], true),
            ("md0", "1\n", "", &["sdb", "sda/p1"], true),
            ("dm-0", "1\n", "", &["md0"], true),
            ("dm-1", "1\n", "", &["vda/p1", "sdc"], false),
            ("dm-2", "1\n", "", &["dm-2"], false),
        ] {
            fs::write(path(device, "queue/rotational"), flag).unwrap();
            fs::write(path(device, "device/model"), model).unwrap();
            fs::write(path(device, "p1/partition"), "1").unwrap();
            for (index, member) in members.iter().enumerate() {
                let link = path(device, &format!("slaves/{index}"));
                std::os::unix::fs::symlink(sys.path().join(member), link).unwrap();
            }
            for part in ["", "p1"] {
                let found = rotates(&path(device, part), DEPTH_MAX);
                assert_eq!(found, expected, "{device} {part}");
            }
        }
    }
}
