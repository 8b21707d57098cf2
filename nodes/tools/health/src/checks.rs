//! Turns a survey into findings, each with its remedy.

use crate::finding::Verdict::{Bad, Degraded, Poor, Skipped};
use crate::finding::{Finding, Kind};
use crate::slowness;
use crate::survey::{Failure, Nameservice, Node, Report, Survey};
use chrono::DateTime;
use hadal_config::{Config, dev_dir};
use hadal_failover::stop_check::check_journalnodes;
use hadal_proto::admin::{
    Absence, DatanodeState, DatanodeStatus, MANUAL_SAFE_MODE, Problem, STALE_METADATA,
};
use hadal_proto::client::FsStats;
use hadal_proto::import::ImportPhase;
use hadal_proto::nodes::Health;
use hadal_proto::sharing::{NodeShortage, Resource};
use hadal_quic::identity::RENEW_DAYS;
use hadal_types::{HaState, Role, abridge, percent, plural, shell_word};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Clock skew above this many milliseconds is reported as a warning.
const SKEW_WARNING_MS: u64 = 1_000;
/// Clock skew above this many milliseconds is reported as an error, because certificates and tokens
/// may be rejected. Kerberos uses the same limit.
const SKEW_ERROR_MS: u64 = 5 * 60_000;
/// If a certificate expires within this many days, it is reported as an error rather than a
/// warning, so that scripts can detect it from the exit code.
const URGENT_DAYS: i64 = 7;
/// A DataNode is reported after this many missed heartbeats, which is well before it is stale.
const MISSED_HEARTBEATS: u64 = 3;
/// This many elections in ten minutes are more than a start and a rolling restart account for.
const FREQUENT_ELECTIONS: usize = 4;

/// The remedy for [`Failure::Forbidden`].
pub const USE_ANOTHER_CERTIFICATE: &str =
    "use the superuser's certificate, or a node's with -D tls.name=ID";

/// The settings that findings depend on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// Set for a development cluster.
    dev_dir: Option<PathBuf>,
    silence_max_ms: u64,
    replication: u16,
}

impl Context {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let heartbeat_ms = config.datanode.heartbeat_interval.0;
        Self {
            dev_dir: dev_dir::of(config).map(Path::to_owned),
            silence_max_ms: heartbeat_ms.saturating_mul(MISSED_HEARTBEATS),
            replication: config.namenode.replication,
        }
    }
}

/// What runs the nodes, which decides the commands that remedies suggest.
#[derive(Clone, Copy)]
enum Supervisor<'a> {
    Systemd,
    Dev(&'a Path),
}

impl Supervisor<'_> {
    fn start(self, role: Role, id: &str) -> String {
        let id = shell_word(id);
        match self {
            Self::Systemd => format!("`systemctl start hadal-{role}@{id}'"),
            Self::Dev(dir) => format!("`hadal dev --dir {} start {id}'", shell_word(dir.display())),
        }
    }

    fn log(self, role: Role, id: &str) -> String {
        let id = shell_word(id);
        match self {
            Self::Systemd => format!("`journalctl -u hadal-{role}@{id}'"),
            Self::Dev(dir) => format!("`hadal dev --dir {} logs {id}'", shell_word(dir.display())),
        }
    }
}

/// Returns the outcome of every check, including those that pass.
pub fn all(survey: &Survey, context: &Context) -> Vec<Finding> {
    let is_up = survey.nodes().any(Node::responds);
    let supervisor = context
        .dev_dir
        .as_deref()
        .map_or(Supervisor::Systemd, Supervisor::Dev);
    let mut findings = Vec::new();
    for nameservice in &survey.nameservices {
        let mut own = Vec::from_iter(about(Kind::Quorum, quorum(nameservice)));
        match &nameservice.report {
            None => own.extend(about(Kind::Active, missing_active(nameservice))),
            Some(Err(Failure::Forbidden(reason))) => {
                let remedy = "use a superuser or node certificate; if a service ACL refuses it, change hadoop.policy_file";
                own.push(Finding::new("DataNodes", Skipped, reason.clone(), remedy));
            }
            Some(Err(failure)) => {
                let remedy = "run `hadal dfsadmin -report'";
                own.push(Finding::new(
                    "DataNodes",
                    Skipped,
                    failure.to_string(),
                    remedy,
                ));
            }
            Some(Ok(report)) => {
                own.extend(about(
                    Kind::SafeMode,
                    report.safe_mode.as_deref().map(safe_mode),
                ));
                own.extend(blocks(&report.stats));
                own.push(
                    liveness(report, context.silence_max_ms, supervisor).about(Kind::Datanodes),
                );
                own.extend(about(
                    Kind::TooFewDatanodes,
                    shortage(report, context.replication),
                ));
                own.extend(datanode_conditions(&report.datanodes));
                own.extend(about(Kind::Capacity, capacity(nameservice, report)));
                own.extend(import(report));
            }
        }
        own.extend(about(
            Kind::EndangeredGroups,
            endangered_groups(nameservice),
        ));
        own.extend(about(Kind::LeaseRecovery, awaited_holders(nameservice)));
        own.extend(about(Kind::LostBytes, lost_bytes(nameservice)));
        own.extend(about(Kind::Namenode, missing_standby(nameservice)));
        own.extend(slowness::all(nameservice));
        own.extend(upgrade(nameservice));
        own.extend(about(Kind::Elections, elections(nameservice)));
        own.extend(about(Kind::Resource, resources(nameservice)));
        own.extend(about(
            Kind::AvailabilityZones,
            availability_zones(nameservice),
        ));
        for (kind, nodes) in [
            (Kind::Namenode, &nameservice.namenodes),
            (Kind::Journalnode, &nameservice.journalnodes),
        ] {
            own.extend(about(
                kind,
                nodes.iter().flat_map(|it| node(it, is_up, supervisor)),
            ));
        }
        findings.extend(own.into_iter().map(|finding| Finding {
            check: survey.qualify(nameservice, &finding.check),
            ..finding
        }));
    }
    findings.extend(versions(survey).into_iter().chain(clocks(survey)));
    findings.extend(about(Kind::Certificates, certificates(survey)));
    findings
}

fn about(kind: Kind, all: impl IntoIterator<Item = Finding>) -> impl Iterator<Item = Finding> {
    all.into_iter().map(move |it| it.about(kind))
}

/// `is_up` indicates whether any node in the cluster responds.
fn node(node: &Node, is_up: bool, supervisor: Supervisor<'_>) -> Vec<Finding> {
    let Node {
        role, id, address, ..
    } = node;
    let check = format!("{role}/{id} at {address}");
    let Some(reason) = node.obstacle() else {
        let state = node.stats().map(|it| format!(" ({})", it.state));
        let detail = format!("responding{}", state.unwrap_or_default());
        return vec![Finding::good(check, detail)];
    };
    let (start, log) = (supervisor.start(*role, id), supervisor.log(*role, id));
    let (verdict, remedy) = match &node.reply {
        // If no node responds at all, the cluster may simply not have been started yet.
        Err(Failure::Unreachable(_)) => (
            if is_up { Bad } else { Degraded },
            format!("start it ({start}), or run `hadal doctor' on its host"),
        ),
        Err(Failure::Forbidden(_)) => (Skipped, USE_ANOTHER_CERTIFICATE.into()),
        Ok(reply) if !reply.diagnosis.problems.is_empty() => {
            let finding = |it: &Problem| {
                Finding::new(check.clone(), Bad, it.detail.clone(), remedy_for(it, &log))
            };
            return reply.diagnosis.problems.iter().map(finding).collect();
        }
        _ => (
            Degraded,
            format!(
                "run `hadal status --wait'; if this lasts, look for a notice about its disk or link, and read its log ({log})"
            ),
        ),
    };
    vec![Finding::new(check, verdict, reason, remedy)]
}

fn remedy_for(problem: &Problem, log: &str) -> String {
    match problem.cause.as_str() {
        "service_acls" => "fix the file, and the node reloads it; a restart would fail".into(),
        "ranger" => "fix the policies or their source, and the node reloads them".into(),
        _ => format!("read its log ({log}) and the handbook's page on failure modes"),
    }
}

fn quorum(nameservice: &Nameservice) -> Option<Finding> {
    let all = &nameservice.journalnodes;
    let down: Vec<_> = all
        .iter()
        .filter(|it| !it.responds())
        .map(|it| &it.id)
        .collect();
    let is_lost =
        !down.is_empty() && check_journalnodes(all.len() - down.len(), all.len()).is_err();
    (is_lost && nameservice.nodes().any(Node::responds)).then(|| {
        let detail = "no quorum, so nothing can be written";
        Finding::new("journal", Bad, detail, format!("start {}", abridge(down)))
    })
}

fn is_observer(node: &Node) -> bool {
    node.stats().is_some_and(|it| it.state == HaState::Observer)
}

fn make_standby(observer: &Node) -> String {
    format!(
        "start another NameNode, or run `hadal haadmin -transitionToStandby {}'",
        shell_word(&observer.id)
    )
}

/// Reports a nameservice that has several NameNodes, but cannot fail over by design.
fn missing_standby(nameservice: &Nameservice) -> Option<Finding> {
    let all = &nameservice.namenodes;
    let observer = all.iter().find(|it| is_observer(it))?;
    (all.iter().filter(|it| !is_observer(it)).count() == 1).then(|| {
        let detail = "there is none, and observers never become active";
        Finding::new("standby NameNode", Poor, detail, make_standby(observer))
    })
}

/// Names each resource that is running out, and its largest holder.
fn resources(nameservice: &Nameservice) -> impl Iterator<Item = Finding> {
    let stats = nameservice.namenodes.iter().filter_map(Node::stats);
    let all = stats.flat_map(|it| &it.shortages);
    // `capacity` reports full disks.
    let all = all.filter(|it| it.shortage.resource != Resource::DiskSpace);
    let worst = NodeShortage::worst(all.map(|it| (it.node.as_str(), &it.shortage, it.other_nodes)));
    worst.into_iter().map(|found| {
        let it = &found.shortage;
        // A user who has reached their own share must not hold up a rolling restart.
        let verdict = match it.resource {
            Resource::NamespaceMemory if it.is_exhausted => Degraded,
            Resource::Streams if it.used >= it.limit => Degraded,
            _ => Poor,
        };
        Finding::new(
            it.resource.to_string(),
            verdict,
            found.to_string(),
            it.resource.remedy(),
        )
    })
}

/// Names the DataNodes and disks that keep abandoned files open.
fn awaited_holders(nameservice: &Nameservice) -> impl Iterator<Item = Finding> {
    let stats = nameservice.active().and_then(Node::stats);
    stats.into_iter().flat_map(|it| &it.awaited).map(|it| {
        let id = &it.datanode;
        let (holder, fix) = match it.absence {
            Absence::Datanode => (format!("{id}, which is down"), "start it"),
            Absence::HungDisk => (format!("a hung disk of {id}"), "fix or remove the disk"),
            Absence::LostDisk { storage } => {
                let storage = storage.map(|it| format!(" ({it})")).unwrap_or_default();
                let disk = format!("a failed or removed disk of {id}{storage}");
                (disk, "bring the disk back")
            }
        };
        let detail = format!("open files may have flushed bytes on {holder}");
        let remedy =
            format!("{fix}, and start any other DataNodes that are down; if recovery still waits, you can give up those bytes with `hadal nodes decommission {} --force'; `hadal dfsadmin -listOpenFiles' lists the files", shell_word(id));
        Finding::new("lease recovery is waiting", Degraded, detail, remedy)
    })
}

/// This is only a notice, because the count stays after the files have been restored.
fn lost_bytes(nameservice: &Nameservice) -> Option<Finding> {
    let stats = nameservice.namenodes.iter().filter_map(Node::stats);
    let bytes: u64 = stats.map(|it| it.recovery_lost_bytes).sum();
    (bytes > 0).then(|| {
        let detail =
            format!("lease recovery has closed files without their last {bytes} bytes in all");
        let remedy = "`hadal fsck /' marks them with LOST BYTES until you restore or delete them";
        Finding::new("lost bytes", Poor, detail, remedy)
    })
}

fn elections(nameservice: &Nameservice) -> Option<Finding> {
    let mut count = 0;
    for reply in nameservice.namenodes.iter().flat_map(|it| &it.reply) {
        let since_ms = reply.status.wall_ms.saturating_sub(10 * 60_000);
        let promotions = reply.stats.iter().flat_map(|it| &it.promotions);
        count += promotions.filter(|it| it.at_ms >= since_ms).count();
    }
    (count >= FREQUENT_ELECTIONS).then(|| {
        let detail = format!("at least {count} elections in the last ten minutes");
        let remedy = "unless operators requested them, search the NameNodes' logs for `active in epoch' and `active role' to find the cause";
        Finding::new("elections", Poor, detail, remedy)
    })
}

fn missing_active(nameservice: &Nameservice) -> Option<Finding> {
    let responding = nameservice.namenodes.iter().filter(|it| it.reply.is_ok());
    let standby = responding.min_by_key(|it| is_observer(it))?;
    if is_observer(standby) {
        let detail = "only observers are responding, and they never become active";
        return Some(Finding::new(
            "active NameNode",
            Bad,
            detail,
            make_standby(standby),
        ));
    }
    Some(Finding::new(
        "active NameNode",
        Bad,
        "none of the responding NameNodes is active",
        format!(
            "if ha.automatic is off, run `hadal haadmin -transitionToActive {}'; otherwise, check the NameNodes' logs",
            shell_word(&standby.id)
        ),
    ))
}

fn safe_mode(message: &str) -> Finding {
    let (detail, remedy) = if message.contains(STALE_METADATA) {
        (message, "follow the handbook's troubleshooting guide")
    } else if message.contains(MANUAL_SAFE_MODE) {
        (
            "an operator has made the namespace read-only",
            "run `hadal dfsadmin -safemode leave'",
        )
    } else {
        (
            message,
            "start any DataNodes that are down, and run `hadal dfsadmin -safemode wait'",
        )
    };
    Finding::new("safe mode", Degraded, detail, remedy)
}

fn blocks(stats: &FsStats) -> impl Iterator<Item = Finding> {
    let repaired = "they are repaired automatically if there are enough DataNodes; `hadal fsck /' lists the files";
    let lost = "bring back the DataNodes that hold them; `hadal fsck / -list-corruptfileblocks' lists the files";
    let counts = [
        (
            Kind::MissingBlocks,
            "missing blocks",
            Bad,
            stats.missing_blocks,
            lost,
        ),
        (
            Kind::UnderReplicated,
            "under-replicated blocks",
            Poor,
            stats.under_replicated,
            repaired,
        ),
        (
            Kind::CorruptBlocks,
            "blocks with a corrupt or outdated replica",
            Poor,
            stats.corrupt_blocks,
            repaired,
        ),
    ];
    counts
        .into_iter()
        .filter(|it| it.3 > 0)
        .map(|(kind, check, verdict, count, remedy)| {
            Finding::new(
                check,
                verdict,
                format!("{count} of {}", stats.blocks),
                remedy,
            )
            .about(kind)
        })
}

fn endangered_groups(nameservice: &Nameservice) -> Option<Finding> {
    let count = nameservice.active()?.stats()?.groups.endangered;
    (count > 0).then(|| {
        let detail = format!("{} cannot lose another block", plural(count, "group"));
        let remedy = "start any DataNodes that are down, and stop no others until the groups are rebuilt; `hadal fsck /' lists the files";
        Finding::new("erasure coding", Poor, detail, remedy)
    })
}

/// Names a DataNode's state for the operator. In a [`Report`], `Stale` includes stopped nodes.
pub fn label(state: DatanodeState) -> &'static str {
    match state {
        DatanodeState::Stale => "down",
        other => other.name(),
    }
}

/// Reports the DataNodes that are out of service, unless an operator took them out.
fn liveness(report: &Report, silence_max_ms: u64, supervisor: Supervisor<'_>) -> Finding {
    use DatanodeState::{Dead, DeadInMaintenance, Decommissioned, InMaintenance, Refused, Stale};
    let (nodes, absent) = (&report.datanodes, &report.absent);
    let (check, total) = ("DataNodes", nodes.len() + absent.len());
    let start = supervisor.start(Role::Datanode, "ID");
    let remedy =
        format!("start them ({start}) or read their logs; `hadal dfsadmin -report' has details");
    if total == 0 {
        return Finding::new(check, Degraded, "none has registered", remedy);
    }
    let describe = |node: &DatanodeStatus| match node.state {
        Dead | Refused | Stale => Some(format!("{} is {}", node.name, label(node.state))),
        DeadInMaintenance | InMaintenance | Decommissioned => None,
        _ => (node.last_contact_ms > silence_max_ms).then(|| format!("{} is silent", node.name)),
    };
    let mut down: Vec<_> = nodes.iter().filter_map(describe).collect();
    down.extend(absent.iter().map(|name| format!("{name} is down")));
    let remedy = if absent.is_empty() {
        remedy
    } else {
        format!(
            "start them ({start}), or run `hadal nodes forget ID' for those that are gone for good or were retired through the hosts files"
        )
    };
    if down.is_empty() {
        return Finding::good(check, format!("{total} registered, none unexpectedly down"));
    }
    let is_lasting = nodes.iter().any(|it| matches!(it.state, Dead | Refused));
    let detail = format!("{} of {total} unavailable: {}", down.len(), abridge(&down));
    Finding::new(
        check,
        if is_lasting { Bad } else { Degraded },
        detail,
        remedy,
    )
}

/// Reports a lack of DataNodes that [`liveness`] cannot attribute to particular nodes.
fn shortage(report: &Report, replication: u16) -> Option<Finding> {
    use DatanodeState::{Dead, Live, Refused, Stale};
    let (nodes, count) = (&report.datanodes, report.datanodes.len());
    let is_in_service = |it: &DatanodeStatus| matches!(it.state, Live | Stale | Dead | Refused);
    let (detail, remedy) = if count > 0 && !nodes.iter().any(is_in_service) {
        (
            "all are out of service".into(),
            "run `hadal nodes recommission ID'",
        )
    } else if (1..usize::from(replication)).contains(&count) && report.stats.under_replicated > 0 {
        (
            format!("{count} registered, for a replication of {replication}"),
            "start the other DataNodes, or lower namenode.replication and run `hadal dfs -setrep'",
        )
    } else {
        return None;
    };
    Some(Finding::new("too few DataNodes", Degraded, detail, remedy))
}

fn datanode_conditions(nodes: &[DatanodeStatus]) -> impl Iterator<Item = Finding> {
    use DatanodeState::{Decommissioning, EnteringMaintenance};
    let find = |kind, check, verdict, remedy, applies: fn(&DatanodeStatus) -> bool| {
        let ids = abridge(nodes.iter().filter(|it| applies(it)).map(|it| &it.name));
        (!ids.is_empty()).then(|| Finding::new(check, verdict, ids, remedy).about(kind))
    };
    let details = "`hadal dfsadmin -report' has details";
    let delayed = "start them, or wait: their blocks are re-replicated once the NameNode has processed the other dead DataNodes";
    let impaired = "`hadal dfsadmin -report' says which; check a hung disk with `dmesg', and let an isolated node's UDP ports through the firewalls";
    let replace = "find the disk with `hadal dfsadmin -getVolumeReport ID', and replace it";
    [
        find(
            Kind::FailedVolumes,
            "failed volumes",
            Degraded,
            replace,
            |it| it.state.is_alive() && it.failed_volumes > 0,
        ),
        find(
            Kind::ImpairedDatanodes,
            "hung or isolated DataNodes",
            Degraded,
            impaired,
            |it| !it.impairments.is_empty(),
        ),
        find(
            Kind::OverdueDatanodes,
            "DataNodes not yet declared dead",
            Degraded,
            delayed,
            |it| it.health == Some(Health::Overdue),
        ),
        find(
            Kind::Decommissioning,
            "decommissioning",
            Poor,
            details,
            |it| it.state == Decommissioning,
        ),
        find(Kind::Maintenance, "maintenance", Poor, details, |it| {
            it.state == EnteringMaintenance || it.state.is_in_maintenance()
        }),
    ]
    .into_iter()
    .flatten()
}

/// Reports a lack of space in the cluster or on some DataNodes, and what keeps deleted data on disk.
fn capacity(nameservice: &Nameservice, report: &Report) -> Option<Finding> {
    let stats = &report.stats;
    let is_full = |node: &&DatanodeStatus| {
        let space = node.space();
        node.state == DatanodeState::Live
            && node.impairments.is_empty()
            && space.remaining < space.capacity / 100
    };
    let full = abridge(report.datanodes.iter().filter(is_full).map(|it| &it.name));
    let scarce = format!("only {} is free", percent(stats.remaining, stats.capacity));
    let grow = "add DataNodes or disks";
    let active = nameservice.active().and_then(Node::stats);
    let mut shortages = active.into_iter().flat_map(|it| &it.shortages);
    let mut worst = shortages
        .find(|it| it.shortage.resource == Resource::DiskSpace)
        .map(|it| format!("disk space is {it}"));
    let (verdict, mut detail, action) = match stats.remaining.checked_div(stats.capacity / 100)? {
        0 => (Degraded, scarce, grow),
        1..10 => (Poor, scarce, grow),
        _ if full.is_empty() => (Poor, worst.take()?, grow),
        _ => (
            Poor,
            format!("the disks of {full} are full"),
            "run `hadal balancer'",
        ),
    };
    detail.extend(worst.map(|it| format!("; {it}")));
    let mut remedy = format!(
        "{action}, or delete files (with -skipTrash) and snapshots; `hadal dfs -du -h /' shows what uses the space"
    );
    if active.is_some_and(|it| it.upgrade.is_some()) {
        remedy += "; files from before the upgrade are kept for a rollback until you run `hadal dfsadmin -rollingUpgrade finalize'";
    }
    if stats
        .import
        .as_ref()
        .is_some_and(|it| it.info.phase == ImportPhase::Open)
    {
        remedy += "; imported files are kept for a rollback until you run `hadal import finalize'";
    }
    Some(Finding::new("capacity", verdict, detail, remedy))
}

fn import(report: &Report) -> Option<Finding> {
    let (verdict, detail, remedy) = match report.stats.import.as_ref()?.info.phase {
        ImportPhase::Finalized => return None,
        ImportPhase::Open => (
            Poor,
            "not finalized, so deleting imported files frees no space",
            "once you no longer need the way back to HDFS, run `hadal import finalize'",
        ),
        ImportPhase::Abandoned => (
            Degraded,
            "the cluster is being returned to HDFS",
            "run `hadal import status'",
        ),
    };
    Some(Finding::new("import", verdict, detail, remedy))
}

/// These are notices, because the cluster serves, and one with two zones can never clear them all.
fn availability_zones(nameservice: &Nameservice) -> impl Iterator<Item = Finding> {
    let risks = nameservice
        .zone_outlook()
        .into_iter()
        .flat_map(|it| it.risks);
    risks.map(|it| Finding::new("availability zones", Poor, it.detail, it.remedy))
}

fn upgrade(nameservice: &Nameservice) -> Option<Finding> {
    let started_ms = nameservice.active()?.stats()?.upgrade?.started_ms;
    let since = DateTime::from_timestamp_millis(started_ms.cast_signed()).unwrap_or_default();
    let since = since.format("%Y-%m-%d %H:%M UTC");
    let remedy = match nameservice.has_rollback_image() {
        true => {
            "once all nodes run the new version to your satisfaction, run `hadal dfsadmin -rollingUpgrade finalize'"
        }
        false => {
            "restart no node with the new version until `hadal dfsadmin -rollingUpgrade query' finds the rollback image; later, run `hadal dfsadmin -rollingUpgrade finalize'"
        }
    };
    Some(Finding::new(
        "rolling upgrade",
        Poor,
        format!("open since {since}"),
        remedy,
    ))
}

fn versions(survey: &Survey) -> Option<Finding> {
    let versions = survey.versions().into_iter();
    let all: Vec<_> = versions
        .map(|(version, ids)| format!("{version}: {}", abridge(ids)))
        .collect();
    let remedy = "upgrade all nodes to the same version";
    match &all[..] {
        [] => None,
        [only] => Some(Finding::good("versions", only)),
        _ => Some(Finding::new("versions", Poor, all.join("; "), remedy)),
    }
}

fn clocks(survey: &Survey) -> Option<Finding> {
    let worst_ms = survey
        .replies()
        .map(|it| it.ahead_ms.unsigned_abs())
        .max()?;
    if worst_ms <= SKEW_WARNING_MS {
        let count = plural(survey.replies().count(), "node");
        let detail = format!("within one second of the {count} checked");
        return Some(Finding::good("clock", detail));
    }
    let skewed = survey
        .replies()
        .filter(|it| it.ahead_ms.unsigned_abs() > SKEW_WARNING_MS)
        .map(|it| {
            let seconds = it.ahead_ms.unsigned_abs().div_ceil(1_000);
            let direction = if it.ahead_ms > 0 { "ahead" } else { "behind" };
            format!("{} is {seconds} s {direction}", it.status.name)
        });
    Some(Finding::new(
        "clock",
        if worst_ms > SKEW_ERROR_MS { Bad } else { Poor },
        format!("compared with this host, {}", abridge(skewed)),
        "synchronize all hosts with NTP; run `timedatectl' on each host to check whether it is enabled",
    ))
}

/// Reports the nodes whose certificates expire first.
fn certificates(survey: &Survey) -> Option<Finding> {
    let days = survey
        .replies()
        .filter_map(|it| it.certificate_days)
        .min()?;
    let first = survey
        .replies()
        .filter(|it| it.certificate_days == Some(days));
    let ids: BTreeSet<_> = first.map(|it| &it.status.name).collect();
    Some(certificate_expiry(
        "node certificates".into(),
        &abridge(ids),
        days,
    ))
}

pub fn certificate_expiry(check: String, holders: &str, days: i64) -> Finding {
    let detail = format!("{holders}, valid for {}", plural(days, "more day"));
    let verdict = match days {
        RENEW_DAYS.. => return Finding::good(check, detail),
        URGENT_DAYS.. => Poor,
        _ => Bad,
    };
    let remedy = "run `hadal tls renew'; running nodes reload their certificates automatically";
    Finding::new(check, verdict, detail, remedy)
}
