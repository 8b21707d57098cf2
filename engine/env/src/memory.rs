//! Reads the memory limit of the host and of this process's cgroup, v1 or v2. See `cgroups(7)`.
//!
//! CPU quotas need no code here: `std::thread::available_parallelism` applies them for both cgroup
//! versions, and includes the quotas of parent groups.

use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Version {
    V1,
    V2,
}

/// Returns how many more bytes the host can provide without swapping, regardless of any cgroup.
/// Returns `None` if that is hidden, as by systemd's `ProcSubset=pid`.
#[must_use]
pub fn available_memory() -> Option<u64> {
    let arc = read_to_string("/proc/spl/kstat/zfs/arcstats").unwrap_or_default();
    available_in(&read_to_string("/proc/meminfo").ok()?, &arc)
}

fn available_in(meminfo: &str, arcstats: &str) -> Option<u64> {
    let number = |text: &str, name: &str, column: usize| -> Option<u64> {
        let mut rows = text.lines().map(str::split_whitespace);
        let mut row = rows.find(|it| it.clone().next() == Some(name))?;
        row.nth(column)?.parse().ok()
    };
    // The kernel leaves out the cache of ZFS, which shrinks to `c_min` under pressure.
    let arc = number(arcstats, "size", 2).zip(number(arcstats, "c_min", 2));
    let reclaimable = arc.map_or(0, |(size, min)| size.saturating_sub(min));
    Some((number(meminfo, "MemAvailable:", 1)? << 10).saturating_add(reclaimable))
}

/// Returns the machine's physical memory or the cgroup's limit, whichever is lower, in bytes. It is
/// read only once, because pools cannot be resized after startup.
#[must_use]
pub fn memory_limit() -> usize {
    static LIMIT: LazyLock<usize> = LazyLock::new(|| {
        let limits = [
            #[cfg(target_os = "linux")]
            physical_memory(),
            cgroup_limit(Path::new("/")),
        ];
        let lowest = limits.into_iter().flatten().min().unwrap_or(u64::MAX);
        usize::try_from(lowest).unwrap_or(usize::MAX)
    });
    *LIMIT
}

#[cfg(target_os = "linux")]
fn physical_memory() -> Option<u64> {
    // systemd's `ProcSubset=pid` hides /proc/meminfo.
    Some(nix::sys::sysinfo::sysinfo().ok()?.ram_total())
}

/// Returns the lowest memory limit that applies to this process, in bytes, or `None` if there is
/// none. cgroup v1 expresses "no limit" as a huge number, which is returned as is. `root` is `/`
/// except in tests.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let groups = read_to_string(root.join("proc/self/cgroup")).ok()?;
    let (version, group) = memory_group(&groups)?;
    // The paths of unrelated mounts need not be UTF-8.
    let mounts = std::fs::read(root.join("proc/self/mountinfo")).ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let mounts = mounts.lines().filter_map(|line| mount(line, version));
    let limits = mounts.filter_map(|(mounted_group, mount_point)| {
        // A container often sees only its own part of the hierarchy. In a cgroup namespace, both
        // paths are relative to the namespace's root. The path of a group outside the namespace
        // starts with `..`.
        let below = group.strip_prefix(mounted_group).ok()?;
        if below.components().any(|part| part == Component::ParentDir) {
            return None;
        }
        let top = root.join(mount_point.strip_prefix("/").ok()?);
        // The limit of a parent group also applies to its children.
        let dirs = below.ancestors().map(|group| top.join(group));
        dirs.filter_map(|dir| limit_in(&dir, version)).min()
    });
    limits.min()
}

/// Finds the group for the memory controller in `/proc/self/cgroup`, which has lines such as
/// `4:memory:/docker/abc` (v1) and `0::/system.slice/hadal.service` (v2).
fn memory_group(groups: &str) -> Option<(Version, &Path)> {
    let group_of = |controller: &str| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            has_item(controllers, controller).then_some(Path::new(path))
        })
    };
    // A host can mount both versions, but a controller that v1 lists is not available to v2.
    let v1 = group_of("memory").map(|group| (Version::V1, group));
    v1.or_else(|| Some((Version::V2, group_of("")?)))
}

/// Parses a line of `/proc/self/mountinfo` (`proc(5)`). If the line mounts the memory controller's
/// hierarchy, returns the group that is mounted and the mount point.
fn mount(line: &str, version: Version) -> Option<(PathBuf, PathBuf)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let mut file_system = file_system.split(' ');
    let (kind, options) = (file_system.next()?, file_system.nth(1)?);
    let is_match = match version {
        Version::V1 => kind == "cgroup" && has_item(options, "memory"),
        Version::V2 => kind == "cgroup2",
    };
    // Unlike `/proc/self/cgroup`, this file escapes spaces and backslashes. systemd puts
    // backslashes in group names.
    let unescape = |path: &str| PathBuf::from(path.replace("\\040", " ").replace("\\134", "\\"));
    let mut paths = mount.split(' ').skip(3).map(unescape);
    is_match.then_some((paths.next()?, paths.next()?))
}

fn has_item(list: &str, item: &str) -> bool {
    list.split(',').any(|other| other == item)
}

/// Returns the lowest limit in one group's directory.
fn limit_in(dir: &Path, version: Version) -> Option<u64> {
    let read = |name: &str| read_to_string(dir.join(name)).ok();
    let values = match version {
        // Above `memory.high`, the kernel throttles the process so hard that the process is
        // unusable.
        Version::V2 => [read("memory.max"), read("memory.high")],
        // The hierarchical limit covers parent groups that a container cannot see.
        Version::V1 => [
            read("memory.limit_in_bytes"),
            read("memory.stat").and_then(|stat| {
                let mut lines = stat.lines();
                let limit = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
                limit.map(str::to_owned)
            }),
        ],
    };
    // v2 expresses "no limit" as `max`, which does not parse.
    let values = values.into_iter().flatten();
    values.filter_map(|value| value.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1_UNLIMITED: &str = "9223372036854771712\n";

    #[test]
    fn available_memory_includes_what_zfs_can_release() {
        let meminfo = "MemTotal:  900 kB\nMemAvailable:  100 kB\n";
        let arc = |size| {
            format!("13 1 0x01\nname type data\nc_min  4  1000\nsize_x  4  7\nsize  4  {size}\n")
        };
        assert_eq!(available_in(meminfo, ""), Some(102_400));
        assert_eq!(available_in(meminfo, &arc(5000)), Some(106_400));
        assert_eq!(available_in(meminfo, &arc(10)), Some(102_400));
        assert_eq!(available_in("", &arc(5000)), None);
    }

    fn v1_mount(group: &str) -> String {
        format!(
            "37 36 0:33 {group} /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
             40 36 0:36 {group} /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory\n\
             46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
        )
    }

    fn v2_mount(group: &str) -> String {
        format!(
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             30 22 0:26 {group} /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
        )
    }

    /// Returns the limit on a host that has these `files` under `/sys/fs/cgroup`.
    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |dir: &str, name: &str, text: &str| {
            let path = root.path().join(dir).join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("proc/self", "cgroup", groups);
        write("proc/self", "mountinfo", mounts);
        for (name, text) in files {
            write("sys/fs/cgroup", name, text);
        }
        cgroup_limit(root.path())
    }

    #[test]
    fn v2_uses_the_lowest_limit_of_the_group_and_its_parents() {
        let files = [
            ("pods/memory.max", "3000\n"),
            ("pods/a/memory.max", "max\n"),
            ("pods/a/b/memory.max", "4000\n"),
            ("pods/c/memory.max", "2000\n"),
            ("pods/c/memory.high", "1000\n"),
            ("free/memory.max", "max\n"),
        ];
        let limit_of = |group| limit(&format!("0::{group}\n"), &v2_mount("/"), &files);
        assert_eq!(limit_of("/pods/a/b"), Some(3000));
        assert_eq!(limit_of("/pods/c"), Some(1000));
        assert_eq!(limit_of("/free"), None);
    }

    #[test]
    fn v2_limit_is_found_inside_a_cgroup_namespace() {
        let files = [("memory.max", "5000\n")];
        let limit_of = |groups| limit(groups, &v2_mount("/"), &files);
        assert_eq!(limit_of("0::/\n"), Some(5000));
        assert_eq!(limit_of("0::/init.scope\n"), Some(5000));
        assert_eq!(limit_of("0::/../other\n"), None, "not this group's limit");
    }

    #[test]
    fn v1_takes_precedence_on_a_host_with_both_versions() {
        let files = [
            ("memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("memory/a/memory.limit_in_bytes", "6000\n"),
            ("memory/a/b:c/memory.limit_in_bytes", V1_UNLIMITED),
        ];
        let groups = "4:memory:/a/b:c\n1:cpu,cpuacct:/\n0::/\n";
        assert_eq!(limit(groups, &v1_mount("/"), &files), Some(6000));
    }

    #[test]
    fn v1_limit_is_found_if_only_the_group_itself_is_mounted() {
        let groups = "4:memory:/machine.slice/a\\x2db\n";
        let mounts = v1_mount("/machine.slice/a\\134x2db");
        let own = ("memory/memory.limit_in_bytes", "7000\n");
        assert_eq!(limit(groups, &mounts, &[own]), Some(7000));
        let parent = (
            "memory/memory.stat",
            "rss 1\nhierarchical_memory_limit 500\n",
        );
        assert_eq!(limit(groups, &mounts, &[own, parent]), Some(500));
    }

    #[test]
    fn missing_or_malformed_files_mean_no_limit() {
        assert_eq!(cgroup_limit(Path::new("/nonexistent")), None);
        assert_eq!(limit("0::/\n", "", &[("memory.max", "1\n")]), None);
        assert_eq!(limit("?", "? - ?", &[]), None);
        assert_eq!(limit("0::/", &v2_mount("/"), &[("memory.max", "?")]), None);
    }
}
