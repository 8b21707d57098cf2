//! Names what makes a nameservice slow: a disk, a link, or a user's calls. These are notices,
//! because the cluster still serves.

use crate::finding::Verdict::Poor;
use crate::finding::{Finding, Kind};
use crate::survey::{Nameservice, Node, Report};
use hadal_proto::admin::{DatanodeStatus, NamenodeStats};
use hadal_proto::datanode::SLOW_FLOOR_US;
use hadal_proto::latency::SLOW_JOURNAL_US;
use hadal_proto::sharing::{TopReport, USAGE_WINDOW_MS, Usage, shortened};
use hadal_types::{abridge, shell_word};

/// Above [`SLOW_FLOOR_US`], a JournalNode is slow if it takes this many times as long as another.
const OUTLIER_FACTOR: u64 = 10;
/// Calls are slow if they typically wait this long for the namespace thread.
const SLOW_QUEUE_US: u64 = 10_000;
/// Calls also wait during a failover. They are the cause only if they took this much of the time.
const BUSY_PERCENT_MIN: u64 = 5;
/// More slow DataNodes than this share one finding, which names a few of them.
const DATANODES_MAX: usize = 3;

pub(crate) fn all(nameservice: &Nameservice) -> Vec<Finding> {
    let mut findings = journal_disks(nameservice);
    if let Some(active) = nameservice.active()
        && let Some(stats) = active.stats()
    {
        findings.extend(journal_links(nameservice, active, stats));
        findings.extend(shared_directory(nameservice, stats));
        findings.extend(nameservice.report().and_then(|it| calls(active, stats, it)));
    }
    findings.extend(nameservice.report().into_iter().flat_map(datanodes));
    findings
}

fn ms(us: u64) -> String {
    match us {
        10_000.. => format!("{} ms", us / 1_000),
        _ => format!("{:.1} ms", us as f64 / 1e3),
    }
}

/// Returns each slow member with its time, which is compared with the fastest if that is not slow.
fn outliers<'a>(times: &[(&'a str, u64)]) -> Vec<(&'a str, String)> {
    let Some(&(fastest, least_us)) = times.iter().min_by_key(|it| it.1) else {
        return Vec::new();
    };
    let threshold_us = least_us.saturating_mul(OUTLIER_FACTOR);
    let threshold_us = threshold_us.clamp(SLOW_FLOOR_US.into(), SLOW_JOURNAL_US);
    let comparison = match least_us < threshold_us {
        true => format!(", compared with {} for {fastest}", ms(least_us)),
        false => String::new(),
    };
    let slow = times.iter().filter(|it| it.1 >= threshold_us);
    slow.map(|&(id, us)| (id, ms(us) + &comparison)).collect()
}

fn journal_disks(nameservice: &Nameservice) -> Vec<Finding> {
    let nodes = nameservice.journalnodes.iter();
    let times =
        nodes.filter_map(|it| Some((&*it.id, it.reply.as_ref().ok()?.diagnosis.append_us?)));
    let finding = |(id, time)| {
        let remedy = "look for other programs that use that disk (`iostat -x 1') and for device errors (`dmesg'), and give the journal an SSD of its own; edits wait once a majority is slow or down";
        let detail = format!("storing edits takes {time}");
        Finding::new(format!("slow journal disk on {id}"), Poor, detail, remedy)
            .about(Kind::SlowJournal)
    };
    outliers(&Vec::from_iter(times))
        .into_iter()
        .map(finding)
        .collect()
}

fn journal_links(nameservice: &Nameservice, active: &Node, stats: &NamenodeStats) -> Vec<Finding> {
    let times = nameservice.journalnodes.iter().filter_map(|node| {
        let append_us = node.reply.as_ref().ok()?.diagnosis.append_us;
        let times = stats
            .journal_latency
            .iter()
            .find(|it| it.writes.name == node.id)?;
        // Without a lease, only writes cross the link. Behind a slow disk, they also queue.
        let from_writes = || {
            times
                .write_us?
                .checked_sub(append_us.filter(|it| *it < SLOW_FLOOR_US.into())?)
        };
        Some((&*node.id, times.round_trip_us.or_else(from_writes)?))
    });
    let finding = |(id, time)| {
        let remedy = "check the network between the two hosts (`ping'), and whether their CPUs are overloaded; edits wait once a majority is slow or down";
        let check = format!("slow link from {} to {id}", active.id);
        Finding::new(check, Poor, format!("a round trip takes {time}"), remedy)
            .about(Kind::SlowJournal)
    };
    outliers(&Vec::from_iter(times))
        .into_iter()
        .map(finding)
        .collect()
}

fn shared_directory(nameservice: &Nameservice, stats: &NamenodeStats) -> Option<Finding> {
    let us = stats.journal_latency.first()?.write_us?;
    (nameservice.journalnodes.is_empty() && us >= SLOW_JOURNAL_US).then(|| {
        let detail = format!("storing edits takes {}", ms(us));
        let remedy =
            "check the disk or the file server that holds the edits; every change waits for it";
        Finding::new("slow edits directory", Poor, detail, remedy).about(Kind::SlowJournal)
    })
}

/// Returns the printable name of the user with the largest `amount`, and their share in percent.
#[must_use]
pub fn leader(load: &TopReport, amount: impl Fn(&Usage) -> u64) -> Option<(String, u64)> {
    let row = load.users.iter().max_by_key(|it| amount(&it.usage))?;
    let percent = (100 * u128::from(amount(&row.usage))).checked_div(amount(&load.total).into())?;
    Some((
        shortened(&row.user).escape_debug().to_string(),
        percent as u64,
    ))
}

fn calls(active: &Node, stats: &NamenodeStats, report: &Report) -> Option<Finding> {
    let (us, load) = (stats.queue_us?, report.load.as_ref()?);
    let busy_percent = load.total.busy_ns / (USAGE_WINDOW_MS * 10_000);
    let (user, percent) = leader(load, |it| it.busy_ns)?;
    (us >= SLOW_QUEUE_US && busy_percent >= BUSY_PERCENT_MIN).then(|| {
        let detail = format!("calls queue for {}, and user {user} takes {percent}% of their time", ms(us));
        let remedy = "find the job with `hadal top', and stop it or lower its user's weight with `hadal share'";
        Finding::new(format!("busy NameNode {}", active.id), Poor, detail, remedy).about(Kind::SlowCalls)
    })
}

fn datanodes(report: &Report) -> Vec<Finding> {
    let slow = Vec::from_iter(report.datanodes.iter().filter(|it| !it.slow.is_empty()));
    let finding = |check, detail, remedy| {
        Finding::new(check, Poor, detail, remedy).about(Kind::SlowDatanodes)
    };
    if slow.len() > DATANODES_MAX {
        let names = abridge(slow.iter().map(|it| &it.name));
        let remedy = "`hadal dfsadmin -report -slownodes' names their disks and links".to_owned();
        return vec![finding("slow DataNodes".to_owned(), names, remedy)];
    }
    let describe = |node: &DatanodeStatus| {
        let remedy = format!(
            "check a disk with `iostat -x 1' (`hadal dfsadmin -getVolumeReport {}' shows its directory), or a network with `ping'; meanwhile, the node gets fewer new replicas",
            shell_word(&node.name)
        );
        finding(
            format!("slow DataNode {}", node.name),
            abridge(&node.slow),
            remedy,
        )
    };
    slow.into_iter().map(describe).collect()
}
