//! The retry cache, which ensures that a mutating call runs at most once, even if its response is
//! lost and the client retries on another NameNode.
//!
//! Every edit records the call that caused it, and the response can be derived from the edit alone.
//! Replay therefore rebuilds the cache, and images include it. The cache stores the parts of the
//! edit that the response needs ([`Outcome`]), and the protocol's table of calls specifies which
//! response to build from those parts ([`Retry`]). If a call writes several edits, only one of them
//! records the call ID.
//!
//! A call that changes nothing (it fails, returns `false`, or creates a directory that already
//! exists) leaves no edit and no entry. Running such a call again is safe, because the result is
//! the same as if the original call had been delayed until then.
//!
//! # Expiry
//!
//! Outcomes expire according to the cache's own clock, the `EditClock`. With each edit, the clock
//! advances by the time elapsed since the previous edit's timestamp. It does not advance if time
//! goes backward, and each step is capped at the retention time divided by `STEPS`.
//!
//! * The clock depends only on the edits, so it is the same on the active, on the standby and
//!   during replay.
//! * A forward jump of the wall clock shortens an outcome's ten-minute lifetime by only one second,
//!   instead of expiring the outcome.
//! * The clock never runs faster than real time. Clients stop retrying before an outcome expires,
//!   so a retry always finds its outcome.
//! * In an idle namespace, the clock lags behind real time. As a result, up to `STEPS` outcomes
//!   may be kept longer than necessary.
//!
//! # Eviction
//!
//! A full cache pushes out its oldest outcome, in the same way on every NameNode. Unless the
//! outcome's user holds most of the cache, it is then *spared*: it moves to a smaller table, which
//! evicts from the user who has the most. Edits do not name their user, so a standby goes by the
//! owner of a created file, or else by the client. Spared outcomes can therefore differ between
//! NameNodes, and are not part of images or digests.

mod call_index;
mod spared;

use crate::tree::{Tree, footprint};
use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use call_index::CallIndex;
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::client::{Response, Retry};
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::erasure::EcPolicy;
use hadal_proto::staging::{Receipt, UploadId};
use hadal_types::{BlockId, CallId, ClientId, GenerationStamp, InodeId, NamenodeMemory, TxId};
use spared::Spared;

const CHUNK: usize = 256;
/// Users are hashed into this many buckets.
const BUCKETS: usize = 1_021;
/// Spared outcomes get this fraction of the cache's limits.
const SPARED_DIVISOR: usize = 4;
/// The bytes that the index takes for each call.
const CALL_INDEX_BYTES: usize = 32;
/// The same for each client.
const CLIENT_INDEX_BYTES: usize = 240;
/// Maximum number of outcomes that one edit expires. The outcomes of a burst all expire together.
const EXPIRED_PER_EDIT: usize = 16_384;

/// Minimum number of edits that must follow an outcome before it can expire.
pub(crate) const STEPS: u64 = 600;

/// The result of a call, in a form that can be derived from its edit.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Outcome {
    /// The edit was applied, and the response needs no data from it.
    Applied,
    /// A truncate that started a block recovery.
    Recovering,
    /// A file was created.
    Created(Box<CreatedFile>),
    /// A block was added to a file.
    Block {
        inode: InodeId,
        block: BlockId,
        generation_stamp: GenerationStamp,
    },
    /// A generation stamp was allocated.
    Stamp(GenerationStamp),
    /// A delegation token with this sequence number was issued.
    Token(u32),
    /// A staged file was published.
    Published(Box<Receipt>),
    /// A multipart upload was started.
    Upload(UploadId),
    /// An access key was created.
    AccessKey(AccessKeyId),
}

/// A file's attributes at the time it was created.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub struct CreatedFile {
    pub inode: InodeId,
    pub name: String,
    /// The permission bits, combined with [`Self::HAS_ACL`] and [`Self::HAS_KEY`].
    pub permission: u16,
    pub owner: String,
    pub group: String,
    pub replication: u16,
    pub block_size: u64,
    /// The ID of a striped file's policy. Unlike the policy itself, it fits in the padding.
    pub ec_policy: Option<u8>,
}

impl CreatedFile {
    /// Set if the file inherited an ACL. Using a spare permission bit, as HDFS does, keeps the
    /// outcome's encoding the same in all format versions.
    pub const HAS_ACL: u16 = 1 << 12;
    /// Set if the file is encrypted. A retry takes the key from the inode, because a copy here
    /// would need more memory than the file itself.
    pub const HAS_KEY: u16 = 1 << 13;

    fn flags(has_acl: bool, has_key: bool) -> u16 {
        u16::from(has_acl) * Self::HAS_ACL + u16::from(has_key) * Self::HAS_KEY
    }
}

/// One call and its outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub struct RetryEntry {
    pub(crate) client: ClientId,
    pub(crate) call: CallId,
    pub txid: TxId,
    pub time_ms: u64,
    /// The cache clock's time when the outcome was recorded.
    pub(crate) recorded_ms: u64,
    pub outcome: Outcome,
}

/// The clock used to expire outcomes, which is driven by edit timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct EditClock {
    /// Milliseconds since the namespace was formatted, as measured by edit timestamps.
    pub(crate) now_ms: u64,
    /// The timestamp of the last edit, or `None` before the first edit.
    pub(crate) last_edit_ms: Option<u64>,
}

impl EditClock {
    fn advance(&mut self, time_ms: u64, step_ms: u64) {
        let elapsed = self
            .last_edit_ms
            .map_or(0, |last| time_ms.saturating_sub(last));
        self.now_ms = self.now_ms.saturating_add(elapsed.min(step_ms));
        self.last_edit_ms = Some(time_ms);
    }
}

/// Returns the outcome of the call that caused an edit, or `None` if the NameNode initiated the
/// edit.
pub fn outcome_of(edit: &Edit) -> Option<Outcome> {
    if edit.client == ClientId::default() {
        return None;
    }
    Some(match &edit.op {
        EditOp::Create {
            inode,
            name,
            permission,
            acl,
            owner,
            group,
            replication,
            block_size,
            ec_policy,
            key,
            ..
        } => Outcome::Created(Box::new(CreatedFile {
            inode: *inode,
            name: name.clone(),
            permission: *permission | CreatedFile::flags(!acl.is_empty(), key.is_some()),
            owner: owner.clone(),
            group: group.clone(),
            replication: *replication,
            block_size: *block_size,
            ec_policy: ec_policy.map(EcPolicy::id),
        })),
        EditOp::Stage { file } => Outcome::Created(Box::new(CreatedFile {
            inode: file.inode,
            name: file.name.clone(),
            permission: file.ownership.permission
                | CreatedFile::flags(!file.ownership.acl.is_empty(), file.key.is_some()),
            owner: file.ownership.owner.clone(),
            group: file.ownership.group.clone(),
            replication: file.staged.spec.replication,
            block_size: file.block_size,
            ec_policy: file.staged.spec.ec_policy.map(EcPolicy::id),
        })),
        EditOp::Publish { publication } => Outcome::Published(Box::new(publication.receipt)),
        EditOp::CreateUpload { spec } => Outcome::Upload(spec.id),
        EditOp::AddBlock {
            inode,
            block,
            generation_stamp,
            ..
        } => Outcome::Block {
            inode: *inode,
            block: *block,
            generation_stamp: *generation_stamp,
        },
        EditOp::Append { inode, block, .. } => Outcome::Block {
            inode: *inode,
            block: block.map_or(BlockId(0), |block| block.id),
            generation_stamp: block.map_or(GenerationStamp(0), |block| block.generation_stamp),
        },
        EditOp::AllocateStamp { generation_stamp } => Outcome::Stamp(*generation_stamp),
        EditOp::IssueToken { holder, .. } => Outcome::Token(holder.sequence),
        EditOp::AddAccessKey { key } => Outcome::AccessKey(key.info.id),
        EditOp::Truncate {
            recovering: Some(_),
            ..
        } => Outcome::Recovering,
        EditOp::Truncate {
            recovering: None, ..
        }
        | EditOp::Mkdir { .. }
        | EditOp::AbandonBlock { .. }
        | EditOp::Close { .. }
        | EditOp::UpdateLength { .. }
        | EditOp::UpdatePipeline { .. }
        | EditOp::Rename { .. }
        | EditOp::Delete { .. }
        | EditOp::Detach { .. }
        | EditOp::SetPermission { .. }
        | EditOp::PutPolicy { .. }
        | EditOp::PutBucket { .. }
        | EditOp::RemoveBucket { .. }
        | EditOp::SetFileLayout { .. }
        | EditOp::SetAcl { .. }
        | EditOp::SetXAttr { .. }
        | EditOp::SetMetadata { .. }
        | EditOp::RemoveXAttr { .. }
        | EditOp::SetZone { .. }
        | EditOp::SetFileKey { .. }
        | EditOp::SetOwner { .. }
        | EditOp::SetTimes { .. }
        | EditOp::SetReplication { .. }
        | EditOp::Concat { .. }
        | EditOp::DropStaged { .. }
        | EditOp::MarkDirectory { .. }
        | EditOp::CommitPart { .. }
        | EditOp::DropUpload { .. }
        | EditOp::DeleteObject { .. }
        | EditOp::SetConversionRule { .. }
        | EditOp::SetQuota { .. }
        | EditOp::SetStoragePolicy { .. }
        | EditOp::SetSnapshottable { .. }
        | EditOp::CreateSnapshot { .. }
        | EditOp::RenameSnapshot { .. }
        | EditOp::DeleteSnapshot { .. }
        | EditOp::RemoveAccessKey { .. }
        | EditOp::RemoveTokens { .. }
        | EditOp::Outcome => Outcome::Applied,
        // A call that causes one of these edits can safely run again.
        EditOp::BeginConversion { .. }
        | EditOp::BeginRestore { .. }
        | EditOp::RenewToken { .. }
        | EditOp::EndImport { .. }
        | EditOp::DissolveGroup { .. } => return None,
        // These edits never result from a client call.
        EditOp::StartSegment { .. }
        | EditOp::SetNodeState { .. }
        | EditOp::SetUserShare { .. }
        | EditOp::WriteOff { .. }
        | EditOp::LowerCharge { .. }
        | EditOp::EndSegment
        | EditOp::ReassignLease { .. }
        | EditOp::BeginAppend { .. }
        | EditOp::Reclaim { .. }
        | EditOp::Release { .. }
        | EditOp::RecordVerification { .. }
        | EditOp::FinishConversion { .. }
        | EditOp::AddTokenKey { .. }
        | EditOp::StaleMetadata { .. }
        | EditOp::KeepOlder { .. }
        | EditOp::StartUpgrade
        | EditOp::FinishUpgrade { .. }
        | EditOp::RollBack { .. } => return None,
        #[cfg(debug_assertions)]
        EditOp::Note { .. } => return None,
    })
}

impl Outcome {
    /// Returns the approximate memory for an entry with this outcome.
    fn bytes(&self) -> usize {
        let boxed = match self {
            Self::Created(it) => {
                let text = it.name.len() + it.owner.len() + it.group.len();
                (size_of::<CreatedFile>() + text) * 5 / 4
            }
            Self::Published(_) => size_of::<Receipt>(),
            _ => 0,
        };
        size_of::<RetryEntry>() + CALL_INDEX_BYTES + boxed
    }

    /// Returns whether a retry of the given kind would reproduce `response` from this outcome.
    pub fn can_reproduce(&self, retry: Retry, response: &Response) -> bool {
        matches!(
            (retry, self, response),
            (Retry::Done, Self::Applied, Response::Done)
                | (
                    Retry::True | Retry::Truncated,
                    Self::Applied,
                    Response::Flag { value: true }
                )
                | (
                    Retry::Truncated,
                    Self::Recovering,
                    Response::Flag { value: false }
                )
                | (
                    Retry::Published,
                    Self::Published(_),
                    Response::Published { .. }
                )
                | (
                    Retry::Upload,
                    Self::Upload(_),
                    Response::UploadCreated { .. }
                )
                | (Retry::Created, Self::Created(_), Response::Created { .. })
                | (
                    Retry::Appended,
                    Self::Block { .. },
                    Response::Appended { .. }
                )
                | (
                    Retry::NewBlock,
                    Self::Block { .. },
                    Response::LocatedBlock { .. }
                )
                | (
                    Retry::Snapshot,
                    Self::Applied,
                    Response::SnapshotCreated { .. }
                )
                | (Retry::NewStamp, Self::Stamp(_), Response::NewStamp { .. })
                | (
                    Retry::AccessKey,
                    Self::AccessKey(_),
                    Response::AccessKey { .. }
                )
                | (
                    Retry::Token,
                    Self::Token(_),
                    Response::DelegationToken { .. }
                )
        )
    }
}

/// Outcomes in edit order, indexed by (client, call).
pub struct RetryCache {
    retention_ms: u64,
    max: usize,
    chunks: VecDeque<Arc<Vec<RetryEntry>>>,
    /// Number of expired entries at the start of the first chunk.
    skipped: usize,
    /// The sequence number of the first entry in the first chunk. Numbering starts with the first
    /// entry ever added.
    base: u64,
    /// Maps a client and call to the entry's sequence number. A B-tree is used because a large hash
    /// table would have to move all its entries when it grows, stalling every call.
    index: BTreeMap<ClientId, CallIndex>,
    clock: EditClock,
    evicted: u64,
    memory: NamenodeMemory,
    /// The sum of [`Outcome::bytes`].
    entry_bytes: usize,
    /// The number of entries in `chunks` for each bucket.
    counts: Vec<usize>,
    /// The client of the newest entry, if it has no other.
    new_client: Option<ClientId>,
    spared: Spared,
}

fn bucket_of(user: &str) -> usize {
    user.bytes()
        .fold(0, |hash, byte| (hash * 257 + usize::from(byte)) % BUCKETS)
}

/// A point-in-time view of the cache's entries.
#[derive(Clone, Default)]
pub(crate) struct RetryView {
    chunks: VecDeque<Arc<Vec<RetryEntry>>>,
    skipped: usize,
    pub(crate) clock: EditClock,
}

impl RetryView {
    /// Iterates over the entries, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &RetryEntry> {
        self.from(0)
    }

    /// Iterates over the entries, skipping the oldest `number`.
    pub(crate) fn from(&self, number: usize) -> impl Iterator<Item = &RetryEntry> {
        let start = self.skipped + number;
        self.chunks
            .iter()
            .skip(start / CHUNK)
            .flat_map(|chunk| chunk.iter())
            .skip(start % CHUNK)
    }
}

impl RetryCache {
    /// Creates an empty cache that keeps up to `max` outcomes, each for `retention_ms` on the edit
    /// clock.
    pub fn new(retention_ms: u64, max: usize) -> Self {
        Self {
            retention_ms,
            max: max.max(1),
            chunks: VecDeque::new(),
            skipped: 0,
            base: 0,
            index: BTreeMap::new(),
            evicted: 0,
            memory: NamenodeMemory::default(),
            entry_bytes: 0,
            counts: alloc::vec![0; BUCKETS],
            new_client: None,
            spared: Spared::default(),
            clock: EditClock::default(),
        }
    }

    /// Also limits the cache to its share of `memory`.
    #[must_use]
    pub fn within(self, memory: NamenodeMemory) -> Self {
        Self { memory, ..self }
    }

    /// Returns the approximate memory in use.
    pub fn bytes(&self) -> usize {
        self.ordered_bytes() + self.spared.bytes
    }

    fn ordered_bytes(&self) -> usize {
        self.entry_bytes + self.index.len() * CLIENT_INDEX_BYTES
    }

    /// Evicts the oldest outcomes if the cache has outgrown its memory.
    #[inline]
    pub(crate) fn make_room(&mut self, tree: &Tree) {
        let share = self.memory.retry_cache - self.memory.retry_cache / SPARED_DIVISOR;
        if self.ordered_bytes() <= share {
            return;
        }
        // An eviction lets a late retry run twice, so first borrow from the namespace.
        let unused = self
            .memory
            .namespace
            .saturating_sub(footprint::total(tree) as usize);
        let keep = self.count().saturating_sub(EXPIRED_PER_EDIT);
        while self.count() > keep && self.ordered_bytes() > share + unused / 2 {
            self.pop(true);
        }
    }

    /// Returns the number of cached outcomes, without the spared ones.
    pub fn count(&self) -> usize {
        // Every chunk except the last is full.
        let full = self.chunks.len().saturating_sub(1) * CHUNK;
        full + self.chunks.back().map_or(0, |chunk| chunk.len()) - self.skipped
    }

    /// Returns the number of outcomes that were dropped early because the cache was full.
    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Returns the outcome of a call that has already run.
    pub fn get(&self, client: ClientId, call: CallId) -> Option<&RetryEntry> {
        let Some(number) = self.index.get(&client).and_then(|it| it.get(call)) else {
            return self.spared.get(client, call);
        };
        let number = number - self.base;
        let number = usize::try_from(number).expect("the index is bounded by the cache size");
        Some(&self.chunks[number / CHUNK][number % CHUNK])
    }

    /// Records the edit's outcome, if it has one, and evicts expired outcomes.
    pub(crate) fn record(&mut self, txid: TxId, edit: &Edit) {
        self.clock
            .advance(edit.time_ms, (self.retention_ms / STEPS).max(1));
        if let Some(outcome) = outcome_of(edit) {
            self.push(RetryEntry {
                client: edit.client,
                call: edit.call,
                txid,
                time_ms: edit.time_ms,
                recorded_ms: self.clock.now_ms,
                outcome,
            });
        }
        let keep = self.count().saturating_sub(EXPIRED_PER_EDIT);
        while self.count() > keep
            && self.front().is_some_and(|entry| {
                entry.recorded_ms.saturating_add(self.retention_ms) < self.clock.now_ms
            })
        {
            self.pop(false);
        }
        let cutoff_ms = self.clock.now_ms.saturating_sub(self.retention_ms);
        self.spared.expire(cutoff_ms, CHUNK);
    }

    /// Appends an entry, evicting the oldest one if the cache is full.
    pub(crate) fn push(&mut self, entry: RetryEntry) {
        let (client, call) = (entry.client, entry.call);
        let number = self.base + (self.skipped + self.count()) as u64;
        self.entry_bytes += entry.outcome.bytes();
        let calls = self.index.entry(client).or_default();
        self.new_client = calls.is_empty().then_some(client);
        if self.new_client.is_some() {
            calls.bucket = match &entry.outcome {
                Outcome::Created(file) => bucket_of(&file.owner),
                _ => client.0 as usize % BUCKETS,
            };
        }
        calls.insert(call, number);
        self.counts[calls.bucket] += 1;
        match self.chunks.back_mut() {
            Some(chunk) if chunk.len() < CHUNK => Arc::make_mut(chunk).push(entry),
            _ => {
                let mut chunk = Vec::with_capacity(CHUNK);
                chunk.push(entry);
                self.chunks.push_back(Arc::new(chunk));
            }
        }
        while self.count() > self.max {
            self.pop(true);
        }
    }

    /// See [`super::State::attribute_call`].
    #[inline]
    pub(crate) fn attribute(&mut self, client: ClientId, user: &str) {
        if self.new_client == Some(client)
            && let Some(calls) = self.index.get_mut(&client)
        {
            self.counts[calls.bucket] -= 1;
            calls.bucket = bucket_of(user);
            self.counts[calls.bucket] += 1;
        }
    }

    /// Restores the clock from an image.
    pub(crate) fn set_clock(&mut self, clock: EditClock) {
        self.clock = clock;
    }

    fn front(&self) -> Option<&RetryEntry> {
        self.chunks.front()?.get(self.skipped)
    }

    /// Spares the oldest entry, which is about to be removed, unless its user is the cause.
    fn spare_front(&mut self, number: u64, bucket: usize) {
        if 2 * self.counts[bucket] > self.count() {
            self.evicted += 1;
            return;
        }
        let entry = self.chunks[0][self.skipped].clone();
        self.spared.push(number, bucket, entry);
        while self.spared.bytes > self.memory.retry_cache / SPARED_DIVISOR
            || self.spared.count() > self.max / SPARED_DIVISOR
        {
            self.evicted += 1;
            self.spared.evict();
        }
    }

    /// Removes the oldest entry. `is_early` means that it has not expired.
    fn pop(&mut self, is_early: bool) {
        let Some(entry) = self.front() else {
            return;
        };
        let (client, call) = (entry.client, entry.call);
        self.entry_bytes -= entry.outcome.bytes();
        let number = self.base + self.skipped as u64;
        if let Entry::Occupied(mut calls) = self.index.entry(client) {
            let bucket = calls.get().bucket;
            calls.get_mut().remove_oldest(call, number);
            if calls.get().is_empty() {
                calls.remove();
            }
            if is_early {
                self.spare_front(number, bucket);
            }
            self.counts[bucket] -= 1;
        }
        self.skipped += 1;
        if self.skipped == self.chunks[0].len() {
            self.base += self.skipped as u64;
            self.skipped = 0;
            self.chunks.pop_front();
        }
    }

    pub(crate) fn view(&self) -> RetryView {
        RetryView {
            chunks: self.chunks.clone(),
            skipped: self.skipped,
            clock: self.clock,
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.retention_ms, self.max).within(self.memory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(call: u64, time_ms: u64) -> Edit {
        Edit {
            subject: None,
            time_ms,
            client: ClientId(1),
            call: CallId(call),
            op: EditOp::Delete { inode: InodeId(7) },
        }
    }

    /// Outcomes expire according to edit timestamps, not any node's clock.
    #[test]
    fn outcomes_expire_by_edit_timestamps() {
        let mut cache = RetryCache::new(1_000, 1_000_000);
        for call in 0..2_000 {
            cache.record(TxId(call + 1), &edit(call, call));
        }
        assert_eq!(cache.count(), 1_001);
        assert!(cache.get(ClientId(1), CallId(998)).is_none());
        let oldest = cache.get(ClientId(1), CallId(999)).unwrap();
        assert_eq!(
            (oldest.txid, &oldest.outcome),
            (TxId(1_000), &Outcome::Applied)
        );
        let view = cache.view();
        for call in 2_000..3_500 {
            cache.record(TxId(call + 1), &edit(call, call));
        }
        assert_eq!(cache.get(ClientId(1), CallId(2_498)), None);
        assert_eq!(cache.count(), 1_001);
        assert_eq!(view.iter().count(), 1_001);
        assert_eq!(view.iter().next().unwrap().call, CallId(999));
    }

    /// A forward or backward clock jump shortens an outcome's lifetime by at most one step.
    #[test]
    fn clock_jump_does_not_expire_recent_outcomes() {
        const MINUTE: u64 = 60_000;
        for jump in [1 << 62, 3_600_000, -3_600_000, -(1 << 62)] {
            let mut cache = RetryCache::new(10 * MINUTE, 1_000_000);
            let mut wall = 1u64 << 62;
            let mut call = 0;
            // Write an edit every 100 ms. The clock jumps after the first minute.
            let mut run = |cache: &mut RetryCache, wall: &mut u64, ms: u64| {
                for _ in 0..ms / 100 {
                    *wall = wall.saturating_add(100);
                    call += 1;
                    cache.record(TxId(call), &edit(call, *wall));
                }
            };
            run(&mut cache, &mut wall, MINUTE);
            wall = wall.saturating_add_signed(jump);
            run(&mut cache, &mut wall, 9 * MINUTE - 1_000);
            assert!(
                cache.get(ClientId(1), CallId(1)).is_some(),
                "the outcome expired too early after a clock jump of {jump} ms"
            );
            run(&mut cache, &mut wall, 2_000);
            assert!(
                cache.get(ClientId(1), CallId(1)).is_none(),
                "the outcome did not expire after a clock jump of {jump} ms"
            );
            assert!(cache.count() >= 5_990, "jump {jump}: {}", cache.count());
        }
    }

    /// An idle namespace keeps outcomes longer, but their number stays bounded.
    #[test]
    fn sparse_edits_keep_a_bounded_number_of_outcomes() {
        let mut cache = RetryCache::new(600_000, 1_000_000);
        for call in 0..5_000 {
            cache.record(TxId(call + 1), &edit(call, call * 3_600_000));
        }
        assert_eq!(cache.count() as u64, STEPS + 1);
    }

    #[test]
    fn burst_expires_over_several_edits() {
        let mut cache = RetryCache::new(1, usize::MAX);
        let burst = 2 * EXPIRED_PER_EDIT as u64;
        for call in 0..burst + 5 {
            let before = cache.count();
            cache.record(TxId(call + 1), &edit(call, call.saturating_sub(burst)));
            assert!(cache.count() + EXPIRED_PER_EDIT >= before);
        }
        assert_eq!((cache.count(), cache.evicted()), (2, 0));
    }

    #[test]
    fn full_cache_evicts_the_oldest_outcome() {
        let mut cache = RetryCache::new(1_000, 300);
        for call in 0..1_000 {
            cache.record(TxId(call + 1), &edit(call, 5));
        }
        assert_eq!(cache.count(), 300);
        assert!(cache.get(ClientId(1), CallId(699)).is_none());
        assert!(cache.get(ClientId(1), CallId(700)).is_some());
    }

    #[test]
    fn flood_evicts_only_its_own_outcomes() {
        for (clients, is_active) in [(1_u64, false), (8, false), (2_000, true)] {
            let mut cache = RetryCache::new(600, 100);
            for call in 0..2_000 {
                let (user, client) = match call {
                    0..2 => ("light", ClientId(1)),
                    _ => ("careless", ClientId(u128::from(2 + call % clients))),
                };
                cache.record(
                    TxId(call + 1),
                    &Edit {
                        client,
                        ..edit(call, 0)
                    },
                );
                if is_active {
                    cache.attribute(client, user);
                }
            }
            assert!((0..2).all(|call| cache.get(ClientId(1), CallId(call)).is_some()));
            assert!(cache.evicted() >= 1_875);
            for time_ms in 0..700 {
                let client = ClientId::default();
                cache.record(
                    TxId(2_001 + time_ms),
                    &Edit {
                        client,
                        ..edit(0, time_ms)
                    },
                );
            }
            assert_eq!((cache.bytes(), cache.counts.iter().sum::<usize>()), (0, 0));
        }
    }

    #[test]
    fn namenode_initiated_edits_have_no_outcome() {
        let mut cache = RetryCache::new(1_000, 300);
        let internal = Edit {
            client: ClientId::default(),
            ..edit(1, 1)
        };
        cache.record(TxId(1), &internal);
        assert_eq!(cache.count(), 0);
    }
}
