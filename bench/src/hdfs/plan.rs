//! Defines the workloads to compare and the conditions they run under.

use super::java::{BLOCK_REPORTS, CALLS, HBASE, LATEST_RELEASE, NATIVE_RELEASE, SPARK, Source};
use crate::hosts::Host;
use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// Operations of at least this size are reported in MB/s.
const BULK: u64 = MIB;

/// `count` operations of `bytes` bytes each, spread across `threads` threads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    /// The operation's name in the Java program.
    pub(super) operation: &'static str,
    pub(super) threads: usize,
    pub(super) count: usize,
    pub(super) bytes: u64,
    /// The name of the workload that must run first to create the input data.
    after: Option<&'static str>,
}

impl Workload {
    pub(super) const fn new(
        name: &'static str,
        operation: &'static str,
        threads: usize,
        count: usize,
        bytes: u64,
    ) -> Self {
        Self {
            name,
            operation,
            threads,
            count,
            bytes,
            after: None,
        }
    }

    const fn after(self, name: &'static str) -> Self {
        Self {
            after: Some(name),
            ..self
        }
    }

    /// Returns a workload that does about `factor` times less work.
    pub(super) fn shrunk(mut self, factor: u16) -> Self {
        if self.count == self.threads || self.name == REPORTS.name {
            self.bytes /= u64::from(factor);
        } else {
            // Other workloads expect `mkdirs` to fill its first directory.
            let least = if self.operation == "mkdirs" {
                1_000
            } else {
                self.threads + 1
            };
            self.count = least.max(self.count / usize::from(factor));
        }
        self
    }

    /// Returns the amount of work in one run, and the unit in which its rate is reported.
    pub(super) fn amount(&self) -> (f64, &'static str) {
        match self.bytes {
            BULK.. => ((self.bytes * self.count as u64) as f64 / 1e6, "MB/s"),
            replicas if self.name == REPORTS.name => {
                ((replicas * self.count as u64) as f64, "replicas/s")
            }
            _ => (self.count as f64, "ops/s"),
        }
    }
}

/// The number of unmeasured warm-up rounds. Without a warm-up, HDFS uses three times as much CPU
/// time per write.
pub(super) const WARM_UP_ROUNDS: usize = 2;

/// The block report workload. Each thread acts as a DataNode, each operation is a full report, and
/// `bytes` is the number of replicas per report.
const REPORTS: Workload = Workload::new("block-report", "report", 3, 300, 32_000);

/// Removes the files left over from a round.
pub(super) const CLEAN: Workload = Workload::new("clean", "clean", 1, 1, 0);

/// Sends a round's files to the spinning disks.
pub(super) const USE_ARCHIVE: Workload = Workload::new("use-archive", "use-archive", 1, 1, 0);

const WRITE: Workload = Workload::new("write", "write", 1, 1, 512 * MIB);
const WRITE_8: Workload = Workload::new("write-8", "write", 8, 8, 64 * MIB);
const SMALL_WRITE: Workload = Workload::new("small-write", "write", 16, 600, 64 * KIB);
/// Runs with a limit on dirty pages, which its replicas exceed many times over.
pub(super) const SUSTAINED_WRITE: Workload =
    Workload::new("write-sustained", "write", 1, 1, 768 * MIB);
/// Each system is read by its own client.
pub(super) const OWN_READ: Workload =
    Workload::new("read-own-client", "read", 1, 1, WRITE.bytes).after("write");

const CALL_WORKLOADS: [Workload; 16] = [
    WRITE,
    Workload::new("read", "read", 1, 1, WRITE.bytes).after("write"),
    OWN_READ,
    WRITE_8,
    Workload::new("read-8", "read", 8, 8, 64 * MIB).after("write-8"),
    Workload::new("pread-4k", "pread", 1, 5_000, 4 * KIB).after("write"),
    Workload::new("pread-64k-16", "pread", 16, 10_000, 64 * KIB).after("write"),
    Workload::new("hflush", "hflush", 1, 3_000, 512),
    Workload::new("hflush-16", "hflush", 16, 10_000, 512),
    Workload::new("hsync", "hsync", 1, 600, 512),
    SMALL_WRITE,
    Workload::new("small-read", "read", 16, 600, 64 * KIB).after("small-write"),
    Workload::new("mkdirs", "mkdirs", 32, 12_000, 0),
    Workload::new("stat", "stat", 32, 40_000, 0).after("mkdirs"),
    Workload::new("list-1000", "list", 8, 500, 0).after("mkdirs"),
    Workload::new("create", "create", 32, 4_000, 0),
];
/// The workloads that are sensitive to the MTU and the client location.
const DATA_WORKLOAD_NAMES: [&str; 4] = ["write", "read", "pread-4k", "hflush"];
/// The maximum file size for the [`DATA_WORKLOAD_NAMES`] workloads. The files are kept small
/// because these workloads run in several setups.
const DATA_BYTES_MAX: u64 = 256 * MIB;

const SPARK_WORKLOADS: [Workload; 2] = [
    Workload::new("parquet-write", "write", 4, 2_000_000, 0),
    Workload::new("parquet-scan", "scan", 4, 2_000_000, 0).after("parquet-write"),
];

const HBASE_WORKLOADS: [Workload; 2] = [
    Workload::new("hbase-write", "randomWrite", 4, 12_000, 4 * KIB),
    Workload::new("hbase-read", "randomRead", 4, 12_000, 4 * KIB).after("hbase-write"),
];

const SPINNING_WORKLOADS: [Workload; 5] = [
    Workload::new("write-8", "write", 8, 8, 48 * MIB),
    Workload::new("read-8", "read", 8, 8, 48 * MIB).after("write-8"),
    Workload::new("small-write", "write", 16, 200, 64 * KIB),
    Workload::new("small-read", "read", 16, 200, 64 * KIB).after("small-write"),
    Workload::new("medium-write", "write", 8, 64, 2 * MIB),
];

/// A table that can be measured and published by itself. The tables run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TableId {
    /// All file system calls, with both systems at their defaults.
    Defaults,
    /// Writes, with both systems syncing on close.
    Synced,
    /// Writes, with neither system syncing on close.
    Unsynced,
    /// Writes and cold reads on modeled spinning disks, with both systems at their defaults.
    Spinning,
    /// HBase's `PerformanceEvaluation`.
    Hbase,
    /// A Spark job that writes and scans Parquet.
    Spark,
    /// A client on a DataNode's host.
    Local,
    /// Full block reports.
    // The last table on its clusters, because it leaves fake DataNodes registered with HDFS.
    Reports,
    /// An MTU of 9000.
    Jumbo,
    /// The calls of `defaults`, against the servers of the latest HDFS release.
    Latest,
}

impl TableId {
    pub(super) fn mtu(self) -> u16 {
        if self == Self::Jumbo { 9000 } else { 1500 }
    }

    pub(super) fn hdfs_release(self) -> &'static str {
        if self == Self::Latest {
            LATEST_RELEASE
        } else {
            NATIVE_RELEASE
        }
    }

    /// Returns whether Hadal and HDFS sync blocks on close.
    pub(super) fn syncs(self) -> [bool; 2] {
        match self {
            Self::Defaults | Self::Spinning | Self::Latest => [true, false],
            Self::Unsynced => [false, false],
            _ => [true, true],
        }
    }

    pub(super) fn conditions(self) -> &'static str {
        match self {
            Self::Defaults | Self::Latest => "Both at their defaults",
            Self::Spinning => "Spinning disks, both at their defaults",
            Self::Unsynced => "Neither syncs on close",
            _ => "Both sync on close",
        }
    }

    /// Returns the program that generates the load, and its host.
    pub(super) fn client(self) -> (&'static Source, Host) {
        match self {
            Self::Hbase => (&HBASE, Host::FIRST),
            Self::Spark => (&SPARK, Host::FIRST),
            Self::Local => (&CALLS, Host::FIRST),
            Self::Reports => (&BLOCK_REPORTS, Host::CLIENT),
            _ => (&CALLS, Host::CLIENT),
        }
    }

    /// Returns the table's rows. Most tables have none with privacy.
    pub(super) fn workloads(self, has_privacy: bool) -> Vec<Workload> {
        let calls = CALL_WORKLOADS.into_iter();
        match (self, has_privacy) {
            // The sustained write is last, because `pread` reads the largest file so far.
            (Self::Defaults | Self::Latest, false) => calls.chain([SUSTAINED_WRITE]).collect(),
            (Self::Defaults, true) => calls.filter(|it| it.name != OWN_READ.name).collect(),
            (Self::Local, _) | (Self::Jumbo, false) => calls
                .filter(|it| DATA_WORKLOAD_NAMES.contains(&it.name))
                .map(|it| Workload {
                    bytes: it.bytes.min(DATA_BYTES_MAX),
                    ..it
                })
                .collect(),
            (Self::Reports, _) => vec![REPORTS],
            (_, true) => Vec::new(),
            (Self::Synced, _) => vec![WRITE, WRITE_8, SMALL_WRITE],
            (Self::Unsynced, _) => vec![WRITE, WRITE_8, SUSTAINED_WRITE],
            (Self::Spinning, _) => SPINNING_WORKLOADS.into(),
            (Self::Hbase, _) => HBASE_WORKLOADS.into(),
            (Self::Spark, _) => SPARK_WORKLOADS.into(),
        }
    }

    pub(super) fn title(self, has_privacy: bool) -> String {
        let (program, host) = self.client();
        let location = if host == Host::CLIENT {
            "a separate host"
        } else {
            "a DataNode host"
        };
        let encryption = if has_privacy {
            "Kerberos and privacy"
        } else {
            "HDFS without encryption"
        };
        format!(
            "{}: {} on {location}, MTU {}, {encryption}",
            self.conditions(),
            program.title,
            self.mtu()
        )
    }
}

/// The options that select what the comparison measures.
#[derive(clap::Args, Debug)]
pub struct Plan {
    /// Measure only these tables, and keep the saved results of the others.
    #[arg(long = "table", value_name = "TABLE", value_delimiter = ',')]
    pub tables: Vec<TableId>,
    /// Run both systems with Kerberos and with encrypted RPC and block transfers. Also requires
    /// the MIT KDC.
    #[arg(long = "privacy")]
    pub has_privacy: bool,
    /// Divide all workloads by this factor, to test the benchmark itself. Requires `--out`.
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub shrink: u16,
}

/// The workloads to run for a table.
pub(super) struct Section {
    pub(super) id: TableId,
    pub(super) workloads: Vec<Workload>,
}

impl Section {
    pub(super) fn shrunk(&self, factor: u16) -> Self {
        let workloads = self.workloads.iter().map(|it| it.shrunk(factor)).collect();
        Self {
            id: self.id,
            workloads,
        }
    }
}

impl Plan {
    /// Returns a table's section. If `names` is not empty, it has only the named workloads and
    /// their dependencies.
    pub(super) fn section(&self, id: TableId, names: &[String]) -> Section {
        let mut workloads = id.workloads(self.has_privacy);
        let needed: Vec<_> = workloads
            .iter()
            .filter(|it| names.is_empty() || names.iter().any(|name| name == it.name))
            .flat_map(|it| [Some(it.name), it.after])
            .collect();
        workloads.retain(|it| needed.contains(&Some(it.name)));
        Section { id, workloads }.shrunk(self.shrink)
    }

    /// Returns the sections to run, in order. If `mtu` is set, all of them have that MTU.
    pub(super) fn sections(&self, names: &[String], mtu: Option<u16>) -> Result<Vec<Section>> {
        let ids = TableId::value_variants().iter().copied();
        let all = ids.clone().flat_map(|id| id.workloads(false));
        let mut known: Vec<_> = all.map(|it| it.name).collect();
        known.sort_unstable();
        known.dedup();
        if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
            bail!(
                "unknown workload in --op {unknown}; valid workloads are {}, {}",
                known.join(", "),
                super::striped::OPERATION
            );
        }
        let sections: Vec<_> = ids
            .filter(|id| self.tables.is_empty() || self.tables.contains(id))
            .filter(|id| mtu.is_none_or(|mtu| mtu == id.mtu()))
            .map(|id| self.section(id, names))
            .filter(|section| !section.workloads.is_empty())
            .collect();
        let is_planned = |id: &TableId| sections.iter().any(|it| it.id == *id);
        ensure!(
            !sections.is_empty() && self.tables.iter().all(is_planned),
            "a table would be empty: check --op against --table. Only {DATA_WORKLOAD_NAMES:?} support \
             --mtu 9000, and --privacy supports only the tables defaults, local and reports"
        );
        Ok(sections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_a_workload_includes_its_dependency() {
        let mut plan = Plan {
            tables: Vec::new(),
            has_privacy: false,
            shrink: 1,
        };
        let sections = plan.sections(&["list-1000".into()], None).unwrap();
        let ids: Vec<_> = sections.iter().map(|it| it.id).collect();
        assert_eq!(ids, [TableId::Defaults, TableId::Latest]);
        for section in sections {
            let names: Vec<_> = section.workloads.iter().map(|it| it.name).collect();
            assert_eq!(names, ["mkdirs", "list-1000"]);
        }
        assert!(plan.sections(&["lsit".into()], None).is_err());
        assert!(plan.sections(&["stat".into()], Some(9000)).is_err());
        plan.tables = vec![TableId::Defaults, TableId::Spinning];
        assert!(plan.sections(&["stat".into()], None).is_err());
    }
}
