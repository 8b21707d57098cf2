//! Makes NameNodes compete for the journal. Several writers take over in turn. Each can reach a
//! different set of JournalNodes than its predecessor, and each leaves unfinished work behind.
//!
//! Most schedules are scripted, and each script reproduces a bug in an early draft of the journal
//! protocol. A script advances to its next step when the JournalNodes' disks reach the expected
//! state. The remaining schedules are random.

use super::{CLAIMANTS, Scene, WRITERS};
use crate::node::{Crash, NodeId};
use crate::rng::Rng;
use futures_util::future::select;
use std::pin::pin;
use std::time::Duration;

/// How long to wait for the JournalNodes to promise a new writer's epoch. On timeout, the step is
/// skipped.
const CLAIM_TIMEOUT_MS: u64 = 1_500;
/// How long to wait for records to be written.
const WRITE_TIMEOUT_MS: u64 = 600;
/// A delay that exceeds the time a NameNode needs to claim the journal.
const SLOW_MS: u64 = 1_200;

/// Runs schedules until `end`.
pub(super) async fn run(scene: Scene, rng: Rng, end: Duration) {
    let mut claims = Claims {
        scene,
        rng,
        writers: [0, 1, 2],
        journalnodes: [0, 1, 2],
    };
    while claims.scene.handle.now() < end {
        let Claims {
            rng,
            writers,
            journalnodes,
            ..
        } = &mut claims;
        rng.shuffle(writers);
        rng.shuffle(journalnodes);
        match claims.rng.below(6) {
            0 => claims.accepted_beats_longer_tail().await,
            1 => claims.same_length_different_records().await,
            2 => claims.committed_beats_longer_tail().await,
            3 => claims.records_after_a_promise().await,
            _ => claims.random_writers().await,
        }
        claims.scene.calm(&mut claims.rng).await;
    }
}

struct Claims {
    scene: Scene,
    rng: Rng,
    /// The NameNodes, in the order in which the current schedule uses them.
    writers: [usize; CLAIMANTS],
    /// The JournalNodes, in the order in which the current schedule refers to them.
    journalnodes: [usize; 3],
}

impl Claims {
    fn namenode(&self, writer: usize) -> NodeId {
        self.scene.namenodes[writer]
    }

    fn journalnode(&self, index: usize) -> NodeId {
        self.scene.journalnodes[index]
    }

    /// Returns the highest epoch that any JournalNode has promised.
    fn promised(&self) -> u64 {
        let audit = self.scene.audit.borrow();
        let promised = (0..3).map(|index| audit.promised(index));
        promised.max().unwrap_or_default()
    }

    fn cut(&self, writer: usize, journalnode: usize) {
        let (writer, journalnode) = (self.namenode(writer), self.journalnode(journalnode));
        self.scene.handle.cut(writer, journalnode);
    }

    fn heal(&self, writer: usize, journalnode: usize) {
        let (writer, journalnode) = (self.namenode(writer), self.journalnode(journalnode));
        self.scene.handle.heal_between(writer, journalnode);
    }

    /// Pauses all other writers, lets `writer` reach only the JournalNodes in `reachable`, and waits
    /// for the writer to claim the journal. Returns its new epoch.
    async fn take_over(&mut self, writer: usize, reachable: &[usize]) -> Option<u64> {
        let handle = self.scene.handle.clone();
        for other in 0..CLAIMANTS {
            if other != writer {
                handle.pause(self.namenode(other));
            }
        }
        for index in 0..3 {
            if reachable.contains(&index) {
                self.heal(writer, index)
            } else {
                self.cut(writer, index)
            }
        }
        let before = self.promised();
        let node = self.namenode(writer);
        if handle.is_up(node) || self.rng.chance(2, 3) {
            // A new process claims the journal immediately.
            handle.crash(node, Crash::Process);
            handle.restart(node);
        } else {
            // A resumed process claims the journal once its first edit is rejected.
            handle.resume(node);
            handle.restart(node);
        }
        let claimed = self
            .scene
            .until(CLAIM_TIMEOUT_MS, |scene| {
                let audit = scene.audit.borrow();
                reachable
                    .iter()
                    .any(|index| audit.promised(*index) > before)
            })
            .await;
        let epoch = self.promised();
        claimed.then(|| {
            handle.count("epoch claims accepted", 1);
            epoch
        })
    }

    /// Pauses or kills the writer. Its last messages may still be in flight.
    fn silence(&mut self, writer: usize) {
        let node = self.namenode(writer);
        if self.rng.chance(1, 2) {
            self.scene.handle.pause(node)
        } else {
            self.scene.handle.crash(node, Crash::Process)
        }
    }

    /// Leaves an uncommitted tail on the JournalNode with index `at`. The writer starts a segment
    /// on the JournalNodes in `reachable`, then writes at least `records` records that reach only
    /// that one JournalNode.
    async fn tail(&mut self, writer: usize, reachable: [usize; 2], at: usize, records: usize) {
        let Some(epoch) = self.take_over(writer, &reachable).await else {
            return;
        };
        let other = if reachable[0] == at {
            reachable[1]
        } else {
            reachable[0]
        };
        let claims = &*self;
        let tail_written = claims
            .scene
            .until(CLAIM_TIMEOUT_MS, |scene| {
                let audit = scene.audit.borrow();
                let handle = &scene.handle;
                let (from, to) = (claims.namenode(writer), claims.journalnode(other));
                if audit.writer(other) >= epoch && !handle.is_cut(from, to) {
                    handle.cut(from, to);
                }
                let segment_epoch = audit.writer(at);
                segment_epoch >= epoch && audit.written(at, segment_epoch) >= records
            })
            .await;
        self.scene
            .handle
            .count("uncommitted tails written", u64::from(tail_written));
        self.silence(writer);
    }

    /// Lets the writer take over the journal, and waits until it has committed at least `edits`
    /// edits.
    async fn commit(&mut self, writer: usize, reachable: &[usize], edits: u64) {
        if self.take_over(writer, reachable).await.is_none() {
            return;
        }
        let before = self.scene.frontier.get();
        self.scene
            .until(CLAIM_TIMEOUT_MS, |scene| {
                scene.frontier.get() >= before + edits
            })
            .await;
    }

    /// Writer W1 leaves uncommitted records on JournalNode Y. W2 recovers the journal on X and Z
    /// without those records, and is stopped as soon as either X or Z has finalized the segment.
    /// The node that has not finalized it restarts, and W3 recovers from that node and Y. The
    /// recovery that the restarted node accepted from W2 must win over Y's longer log.
    async fn accepted_beats_longer_tail(&mut self) {
        let [a, b, c] = self.writers;
        let [x, y, z] = self.journalnodes;
        self.scene.handle.count("schedule acceptance", 1);
        let edits = self.rng.range(1, 2);
        self.commit(a, &[x, y, z], edits).await;
        self.cut(a, x);
        self.cut(a, z);
        let epoch = self.promised();
        self.scene
            .until(WRITE_TIMEOUT_MS, |scene| {
                let audit = scene.audit.borrow();
                let max_on_others = audit.written(x, epoch).max(audit.written(z, epoch));
                audit.written(y, epoch) > max_on_others
            })
            .await;
        self.silence(a);
        let finalized = |scene: &Scene, index| scene.audit.borrow().finalized(index);
        let before = [x, z].map(|index| finalized(&self.scene, index));
        if self.take_over(b, &[x, z]).await.is_none() {
            return;
        }
        self.scene
            .until(CLAIM_TIMEOUT_MS, |scene| {
                finalized(scene, x) > before[0] || finalized(scene, z) > before[1]
            })
            .await;
        let late = if finalized(&self.scene, x) > before[0] {
            z
        } else {
            x
        };
        self.silence(b);
        let delay_ms = self.rng.range(1, 20);
        self.scene
            .restart_journalnode(late, Crash::Process, delay_ms);
        let before = finalized(&self.scene, late);
        if self.take_over(c, &[late, y]).await.is_some() {
            self.scene
                .until(CLAIM_TIMEOUT_MS, |scene| finalized(scene, late) > before)
                .await;
        }
        self.scene.wait(&mut self.rng, 0, 300).await;
    }

    /// JournalNode X has a record from writer W1, and Y has a different record from W2 at the same
    /// txid. W3 recovers from Y and Z, and X learns of the recovery late. X's log has the same
    /// length as the recovered log but different contents, so comparing lengths is not enough.
    async fn same_length_different_records(&mut self) {
        let [a, b, c] = self.writers;
        let [x, y, z] = self.journalnodes;
        self.scene.handle.count("schedule equal length", 1);
        for writers in self.scene.writers.iter() {
            writers.set(1);
        }
        self.tail(a, [x, y], x, 1).await;
        self.tail(b, [y, z], y, 1).await;
        let handle = self.scene.handle.clone();
        let (source, copier) = (self.journalnode(y), self.journalnode(z));
        handle.clog(source, copier, Duration::from_millis(SLOW_MS));
        if let Some(epoch) = self.take_over(c, &[y, z]).await {
            self.scene
                .until(CLAIM_TIMEOUT_MS, |scene| {
                    let audit = scene.audit.borrow();
                    audit.promised(y) >= epoch && audit.promised(z) >= epoch
                })
                .await;
            let wait = Duration::from_micros(self.rng.range(0, 4_000));
            handle.sleep(wait).await;
            self.heal(c, x);
            let before = self.scene.audit.borrow().finalized(x);
            self.scene
                .until(SLOW_MS, |scene| scene.audit.borrow().finalized(x) > before)
                .await;
        }
        handle.clog(source, copier, Duration::ZERO);
        self.scene.wait(&mut self.rng, 0, 300).await;
    }

    /// JournalNode X has many uncommitted records from writer W1. W2 commits fewer records at the
    /// same txids on Y and Z. W3 recovers from X and Y, and must keep W2's records.
    async fn committed_beats_longer_tail(&mut self) {
        let [a, b, c] = self.writers;
        let [x, y, z] = self.journalnodes;
        self.scene.handle.count("schedule longer tail", 1);
        self.tail(a, [x, y], x, 3).await;
        self.scene.writers[b].set(1);
        self.commit(b, &[y, z], 1).await;
        self.silence(b);
        self.scene.write_all();
        self.commit(c, &[x, y], 1).await;
        self.scene.wait(&mut self.rng, 0, 300).await;
    }

    /// Writer W1's last records reach JournalNode X after X has promised W2's epoch, but before W2
    /// has run recovery on X. X must reject the records.
    async fn records_after_a_promise(&mut self) {
        let [a, b, _] = self.writers;
        let [x, y, z] = self.journalnodes;
        self.scene.handle.count("schedule late records", 1);
        self.commit(a, &[x, y, z], 1).await;
        let handle = self.scene.handle.clone();
        let delay = Duration::from_millis(self.rng.range(100, 600));
        let (from, to) = (self.namenode(a), self.journalnode(x));
        handle.clog(from, to, delay);
        self.scene.wait(&mut self.rng, 5, 60).await;
        handle.pause(from);
        let epoch = self.promised();
        let reachable = if self.rng.chance(1, 2) { z } else { y };
        if self.take_over(b, &[x, reachable]).await.is_some() {
            self.scene
                .until(CLAIM_TIMEOUT_MS, |scene| {
                    scene.audit.borrow().promised(x) > epoch
                })
                .await;
            let new = self.namenode(b);
            handle.clog(new, to, Duration::from_millis(SLOW_MS));
            handle.sleep(delay + Duration::from_millis(50)).await;
            handle.clog(new, to, Duration::ZERO);
        }
        handle.clog(from, to, Duration::ZERO);
        self.scene.wait(&mut self.rng, 0, 300).await;
    }

    /// Lets random writers reach random JournalNodes, and interrupts each writer partway through
    /// its work.
    async fn random_writers(&mut self) {
        self.scene.handle.count("schedule random", 1);
        for _ in 0..self.rng.range(2, 6) {
            let writer = self.rng.below(CLAIMANTS as u64) as usize;
            self.rng.shuffle(&mut self.journalnodes);
            let all = self.journalnodes;
            let reachable = if self.rng.chance(1, 4) { 3 } else { 2 };
            let late = self.rng.chance(1, 3).then(|| {
                let index = self.rng.below(3) as usize;
                let delay = Duration::from_millis(self.rng.range(5, 900));
                let (from, to) = (self.namenode(writer), self.journalnode(index));
                self.scene.handle.clog(from, to, delay);
                (from, to)
            });
            match self.rng.below(3) {
                0 => {
                    let records = self.rng.range(1, WRITERS as u64) as usize;
                    self.tail(writer, [all[0], all[1]], all[0], records).await;
                }
                1 => {
                    let edits = self.rng.range(1, 3);
                    self.commit(writer, &all[..reachable], edits).await;
                    self.silence(writer);
                }
                _ => {
                    self.take_over(writer, &all[..reachable]).await;
                    for _ in 0..self.rng.below(14) {
                        let late = self.scene.handle.sleep(Duration::from_millis(5));
                        select(pin!(self.scene.changed()), pin!(late)).await;
                    }
                    self.silence(writer);
                }
            }
            if self.rng.chance(1, 3) {
                let crash = if self.rng.chance(1, 2) {
                    Crash::Process
                } else {
                    Crash::Power
                };
                let delay_ms = self.rng.range(1, 200);
                self.scene.restart_journalnode(all[0], crash, delay_ms);
            }
            if let Some((from, to)) = late
                && self.rng.chance(1, 2)
            {
                self.scene.handle.clog(from, to, Duration::ZERO);
            }
        }
    }
}
