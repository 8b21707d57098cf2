//! Repeatedly checks the contents of the JournalNodes' disks while faults are being injected.
//!
//! * **One writer per epoch** (P3): an epoch and a txid uniquely identify a record.
//! * **Promises are binding** (P3): after promising an epoch, a JournalNode accepts no new records
//!   from a lower epoch. A segment exists only if a majority has promised its epoch.
//! * **Acknowledged edits survive** (P2): an edit is durable on a majority when it is acknowledged,
//!   and on at least one node from then on.
//! * **Finalized segments agree** (P2): two JournalNodes never finalize different records for the
//!   same txid, and finalized segments that start at the same txid also end at the same txid.
//!
//! There are two exceptions. A JournalNode whose disk was wiped, rolled back or corrupted is not
//! bound by its earlier promises. Edits may be purged once a NameNode's image covers them and they
//! are outside the retention window. That window no longer applies once a JournalNode's disk has
//! been full.

use super::nodes::NAMENODE_DIR;
use super::{feed, images};
use crate::disk::SimDisk;
use crate::node::NodeId;
use crate::report::Invariant;
use crate::rng::Rng;
use crate::world::Handle;
use hadal_proto::qjournal::Incarnation;
use hadal_qjournal::acceptor::AcceptorRecord;
use hadal_types::FormatRange;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use store_record::SLOT_LEN;
use store_record::checksum::{crc32c, crc32c_append};

/// The maximum interval between full checks.
const CHECK_INTERVAL_MS: u64 = 3_000;
/// The size of the header that precedes a segment's first record.
const SEGMENT_HEADER_LEN: usize = 4096;
const RECORD_HEADER_LEN: usize = 24;
/// The file that holds a JournalNode's promises, as a two-slot record. See `engine/store/record`
/// for the format.
const PROMISES: &str = "/journal/promises";
/// The size of the header that precedes the payload in each slot.
const SLOT_HEADER_LEN: usize = 40;

/// A journal record, represented by its epoch and a hash of its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Edit {
    epoch: u64,
    hash: u64,
    has_events: bool,
}

/// The readable part of a segment file.
#[derive(Clone, Default)]
struct Segment {
    /// The file contents up to the first unreadable record.
    bytes: Vec<u8>,
    /// The segment's records, keyed by txid.
    edits: BTreeMap<u64, Edit>,
    /// Where the encoded edit of each record is in `bytes`.
    payloads: BTreeMap<u64, Range<usize>>,
    /// The number of records in each epoch.
    by_epoch: BTreeMap<u64, usize>,
}

impl Segment {
    /// Updates the segment from the file's current contents, and returns the new records.
    fn read(&mut self, bytes: &[u8]) -> Vec<(u64, Edit)> {
        let mut old_edits = BTreeMap::new();
        if !bytes.starts_with(&self.bytes) || self.bytes.is_empty() {
            old_edits = std::mem::take(self).edits;
            let Some(head) = bytes.get(..SEGMENT_HEADER_LEN) else {
                return Vec::new();
            };
            self.bytes.extend_from_slice(head);
        }
        let mut new_records = Vec::new();
        while let Some((txid, edit, length)) = record(&bytes[self.bytes.len()..]) {
            let at = self.bytes.len();
            self.bytes.extend_from_slice(&bytes[at..at + length]);
            self.payloads
                .insert(txid, at + RECORD_HEADER_LEN..at + length);
            if let Some(old) = self.edits.insert(txid, edit) {
                *self.by_epoch.entry(old.epoch).or_default() -= 1;
            }
            *self.by_epoch.entry(edit.epoch).or_default() += 1;
            if old_edits.get(&txid) != Some(&edit) {
                new_records.push((txid, edit));
            }
        }
        new_records
    }

    fn last(&self) -> Option<u64> {
        self.edits.keys().next_back().copied()
    }
}

/// A version marker that changes whenever a file's synced bytes change.
type Mark = (u64, u64);

/// The state of one JournalNode's disk.
#[derive(Default)]
struct Journal {
    segments: BTreeMap<PathBuf, (Mark, Segment)>,
    /// The node's promises, along with the [`Mark`] that the promises file had when it was read.
    record: (Mark, AcceptorRecord),
    /// The highest epoch ever durably promised on this disk.
    promised: u64,
    /// Whether a fault made this node lose data. If so, the node is no longer expected to keep its
    /// earlier promises.
    lost_data: bool,
    /// Segment files that still need to be read: those in progress, and finalized ones that have
    /// not been read yet.
    open: Vec<PathBuf>,
    /// [`SimDisk::names_version`] at the last check.
    names: u64,
    /// [`SimDisk::changes`] at the last check.
    changes: u64,
}

impl Journal {
    /// Returns all records with the given txid. There can be more than one, because an abandoned
    /// segment may differ from its replacement.
    fn edits(&self, txid: u64) -> impl Iterator<Item = Edit> + '_ {
        let segments = self.segments.values();
        segments.filter_map(move |(_, segment)| segment.edits.get(&txid).copied())
    }

    fn holds(&self, txid: u64, edit: Edit) -> bool {
        self.edits(txid).any(|stored| stored == edit)
    }
}

/// Checks a cluster's journals. See the module documentation for the rules.
pub(in crate::scenarios) struct Audit {
    handle: Handle,
    /// The highest txid of an acknowledged mutation.
    frontier: Rc<Cell<u64>>,
    nodes: Vec<NodeId>,
    journals: Vec<Journal>,
    /// The hash of every record seen so far, keyed by epoch and txid.
    known_hashes: BTreeMap<(u64, u64), u64>,
    acknowledged: BTreeMap<u64, Edit>,
    /// Acknowledged txids that were partly purged before they were checked. The remaining record
    /// may be from an older writer's uncommitted tail.
    uncertain: BTreeSet<u64>,
    finalized: BTreeMap<u64, (usize, Edit)>,
    /// Maps the first txid of each finalized segment to a pair: the JournalNode where the segment
    /// was first seen, and the segment's last txid.
    segment_ends: BTreeMap<u64, (usize, u64)>,
    writers: BTreeSet<u64>,
    /// The NameNodes whose images determine which edits may be purged, and the number of edits that
    /// must be retained before an image.
    purgers: (Vec<NodeId>, u64),
    /// Edits below this txid may be purged.
    purgeable: u64,
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(
        bytes[at..at + 4]
            .try_into()
            .expect("slice is four bytes long"),
    )
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(
        bytes[at..at + 8]
            .try_into()
            .expect("slice is eight bytes long"),
    )
}

/// Parses the segment record at the start of `bytes`. Returns its txid, the record and its length,
/// or `None` if it is unreadable.
fn record(bytes: &[u8]) -> Option<(u64, Edit, usize)> {
    let head = bytes.get(..RECORD_HEADER_LEN)?;
    let record = bytes.get(..RECORD_HEADER_LEN + u32_at(head, 0) as usize)?;
    let txid = u64_at(head, 16);
    if txid == 0 || u32_at(head, 4) != crc32c_append(crc32c(&record[..4]), &record[8..]) {
        return None;
    }
    let mut hash = std::hash::DefaultHasher::new();
    hash.write(&record[8..]);
    let edit = Edit {
        epoch: u64_at(head, 8),
        hash: hash.finish(),
        has_events: feed::has_events(&record[RECORD_HEADER_LEN..]),
    };
    Some((txid, edit, record.len()))
}

/// Decodes the promises from the newest slot that has a valid checksum.
fn promises(bytes: &[u8]) -> Option<AcceptorRecord> {
    let slot = |index: usize| {
        let slot = bytes.get(index * SLOT_LEN..(index + 1) * SLOT_LEN)?;
        let checksum_ok = u32_at(slot, 12) == crc32c_append(crc32c(&slot[..12]), &slot[16..]);
        let payload = slot.get(SLOT_HEADER_LEN..SLOT_HEADER_LEN + u32_at(slot, 32) as usize)?;
        checksum_ok.then(|| (u64_at(slot, 16), payload.to_vec()))
    };
    let (_, payload) = slot(0).into_iter().chain(slot(1)).max()?;
    hadal_proto::decode_versioned(payload.into(), FormatRange::KNOWN).ok()
}

/// Returns whether `path` is a JournalNode segment file.
fn is_segment(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or("");
    let in_edits_dir = path.parent() == Some(Path::new("/journal/edits"));
    in_edits_dir && name.starts_with("edits_") && !name.contains('.')
}

/// Returns whether the segment file at `path` is finalized.
fn is_finalized(path: &Path) -> bool {
    !path.to_string_lossy().contains("inprogress")
}

/// Returns whether `path` is a finalized JournalNode segment.
pub(super) fn is_finalized_segment(path: &Path) -> bool {
    is_segment(path) && is_finalized(path)
}

impl Audit {
    pub(in crate::scenarios) fn new(
        handle: Handle,
        frontier: Rc<Cell<u64>>,
        nodes: &[NodeId],
    ) -> Self {
        Self {
            handle,
            frontier,
            nodes: nodes.to_vec(),
            journals: nodes.iter().map(|_| Journal::default()).collect(),
            known_hashes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            uncertain: BTreeSet::new(),
            finalized: BTreeMap::new(),
            segment_ends: BTreeMap::new(),
            writers: BTreeSet::new(),
            purgers: (Vec::new(), 0),
            purgeable: 0,
        }
    }

    /// Allows edits to be purged once they are covered by an image on one of `namenodes`. The last
    /// `extra` edits before the image must be retained, unless the journal has been short of space.
    pub(super) fn allow_purges(&mut self, namenodes: &[NodeId], extra: u64) {
        self.purgers = (namenodes.to_vec(), extra);
    }

    /// Returns the txid of each acknowledged edit, and whether the edit has change feed events.
    pub(super) fn acknowledged_events(&self) -> Vec<(u64, bool)> {
        let edits = self.acknowledged.iter();
        let edits = edits.filter(|(txid, _)| !self.uncertain.contains(*txid));
        edits.map(|(txid, edit)| (*txid, edit.has_events)).collect()
    }

    /// Returns the encoded edit with this txid, if it was durable on a majority at the last step.
    pub(super) fn committed_edit(&self, txid: u64) -> Option<&[u8]> {
        let mut segments = self.journals.iter().flat_map(|it| it.segments.values());
        segments.find_map(|(_, segment)| {
            let edit = *segment.edits.get(&txid)?;
            let holders = self.journals.iter().filter(|it| it.holds(txid, edit));
            let payload = &segment.bytes[segment.payloads[&txid].clone()];
            (holders.count() >= self.majority()).then_some(payload)
        })
    }

    /// Returns the first txid that must not be purged.
    pub(super) fn purgeable_below(&mut self) -> u64 {
        self.refresh_purgeable();
        self.purgeable
    }

    fn refresh_purgeable(&mut self) {
        let (namenodes, extra) = &self.purgers;
        let images = namenodes.iter().filter_map(|node| {
            images::newest(&self.handle.disk_of(*node), Path::new(NAMENODE_DIR))
        });
        let Some(newest) = images.max() else {
            return;
        };
        // One full disk is enough, because another JournalNode may have been down at the time.
        let was_short = (0..self.nodes.len()).any(|index| self.disk(index).has_shrunk());
        let extra = if was_short { 0 } else { *extra };
        self.purgeable = self.purgeable.max((newest + 1).saturating_sub(extra));
    }

    fn disk(&self, index: usize) -> SimDisk {
        self.handle.disk_of(self.nodes[index])
    }

    fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    fn name(&self, index: usize) -> String {
        self.handle.name(self.nodes[index])
    }

    fn violate(&self, invariant: Invariant, detail: String) {
        self.handle.violate(invariant, detail);
    }

    /// Marks a JournalNode as having lost data, so that it is no longer expected to keep its
    /// earlier promises. Must be called before the fault is injected.
    pub(in crate::scenarios) fn forget(&mut self, index: usize) {
        let journal = &mut self.journals[index];
        journal.lost_data = true;
        journal.segments.clear();
        journal.names = u64::MAX;
    }

    /// Rereads a JournalNode's promises if they have changed.
    fn refresh(&mut self, index: usize) {
        let disk = self.disk(index);
        let record = &mut self.journals[index].record;
        match disk.mark(Path::new(PROMISES)) {
            Some(mark) if mark != record.0 => {
                let bytes = disk.peek_synced(Path::new(PROMISES));
                let read = bytes.and_then(|bytes| promises(&bytes));
                *record = (mark, read.unwrap_or_default());
            }
            Some(_) => {}
            None => *record = Default::default(),
        }
    }

    /// Returns a JournalNode's promises as of the last check.
    fn record(&self, index: usize) -> &AcceptorRecord {
        &self.journals[index].record.1
    }

    /// Returns the incarnation on a JournalNode's disk.
    pub(super) fn incarnation(&mut self, index: usize) -> Incarnation {
        self.refresh(index);
        self.record(index).incarnation()
    }

    /// Returns whether every peer of a JournalNode has stored a later incarnation of it.
    pub(super) fn peers_know_later(&mut self, index: usize, incarnation: Incarnation) -> bool {
        let name = self.name(index);
        let mut peers = (0..self.nodes.len()).filter(|peer| *peer != index);
        peers.all(|peer| {
            self.refresh(peer);
            let mut known = self.record(peer).known.iter();
            known.any(|known| known.name == name && known.incarnation.count > incarnation.count)
        })
    }

    /// Checks that a promise reported by a JournalNode is durable on its disk.
    pub(in crate::scenarios) fn check_reported_promise(&mut self, index: usize, promised: u64) {
        self.handle.count("reported promises checked", 1);
        self.refresh(index);
        let durable = self.record(index).promised.0;
        if durable < promised && !self.journals[index].lost_data {
            let detail = format!(
                "{} reported a promise for epoch {promised}, but its disk has epoch {durable}",
                self.name(index)
            );
            self.violate(Invariant::P3, detail);
        }
    }

    /// Checks that a majority has promised the epoch of the newest segment. This is cheap enough to
    /// call often.
    pub(in crate::scenarios) fn check_promises(&mut self) {
        let mut promised = Vec::new();
        for index in 0..self.nodes.len() {
            self.refresh(index);
            let record = self.record(index);
            promised.push(record.promised.0);
            let writer = record.writer.0;
            self.writers.insert(writer);
        }
        let quorum = self.majority();
        for writer in self.writers.iter().rev().take(1) {
            let bound = (0..promised.len())
                .filter(|index| promised[*index] >= *writer || self.journals[*index].lost_data);
            if bound.count() < quorum {
                self.violate(
                    Invariant::P3,
                    format!("a segment was started in epoch {writer}, but the promised epochs are {promised:?}"),
                );
            }
        }
    }

    /// Reads and checks the disks of all JournalNodes.
    pub(in crate::scenarios) fn check_all(&mut self) {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        self.check(&all);
        self.check_acknowledged();
    }

    fn check(&mut self, indices: &[usize]) {
        self.handle.count("journal checks", 1);
        self.check_promises();
        self.refresh_purgeable();
        let mut new_records: BTreeMap<(u64, u64), Vec<usize>> = BTreeMap::new();
        for index in indices {
            self.read(*index, &mut new_records);
        }
        for ((epoch, txid), holders) in &new_records {
            // A JournalNode that promised a higher epoch may legitimately have copied the record
            // from a peer. Report a violation only if every node that holds the record had already
            // promised a higher epoch.
            let journals = holders.iter().map(|index| &self.journals[*index]);
            let mut bound = journals.map(|journal| !journal.lost_data && journal.promised > *epoch);
            if bound.all(|bound| bound) {
                let names: Vec<String> = holders.iter().map(|index| self.name(*index)).collect();
                self.violate(
                    Invariant::P3,
                    format!("{names:?} accepted edit {txid} from epoch {epoch} after promising a higher epoch"),
                );
            }
        }
        for index in 0..self.nodes.len() {
            let promised = self.record(index).promised.0;
            self.journals[index].promised = self.journals[index].promised.max(promised);
        }
        self.check_newly_acknowledged();
    }

    /// Reads the segments of one JournalNode.
    fn read(&mut self, index: usize, new_records: &mut BTreeMap<(u64, u64), Vec<usize>>) {
        let disk = self.disk(index);
        let journal = &mut self.journals[index];
        let names = disk.names_version();
        if std::mem::replace(&mut journal.names, names) != names {
            let paths = disk.files().into_iter().map(|(path, _)| path);
            let present: BTreeSet<PathBuf> = paths.filter(|path| is_segment(path)).collect();
            let (handle, purgeable) = (&self.handle, self.purgeable);
            journal.segments.retain(|path, (_, segment)| {
                let still_exists = present.contains(path);
                let purgeable = segment.last().is_some_and(|last| last < purgeable);
                if !still_exists && purgeable && is_finalized(path) {
                    handle.count("segments purged", 1);
                }
                still_exists
            });
            let finalized =
                |path: &PathBuf| is_finalized(path) && journal.segments.contains_key(path);
            journal.open = present
                .into_iter()
                .filter(|path| !finalized(path))
                .collect();
        }
        let mut changed = Vec::new();
        for path in &journal.open {
            let mark = disk.mark(path).unwrap_or_default();
            if journal
                .segments
                .get(path)
                .is_none_or(|(old, _)| *old != mark)
            {
                changed.push((path.clone(), mark));
            }
        }
        for (path, mark) in changed {
            let Some(bytes) = disk.peek_synced(&path) else {
                continue;
            };
            let segments = &mut self.journals[index].segments;
            let entry = segments.entry(path.clone()).or_default();
            entry.0 = mark;
            let new = entry.1.read(&bytes);
            for (txid, edit) in new {
                self.note_record(index, txid, edit, new_records);
                if is_finalized(&path) {
                    self.note_finalized(index, txid, edit);
                }
            }
            if is_finalized(&path) {
                self.note_segment_end(index, &path);
            }
        }
    }

    fn note_record(
        &mut self,
        index: usize,
        txid: u64,
        edit: Edit,
        new_records: &mut BTreeMap<(u64, u64), Vec<usize>>,
    ) {
        let key = (edit.epoch, txid);
        match self.known_hashes.get(&key) {
            Some(hash) if *hash != edit.hash => {
                let detail = format!(
                    "found two different edits with txid {txid} in epoch {}, one of them on {}",
                    edit.epoch,
                    self.name(index)
                );
                self.violate(Invariant::P3, detail);
            }
            Some(_) if !new_records.contains_key(&key) => {}
            _ => {
                self.known_hashes.insert(key, edit.hash);
                new_records.entry(key).or_default().push(index);
            }
        }
    }

    fn note_finalized(&mut self, index: usize, txid: u64, edit: Edit) {
        let (other, first) = *self.finalized.entry(txid).or_insert((index, edit));
        self.handle.count("finalized edits compared", 1);
        if first != edit {
            let detail = format!(
                "{} and {} finalized different edits for txid {txid}, from epochs {} and {}",
                self.name(other),
                self.name(index),
                first.epoch,
                edit.epoch
            );
            self.violate(Invariant::P2, detail);
        }
    }

    fn note_segment_end(&mut self, index: usize, path: &Path) {
        let journal = &self.journals[index];
        if journal.lost_data {
            return;
        }
        let segment = &journal.segments[path].1;
        let Some((first, last)) = segment.edits.keys().next().zip(segment.last()) else {
            return;
        };
        let first = *first;
        let (other, end) = *self.segment_ends.entry(first).or_insert((index, last));
        if end != last {
            let detail = format!(
                "{} finalized segment {first} at txid {end}, but {} finalized it at txid {last}",
                self.name(other),
                self.name(index)
            );
            self.violate(Invariant::P2, detail);
        }
    }

    /// Checks that edits acknowledged since the last check are durable on a majority.
    fn check_newly_acknowledged(&mut self) {
        let frontier = self.frontier.get();
        let from = self
            .acknowledged
            .keys()
            .next_back()
            .map_or(1, |last| last + 1);
        let lost_data = self
            .journals
            .iter()
            .filter(|journal| journal.lost_data)
            .count();
        let quorum = self.majority() - lost_data.min(1);
        for txid in from..=frontier {
            let stored: Vec<Edit> = self.journals.iter().flat_map(|j| j.edits(txid)).collect();
            let holders = |edit: &Edit| {
                let journals = self.journals.iter();
                journals
                    .filter(|journal| journal.holds(txid, *edit))
                    .count()
            };
            // If a JournalNode has lost data, an older writer's uncommitted tail may be on as many
            // nodes as the acknowledged edit. In a tie, the edit from the newer epoch is the
            // acknowledged one.
            let Some(edit) = stored
                .iter()
                .copied()
                .max_by_key(|edit| (holders(edit), edit.epoch))
            else {
                if txid < self.purgeable {
                    continue;
                }
                return self.violate(
                    Invariant::P2,
                    format!("acknowledged edit {txid} is not on any JournalNode"),
                );
            };
            if holders(&edit) < quorum && txid >= self.purgeable {
                let detail = format!(
                    "acknowledged edit {txid} is durable on only {} JournalNodes: {stored:?}",
                    holders(&edit)
                );
                return self.violate(Invariant::P2, detail);
            }
            if holders(&edit) < self.majority() && txid < self.purgeable {
                self.uncertain.insert(txid);
            }
            self.handle
                .count("acknowledged edits found on a majority", 1);
            self.acknowledged.insert(txid, edit);
        }
    }

    /// Checks that the most recently acknowledged edits still exist on at least one node.
    fn check_acknowledged(&self) {
        for (txid, edit) in self.acknowledged.iter().rev().take(64) {
            let stored = self
                .journals
                .iter()
                .any(|journal| journal.holds(*txid, *edit));
            if !stored && *txid >= self.purgeable {
                let detail = format!(
                    "acknowledged edit {txid} from epoch {} was lost",
                    edit.epoch
                );
                return self.violate(Invariant::P2, detail);
            }
        }
    }

    /// Checks the JournalNodes whose disks have changed since the last step. Returns whether any
    /// disk had changed.
    ///
    /// Checking after every step causes no false alarms, because a JournalNode writes in the order
    /// in which it accepts requests. A record accepted before a promise becomes durable before that
    /// promise does.
    pub(in crate::scenarios) fn step(&mut self) -> bool {
        let mut changed = Vec::new();
        for index in 0..self.nodes.len() {
            let changes = self.disk(index).changes();
            if std::mem::replace(&mut self.journals[index].changes, changes) != changes {
                changed.push(index);
            }
        }
        if changed.is_empty() {
            return false;
        }
        self.check(&changed);
        true
    }

    /// Returns the highest epoch that a JournalNode has promised.
    pub(in crate::scenarios) fn promised(&self, index: usize) -> u64 {
        self.record(index).promised.0
    }

    /// Returns the epoch of the segment that a JournalNode started most recently.
    pub(in crate::scenarios) fn writer(&self, index: usize) -> u64 {
        self.record(index).writer.0
    }

    /// Returns the number of records from `epoch` that a JournalNode had at the last step.
    pub(in crate::scenarios) fn written(&self, index: usize, epoch: u64) -> usize {
        let segments = self.journals[index].segments.values();
        let counts = segments.filter_map(|(_, segment)| segment.by_epoch.get(&epoch));
        counts.sum()
    }

    /// Returns the number of finalized segments that a JournalNode had at the last step.
    pub(in crate::scenarios) fn finalized(&self, index: usize) -> usize {
        let paths = self.journals[index].segments.keys();
        paths.filter(|path| is_finalized(path)).count()
    }

    /// Returns the number of epochs in which a segment was started.
    pub(in crate::scenarios) fn epochs(&self) -> u64 {
        self.writers.iter().filter(|epoch| **epoch > 0).count() as u64
    }
}

/// Runs a full check periodically until `end`.
pub(super) async fn watch(handle: Handle, audit: Rc<RefCell<Audit>>, mut rng: Rng, end: Duration) {
    while handle.now() < end {
        handle
            .sleep(Duration::from_millis(
                rng.range(CHECK_INTERVAL_MS / 2, CHECK_INTERVAL_MS),
            ))
            .await;
        audit.borrow_mut().check_all();
    }
    let epochs = audit.borrow().epochs();
    handle.count("writer epochs during faults", epochs);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_tail_is_not_mistaken_for_the_acknowledged_edit() {
        for epochs in [[1, 2], [2, 1]] {
            let world = crate::World::new(0);
            let nodes = ["jn1", "jn2", "jn3"].map(|name| world.add_client(name));
            let mut audit = Audit::new(world.handle(), Rc::new(Cell::new(1)), &nodes);
            for (journal, epoch) in audit.journals.iter_mut().zip(epochs) {
                let edit = Edit {
                    epoch,
                    hash: epoch,
                    has_events: false,
                };
                let (_, segment) = journal.segments.entry("edits".into()).or_default();
                segment.edits.insert(1, edit);
            }
            audit.journals[2].lost_data = true;
            audit.check_newly_acknowledged();
            assert_eq!(audit.acknowledged[&1].epoch, 2);
        }
    }
}
