//! Makes NameNodes compete for the active lease. The fault schedules cut off a candidate's incoming
//! messages, or pause the active NameNode and resume it later, with or without its clocks.

use super::Scene;
use crate::nemesis::hiccup;
use crate::node::Crash;
use crate::rng::Rng;
use std::time::Duration;

const LEASE_MS: u64 = hadal_failover::LEASE_TTL_MS as u64;
/// How long a candidate's incoming messages are blocked. This is about one lease duration, so that
/// the candidate believes the active NameNode's lease has expired.
const CUT_OFF_MS: (u64, u64) = (LEASE_MS * 63 / 100, LEASE_MS * 107 / 100);
/// A range of pause durations that are long enough for a NameNode to lose its lease.
const LAPSE_MS: (u64, u64) = (620, 1_500);
/// How long to wait for the other NameNode to take over before skipping the step.
const TAKE_OVER_MS: u64 = 3_000;

/// Runs schedules until `end`.
pub(super) async fn run(scene: Scene, rng: Rng, end: Duration) {
    let mut roles = Roles { scene, rng };
    while roles.scene.handle.now() < end {
        match roles.rng.below(6) {
            0 => roles.cut_off_candidate().await,
            1 | 2 => roles.paused_actives().await,
            3 => roles.hiccups().await,
            4 => roles.frozen_active().await,
            _ => roles.crash().await,
        }
        roles.scene.calm(&mut roles.rng).await;
    }
}

struct Roles {
    scene: Scene,
    rng: Rng,
}

impl Roles {
    /// Returns the active NameNode and its peer.
    fn pair(&self) -> (usize, usize) {
        let active = self.scene.acknowledged_by.get();
        (active, 1 - active)
    }

    /// Directs all subsequent writes to `namenode`.
    fn write_to(&self, namenode: usize) {
        for (index, writers) in self.scene.writers.iter().enumerate() {
            writers.set(if index == namenode { super::WRITERS } else { 0 });
        }
    }

    /// Blocks all messages from the JournalNodes to the candidate for about one lease duration. The
    /// candidate then believes that the lease is free, even though the active NameNode has renewed
    /// it.
    async fn cut_off_candidate(&mut self) {
        let (active, other) = self.pair();
        let scene = self.scene.clone();
        scene.handle.count("schedule cut-off candidate", 1);
        // Direct writes away from the active NameNode. Otherwise, a rejected write would tell it
        // that it was deposed.
        self.write_to(other);
        let candidate = scene.namenodes[other];
        // Otherwise, the candidate would wait out the grace period for a silent NameNode.
        scene.handle.reject(candidate, scene.namenodes[active]);
        for journalnode in scene.journalnodes.iter() {
            scene.handle.cut_one_way(*journalnode, candidate);
        }
        scene.wait(&mut self.rng, CUT_OFF_MS.0, CUT_OFF_MS.1).await;
        for journalnode in scene.journalnodes.iter() {
            scene.handle.heal_between(*journalnode, candidate);
        }
        let before = scene.frontier.get();
        scene
            .until(TAKE_OVER_MS / 2, |scene| scene.frontier.get() > before)
            .await;
        scene.wait(&mut self.rng, 50, 700).await;
        self.write_to(active);
    }

    /// Pauses the active NameNode, lets its peer take over, pauses the peer as well, and then
    /// resumes the first NameNode.
    async fn paused_actives(&mut self) {
        let (active, other) = self.pair();
        let scene = self.scene.clone();
        scene.handle.count("schedule paused actives", 1);
        self.write_to(other);
        let (first, second) = (scene.namenodes[active], scene.namenodes[other]);
        let before = scene.frontier.get();
        scene.handle.pause(first);
        scene
            .until(TAKE_OVER_MS, |scene| scene.frontier.get() > before)
            .await;
        scene.wait(&mut self.rng, 0, 100).await;
        let resume_early = self.rng.chance(1, 3);
        if resume_early {
            scene.handle.resume(first);
        }
        if self.rng.chance(3, 4) {
            scene.handle.pause(second);
        } else {
            scene.handle.crash(second, Crash::Process);
        }
        if !resume_early {
            scene.wait(&mut self.rng, 0, LAPSE_MS.0).await;
            scene.handle.resume(first);
        }
        scene.wait(&mut self.rng, LAPSE_MS.0, LAPSE_MS.1).await;
        if self.rng.chance(1, 2) {
            self.write_to(active);
            scene.wait(&mut self.rng, 50, 500).await;
        }
        scene.handle.resume(second);
        scene.handle.restart(second);
        scene.wait(&mut self.rng, 50, 500).await;
    }

    /// Stops the active NameNode's machine, clocks included, while its peer takes over. Only the
    /// JournalNodes or only the peer can reach it, and its renewals may get nowhere afterward.
    async fn frozen_active(&mut self) {
        let (active, other) = self.pair();
        let scene = self.scene.clone();
        let (old, new) = (scene.namenodes[active], scene.namenodes[other]);
        // A notice is only guaranteed from a node that has been in touch, so let both settle.
        scene.wait(&mut self.rng, 1_000, 1_500).await;
        scene.handle.count("schedule frozen active", 1);
        self.write_to(other);
        let before = scene.frontier.get();
        scene.handle.freeze(old);
        match self.rng.below(3) {
            0 => scene
                .journalnodes
                .iter()
                .for_each(|it| scene.handle.cut(*it, old)),
            _ => scene.handle.reject(new, old),
        }
        let has_successor =
            |it: &Scene| it.frontier.get() > before && it.acknowledged_by.get() == other;
        scene.until(TAKE_OVER_MS, has_successor).await;
        let longest_ms = if self.rng.chance(1, 4) { 15_000 } else { 100 };
        scene.wait(&mut self.rng, 0, longest_ms).await;
        if self.rng.chance(1, 2) {
            for journalnode in scene.journalnodes.iter() {
                scene.handle.cut_one_way(old, *journalnode);
            }
        }
        scene.handle.resume(old);
        scene.wait(&mut self.rng, LEASE_MS, 2 * LEASE_MS).await;
    }

    /// Gives the active NameNode hiccups that may run into each other, so that it returns just
    /// before or just after its peer has stopped waiting.
    async fn hiccups(&mut self) {
        let scene = self.scene.clone();
        let active = scene.namenodes[self.pair().0];
        scene.handle.count("schedule hiccups", 1);
        for writers in scene.writers.iter() {
            writers.set(super::WRITERS);
        }
        for _ in 0..4 {
            hiccup(&scene.handle, &[active], &mut self.rng);
            scene.wait(&mut self.rng, 300, 900).await;
        }
        scene.wait(&mut self.rng, 600, 900).await;
    }

    /// Restarts JournalNodes so that they forget the leases they granted, then kills or partitions
    /// the active NameNode.
    async fn crash(&mut self) {
        let (active, other) = self.pair();
        let scene = self.scene.clone();
        scene.handle.count("schedule crash", 1);
        let count = self.rng.range(1, 2) as usize;
        for index in 0..count {
            let delay_ms = self.rng.range(1, 300);
            scene.restart_journalnode(index, Crash::Process, delay_ms);
        }
        let node = scene.namenodes[active];
        match self.rng.below(3) {
            0 => scene.handle.crash(node, Crash::Process),
            1 => scene.handle.isolate(node),
            _ => {
                for journalnode in scene.journalnodes.iter() {
                    scene.handle.cut_one_way(node, *journalnode);
                }
            }
        }
        self.write_to(other);
        let before = scene.frontier.get();
        scene
            .until(TAKE_OVER_MS, |scene| scene.frontier.get() > before)
            .await;
        scene.wait(&mut self.rng, 0, 500).await;
    }
}
