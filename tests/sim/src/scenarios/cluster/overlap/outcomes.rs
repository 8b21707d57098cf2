//! Checks what recovery and repair leave behind, besides the bytes: the number of copies, files that
//! can be appended to, and the time that it all takes.

use super::super::model::content;
use super::super::output::Outcome;
use super::clients::path_of;
use super::ledger::{Position, Survey, WORD};
use super::{BLOCK_BYTES, Overlap, Testbed};
use crate::node::{NodeId, Status};
use crate::report::Invariant;
use hadal_client_core::AppendOptions;
use std::rc::Rc;
use std::time::Duration;

/// How long DataNodes need to return after the last fault.
const RETURN: Duration = Duration::from_secs(30);
/// How long a file may stay open although a responding replica has all of its flushed bytes.
const PROMPT_S: u64 = 35;
/// How long deletions are watched once the repairs begin. Stale replicas are handled within seconds.
const WATCH: Duration = Duration::from_secs(70);

/// The replicas that have all flushed bytes of a block.
pub(super) struct Holders {
    position: Position,
    stamp: u64,
    nodes: Vec<NodeId>,
}

impl Testbed {
    /// Returns whether every DataNode is back.
    pub(super) fn is_settled(&self) -> bool {
        let healed_at = self.healed_at.get();
        healed_at.is_some_and(|it| it + RETURN <= self.world.now())
    }

    /// Returns the holders of each block of a file, counting at least `length` bytes as flushed.
    pub(super) fn holders(&self, id: usize, length: u64) -> Vec<Holders> {
        let survey = self.ledger.borrow_mut().survey();
        let file = self.file(id);
        let blocks = survey.range((id, 0)..(id + 1, 0));
        let blocks = blocks.filter_map(|(&position, replicas)| {
            let range = file.range_of(position.1);
            let flushed = file.flushed.max(length);
            let flushed = flushed.min(range.end).saturating_sub(range.start);
            let holders = replicas.iter().filter(|it| {
                it.intact_length() >= flushed.max(1)
                    && !file.blocks[position.1].damaged.contains(&it.node)
            });
            Some(Holders {
                position,
                stamp: replicas.first()?.stamp,
                nodes: holders.map(|it| it.node).collect(),
            })
        });
        blocks.collect()
    }

    /// Checks that a file's recovery has kept the replicas that held its flushed bytes `before`.
    pub(super) fn check_copies(&self, id: usize, before: &[Holders]) {
        let survey = self.ledger.borrow_mut().survey();
        for holders in before {
            let (replicas, index) = (&survey[&holders.position], holders.position.1);
            let was_recovered = replicas.first().is_some_and(|it| it.stamp > holders.stamp);
            let file = self.file(id);
            if !was_recovered || file.may_be_unreadable(index) || file.new_replication.is_some() {
                continue;
            }
            // A replica may have rotted between the survey and the recovery.
            let mut intact = holders.nodes.clone();
            intact.retain(|it| !file.blocks[index].damaged.contains(it));
            // The writer may have copied the block to a node that never joined its pipeline. Such a
            // copy is surplus once the block has all of its replicas.
            if replicas.iter().filter(|it| it.is_finalized).count() >= 3 {
                intact.retain(|it| file.pipeline.contains(it));
            }
            drop(file);
            self.world.count("copies checked", 1);
            let serves = |node| replicas.iter().any(|it| it.node == node && it.is_finalized);
            if let Some(node) = intact.iter().find(|it| !serves(**it)) {
                let problem = format!("recovery left out the copy on {}", self.world.name(*node));
                self.violate(Invariant::P19, id, &problem);
            }
        }
    }

    /// Checks that a file closes without waiting for the DataNodes that it does not need.
    pub(super) async fn expect_prompt_recovery(self: Rc<Self>, id: usize) {
        // Other faults can keep the NameNodes or a responding DataNode from doing their part.
        if self.scenario != Overlap::Recovery {
            return;
        }
        let mut proven_s = 0;
        while !self.file(id).is_closed && !self.is_healed() {
            self.sleep_ms(5_000).await;
            let status = self.dfs.file_status(&path_of(id)).await;
            let listed = status.as_ref().map_or(0, |it| it.length);
            let has_proof = self.has_proof(id, listed);
            proven_s = if has_proof { proven_s + 5 } else { 0 };
            if proven_s > PROMPT_S && status.is_ok_and(|it| it.under_construction) {
                let problem = "recovery waits although a responding replica has every flushed byte";
                return self.violate(Invariant::P19, id, problem);
            }
        }
    }

    /// Recovery must also find the `listed` bytes, which exceed the flushed ones if a DataNode failed
    /// before the writer got its acknowledgment.
    fn has_proof(&self, id: usize, listed: u64) -> bool {
        let (holders, ledger) = (self.holders(id, listed), self.ledger.borrow());
        let file = &ledger.files[id];
        // Otherwise, the last block may be one that no DataNode has heard of.
        let last = file.written / BLOCK_BYTES;
        let is_known =
            |it: &&Holders| it.position.1 as u64 == last && file.flushed > last * BLOCK_BYTES;
        holders
            .iter()
            .filter(is_known)
            .flat_map(|it| &it.nodes)
            .any(|node| {
                file.pipeline.contains(node)
                    && self.world.status(*node) == Status::Up
                    && !ledger.unproven.contains(node)
            })
    }

    /// Checks that no replica is deleted while its block lacks copies.
    pub(super) async fn watch_deletions(self: Rc<Self>) {
        let (end, mut before) = (self.world.now() + WATCH, Survey::new());
        while self.world.now() < end {
            let now = self.ledger.borrow_mut().scan();
            for (&(id, index), old) in &before {
                let (file, new) = (self.file(id), &now[&(id, index)]);
                let (range, stamp) = (file.range_of(index), new.iter().map(|it| it.stamp).max());
                let current = new
                    .iter()
                    .filter(|it| it.is_finalized && Some(it.stamp) == stamp);
                // A damaged replica may have to make room, and a writer replaces what it outdates.
                let is_short = file.is_closed
                    && !range.is_empty()
                    && file.blocks[index].damaged.is_empty()
                    && current.count() < file.new_replication.unwrap_or(3);
                let mut useful = old.iter().filter(|it| it.intact_length() > 0);
                let gone = useful.find(|it| {
                    // The file may have had another block here, which a writer abandoned.
                    new.iter().any(|other| other.id == it.id)
                        && new.iter().all(|other| other.node != it.node)
                });
                drop(file);
                if let Some(replica) = gone.filter(|_| is_short) {
                    let name = self.world.name(replica.node);
                    let problem = format!("{name} deleted block {index} before it was replaced");
                    return self.violate(Invariant::P19, id, &problem);
                }
            }
            before = now;
            before.retain(|(id, _), _| self.file(*id).is_closed);
            self.sleep_ms(500).await;
        }
    }

    /// Appends to every closed file that no damage has destroyed. This ends the ledger's records.
    pub(super) async fn append_to_all(&self) {
        for id in self.file_ids() {
            let is_whole = {
                let file = self.file(id);
                file.is_closed && (0..file.blocks.len()).all(|it| !file.may_be_unreadable(it))
            };
            if is_whole && let Err(error) = self.append(id).await {
                self.violate(Invariant::P19, id, &format!("cannot append: {error}"));
            }
        }
    }

    async fn append(&self, id: usize) -> Outcome {
        let length = self.file(id).written;
        let mut stream = self
            .dfs
            .append(&path_of(id), &AppendOptions::default())
            .await?;
        stream.write_all(&content(id as u64, length, WORD)).await?;
        stream.close().await?;
        self.file(id).close_at(length + WORD);
        self.world.count("files appended to", 1);
        self.read(id, length..length + WORD).await
    }
}
