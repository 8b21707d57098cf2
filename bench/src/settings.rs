//! Benchmark settings.

use anyhow::{Context, Result, bail};
use clap::Parser;
use clap::builder::RangedU64ValueParser;
use std::path::PathBuf;
use std::time::Duration;

/// The options that determine what a benchmark measures. Where an option is absent or empty, each
/// benchmark uses its own default. [`crate::options`] says which command takes which.
#[derive(Parser, Clone, PartialEq, Debug)]
pub struct Settings {
    /// Number of measured runs per row, after one warm-up run. At least 3.
    #[arg(long, default_value_t = 3, value_parser = RangedU64ValueParser::<usize>::new().range(1..=65_535))]
    pub runs: usize,
    /// Duration of each timed run, in seconds.
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "2", value_parser = parse_seconds)]
    pub time: Duration,
    /// Directory for test files and clusters. This selects the device to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub dir: PathBuf,
    /// File size, such as 2GiB.
    #[arg(long, value_parser = parse_bytes)]
    pub bytes: Option<u64>,
    /// Use the running development cluster in this directory.
    #[arg(long, value_name = "DIR")]
    pub cluster: Option<PathBuf>,
    /// Measure the cluster that `hadal dfs` would use, with the same login. Works in a new directory
    /// under DIR, or under your home directory there, and removes it afterward.
    #[arg(long, value_name = "DIR")]
    pub installed: Option<Option<String>>,
    /// The most work per second, or 0 for no limit.
    #[arg(long, value_name = "RATE", value_parser = parse_bytes)]
    pub max_rate: Option<u64>,
    /// With `--installed`, stop and clean up after this time.
    #[arg(long = "max-seconds", value_name = "SECONDS", default_value = "600", value_parser = parse_seconds)]
    pub max_time: Duration,
    /// Base port for clusters that the benchmark starts.
    #[arg(long)]
    pub port_base: Option<u16>,
    /// Numbers of concurrent callers, one per row, such as 1,64.
    #[arg(long, value_delimiter = ',')]
    pub threads: Vec<usize>,
    /// Number of connections that the callers share. Defaults to one, because callers in the same
    /// process share a file system client.
    #[arg(long)]
    pub connections: Option<usize>,
    /// Number of files.
    #[arg(long)]
    pub files: Option<usize>,
    /// Calls per second of the clients whose latency is measured.
    #[arg(long)]
    pub rate: Option<f64>,
    /// What to run.
    #[arg(long = "op", value_name = "OP", value_delimiter = ',')]
    pub operations: Vec<String>,
    /// Blocks per storage, one value per row.
    #[arg(long, value_delimiter = ',')]
    pub blocks: Vec<usize>,
    /// Number of DataNodes.
    #[arg(long)]
    pub datanodes: Option<usize>,
    /// Number of repeated reports per DataNode.
    #[arg(long)]
    pub reports: Option<usize>,
    /// UDP payload bytes per datagram (`cluster.mtu`) for clusters that the benchmark starts.
    /// Defaults to 1452, as on Ethernet; 0 uses the largest size that loopback allows.
    #[arg(long)]
    pub mtu: Option<u16>,
    /// Keep the files and directories that the benchmark creates.
    #[arg(long)]
    pub keep_results: bool,
    /// Reuse the files left by an earlier run with `--keep-results`.
    #[arg(long)]
    pub use_existing: bool,
    /// Generate the image in the format of the previous release.
    #[arg(long)]
    pub previous_format: bool,
    /// Run this shell command after the events, while the load continues. `NAMENODE_URL` is set to
    /// the active NameNode's web UI.
    #[arg(long, value_name = "COMMAND")]
    pub inspect: Option<String>,
    /// Make metadata calls as an unprivileged user, so that permissions are checked.
    #[arg(long)]
    pub non_super_user: bool,
}

impl Settings {
    /// Returns `cluster.mtu` for clusters that a benchmark starts, or `None` when using a running
    /// cluster. Defaults to the Ethernet size, because loopback's large datagrams make the
    /// transport look faster than it is.
    #[must_use]
    pub fn datagram_bytes(&self) -> Option<u16> {
        (self.cluster.is_none() && self.installed.is_none())
            .then(|| self.mtu.unwrap_or(hadal_quic::transport::SAFE_MTU))
    }

    /// Returns the default settings, with test files in `dir`.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            ..Self::parse_from(["hadal-bench"])
        }
    }

    /// Returns whether `--op` names `operation`, or is absent.
    pub(crate) fn selects(&self, operation: &str) -> bool {
        self.operations.is_empty() || self.operations.iter().any(|it| it == operation)
    }
}

fn parse_seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// Returns the values given for an option, or the benchmark's default if there are none.
#[must_use]
pub fn values_or_default<'a, T>(given: &'a [T], default: &'a [T]) -> &'a [T] {
    match given {
        [] => default,
        given => given,
    }
}

/// Parses a size such as `2GiB`, `64KiB` or `300`.
///
/// # Errors
/// Fails if the text is not a valid size.
pub fn parse_bytes(text: &str) -> Result<u64> {
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let shift = match unit {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        "TiB" => 40,
        other => bail!("unknown size unit `{other}': use B, KiB, MiB, GiB or TiB"),
    };
    let number: u64 = number
        .parse()
        .with_context(|| format!("`{text}' is not a valid size"))?;
    number
        .checked_mul(1 << shift)
        .with_context(|| format!("{text} is too large"))
}

/// Translates NNThroughputBenchmark-style options (`-threads`, `-keepResults`) to this program's
/// style (`--threads`, `--keep-results`). Other arguments are returned unchanged.
#[must_use]
pub fn normalize(argument: String) -> String {
    let Some(name) = argument.strip_prefix('-') else {
        return argument;
    };
    if name.len() < 2
        || name.starts_with('-')
        || !name.starts_with(|c: char| c.is_ascii_lowercase())
    {
        return argument;
    }
    let mut long_option = String::from("--");
    for c in name.chars() {
        if c.is_ascii_uppercase() {
            long_option.push('-');
        }
        long_option.push(c.to_ascii_lowercase());
    }
    long_option
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_units() {
        assert_eq!(parse_bytes("300").unwrap(), 300);
        assert_eq!(parse_bytes("64KiB").unwrap(), 65_536);
        assert_eq!(parse_bytes("2GiB").unwrap(), 2 << 30);
        for invalid in ["", "GiB", "2 GiB", "2GB", "-1", "99999999999TiB"] {
            assert!(parse_bytes(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn hadoop_style_options_are_translated() {
        let normalized = |text: &str| normalize(text.to_owned());
        assert_eq!(normalized("-threads"), "--threads");
        assert_eq!(normalized("-keepResults"), "--keep-results");
        assert_eq!(normalized("-nonSuperUser"), "--non-super-user");
        for unchanged in ["--threads", "-h", "-", "-1", "namespace", "--json"] {
            assert_eq!(normalized(unchanged), unchanged);
        }
    }
}
