//! The events that clients must not notice: hiccups, and the loss of an availability zone.

use super::layout::ZONES;
use super::servers::{JOURNALNODES, NAMENODES};
use super::testbed::Testbed;
use anyhow::{Result, ensure};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const HICCUPS_MS: [u64; 4] = [300, 500, 700, 800];
const LOST_ZONE: usize = ZONES - 1;
/// The goal for a call, and for placement to react.
const GOAL_SECONDS: f64 = 15.0;

pub(super) async fn hiccups(bed: &Testbed) -> Result<()> {
    let (active, _) = bed.active().await?;
    let mut watch = Watch::new(bed);
    for ms in HICCUPS_MS {
        // To the active NameNode, a paused quorum is the same as a cut link.
        for ids in [&NAMENODES[active..=active], &JOURNALNODES[..2]] {
            bed.servers.pause(ids, Duration::from_millis(ms)).await?;
            sleep(3 * bed.copy_time).await;
            watch.poll(None).await?;
        }
    }
    watch.finish();
    Ok(())
}

pub(super) async fn lost_zone(bed: &Testbed) -> Result<()> {
    let ((active, _), mut watch) = (bed.active().await?, Watch::new(bed));
    let lost = Instant::now();
    bed.fleet.borrow_mut().silent_zone = Some(LOST_ZONE);
    bed.servers.signal(JOURNALNODES[LOST_ZONE], Signal::STOP)?;
    let killed = bed.kill_namenode(active).await?;
    bed.await_successor(active, &killed).await?;
    // The zone returns before it is declared dead. Repairing it would copy every block.
    let outage = Duration::from_millis(bed.servers.config.namenode.dead_interval.0) * 3 / 5;
    while lost.elapsed() < outage {
        sleep(bed.copy_time).await;
        watch.poll(Some(LOST_ZONE)).await?;
    }
    let last_chosen = bed.fleet.borrow_mut().work.last_chosen[LOST_ZONE].take();
    let seconds = last_chosen.map_or(0.0, |it| (it - lost).as_secs_f64());
    bed.figure(
        "seconds until placement avoids the zone",
        seconds,
        Some(GOAL_SECONDS),
    );

    let returned = Instant::now();
    bed.fleet.borrow_mut().silent_zone = None;
    bed.servers.signal(JOURNALNODES[LOST_ZONE], Signal::CONT)?;
    bed.wait("a new block in the zone", |fleet, _| {
        fleet.work.last_chosen[LOST_ZONE]
    })
    .await?;
    while watch.poll(Some(LOST_ZONE)).await? > 0 {
        ensure!(
            returned.elapsed() < harness::WAIT_LIMIT,
            "some DataNodes are still avoided"
        );
        sleep(bed.copy_time).await;
    }
    let seconds = returned.elapsed().as_secs_f64();
    bed.figure(
        "seconds until all its nodes are taken back",
        seconds,
        Some(GOAL_SECONDS),
    );
    watch.finish();
    bed.servers.start(NAMENODES[active])
}

/// Measures what both events have in common.
struct Watch<'a> {
    bed: &'a Testbed,
    /// The names of the healthy DataNodes that the active NameNode has avoided.
    condemned: BTreeSet<String>,
}

impl<'a> Watch<'a> {
    fn new(bed: &'a Testbed) -> Self {
        Self {
            bed,
            condemned: BTreeSet::new(),
        }
    }

    /// Returns how many DataNodes the active NameNode avoids in the `lost` zone.
    async fn poll(&mut self, lost: Option<usize>) -> Result<usize> {
        let prefix = lost.map(|zone| format!("/zone{zone}/"));
        let mut avoided = 0;
        for node in self.bed.datanode_report().await? {
            ensure!(
                node.health.is_some(),
                "the health of {} is unknown",
                node.name
            );
            if !node.is_avoided() {
                continue;
            }
            if prefix.as_ref().is_some_and(|it| node.rack.starts_with(it)) {
                avoided += 1;
            } else {
                self.condemned.insert(node.name);
            }
        }
        Ok(avoided)
    }

    fn finish(self) {
        let bed = self.bed;
        bed.figure(
            "healthy DataNodes that were avoided",
            self.condemned.len() as f64,
            Some(0.0),
        );
        let clients = bed.fleet.borrow().work.longest_operation.as_secs_f64();
        let probe = bed.recorder.borrow().outcome.wait_ms / 1e3;
        bed.figure(
            "seconds for the slowest operation",
            clients.max(probe),
            Some(GOAL_SECONDS),
        );
    }
}
