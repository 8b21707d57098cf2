//! The settings of the measurements.

use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::time::Duration;

/// The settings of a run of this program.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    /// Measured runs for each row, after one warm-up.
    pub runs: usize,
    /// The length of a run, for rows that are measured by time.
    pub time: Duration,
    /// Where files and the cluster's directories are created. This is the device that is measured.
    pub dir: PathBuf,
    /// The file size in `disk` and `pipeline`; `None` for the default of each question.
    pub bytes: Option<u64>,
    /// A running development cluster to use instead of a new one.
    pub cluster: Option<PathBuf>,
    /// The first port of a new cluster; a free range is searched when absent.
    pub port_base: Option<u16>,
    /// The numbers of callers in `namespace`, `edits` and `small-files`; empty for the default of each question.
    pub threads: Vec<usize>,
    /// How many connections the callers of `namespace` and `small-files` share; `None` for the default.
    pub connections: Option<usize>,
    /// Files or operations per run; `None` for the default of each question.
    pub files: Option<usize>,
    /// The calls per second that `standby` makes; `None` for half of what its callers can make.
    pub rate: Option<f64>,
    /// The operations of `namespace`; empty for all of them.
    pub operations: Vec<String>,
    /// The blocks per report in `block-report`, one row each; empty for the default.
    pub blocks: Vec<usize>,
    /// The number of DataNodes in `block-report`; `None` for the default.
    pub datanodes: Option<usize>,
    /// Repeated reports of each DataNode in `block-report`; `None` for the default.
    pub reports: Option<usize>,
    /// The UDP payload of a datagram in a new cluster; `None` for as much as the path allows.
    pub mtu: Option<u16>,
    /// Keep the files that `namespace` created.
    pub keep_results: bool,
    /// `open` and `fileStatus` use the files of an earlier run.
    pub use_existing: bool,
    /// `namespace` calls as an ordinary user, so that permissions are checked.
    pub non_super_user: bool,
}

impl Settings {
    /// `cluster.mtu` of the clusters that a benchmark starts: Ethernet's unless `mtu` says otherwise,
    /// because loopback's large datagrams flatter the transport. `None` for a running cluster.
    #[must_use]
    pub fn datagram_bytes(&self) -> Option<u16> {
        self.cluster
            .is_none()
            .then(|| self.mtu.unwrap_or(hadal_quic::transport::SAFE_MTU))
    }

    /// The defaults, with measurements in `dir`.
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

/// The values given for an option, or the default of the question.
#[must_use]
pub fn given_or<'a, T>(given: &'a [T], own: &'a [T]) -> &'a [T] {
    match given {
        [] => own,
        given => given,
    }
}

/// Parses a size as in `2GiB`, `64KiB`, `300`.
///
/// # Errors
/// When the text is not a size.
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
        other => bail!("`{other}' is no unit of size: use B, KiB, MiB, GiB or TiB"),
    };
    let number: u64 = number
        .parse()
        .with_context(|| format!("`{text}' is no size"))?;
    number
        .checked_mul(1 << shift)
        .with_context(|| format!("{text} is more than there are bytes"))
}

/// Translates options of NNThroughputBenchmark (`-threads`, `-keepResults`) to those of this program (`--threads`,
/// `--keep-results`). Other arguments stay as they are.
#[must_use]
pub fn normalise(argument: String) -> String {
    let Some(name) = argument.strip_prefix('-') else {
        return argument;
    };
    if name.len() < 2
        || name.starts_with('-')
        || !name.starts_with(|c: char| c.is_ascii_lowercase())
    {
        return argument;
    }
    let mut long = String::from("--");
    for c in name.chars() {
        if c.is_ascii_uppercase() {
            long.push('-');
        }
        long.push(c.to_ascii_lowercase());
    }
    long
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_their_units() {
        assert_eq!(parse_bytes("300").unwrap(), 300);
        assert_eq!(parse_bytes("64KiB").unwrap(), 65_536);
        assert_eq!(parse_bytes("2GiB").unwrap(), 2 << 30);
        for wrong in ["", "GiB", "2 GiB", "2GB", "-1", "99999999999TiB"] {
            assert!(parse_bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn options_of_hadoops_benchmark_are_understood() {
        let normalised = |text: &str| normalise(text.to_owned());
        assert_eq!(normalised("-threads"), "--threads");
        assert_eq!(normalised("-keepResults"), "--keep-results");
        assert_eq!(normalised("-nonSuperUser"), "--non-super-user");
        for same in ["--threads", "-h", "-", "-1", "namespace", "--json"] {
            assert_eq!(normalised(same), same);
        }
    }
}
