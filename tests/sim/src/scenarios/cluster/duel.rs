//! Faults that target the single-writer rule: overlapping claims on the journal, JournalNodes that
//! miss a claim or restart during one, and one JournalNode that loses data.

use super::audit::{Audit, is_finalized_segment};
use super::nodes::{Cluster, journalnode_address, journalnode_name};
use crate::env::SimEnv;
use crate::node::{Crash, NodeId};
use crate::rng::Rng;
use crate::world::Handle;
use futures_util::future::select;
use hadal_env::{Expect, Net, Runtime};
use hadal_proto::qjournal::{self, QjournalProtocol};
use hadal_quic::CallClient;
use hadal_types::Role;
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The minimum and maximum time for which a NameNode is made unresponsive. The range is close to
/// the lease duration, because a NameNode stops being active if it is unresponsive for that long.
const SILENCE_MS: (u64, u64) = (500, 2_500);
/// Most claims on the journal finish within this time.
const CLAIM_MS: u64 = 400;
/// How often to check the promised epochs while a NameNode is expected to claim the journal.
const POLL_INTERVAL_MS: u64 = 3;
/// The timeout for querying a JournalNode's promise.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between taking a snapshot of a JournalNode's disk and restoring it.
const IMAGE_WAIT_MS: (u64, u64) = (2_000, 30_000);

/// In half of all runs, makes two NameNodes compete for the journal until `end`.
pub(super) fn start(
    world: &Handle,
    cluster: &Cluster,
    audit: &Rc<RefCell<Audit>>,
    mut rng: Rng,
    end: Duration,
) {
    let (duels, lost_data) = (rng.chance(1, 2), rng.chance(1, 3));
    if duels && cluster.namenodes.len() > 1 {
        let duel = Duel {
            handle: world.clone(),
            journalnodes: cluster.journalnodes.clone(),
            namenodes: cluster.namenodes.clone(),
            auditor: cluster.auditor,
            audit: Rc::clone(audit),
            rng: rng.fork(),
        };
        world.spawn("duels", duel.run(end));
    }
    if lost_data {
        let task = forget(
            world.clone(),
            cluster.journalnodes.clone(),
            Rc::clone(audit),
            rng,
            end,
        );
        world.spawn("a JournalNode forgets", task);
    }
}

struct Duel {
    handle: Handle,
    journalnodes: Vec<NodeId>,
    namenodes: Vec<NodeId>,
    auditor: NodeId,
    audit: Rc<RefCell<Audit>>,
    rng: Rng,
}

/// Polls a JournalNode for its promised epoch, and checks that each reported promise is already
/// durable.
async fn poll_promises(
    handle: Handle,
    env: SimEnv,
    index: usize,
    audit: Rc<RefCell<Audit>>,
    until: Duration,
) {
    let expect = Expect::node(Role::Journalnode, journalnode_name(index));
    let Ok(conn) = env.net().connect(journalnode_address(index), &expect).await else {
        return;
    };
    let Ok((client, driver)) = CallClient::<QjournalProtocol>::open(&conn).await else {
        return;
    };
    let polling = async {
        while handle.now() < until {
            let request = qjournal::Request {
                namespace_id: 0,
                call: qjournal::Call::GetState,
            };
            match client.call(&request).await {
                Ok(qjournal::Response::State { state }) => {
                    audit
                        .borrow_mut()
                        .check_reported_promise(index, state.promised.0);
                }
                _ => return,
            }
            handle.sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
    };
    let timeout = handle.sleep(CALL_TIMEOUT);
    select(pin!(polling), select(pin!(driver), pin!(timeout))).await;
}

impl Duel {
    async fn run(mut self, end: Duration) {
        while self.handle.now() < end {
            self.wait(2_000, 15_000).await;
            // Run several rounds back to back, so that each starts from the state left by the
            // previous one.
            for _ in 0..self.rng.range(1, 4) {
                if self.handle.now() >= end {
                    return;
                }
                self.handle.count("duels", 1);
                self.round(end).await;
                self.wait(0, 1_500).await;
            }
        }
    }

    async fn wait(&mut self, low: u64, high: u64) {
        let wait = self.rng.range(low, high);
        self.handle.sleep(Duration::from_millis(wait)).await;
    }

    /// Runs one round. Links are cut so that the two NameNodes reach different sets of
    /// JournalNodes. One NameNode is then made unresponsive so that the other claims the journal,
    /// and JournalNodes are crashed during the claim.
    async fn round(&mut self, end: Duration) {
        let handle = self.handle.clone();
        self.rng.shuffle(&mut self.namenodes);
        self.rng.shuffle(&mut self.journalnodes);
        let (old_writer, claimant) = (self.namenodes[0], self.namenodes[1]);
        let (near, far) = (self.journalnodes[0], self.journalnodes[2]);
        let mut cuts = Vec::new();
        // Cut links so that the old writer's last records reach only one JournalNode, while the
        // claim reaches the other JournalNodes.
        let reach_one_journalnode = self.rng.chance(1, 2);
        for journalnode in self.journalnodes[1..]
            .iter()
            .filter(|_| reach_one_journalnode)
        {
            cuts.push((old_writer, *journalnode));
        }
        if self.rng.chance(2, 3) {
            cuts.push((claimant, if self.rng.chance(2, 3) { near } else { far }));
        }
        // Delay the old writer's messages so that they arrive after a new writer has taken over.
        let delay_ms = self.rng.chance(1, 2).then(|| self.rng.range(5, 4_000));
        for (from, to) in &cuts {
            if self.rng.chance(1, 2) {
                handle.cut_one_way(*from, *to)
            } else {
                handle.cut(*from, *to)
            }
        }
        if let Some(ms) = delay_ms {
            let delay_both = self.rng.chance(1, 2);
            for node in [old_writer, claimant]
                .into_iter()
                .take(1 + usize::from(delay_both))
            {
                let to = *self
                    .rng
                    .pick(&self.journalnodes)
                    .expect("the cluster has JournalNodes");
                handle.clog(node, to, Duration::from_millis(ms));
            }
        }
        self.wait(0, 300).await;
        let silencing = self.rng.below(4);
        match silencing {
            0 => handle.crash(old_writer, Crash::Process),
            1 | 2 => handle.pause(old_writer),
            _ => handle.cut(old_writer, claimant),
        }
        self.wait(SILENCE_MS.0, SILENCE_MS.1 / 2).await;
        self.restart_some().await;
        if self.rng.chance(1, 2) {
            // Kill the NameNode while it is claiming the journal.
            self.wait(0, CLAIM_MS).await;
            if handle.now() < end {
                handle.crash(claimant, Crash::Process);
            }
            let wait = Duration::from_millis(self.rng.range(1, 1_000));
            handle.at(wait, move |handle| handle.restart(claimant));
        }
        for node in [old_writer, claimant] {
            for journalnode in &self.journalnodes {
                handle.clog(node, *journalnode, Duration::ZERO);
            }
        }
        self.audit.borrow_mut().check_all();
        match silencing {
            0 => handle.restart(old_writer),
            1 | 2 => handle.resume(old_writer),
            _ => handle.heal_between(old_writer, claimant),
        }
        self.wait(0, SILENCE_MS.1 / 2).await;
        self.audit.borrow_mut().check_all();
        for (from, to) in cuts {
            handle.heal_between(from, to);
        }
    }

    /// Crashes JournalNodes while a NameNode is expected to claim the journal, and compares their
    /// responses with the contents of their disks.
    async fn restart_some(&mut self) {
        let handle = self.handle.clone();
        let until = handle.now() + Duration::from_millis(CLAIM_MS);
        for index in 0..self.journalnodes.len() {
            let task = poll_promises(
                handle.clone(),
                handle.env_of(self.auditor),
                index,
                Rc::clone(&self.audit),
                until,
            );
            handle.spawn_on(self.auditor, "promises", task);
        }
        let victims = self.rng.range(0, 2) as usize;
        self.rng.shuffle(&mut self.journalnodes);
        let crash = if self.rng.chance(1, 2) {
            Crash::Power
        } else {
            Crash::Process
        };
        let mut crashed = 0;
        while handle.now() < until {
            self.audit.borrow_mut().check_promises();
            if crashed < victims && self.rng.chance(1, 40) {
                let node = self.journalnodes[crashed];
                crashed += 1;
                handle.crash(node, crash);
                let wait = Duration::from_millis(self.rng.range(1, 300));
                handle.at(wait, move |handle| handle.restart(node));
            }
            handle.sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
    }
}

/// Damages one JournalNode's disk, once per run, by wiping it, rolling it back, or flipping bits in
/// finalized segments. Only one disk is damaged, because acknowledged edits are not guaranteed to
/// survive data loss on more than one JournalNode (P2).
async fn forget(
    handle: Handle,
    journalnodes: Vec<NodeId>,
    audit: Rc<RefCell<Audit>>,
    mut rng: Rng,
    end: Duration,
) {
    let span = end.saturating_sub(handle.now()).as_millis() as u64;
    handle
        .sleep(Duration::from_millis(rng.range(0, span * 2 / 3)))
        .await;
    let index = rng.below(journalnodes.len() as u64) as usize;
    let node = journalnodes[index];
    let disk = handle.disk_of(node);
    let image = disk.image();
    let incarnation = audit.borrow_mut().incarnation(index);
    let kind = rng.below(3);
    if kind == 1 {
        let wait = rng.range(IMAGE_WAIT_MS.0, IMAGE_WAIT_MS.1);
        handle.sleep(Duration::from_millis(wait)).await;
        // Any one peer may be the only one that responds. If it has heard nothing since the
        // snapshot, no protocol can tell the rollback from a restart.
        while handle.now() < end && !audit.borrow_mut().peers_know_later(index, incarnation) {
            handle.sleep(Duration::from_millis(100)).await;
        }
    }
    if handle.now() >= end {
        return;
    }
    audit.borrow_mut().forget(index);
    handle.crash(node, Crash::Power);
    let disk = handle.disk_of(node);
    match kind {
        0 => {
            handle.count("JournalNode wiped", 1);
            disk.wipe();
        }
        1 => {
            handle.count("JournalNode rolled back", 1);
            disk.put_back(&image);
        }
        _ => {
            handle.count("JournalNode corrupted", 1);
            for (path, length) in disk.files() {
                if is_finalized_segment(&path) && rng.chance(1, 2) {
                    disk.flip_bit(&path, rng.below(length * 8));
                }
            }
        }
    }
    let wait = Duration::from_millis(rng.range(10, 5_000));
    handle.at(wait, move |handle| handle.restart(node));
}
