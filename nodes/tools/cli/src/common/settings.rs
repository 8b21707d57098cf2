//! Per-command settings from `-D KEY=VALUE` and `-fs URI`. Keys can use either Hadal's names or
//! Hadoop's.

use super::console::Console;
use super::uri;
use anyhow::{Result, anyhow, bail};
use hadal_config::config::{Cluster, Config};

/// The settings that `-D` also accepts by their Hadoop names.
const TRANSLATED: [&str; 12] = [
    "client.replication",
    "client.block_size",
    "client.umask",
    "client.use_datanode_hostname",
    "datanode.hostname",
    "namenode.permissions_enabled",
    "cluster.supergroup",
    "cluster.nameservice",
    "namenode.dir",
    "datanode.dirs",
    "journalnode.dir",
    "datanode.heartbeat_interval",
];
/// Hadoop's keys for the default file system, which in Hadal is the configured cluster.
const DEFAULT_FS: [&str; 2] = ["fs.defaultFS", "fs.default.name"];
/// Prefixes that identify a key as a Hadoop setting. Existing scripts pass such keys to configure
/// MapReduce or Hadoop's own client.
const HADOOP_PREFIXES: [&str; 24] = [
    "dfs.",
    "file.",
    "fs.",
    "ftp.",
    "ha.failover-controller.",
    "ha.health-monitor.",
    "ha.zookeeper.",
    "hadoop.",
    "hive.",
    "httpfs.",
    "io.",
    "ipc.",
    "map.",
    "mapred.",
    "mapreduce.",
    "net.",
    "nfs.",
    "rpc.",
    "security.",
    "seq.",
    "spark.",
    "tez.",
    "tfile.",
    "yarn.",
];
/// Minimum similarity (0 to 1) at which an unknown key is treated as a misspelling of a known one.
const MISSPELLING_THRESHOLD: f64 = 0.9;

/// Returns the Hadoop names that `-D` accepts, each with its Hadal key.
fn hadoop_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    let current = TRANSLATED.map(|key| (Config::hadoop_name(key), key));
    let deprecated = [("dfs.block.size", "client.block_size")];
    current.into_iter().chain(deprecated)
}

/// Translates a Hadoop key to its Hadal name. Other keys are returned unchanged.
pub(crate) fn hadal_key(key: &str) -> &str {
    let found = hadoop_keys().find(|(hadoop, _)| *hadoop == key);
    found.map_or(key, |(_, overrides)| overrides)
}

/// Returns whether a key belongs to Hadoop rather than Hadal. Both have keys that start with
/// `hadoop.` and `security.`.
fn is_hadoop_only(key: &str) -> bool {
    if !HADOOP_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
        return false;
    }
    let sections = Config::reference().into_iter();
    let mut settings = sections.flat_map(|section| section.settings);
    settings.all(|setting| setting.key != key)
}

/// Returns whether the key sets the default file system.
pub(crate) fn is_default_fs(key: &str) -> bool {
    DEFAULT_FS.contains(&key)
}

/// The settings for one command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Settings {
    /// Hadal keys (`section.key`) and their values.
    pub(crate) overrides: Vec<(String, String)>,
    /// The file system URIs given on the command line. They must refer to the configured cluster.
    file_systems: Vec<String>,
    /// Hadoop keys that have no effect in Hadal.
    ignored: Vec<String>,
}

impl Settings {
    /// Parses the `KEY=VALUE` settings and the `-fs` argument.
    pub(crate) fn read(settings: &[String], file_system: Option<&str>) -> Result<Self> {
        let mut read = Self::default();
        for setting in settings {
            let Some((key, value)) = setting.split_once('=') else {
                bail!(
                    "-D expects KEY=VALUE (for example, -D client.replication=2), but got `{setting}'"
                );
            };
            if is_default_fs(key) {
                read.file_systems.push(value.to_owned());
            } else if hadal_key(key) != key {
                check(key, value)?;
                read.overrides
                    .push((hadal_key(key).to_owned(), value.to_owned()));
            } else if is_hadoop_only(key) {
                read.ignored.push(key.to_owned());
            } else {
                read.overrides.push((key.to_owned(), value.to_owned()));
            }
        }
        read.file_systems.extend(file_system.map(str::to_owned));
        Ok(read)
    }

    /// Prints a single line that lists the ignored settings.
    pub(crate) fn warn_about_ignored(&self, console: &Console) {
        if let Some(line) = self.remark() {
            console.remark(line);
        }
    }

    fn remark(&self) -> Option<String> {
        let with_suggestion = |key: &String| {
            let known = hadoop_keys().map(|(hadoop, _)| hadoop);
            match hadal_config::nearest(key, known, MISSPELLING_THRESHOLD) {
                Some(nearest) => format!("{key} (did you mean {nearest}?)"),
                None => key.clone(),
            }
        };
        let keys: Vec<String> = self.ignored.iter().map(with_suggestion).collect();
        (!keys.is_empty()).then(|| {
            format!(
                "ignoring settings that have no effect in Hadal: {}",
                keys.join(", ")
            )
        })
    }

    /// Returns the default file system's URI, if the command line specifies one. The last one wins.
    pub(crate) fn default_fs(&self) -> Option<&str> {
        self.file_systems.last().map(String::as_str)
    }

    /// Removes the `file:` URIs, which only `hadal dfs` accepts.
    pub(crate) fn without_local(mut self) -> Self {
        self.file_systems.retain(|uri| !uri::is_local(uri));
        self
    }

    /// Returns the cluster configuration for the nameservice that the command line selects, if any.
    pub(crate) fn chosen(&self, cluster: &Cluster) -> Option<Cluster> {
        uri::nameservice_of(self.default_fs()?, cluster)
    }

    /// Rejects any file system other than the configured cluster.
    pub(crate) fn check_file_systems(&self, cluster: &Cluster) -> Result<()> {
        for uri in &self.file_systems {
            if !uri.contains(":/") {
                bail!(
                    "`{uri}' is not a file system URI; expected a URI such as hdfs://nameservice"
                );
            }
            uri::path_of(uri, cluster).map_err(|error| anyhow!(error))?;
        }
        Ok(())
    }
}

/// Rejects 0 for Hadoop's replication and block size keys, because Hadoop treats 0 as invalid. The
/// equivalent Hadal keys accept 0, which selects the cluster default.
fn check(key: &str, value: &str) -> Result<()> {
    let must_be_positive = matches!(hadal_key(key), "client.replication" | "client.block_size");
    if must_be_positive && value.trim().parse::<u64>() == Ok(0) {
        bail!("{key}={value}: it must be at least 1")
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[&str]) -> Result<Settings> {
        let settings: Vec<String> = settings.iter().map(|&setting| setting.into()).collect();
        Settings::read(&settings, None)
    }

    #[test]
    fn hadoop_keys_are_translated_or_reported_as_ignored() {
        let settings = read(&[
            "dfs.replication=2",
            "tls.name=a=b",
            "mapreduce.job.queuename=x",
            "dfs.client.socketcache.capacity=0",
            "io.file.buffer.size=4096",
            "dfs.replicaton=1",
        ])
        .unwrap();
        let overrides = [("client.replication", "2"), ("tls.name", "a=b")];
        let overrides = overrides.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(settings.overrides, overrides);
        assert_eq!(
            settings.remark().unwrap(),
            "ignoring settings that have no effect in Hadal: mapreduce.job.queuename, dfs.client.socketcache.capacity, \
             io.file.buffer.size, dfs.replicaton (did you mean dfs.replication?)"
        );
        assert_eq!(read(&["client.umask=077"]).unwrap().remark(), None);
    }

    #[test]
    fn hadal_keys_with_a_hadoop_prefix_are_applied() {
        let keys = [
            "security.https=true",
            "hadoop.proxy=true",
            "hadoop.tmp.dir=/x",
        ];
        let settings = read(&keys).unwrap();
        assert_eq!(settings.overrides.len(), 2);
        assert_eq!(settings.ignored, ["hadoop.tmp.dir"]);
    }

    #[test]
    fn misspelled_hadal_keys_are_rejected_by_config_loader() {
        for key in ["client.replicaton", "clinet.replication", "ha.automatc"] {
            let settings = read(&[&format!("{key}=1")]).unwrap();
            assert_eq!(settings.overrides, [(key.to_owned(), "1".to_owned())]);
            assert!(hadal_config::load(None, [], &settings.overrides).is_err());
        }
        assert!(read(&["nonsense"]).is_err());
    }

    #[test]
    fn zero_replication_and_block_size_are_rejected() {
        for setting in ["dfs.replication=0", "dfs.blocksize=0"] {
            let error = read(&[setting]).unwrap_err().to_string();
            assert!(error.contains(setting), "{error}");
        }
    }

    #[test]
    fn only_the_configured_cluster_is_accepted() {
        let cluster = Cluster {
            nameservice: "lake".into(),
            ..Cluster::default()
        };
        let is_accepted = |setting: &str| {
            let settings = read(&[setting]).unwrap();
            settings.check_file_systems(&cluster).is_ok()
        };
        assert!(is_accepted("fs.defaultFS=hdfs://lake"));
        assert!(is_accepted("fs.default.name=hdfs://lake/"));
        assert!(!is_accepted("fs.defaultFS=hdfs://sea.invalid"));
        assert!(!is_accepted("fs.defaultFS=file:///"));
        assert!(!is_accepted("fs.defaultFS=lake"));
        let by_option = Settings::read(&[], Some("hdfs://sea.invalid")).unwrap();
        assert!(by_option.check_file_systems(&cluster).is_err());
    }
}
