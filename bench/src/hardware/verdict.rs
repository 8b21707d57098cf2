//! Concludes what limits each role, and how large a cluster it can carry.
//!
//! Each resource of a role yields a bound, and the lowest one is the verdict. The size of a cluster
//! is in typical DataNodes, whose demands are the constants below.

use crate::report::number;
use hadal_proto::datanode::ReportEntries;
use std::fmt;

const REPLICAS_PER_DATANODE: f64 = 500_000.0;
const CALLS_PER_DATANODE: f64 = 200.0;
/// The share of calls that write an edit.
const MUTATION_SHARE: f64 = 0.1;
const REPLICATION: f64 = super::reports::REPLICATION as f64;
/// The time in which a restarted NameNode should process all first reports.
const RESTART_SECONDS: f64 = 300.0;
/// The share of each resource that a cluster may use. The rest is for peaks and recovery.
const UTILIZATION: f64 = 0.5;
/// The largest size that `large-cluster` has been run with.
const TESTED_DATANODES: f64 = 5000.0;
/// Edits count as limited by the disk or the network once they reach this share of its limit.
const SATURATED: f64 = 0.5;

/// What a run found. A figure is `None` if its step failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Findings {
    /// The memory that a NameNode on this machine would allow its namespace.
    pub(super) namespace_bytes: f64,
    pub(super) bytes_per_file: Option<f64>,
    /// The calls per second that the CPUs allow.
    pub(super) lookups: Option<f64>,
    pub(super) mutations: Option<f64>,
    /// Replicas per second in first block reports.
    pub(super) reports: Option<f64>,
    pub(super) edits: Option<Edits>,
    /// The bytes per second of replicas that the CPUs and the disk allow.
    pub(super) replica_cpu: Option<f64>,
    pub(super) replica_disk: Option<f64>,
    /// The bytes per second of the fastest network interface. Virtual ones report no speed.
    pub(super) link: Option<f64>,
}

/// The highest rate of edits per second, and the limits under the same load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edits {
    pub(super) rate: f64,
    /// For one JournalNode's share of the disk.
    pub(super) disk: f64,
    /// `None` on loopback, which is limited by the CPUs.
    pub(super) network: Option<f64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resource {
    Cpu,
    Disk,
    Memory,
    Network,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cpu => "CPU",
            Self::Disk => "disk",
            Self::Memory => "memory",
            Self::Network => "network",
        })
    }
}

pub(super) struct Bound {
    pub(super) resource: Resource,
    /// In the unit of the verdict.
    pub(super) capacity: f64,
    /// The figure from which the capacity follows.
    basis: String,
}

fn bound(resource: Resource, maximum: f64, basis: String) -> Bound {
    Bound {
        resource,
        capacity: UTILIZATION * maximum,
        basis,
    }
}

const DATANODES: &str = "DataNodes";

pub(super) struct Verdict {
    pub(super) role: &'static str,
    pub(super) unit: &'static str,
    /// The lowest comes first. Empty if a measurement is missing, as it might have been the lowest.
    pub(super) bounds: Vec<Bound>,
}

pub(super) fn conclude(findings: &Findings) -> [Verdict; 3] {
    let verdict = |role, unit, bounds: Option<Vec<Bound>>| {
        let mut bounds = bounds.unwrap_or_default();
        bounds.sort_by(|a, b| a.capacity.total_cmp(&b.capacity));
        Verdict { role, unit, bounds }
    };
    [
        verdict("NameNode", DATANODES, namenode(findings)),
        verdict("JournalNode", DATANODES, findings.edits.map(journalnode)),
        verdict("DataNode", "MB/s of client writes", datanode(findings)),
    ]
}

fn namenode(findings: &Findings) -> Option<Vec<Bound>> {
    let per_file = findings.bytes_per_file?;
    let files = findings.namespace_bytes / per_file;
    let calls =
        1.0 / ((1.0 - MUTATION_SHARE) / findings.lookups? + MUTATION_SHARE / findings.mutations?);
    let restart = |resource, rate: f64| {
        let basis = format!("{} replicas/s in reports after a restart", number(rate));
        bound(
            resource,
            rate * RESTART_SECONDS / REPLICAS_PER_DATANODE,
            basis,
        )
    };
    let mut bounds = vec![
        bound(
            Resource::Memory,
            files * REPLICATION / REPLICAS_PER_DATANODE,
            format!("room for {} files of {per_file:.0} bytes", number(files)),
        ),
        bound(
            Resource::Cpu,
            calls / CALLS_PER_DATANODE,
            format!("{} calls/s", number(calls)),
        ),
        restart(Resource::Cpu, findings.reports?),
    ];
    let link = findings.link.map(|it| it / ReportEntries::ENTRY_LEN as f64);
    bounds.extend(link.map(|rate| restart(Resource::Network, rate)));
    Some(bounds)
}

/// The limits handle one batch at a time and Hadal several, so they only attribute Hadal's rate.
fn journalnode(
    Edits {
        rate,
        disk,
        network,
    }: Edits,
) -> Vec<Bound> {
    let (resource, limit) = match network {
        Some(network) if network < disk => (Resource::Network, network),
        _ => (Resource::Disk, disk),
    };
    let share = rate / limit;
    let basis = format!(
        "{} edits/s, which is {:.0} % of the {resource} limit",
        number(rate),
        100.0 * share
    );
    let resource = if share >= SATURATED {
        resource
    } else {
        Resource::Cpu
    };
    vec![bound(
        resource,
        rate / (MUTATION_SHARE * CALLS_PER_DATANODE),
        basis,
    )]
}

fn datanode(findings: &Findings) -> Option<Vec<Bound>> {
    let replicas = |resource, bytes: f64| {
        let basis = format!("{} MB/s of replicas", number(bytes / 1e6));
        bound(resource, bytes / 1e6 / REPLICATION, basis)
    };
    let mut bounds = vec![
        replicas(Resource::Cpu, findings.replica_cpu?),
        replicas(Resource::Disk, findings.replica_disk?),
    ];
    bounds.extend(findings.link.map(|link| replicas(Resource::Network, link)));
    Some(bounds)
}

/// Rounds down to two significant digits, which is all that the assumptions justify.
fn rounded(capacity: f64) -> f64 {
    let step = 10f64.powf((capacity.log10().floor() - 1.0).max(0.0));
    (capacity / step).floor() * step
}

impl Verdict {
    /// Returns the conclusion, followed by a line for each bound.
    pub(super) fn lines(&self) -> Vec<String> {
        let Self { role, unit, bounds } = self;
        let Some(Bound {
            resource, capacity, ..
        }) = bounds.first()
        else {
            return vec![format!("{role}: no verdict, because a step failed.")];
        };
        let size = if *unit != DATANODES {
            format!(
                "Each such host adds about {} {unit} to a cluster",
                rounded(*capacity)
            )
        } else if *capacity > TESTED_DATANODES {
            format!("It can carry {TESTED_DATANODES} {unit}, the largest size that has been tested")
        } else {
            format!("It can carry about {} {unit}", rounded(*capacity))
        };
        let details = bounds.iter().map(|it| {
            format!(
                "  {}: {} {unit}, from {}",
                it.resource,
                rounded(it.capacity),
                it.basis
            )
        });
        let conclusion = format!("{role}: limited by {resource}. {size}.");
        [conclusion].into_iter().chain(details).collect()
    }
}

pub(super) fn assumptions(findings: &Findings) -> Vec<String> {
    vec![
        format!("Each role has a machine like this to itself, and uses {:.0} % of each resource.", 100.0 * UTILIZATION),
        format!(
            "A DataNode holds {REPLICAS_PER_DATANODE} replicas. Its jobs make {CALLS_PER_DATANODE} calls/s, of which {:.0} % are edits. Files have one block and {REPLICATION} replicas.",
            100.0 * MUTATION_SHARE
        ),
        format!("A restarted NameNode gets {RESTART_SECONDS} s for all block reports."),
        "A DataNode has only the disk under --dir, and its work spreads evenly over the CPUs. Multiply its disk figure by the number of disks.".into(),
        "Clients use Hadal's own protocol. Hadoop's protocols were not measured.".into(),
        match findings.link {
            Some(bytes) => format!("The network delivers the {} Gbit/s that the fastest interface reports.", number(bytes * 8e-9)),
            None => "The network does not limit the NameNode or a DataNode. No interface reports its speed, so check this yourself.".into(),
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::Resource::{Cpu, Disk, Memory, Network};
    use super::*;

    const EDITS: Edits = Edits {
        rate: 100e3,
        disk: 1e6,
        network: None,
    };
    const FINDINGS: Findings = Findings {
        namespace_bytes: 12.5e9,
        bytes_per_file: Some(100.0),
        lookups: Some(450e3),
        mutations: Some(50e3),
        reports: Some(5e6),
        edits: Some(EDITS),
        replica_cpu: Some(3e9),
        replica_disk: Some(1.2e9),
        link: None,
    };

    fn limits(findings: Findings) -> [Option<Resource>; 3] {
        conclude(&findings).map(|it| it.bounds.first().map(|it| it.resource))
    }

    #[test]
    fn each_role_gets_its_lowest_bound() {
        let lines: Vec<String> = conclude(&FINDINGS)
            .iter()
            .flat_map(Verdict::lines)
            .collect();
        expect_test::expect![[r#"
            NameNode: limited by memory. It can carry about 370 DataNodes.
              memory: 370 DataNodes, from room for 125.00 M files of 100 bytes
              CPU: 620 DataNodes, from 250.0 k calls/s
              CPU: 1500 DataNodes, from 5.00 M replicas/s in reports after a restart
            JournalNode: limited by CPU. It can carry about 2500 DataNodes.
              CPU: 2500 DataNodes, from 100.0 k edits/s, which is 10 % of the disk limit
            DataNode: limited by disk. Each such host adds about 200 MB/s of client writes to a cluster.
              disk: 200 MB/s of client writes, from 1200 MB/s of replicas
              CPU: 500 MB/s of client writes, from 3000 MB/s of replicas"#]]
        .assert_eq(&lines.join("\n"));
    }

    #[test]
    fn the_verdict_follows_the_scarcest_resource() {
        let slow_disk = Findings {
            namespace_bytes: 1e12,
            edits: Some(Edits {
                disk: 150e3,
                network: Some(1e6),
                ..EDITS
            }),
            replica_cpu: Some(1e9),
            ..FINDINGS
        };
        assert_eq!(limits(slow_disk), [Cpu, Disk, Cpu].map(Some));
        let slow_network = Findings {
            edits: Some(Edits {
                network: Some(120e3),
                ..EDITS
            }),
            link: Some(12.5e6),
            ..FINDINGS
        };
        assert_eq!(limits(slow_network), [Network; 3].map(Some));
    }

    #[test]
    fn a_failed_step_withholds_only_the_verdict_that_needs_it() {
        let findings = Findings {
            replica_disk: None,
            ..FINDINGS
        };
        assert_eq!(limits(findings), [Some(Memory), Some(Cpu), None]);
        assert!(conclude(&findings)[2].lines()[0].contains("no verdict"));
    }

    #[test]
    fn no_size_is_promised_beyond_the_largest_tested() {
        let edits = Some(Edits { rate: 2e6, ..EDITS });
        let verdicts = conclude(&Findings { edits, ..FINDINGS });
        assert!(verdicts[1].lines()[0].contains("carry 5000 DataNodes, the largest"));
    }
}
