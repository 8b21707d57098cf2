//! Reads the `namenode.hosts`, `namenode.hosts_exclude` and `namenode.hosts_maintenance` files,
//! which control which DataNodes may register and which are taken out of service.

use anyhow::Result;
use hadal_blocks::HostLists;
use hadal_env::text;
use hadal_launcher::lists::{QUOTES, read};
use hadal_namenode::HostLookup;
use hadal_shard::Watch;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

/// Returns a function that rereads all the files on every call. An empty path counts as an empty
/// list. The files are also read once here, so that a bad path fails at startup instead of at the
/// first refresh.
pub(crate) fn lookup(include: &Path, exclude: &Path, maintenance: &Path) -> Result<HostLookup> {
    let (include, exclude) = (include.to_owned(), exclude.to_owned());
    let maintenance = maintenance.to_owned();
    let lookup = move || {
        Ok(HostLists {
            include: parse(&read_list("namenode.hosts", &include)?),
            exclude: parse(&read_list("namenode.hosts_exclude", &exclude)?),
            maintenance: parse_maintenance(
                &read_list("namenode.hosts_maintenance", &maintenance)?,
                now_ms(),
            )?,
            ..HostLists::default()
        })
    };
    lookup().map_err(|reason: String| anyhow::anyhow!(reason))?;
    Ok(Arc::new(lookup))
}

/// Returns a function that reports whether any file has changed since the previous call, or `None`
/// if no files are configured.
pub(crate) fn changes(files: [&Path; 3]) -> Option<Arc<dyn Fn() -> bool + Send + Sync>> {
    let files = files
        .into_iter()
        .filter(|file| !file.as_os_str().is_empty());
    let files: Vec<PathBuf> = files.map(Path::to_owned).collect();
    if files.is_empty() {
        return None;
    }
    let changed = Arc::new(AtomicBool::new(false));
    let watched = Arc::downgrade(&changed);
    Watch::new(files).start(move || match watched.upgrade() {
        Some(changed) => {
            changed.store(true, Ordering::Relaxed);
            true
        }
        None => false,
    });
    Some(Arc::new(move || changed.swap(false, Ordering::Relaxed)))
}

/// Refuses quoted entries, which would match no DataNode.
fn read_list(key: &str, file: &Path) -> Result<String, String> {
    let list = read(key, file)?;
    let quoted = text::lines(&list).find(|(_, line)| line.contains(QUOTES));
    if let Some((number, _)) = quoted {
        return Err(format!(
            "{key} {}: line {number} has quotes; list the DataNodes without them, and not as JSON",
            file.display()
        ));
    }
    Ok(list)
}

/// Parses one DataNode per line, given as a node ID, a host or `host:port`. The DataNode may
/// be followed by the time its maintenance ends, in milliseconds since the Unix epoch (HDFS:
/// `maintenanceExpireTimeInMS`). `#` starts a comment.
fn parse_maintenance(text: &str, now_ms: u64) -> Result<BTreeMap<String, Option<u64>>, String> {
    let mut list = BTreeMap::new();
    for (_, line) in text::lines(text) {
        let mut words = text::words(line);
        let Some(name) = words.next() else { continue };
        let remaining_ms = match (words.next(), words.next()) {
            (None, _) => None,
            (Some(end), None) => match end.parse::<u64>() {
                Ok(end) => Some(end.saturating_sub(now_ms)),
                Err(_) => return Err(bad_line(line)),
            },
            _ => return Err(bad_line(line)),
        };
        list.insert(canonical(name), remaining_ms);
    }
    Ok(list)
}

fn bad_line(line: &str) -> String {
    format!(
        "namenode.hosts_maintenance: invalid line `{line}': expected a DataNode, optionally followed by an end time in milliseconds since the Unix epoch"
    )
}

/// Parses a list of DataNodes, each given as a node ID, a host or `host:port`.
fn parse(text: &str) -> BTreeSet<String> {
    text::entries(text).map(canonical).collect()
}

/// Normalizes an entry. The NameNode compares entries as text, and an IPv6 address can be written
/// in many ways.
fn canonical(entry: &str) -> String {
    if let Ok(address) = entry.parse::<SocketAddr>() {
        return address.to_string();
    }
    let ip = entry.trim_matches(['[', ']']).parse::<IpAddr>();
    ip.map_or_else(|_| entry.to_owned(), |ip| ip.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_match_in_any_spelling() {
        let entries = parse("[fd00::2] FD00:0:0:0:0:0:0:2 [fd00:0::3]:9866");
        assert_eq!(Vec::from_iter(entries), ["[fd00::3]:9866", "fd00::2"]);
    }

    #[test]
    fn quoted_entries_and_json_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (path, none) = (file.path(), Path::new(""));
        for saved in ["\"dn3\"", "'dn3'", "“dn3”", r#"[{"hostName":"dn3"}]"#] {
            std::fs::write(path, format!("# dn1's \"rack\"\n{saved}\n")).unwrap();
            for [a, b, c] in [[path, none, none], [none, path, none], [none, none, path]] {
                let reason = lookup(a, b, c).err().expect(saved).to_string();
                assert!(reason.contains("line 2"), "{reason}");
            }
        }
    }

    #[test]
    fn lists_are_reread_on_every_call() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("exclude");
        let no_file = Path::new("");
        assert!(
            lookup(no_file, &file, no_file).is_err(),
            "a missing file must be an error"
        );
        std::fs::write(&file, "# leaving\n dn1 10.0.0.2:9866\n\ndn3 # soon\n").unwrap();
        let lookup = lookup(no_file, &file, no_file).unwrap();
        let lists = lookup().unwrap();
        assert!(lists.include.is_empty());
        let names: Vec<_> = lists.exclude.into_iter().collect();
        assert_eq!(names, ["10.0.0.2:9866", "dn1", "dn3"]);
        std::fs::write(&file, "").unwrap();
        assert!(lookup().unwrap().exclude.is_empty());
        std::fs::remove_file(&file).unwrap();
        let reason = lookup().unwrap_err();
        assert!(reason.contains("namenode.hosts_exclude"), "{reason}");
    }

    #[test]
    fn maintenance_entries_may_have_an_end_time() {
        let list = parse_maintenance("dn1\n\n10.0.0.2:9866 5000 # disks\ndn3 100", 2_000);
        let list: Vec<_> = list.unwrap().into_iter().collect();
        let expected = [
            ("10.0.0.2:9866", Some(3_000)),
            ("dn1", None),
            ("dn3", Some(0)),
        ];
        assert_eq!(
            list,
            expected.map(|(name, remaining)| (name.to_owned(), remaining))
        );
        for bad in ["dn1 tomorrow", "dn1 5 6"] {
            let reason = parse_maintenance(bad, 0).unwrap_err();
            assert!(reason.contains(bad), "{reason}");
        }
    }

    #[test]
    fn lists_may_have_commas_and_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let [list, maintenance] = ["list", "maintenance"].map(|it| dir.path().join(it));
        std::fs::write(&list, "\u{feff}dn1, dn2,dn3; \r\ndn4").unwrap();
        std::fs::write(&maintenance, "\u{feff}dn5,1 \r\n").unwrap();
        let lists = lookup(&list, &list, &maintenance).unwrap()().unwrap();
        assert_eq!(lists.include, lists.exclude);
        assert_eq!(Vec::from_iter(lists.exclude), ["dn1", "dn2", "dn3", "dn4"]);
        assert_eq!(lists.maintenance["dn5"], Some(0));
    }
}
