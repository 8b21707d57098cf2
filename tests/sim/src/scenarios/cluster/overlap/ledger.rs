//! Tracks which bytes must survive.
//!
//! The ledger reads the disks immediately before and after each destructive fault. No daemon runs
//! in between, so it excuses only what the fault destroyed, and never what Hadal cut off or deleted.

use super::super::model::content;
use super::BLOCK_BYTES;
use super::replicas::{PAGE, Replica, scan};
use crate::node::{Crash, NodeId};
use crate::world::Handle;
use hadal_types::BlockId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A block is recognized by this many bytes at its start. All writes are a multiple of this size.
pub(super) const WORD: u64 = 8;

/// The index of a file, and the index of a block in that file.
pub(super) type Position = (usize, usize);

/// What the faults have done to a block.
#[derive(Clone, Default, Debug)]
pub(super) struct Block {
    /// The highest generation stamp seen on any disk. Older replicas do not count as copies.
    stamp: u64,
    /// The nodes whose replica has rotted or was erased.
    pub(super) damaged: BTreeSet<NodeId>,
    /// How many corrupt replicas a NameNode listed before the replication factor changed.
    pub(super) reported: usize,
    /// A DataNode reads headers only at startup, so it may never notice this damage.
    pub(super) has_damaged_header: bool,
    /// Ranges of the file that had no intact copy after some fault.
    gaps: Vec<Range<u64>>,
    /// Whether damage has left no intact copy of some stored bytes.
    is_destroyed: bool,
}

/// What the clients know about a file. Lengths are in bytes.
#[derive(Default, Debug)]
pub(super) struct File {
    /// The machine of the writer, until it finishes, fails or dies.
    pub(super) writer: Option<NodeId>,
    pub(super) pipeline: Vec<NodeId>,
    pub(super) written: u64,
    pub(super) flushed: u64,
    pub(super) synced: u64,
    /// The end of the furthest read.
    pub(super) seen: u64,
    pub(super) is_closed: bool,
    /// The replication factor that replaces the default of three.
    pub(super) new_replication: Option<usize>,
    pub(super) blocks: Vec<Block>,
}

impl File {
    pub(super) fn close_at(&mut self, length: u64) {
        (self.written, self.flushed, self.synced) = (length, length, length);
        self.is_closed = true;
    }

    /// Returns whether a fault destroyed the last copy of the byte at offset `length`.
    pub(super) fn may_end_at(&self, length: u64) -> bool {
        let mut gaps = self.blocks.iter().flat_map(|it| &it.gaps);
        gaps.any(|gap| gap.contains(&length))
            || self.may_keep_damage((length / BLOCK_BYTES) as usize)
    }

    /// Returns whether a lower replication factor may leave only replicas of a block whose damage
    /// nobody had noticed.
    fn may_keep_damage(&self, index: usize) -> bool {
        let unnoticed = |it: &Block| it.damaged.len().saturating_sub(it.reported);
        let unnoticed = self.blocks.get(index).map_or(0, unnoticed);
        self.new_replication.is_some_and(|kept| unnoticed >= kept)
    }

    pub(super) fn may_be_unreadable(&self, index: usize) -> bool {
        self.blocks[index].is_destroyed || self.may_keep_damage(index)
    }

    /// Returns the written part of a block, as a range of the file.
    pub(super) fn range_of(&self, index: usize) -> Range<u64> {
        let start = index as u64 * BLOCK_BYTES;
        start..self.written.clamp(start, start + BLOCK_BYTES)
    }

    /// Returns the offset in the file up to which `replicas` together can supply a block.
    fn intact_end(&self, index: usize, replicas: &[Replica]) -> u64 {
        let mut length = 0;
        loop {
            let copies = replicas
                .iter()
                .map(|it| it.intact_page(length / PAGE).len());
            let longest = copies.max().unwrap_or(0);
            length += longest;
            if longest < PAGE {
                return self.range_of(index).start + length as u64;
            }
        }
    }

    /// Excuses unsynced bytes that survive only after a torn page that has an earlier version. The
    /// store ends such a replica in that version, which may be the only copy of synced bytes.
    fn excuse_shadowed(&mut self, index: usize, mut replicas: Vec<Replica>, crash: Option<Crash>) {
        let end = self.intact_end(index, &replicas);
        for replica in &mut replicas {
            // On a replica that has rotted, only a power failure suggests that the page is torn.
            let has_rotted = self.blocks[index].damaged.contains(&replica.node);
            if let Some(page) = replica.shadowed_page
                && (!has_rotted || matches!(crash, Some(Crash::Power)))
            {
                replica.pages.truncate(page);
            }
        }
        let gap = self.intact_end(index, &replicas).max(self.synced)..end;
        self.excuse(index, gap, false);
    }

    /// Records that a block has no intact copy from `gap.start` on.
    fn excuse(&mut self, index: usize, mut gap: Range<u64>, was_stored: bool) {
        let block = &mut self.blocks[index];
        if gap.is_empty() {
            return;
        }
        if !block.damaged.is_empty() && was_stored {
            block.is_destroyed = true;
            gap.start -= gap.start % PAGE as u64;
        }
        block.gaps.push(gap);
    }
}

/// The replicas that have the latest generation stamp, for every block of every file.
pub(super) type Survey = BTreeMap<Position, Vec<Replica>>;

pub(super) struct Ledger {
    world: Handle,
    datanodes: Vec<NodeId>,
    pub(super) files: Vec<File>,
    /// The DataNodes that any fault other than bit rot has hit.
    pub(super) faulty: BTreeSet<NodeId>,
    /// The DataNodes that are cut off, or cannot know that they have kept their flushed bytes.
    pub(super) unproven: BTreeSet<NodeId>,
    /// The volumes that have been removed for good.
    pub(super) discarded: BTreeSet<(NodeId, &'static str)>,
    /// One line per event, for violation messages.
    pub(super) history: String,
    first_words: BTreeMap<Vec<u8>, Position>,
    positions: BTreeMap<BlockId, Position>,
}

impl Ledger {
    pub(super) fn new(world: &Handle, datanodes: &[NodeId]) -> Self {
        Self {
            world: world.clone(),
            datanodes: datanodes.to_vec(),
            files: Vec::new(),
            faulty: BTreeSet::new(),
            unproven: BTreeSet::new(),
            discarded: BTreeSet::new(),
            history: String::new(),
            first_words: BTreeMap::new(),
            positions: BTreeMap::new(),
        }
    }

    pub(super) fn note(&mut self, event: &str) {
        let line = format!("{:.3?}: {event}", self.world.now());
        tracing::info!("{line}");
        self.history.extend(["\n  ", &line]);
    }

    /// Records that about `length` more bytes will be written to a file, and returns them.
    pub(super) fn extend(&mut self, id: usize, length: u64) -> Vec<u8> {
        let (file, length) = (&mut self.files[id], length.next_multiple_of(WORD));
        file.written += length;
        for index in file.blocks.len()..file.written.div_ceil(BLOCK_BYTES) as usize {
            file.blocks.push(Block::default());
            let word = content(id as u64, file.range_of(index).start, WORD);
            self.first_words.insert(word, (id, index));
        }
        content(id as u64, file.written - length, length)
    }

    /// Returns all replicas of each block, including stale ones.
    pub(super) fn scan(&mut self) -> Survey {
        let nodes = self.datanodes.iter();
        let scan_node = |node: &NodeId| {
            let discarded = self.discarded.iter().find(|it| it.0 == *node);
            scan(&self.world, *node, discarded.map(|it| it.1))
        };
        let replicas: Vec<_> = nodes.flat_map(scan_node).collect();
        let position_of = |page: &[u8]| self.first_words.get(page.get(..WORD as usize)?).copied();
        for replica in &replicas {
            if let Some(position) = position_of(replica.intact_page(0)) {
                self.positions.insert(replica.id, position);
            } else if let Some(page) = replica.pages.first()
                && let Some(position) = position_of(page.data.bytes())
            {
                // Only a guess, because a reused slot may still hold the start of another block.
                self.positions.entry(replica.id).or_insert(position);
            }
        }
        let positions = self.first_words.values();
        let mut survey: Survey = positions.map(|it| (*it, Vec::new())).collect();
        for replica in replicas {
            if let Some(position) = self.positions.get(&replica.id) {
                survey.entry(*position).or_default().push(replica);
            }
        }
        survey
    }

    pub(super) fn survey(&mut self) -> Survey {
        let mut survey = self.scan();
        for (&(id, index), replicas) in &mut survey {
            let file = &mut self.files[id];
            let block = &mut file.blocks[index];
            let old_stamp = block.stamp;
            block.stamp = replicas.iter().map(|it| it.stamp).fold(old_stamp, u64::max);
            replicas.retain(|it| it.stamp == block.stamp);
            if block.has_damaged_header {
                // These only look as if they had never been written.
                replicas.retain(|it| !(it.headers.is_empty() && block.damaged.contains(&it.node)));
            }
            // A writer cannot know that the nodes that it keeps have damaged replicas.
            let kept_damage = replicas.iter().any(|it| block.damaged.contains(&it.node));
            if file.writer.is_some() && block.stamp > old_stamp && kept_damage {
                let gap = file.intact_end(index, replicas)..file.range_of(index).end;
                let was_stored = gap.start < file.flushed;
                file.excuse(index, gap, was_stored);
            }
        }
        survey
    }

    /// Records that any later generation stamp of this file comes from block recovery.
    pub(super) fn end_writer(&mut self, id: usize) {
        self.survey();
        self.files[id].writer = None;
    }

    /// Excuses what a fault has just destroyed. `crash` is `None` if the fault damaged a medium.
    pub(super) fn record_losses(&mut self, before: &Survey, crash: Option<Crash>) {
        for ((id, index), replicas) in self.survey() {
            for replica in &replicas {
                let pages = Vec::from_iter(replica.pages.iter().map(|it| u8::from(it.is_intact)));
                let (name, shadowed) = (self.world.name(replica.node), replica.shadowed_page);
                tracing::debug!(?pages, ?shadowed, "intact in {} on {name}", replica.id);
            }
            let (file, old) = (&mut self.files[id], &before[&(id, index)]);
            let old_end = file.intact_end(index, old);
            let mut gap = file.intact_end(index, &replicas)..file.range_of(index).end;
            if old_end < file.flushed.min(gap.end) {
                // The rest was already missing.
                gap.end = old_end;
            }
            if file.blocks[index].damaged.is_empty() {
                gap.start = gap.start.max(match crash {
                    Some(Crash::Power) => file.synced,
                    Some(Crash::Process) => file.flushed,
                    None => gap.end,
                });
            }
            let was_stored = gap.start < old_end;
            file.excuse(index, gap, was_stored);
            file.excuse_shadowed(index, replicas, crash);
        }
    }

    /// Returns a file that should be closed, but is not.
    pub(super) fn find_open(&mut self) -> Option<usize> {
        self.files.iter().position(|file| {
            let is_excused = (0..file.blocks.len()).any(|it| file.may_be_unreadable(it));
            file.writer.is_some() || !(file.is_closed || is_excused)
        })
    }

    /// Returns a closed file with a block that has too few intact replicas.
    pub(super) fn find_unrepaired(&mut self) -> Option<usize> {
        self.survey().iter().find_map(|(&(id, index), replicas)| {
            let file = &self.files[id];
            let (range, block) = (file.range_of(index), &file.blocks[index]);
            let is_intact = |it: &&Replica| {
                range.start + it.intact_length() >= range.end
                    && !(block.has_damaged_header && block.damaged.contains(&it.node))
            };
            let unnoticed = usize::from(block.has_damaged_header) * block.damaged.len();
            let copies = replicas.iter().filter(is_intact).count() + unnoticed;
            let is_needed = file.is_closed && !range.is_empty() && !file.may_be_unreadable(index);
            (is_needed && copies < file.new_replication.unwrap_or(3)).then_some(id)
        })
    }

    /// Counts how often damage was repaired, and how often it exempted a block from the checks.
    pub(super) fn count_outcomes(&self) {
        for file in &self.files {
            for (index, block) in file.blocks.iter().enumerate() {
                let outcome = match file.may_be_unreadable(index) {
                    true => "damaged blocks excused",
                    false if block.damaged.is_empty() => "undamaged blocks",
                    false if block.has_damaged_header => "blocks with damaged headers",
                    false => "damaged blocks repaired",
                };
                self.world.count(outcome, 1);
            }
        }
    }

    /// Formats a file and its replicas for a violation message.
    pub(super) fn describe(&mut self, id: usize) -> String {
        let (now, file) = (self.world.now(), &self.files[id]);
        let mut text = format!("file {id} at {now:.3?}\n  {file:?}");
        for ((_, index), replicas) in self.scan().range((id, 0)..(id + 1, 0)) {
            text.extend(replicas.iter().map(|replica| {
                format!(
                    "\n  block {index} ({}, stamp {}) on {} ({:?}): {} of {} bytes intact, finalized: {}",
                    replica.id,
                    replica.stamp,
                    self.world.name(replica.node),
                    replica.node,
                    replica.intact_length(),
                    replica.length(),
                    replica.is_finalized,
                )
            }));
        }
        text
    }
}
