//! Benchmark settings.

use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::time::Duration;

/// The settings for one invocation of this program.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    /// The number of measured runs per row, after one warm-up.
    pub runs: usize,
    /// The duration of each timed run.
    pub time: Duration,
    /// The directory for test files and clusters, which determines the device being measured.
    pub dir: PathBuf,
    /// The file size for `disk` and `pipeline`, or `None` for each benchmark's default.
    pub bytes: Option<u64>,
    /// A running development cluster to use instead of a new one.
    pub cluster: Option<PathBuf>,
    /// The base port for a new cluster, or `None` to search for a free range.
    pub port_base: Option<u16>,
    /// The numbers of concurrent callers to use in `namespace`, `edits` and `small-files`. If
    /// empty, each benchmark uses its default.
    pub threads: Vec<usize>,
    /// The number of connections that the callers share in `namespace` and `small-files`, or `None`
    /// for the default.
    pub connections: Option<usize>,
    /// Files or operations per run, or `None` for each benchmark's default.
    pub files: Option<usize>,
    /// Calls per second for `fairness` and `snapshots`, or `None` for their default.
    pub rate: Option<f64>,
    /// The operations for `namespace` to run. If empty, it runs all of them.
    pub operations: Vec<String>,
    /// Blocks per report for `block-report`, with one row for each value. If empty, the default is
    /// used.
    pub blocks: Vec<usize>,
    /// The number of DataNodes for `block-report`, or `None` for the default.
    pub datanodes: Option<usize>,
    /// Repeated reports per DataNode for `block-report`, or `None` for the default.
    pub reports: Option<usize>,
    /// UDP payload bytes per datagram for a new cluster. `None` selects the Ethernet size, and 0
    /// selects the largest size that the path allows.
    pub mtu: Option<u16>,
    /// Whether to keep the files that `namespace` creates.
    pub keep_results: bool,
    /// Whether `open` and `fileStatus` reuse the files from an earlier run.
    pub use_existing: bool,
    /// Whether `namespace` runs as an unprivileged user, so that permissions are checked.
    pub non_super_user: bool,
}

impl Settings {
    /// Returns `cluster.mtu` for clusters that a benchmark starts, or `None` when using a running
    /// cluster. Defaults to the Ethernet size, because loopback's large datagrams make the
    /// transport look faster than it is.
    #[must_use]
    pub fn datagram_bytes(&self) -> Option<u16> {
        self.cluster
            .is_none()
            .then(|| self.mtu.unwrap_or(hadal_quic::transport::SAFE_MTU))
    }

    /// Returns the default settings, with test files in `dir`.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self {
            runs: 3,
            time: Duration::from_secs(2),
            dir,
            bytes: None,
            cluster: None,
            port_base: None,
            threads: Vec::new(),
            connections: None,
            files: None,
            rate: None,
            operations: Vec::new(),
            blocks: Vec::new(),
            datanodes: None,
            reports: None,
            mtu: None,
            keep_results: false,
            use_existing: false,
            non_super_user: false,
        }
    }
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
