//! Defines the workloads to compare and the conditions they run under.

use super::java::{CALLS, HBASE, LOCAL_CALLS, SPARK, Source};
use crate::hosts::Host;
use anyhow::{Result, bail, ensure};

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
pub(super) const REPORTS: Workload = Workload::new("block-report", "report", 3, 300, 32_000);

/// Removes the files left over from a round.
pub(super) const CLEAN: Workload = Workload::new("clean", "clean", 1, 1, 0);

const CALL_WORKLOADS: [Workload; 15] = [
    Workload::new("write", "write", 1, 1, 768 * MIB),
    Workload::new("read", "read", 1, 1, 768 * MIB).after("write"),
    Workload::new("write-8", "write", 8, 8, 64 * MIB),
    Workload::new("read-8", "read", 8, 8, 64 * MIB).after("write-8"),
    Workload::new("pread-4k", "pread", 1, 5_000, 4 * KIB).after("write"),
    Workload::new("pread-64k-16", "pread", 16, 10_000, 64 * KIB).after("write"),
    Workload::new("hflush", "hflush", 1, 3_000, 512),
    Workload::new("hflush-16", "hflush", 16, 10_000, 512),
    Workload::new("hsync", "hsync", 1, 600, 512),
    Workload::new("small-write", "write", 16, 600, 64 * KIB),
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

/// What is encrypted, apart from the traffic between Hadal's nodes, which always is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encryption {
    Off,
    /// RPC and block transfers in both systems, with Kerberos.
    Privacy,
}

/// A network configuration with both clusters running on it.
pub(super) struct Setup {
    pub(super) mtu: u16,
    pub(super) encryption: Encryption,
    pub(super) sections: Vec<Section>,
    /// Whether to run [`REPORTS`] after the other workloads. That workload runs last because it
    /// leaves fake DataNodes registered with HDFS.
    pub(super) has_reports: bool,
}

impl Setup {
    /// Returns the section to run unmeasured before the others, unless the first one is the same.
    /// A few small workloads alone leave HDFS's JVMs cold, which can triple their CPU time.
    pub(super) fn warm_up(&self) -> Option<Section> {
        let is_complete = |first: &Section| first.workloads.len() == CALL_WORKLOADS.len();
        (!self.sections.first().is_some_and(is_complete)).then(|| Section {
            program: &CALLS,
            host: Host::CLIENT,
            workloads: CALL_WORKLOADS.into(),
        })
    }
}

/// The workloads that one program runs on one host.
pub(super) struct Section {
    pub(super) program: &'static Source,
    pub(super) host: Host,
    pub(super) workloads: Vec<Workload>,
}

impl Section {
    pub(super) fn title(&self, setup: &Setup) -> String {
        let location = if self.host == Host::CLIENT {
            "a separate host"
        } else {
            "a DataNode host"
        };
        let encryption = match setup.encryption {
            Encryption::Off => "HDFS without encryption",
            Encryption::Privacy => "Kerberos and privacy",
        };
        format!(
            "{} on {location}, MTU {}, {encryption}",
            self.program.title, setup.mtu
        )
    }
}

/// Returns the setups to run. If `names` is not empty, only the named workloads and their
/// dependencies are included. If `mtu` is set, only setups with that MTU are included.
pub(super) fn setups(names: &[String], mtu: Option<u16>, has_privacy: bool) -> Result<Vec<Setup>> {
    let all: Vec<_> = [
        &CALL_WORKLOADS[..],
        &SPARK_WORKLOADS,
        &HBASE_WORKLOADS,
        &[REPORTS],
    ]
    .concat();
    if let Some(unknown) = names
        .iter()
        .find(|name| all.iter().all(|workload| workload.name != *name))
    {
        let known: Vec<_> = all.iter().map(|workload| workload.name).collect();
        bail!(
            "unknown workload in --op {unknown}; valid workloads are {}, {}",
            known.join(", "),
            super::striped::OPERATION
        );
    }
    let is_named =
        |workload: &&Workload| names.is_empty() || names.iter().any(|name| name == workload.name);
    let section = |program, host, available: &[Workload]| {
        let needed: Vec<_> = available
            .iter()
            .filter(is_named)
            .flat_map(|it| [Some(it.name), it.after])
            .flatten()
            .collect();
        let workloads: Vec<_> = available
            .iter()
            .filter(|it| needed.contains(&it.name))
            .copied()
            .collect();
        (!workloads.is_empty()).then_some(Section {
            program,
            host,
            workloads,
        })
    };
    let setup = |mtu, encryption, sections: Vec<Option<Section>>| Setup {
        mtu,
        encryption,
        sections: sections.into_iter().flatten().collect(),
        has_reports: false,
    };
    let data_workloads: Vec<_> = CALL_WORKLOADS
        .into_iter()
        .filter(|it| DATA_WORKLOAD_NAMES.contains(&it.name))
        .map(|it| Workload {
            bytes: it.bytes.min(DATA_BYTES_MAX),
            ..it
        })
        .collect();
    let data_section = |host| {
        let program = if host == Host::CLIENT {
            &CALLS
        } else {
            &LOCAL_CALLS
        };
        section(program, host, &data_workloads)
    };
    let standard_sections = vec![
        section(&CALLS, Host::CLIENT, &CALL_WORKLOADS),
        data_section(Host::FIRST),
    ];
    let applications = vec![
        section(&SPARK, Host::FIRST, &SPARK_WORKLOADS),
        section(&HBASE, Host::FIRST, &HBASE_WORKLOADS),
    ];
    let encryption = if has_privacy {
        Encryption::Privacy
    } else {
        Encryption::Off
    };
    let mut setups = vec![Setup {
        has_reports: is_named(&&REPORTS),
        ..setup(1500, encryption, standard_sections)
    }];
    if !has_privacy {
        setups.extend([
            setup(9000, Encryption::Off, vec![data_section(Host::CLIENT)]),
            setup(1500, Encryption::Off, applications),
        ]);
    }
    setups.retain(|setup| {
        (setup.has_reports || !setup.sections.is_empty()) && mtu.is_none_or(|mtu| mtu == setup.mtu)
    });
    ensure!(
        !has_privacy || !setups.is_empty(),
        "nothing to measure: --privacy supports only --mtu 1500, and does not run Spark or HBase"
    );
    ensure!(
        !setups.is_empty(),
        "nothing to measure: all workloads support --mtu 1500, but only {DATA_WORKLOAD_NAMES:?} support --mtu 9000"
    );
    Ok(setups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_a_workload_includes_its_dependency() {
        let [setup] = &setups(&["list-1000".into()], None, false).unwrap()[..] else {
            panic!("expected exactly one setup with listings")
        };
        let names: Vec<_> = setup
            .sections
            .iter()
            .flat_map(|section| &section.workloads)
            .map(|it| it.name)
            .collect();
        assert_eq!(names, ["mkdirs", "list-1000"]);
        assert!(setup.warm_up().is_some());
        assert!(setups(&["lsit".into()], None, false).is_err());
        assert!(setups(&["stat".into()], Some(9000), false).is_err());
    }
}
