//! Stops an upgrade to format 9 if the cluster depends on a default that this release changes.
//!
//! The playbooks recognize these checks by their first word, `changed`.

use super::finding::{Finding, Verdict};
use hadal_config::config::ReplaceDatanode;
use hadal_config::{Config, Loaded, Origin, text};
use hadal_datanode_launcher::write_buffers::volume_dirs;
use hadal_health::survey::InService;
use hadal_proto::codec::peek_version;
use hadal_types::FormatVersion;
use std::fs;
use std::path::{Path, PathBuf};
use store_record::Contents;
use store_replica::VolumeIdentity;

/// `format` is the cluster's. If it is unknown, this host's directories decide.
pub(super) fn check(
    loaded: &Loaded,
    format: Option<FormatVersion>,
    datanodes: Option<InService>,
) -> Vec<Finding> {
    let config = &loaded.config;
    let format = format.or_else(|| stored_format(config));
    if format.is_none_or(|it| it >= FormatVersion::V9) {
        return Vec::new();
    }
    let mut findings = kerberos(config);
    findings.extend(single_copies(config, datanodes));
    findings.extend(superuser(config));
    findings.extend(imported_networks(config));
    findings.extend(denied_names(config));
    // An explicit setting is the operator's choice.
    findings.retain(|it| !loaded.origins.contains_key(&it.check));
    findings.extend(gateways(loaded));
    findings.extend(files(config));
    for finding in &mut findings {
        finding.check.insert_str(0, "changed behavior of ");
    }
    findings
}

/// Returns the newest format in this host's directories, because a failed disk misses upgrades.
fn stored_format(config: &Config) -> Option<FormatVersion> {
    let of_namenode = |path: PathBuf| match Contents::decode(&path, &fs::read(&path).ok()?) {
        Contents::Present { payload, .. } => peek_version(&payload).ok(),
        Contents::Empty | Contents::Unreadable => None,
    };
    let of_volume = |dir: PathBuf| {
        let text = fs::read_to_string(dir.join("VERSION")).ok()?;
        Some(VolumeIdentity::decode(&text).ok()?.format)
    };
    let volumes = volume_dirs(config).unwrap_or_default().into_iter();
    let namenode = of_namenode(config.namenode.dir.join("VERSION"));
    volumes.filter_map(of_volume).chain(namenode).max()
}

fn kerberos(config: &Config) -> Vec<Finding> {
    let levels = ("[\"authentication\"]", "[\"privacy\"]");
    let mut keys = vec![
        ("security.https", ("false", "true")),
        ("security.rpc_protection", levels),
    ];
    if !config.security.encrypt_data_transfer {
        keys.push(("security.data_transfer_protection", levels));
    }
    let finding = |(key, (old, new)): (&str, (&str, &str))| {
        let detail = format!(
            "with Kerberos, the default is now {new}, which locks out clients that expect {old}"
        );
        let remedy = format!(
            "on all hosts, set it to {old} to keep your clients working, or to {new} and reconfigure them"
        );
        Finding::new(key, Verdict::Bad, detail, remedy)
    };
    let keys = keys.into_iter().filter(|_| config.security.kerberos);
    keys.map(finding).collect()
}

fn single_copies(config: &Config, datanodes: Option<InService>) -> Option<Finding> {
    let client = &config.client;
    if config.namenode.replication.max(client.replication) < 2 {
        return None;
    }
    let accepts_one = client.replace_datanode_best_effort
        || client.replace_datanode_min_replication == 1
        || client.replace_datanode_policy == ReplaceDatanode::Never;
    let effect = match datanodes {
        Some(InService { total: 0 | 1, .. }) => return None,
        Some(InService { live: 1, .. }) => "only one is alive",
        Some(InService { total: 2, .. }) => {
            "with only two in service, writes stop whenever one is down"
        }
        _ if accepts_one => {
            "the client.replace_datanode settings no longer let a writer continue on one"
        }
        _ => return None,
    };
    Some(Finding::new(
        "namenode.min_write_replicas",
        Verdict::Bad,
        format!("a write now needs two DataNodes, and {effect}"),
        "set it to 1 here and on the NameNodes to keep accepting a single copy, or to 2 to require two. 0.5.0 refuses this key, so install the new package on a host first",
    ))
}

fn superuser(config: &Config) -> Option<Finding> {
    let (hadoop, name) = (&config.hadoop, &config.cluster.superuser);
    if config.security.kerberos || !hadoop.enabled {
        return None;
    }
    let mut services = hadoop.proxy_users.iter();
    let is_named = hadoop.users.contains(name)
        || services.any(|it| it.name == *name || it.users.contains(name));
    // Otherwise nothing shows whether any client acts as the superuser.
    let verdict = if is_named {
        Verdict::Bad
    } else {
        Verdict::Poor
    };
    Some(Finding::new(
        "hadoop.remote_superuser",
        verdict,
        format!(
            "Hadoop's clients can now act as {name} or the supergroup only if they run as root or the node's account, on its host"
        ),
        "run such clients under one of those accounts and set it to false, or set it to true to let every admitted client be the superuser",
    ))
}

/// Only warns, because an upgrade closes no port.
fn imported_networks(config: &Config) -> Option<Finding> {
    let (hadoop, import) = (&config.hadoop, &config.import);
    let is_imported = !import.namenode_dirs.is_empty() || !import.datanode_dirs.is_empty();
    let is_open = hadoop.enabled && !hadoop.listen.is_loopback() && hadoop.networks.is_empty();
    (is_imported && is_open && !config.security.kerberos).then(|| {
        Finding::new(
            "hadoop.networks",
            Verdict::Poor,
            "an import now requires the clients' networks, but this cluster lets any host act as any ordinary user",
            "list the clients' networks, or set it to [] to keep admitting all",
        )
    })
}

/// Only warns, because nothing shows which names clients use.
fn denied_names(config: &Config) -> Option<Finding> {
    let has_rules = config.ranger.is_enabled() || !config.hadoop.policy_file.as_os_str().is_empty();
    has_rules.then(|| {
        Finding::new(
            "denies",
            Verdict::Poor,
            "Ranger's denies and the blocked lists of service ACLs now ignore the case of user names",
            "if two users' names differ only in case, deny one of them through a group",
        )
    })
}

/// Checks this configuration if it is a gateway's, and those in the directory `s3` next to it.
fn gateways(loaded: &Loaded) -> Vec<Finding> {
    let file = loaded.origins.values().find_map(|origin| match origin {
        Origin::File(path) => Some(path.as_path()),
        _ => None,
    });
    let dir = file.and_then(Path::parent);
    let is_unset = |it: &Loaded| !it.origins.contains_key("s3.https");
    let is_gateway = dir.is_some_and(|it| it.ends_with("s3"))
        || loaded.origins.keys().any(|it| it.starts_with("s3."));
    let entries = dir.and_then(|it| fs::read_dir(it.join("s3")).ok());
    let mut files: Vec<PathBuf> = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
        .collect();
    files.retain(|path| {
        path.extension().is_some_and(|it| it == "toml")
            && hadal_config::load(Some(path.as_path()), [], &[]).is_ok_and(|it| is_unset(&it))
    });
    files.sort();
    let own = file.filter(|_| is_gateway && is_unset(loaded));
    let finding = |path: &Path| {
        Finding::new(
            "s3.https",
            Verdict::Bad,
            format!(
                "the gateway in {} will serve only HTTPS, which locks out clients that use http://",
                path.display()
            ),
            "set it to false to keep HTTP, or to true and give the clients https:// and the CA's certificate",
        )
    };
    files
        .iter()
        .map(PathBuf::as_path)
        .chain(own)
        .map(finding)
        .collect()
}

fn files(config: &Config) -> Vec<Finding> {
    let namenode = &config.namenode;
    let files = [
        ("namenode.hosts", &namenode.hosts),
        ("namenode.hosts_exclude", &namenode.hosts_exclude),
        ("namenode.hosts_maintenance", &namenode.hosts_maintenance),
        ("datanode.rack_table", &config.datanode.rack_table),
        ("cluster.groups", &config.cluster.groups),
    ];
    let finding = |(key, path): (&str, &PathBuf)| {
        let entry = hidden_entry(path, key != "cluster.groups")?;
        Some(Finding::new(
            key,
            Verdict::Bad,
            format!(
                "`{entry}' in {} will take effect, but 0.5.0 misses it because of a byte order mark, a comma or a semicolon",
                path.display()
            ),
            "remove such entries to keep things as they are, or give each its own line to apply it. Save the file as UTF-8 without a byte order mark",
        ))
    };
    files.into_iter().filter_map(finding).collect()
}

/// Returns the first word that differs if the file is only split at whitespace, as 0.5.0 does.
fn hidden_entry(path: &Path, lists_hosts: bool) -> Option<String> {
    // The check of the node's settings reports an unreadable file.
    let new = text::read(path).ok()?;
    let old = fs::read_to_string(path).unwrap_or_default();
    let old_words = text::lines(&old).flat_map(|(_, line)| line.split_whitespace());
    // A mark before a comment or a blank line hides nothing.
    let mut old_words = old_words.filter(|it| *it != "\u{feff}");
    let is_separator = |it: char| it.is_whitespace() || lists_hosts && text::is_separator(it);
    let words = text::lines(&new).flat_map(|(_, line)| line.split(is_separator));
    let mut words = words.filter(|it| !it.is_empty());
    let hidden = words.find(|it| old_words.next() != Some(*it));
    hidden.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults() -> Loaded {
        hadal_config::load(None, [], &[]).unwrap()
    }

    /// Returns the keys that stop an upgrade.
    fn stops(loaded: &Loaded, total: usize, live: usize) -> Vec<String> {
        let datanodes = Some(InService { total, live });
        assert_eq!(check(loaded, Some(FormatVersion::V9), datanodes), []);
        let findings = check(loaded, Some(FormatVersion::V8), datanodes).into_iter();
        let bad = findings.filter(|it| it.verdict == Verdict::Bad);
        bad.map(|it| it.check.replace("changed behavior of ", ""))
            .collect()
    }

    #[test]
    fn each_stop_ends_with_an_explicit_setting() {
        let (mut kerberos, mut superuser, mut client) = (defaults(), defaults(), defaults());
        kerberos.config.security.kerberos = true;
        superuser.config.hadoop.users = vec!["hdfs".into()];
        client.config.client.replace_datanode_best_effort = true;
        for (mut loaded, count) in [(defaults(), 0), (kerberos, 3), (superuser, 1), (client, 1)] {
            let keys = stops(&loaded, 3, 3);
            assert_eq!(keys.len(), count, "{keys:?}");
            for key in keys {
                assert!(loaded.value(&key).is_some(), "{key}");
                loaded.origins.insert(key, Origin::Flag);
            }
            assert!(stops(&loaded, 3, 3).is_empty());
        }
    }

    #[test]
    fn imported_cluster_that_admits_every_host_is_reported() {
        let mut config = defaults().config;
        config.hadoop.listen = [0, 0, 0, 0].into();
        assert!(imported_networks(&config).is_none());
        config.import.namenode_dirs = vec!["/nn".into()];
        assert!(imported_networks(&config).is_some());
        config.hadoop.networks = vec!["192.0.2.0/24".parse().unwrap()];
        assert!(imported_networks(&config).is_none());
    }

    #[test]
    fn cluster_without_a_spare_datanode_must_choose() {
        let mut loaded = defaults();
        let clusters = [(1, 1), (2, 2), (3, 1), (3, 2)];
        let counts = clusters.map(|(total, live)| stops(&loaded, total, live).len());
        assert_eq!(counts, [0, 1, 1, 0]);
        loaded.config.namenode.replication = 1;
        assert!(stops(&loaded, 2, 2).is_empty());
    }

    #[test]
    fn only_entries_that_were_hidden_are_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, lists_hosts, expected) in [
            ("dn1 dn2 # a, b\r\n", true, None),
            ("\u{feff}# comment\ndn1", true, None),
            ("\u{feff}dn1\ndn2", true, Some("dn1")),
            ("dn1\n\u{feff}dn2", true, Some("dn2")),
            ("dn1\ndn2;dn3", true, Some("dn2")),
            ("staff: ann, bob", false, None),
            ("\u{feff}staff: ann", false, Some("staff:")),
        ] {
            fs::write(file.path(), text).unwrap();
            let found = hidden_entry(file.path(), lists_hosts);
            assert_eq!(found.as_deref(), expected, "{text:?}");
        }
    }
}
