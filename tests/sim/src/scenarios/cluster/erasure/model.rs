//! What must be on the DataNodes' disks.
//!
//! Owners tell the model what their closed files contain, and committed edits tell it which blocks
//! have been converted. It never relies on a NameNode's view of the replicas.

use super::super::audit::Audit;
use super::disks::Disks;
use super::racks::Spread;
use super::{REPLICATION, code};
use crate::node::NodeId;
use crate::world::Handle;
use bytes::Bytes;
use hadal_client_core::{FileChecksum, LocatedBlocks};
use hadal_proto::decode_versioned;
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::erasure::{BlockGroup, GroupHealth, LocatedGroup, Verification};
use hadal_types::{Block, BlockId, FormatRange};
use snapshot_model::Checked;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use store_record::checksum::crc32c;

/// No deletion may leave a block that has no parity with fewer replicas than this.
const REPLICAS_MIN: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Striped,
    Encoding,
    Encoded,
    Restoring,
}

/// A file as of when it was last closed, or a file in a snapshot.
#[derive(Clone)]
pub(super) struct File {
    pub(super) bytes: Rc<[u8]>,
    /// The first checksum that a client got for these contents.
    pub(super) checksum: Option<FileChecksum>,
    /// The blocks or striped groups that must be kept for this file.
    blocks: Vec<BlockId>,
}

/// The expected files and groups, and the damage that they have suffered.
pub struct Model {
    world: Handle,
    disks: Disks,
    /// The txid of the last edit that the model has applied.
    pub(super) applied: u64,
    /// By path. An owner removes a file here before deleting it.
    pub(super) files: BTreeMap<String, File>,
    /// The files that may be open, each with the block that may get a new generation stamp.
    pub(super) open: BTreeMap<String, Option<BlockId>>,
    /// The latest version of each block or striped group.
    versions: BTreeMap<BlockId, Block>,
    /// The bytes of replicated blocks, from which the parity of a conversion is computed.
    contents: BTreeMap<Block, Vec<u8>>,
    groups: BTreeMap<BlockId, (BlockGroup, Phase)>,
    verifications: BTreeMap<Block, Verification>,
    /// The CRC32C of the right bytes of each block and member.
    crcs: BTreeMap<Block, u32>,
    /// The forged parity blocks, with the CRC32C of the forgery once its final length is known.
    forged: BTreeMap<BlockId, Option<u32>>,
    /// The blocks of which a replica was destroyed or forged. They count as lost even if another
    /// copy exists, because a NameNode may already have chosen to delete that copy.
    damaged: BTreeSet<BlockId>,
    /// The holders of each needed block at the last check.
    last_holders: BTreeMap<Block, Vec<NodeId>>,
}

/// Queries.
impl Model {
    pub(super) fn new(world: &Handle, datanodes: &[NodeId]) -> Self {
        Self {
            world: world.clone(),
            disks: Disks::new(world, datanodes),
            applied: 0,
            files: BTreeMap::new(),
            open: BTreeMap::new(),
            versions: BTreeMap::new(),
            contents: BTreeMap::new(),
            groups: BTreeMap::new(),
            verifications: BTreeMap::new(),
            crcs: BTreeMap::new(),
            forged: BTreeMap::new(),
            damaged: BTreeSet::new(),
            last_holders: BTreeMap::new(),
        }
    }

    /// Returns the DataNodes that durably store the right bytes of a block.
    pub fn holders(&self, block: Block) -> Vec<NodeId> {
        let crc = self.crcs.get(&block).copied();
        let good = self.disks.of(block).iter().filter(|it| Some(it.crc) == crc);
        let mut nodes: Vec<NodeId> = good.map(|it| it.node).collect();
        nodes.dedup();
        nodes
    }

    /// Returns whether a block has `count` copies, or is excused because it was damaged.
    fn has_copies(&self, block: Block, count: usize) -> bool {
        self.damaged.contains(&block.id) || self.holders(block).len() >= count
    }

    fn fingerprint(&self, group: &BlockGroup, index: u8) -> Option<u32> {
        Some(self.verifications.get(&group.block)?.of(index)?.crc)
    }

    /// Returns the blocks and striped groups that certainly belong to a file.
    fn needed_blocks(&self) -> BTreeSet<Block> {
        let ids = self.files.values().flat_map(|file| &file.blocks);
        let stable = ids.filter(|id| !self.open.values().any(|it| *it == Some(**id)));
        stable.map(|id| self.versions[id]).collect()
    }

    fn groups_with(&self, blocks: &BTreeSet<Block>) -> Vec<&(BlockGroup, Phase)> {
        let groups = self.groups.values().filter(|(group, _)| {
            blocks.contains(&group.block) || group.converted.iter().any(|it| blocks.contains(it))
        });
        groups.collect()
    }

    /// Returns the DataNodes that store a block, even with the wrong bytes.
    pub fn disks_with(&self, block: Block) -> Vec<NodeId> {
        self.disks.of(block).iter().map(|it| it.node).collect()
    }

    /// Returns a file's groups, except for those that are being converted in either direction.
    pub fn groups_of(&self, path: &str) -> Vec<BlockGroup> {
        let blocks = self.files.get(path).into_iter().flat_map(|it| &it.blocks);
        let mut groups = self.groups_with(&blocks.map(|id| self.versions[id]).collect());
        groups.retain(|(_, phase)| matches!(phase, Phase::Striped | Phase::Encoded));
        groups.into_iter().map(|(group, _)| group.clone()).collect()
    }

    /// Returns whether a reader of this file could come across forged parity.
    pub fn has_forgery(&self, path: &str) -> bool {
        let is_forged = |(_, member): (u8, Block)| {
            let crc = self.forged.get(&member.id).copied().flatten();
            self.disks.of(member).iter().any(|it| Some(it.crc) == crc)
        };
        let groups = self.groups_of(path);
        groups.iter().any(|group| group.members().any(is_forged))
    }

    /// Returns whether a forgery may have made the NameNode withhold parity that a reader needs.
    pub fn may_be_unreadable(&self, path: &str) -> bool {
        self.groups_of(path)
            .iter()
            .any(|group| self.is_beyond_repair(group, GroupHealth::Inconsistent))
    }

    fn names(&self, nodes: &[NodeId]) -> Vec<String> {
        nodes.iter().map(|node| self.world.name(*node)).collect()
    }

    fn describe_replicas(&self, block: Block) -> String {
        let mut text = format!("{block} is on {:?}", self.names(&self.holders(block)));
        for replica in self.disks.all().iter().filter(|it| it.block.id == block.id) {
            let name = self.world.name(replica.node);
            if replica.block != block {
                text += &format!(", as {} on {name}", replica.block);
            } else if self.crcs.get(&block) != Some(&replica.crc) {
                text += &format!(", wrong on {name}");
            }
        }
        if self.forged.contains_key(&block.id) {
            text += ", was forged";
        } else if self.damaged.contains(&block.id) {
            text += ", was damaged";
        }
        text
    }

    /// Formats the files, the group and the replicas of a block for a violation message.
    pub(super) fn describe(&self, block: Block) -> String {
        let mut groups = self.groups.values();
        let found =
            groups.find(|(it, _)| it.block.id == block.id || it.index_of(block.id).is_some());
        let is_related = |id: &BlockId| {
            *id == block.id || found.is_some_and(|(group, _)| group.index_of(*id).is_some())
        };
        let files = self
            .files
            .iter()
            .filter(|(_, it)| it.blocks.iter().any(is_related));
        let paths: Vec<&String> = files.map(|(path, _)| path).collect();
        let mut text = format!(
            "\n  at {:.3?}, txid {}, in {paths:?}: ",
            self.world.now(),
            self.applied
        );
        let Some((group, phase)) = found else {
            return text + self.describe_replicas(block).as_str();
        };
        text += &format!("{phase:?} {} group {}", group.policy, group.block);
        for (index, member) in group.members() {
            text += &format!("\n    {index}: {}", self.describe_replicas(member));
            if self.fingerprint(group, index).is_none() {
                text += ", has no fingerprint";
            }
        }
        text
    }

    pub(super) fn describe_file(&self, path: &str) -> String {
        let blocks = self.files.get(path).into_iter().flat_map(|it| &it.blocks);
        blocks.map(|id| self.describe(self.versions[id])).collect()
    }

    fn fail<T>(&self, block: Block, problem: &str) -> Checked<T> {
        Err(format!("{block} {problem}{}", self.describe(block)))
    }
}

/// What the owners report.
impl Model {
    /// Records that a file is about to be created, appended to or truncated. Only its first `kept`
    /// bytes are certain to stay.
    pub(super) fn begin_change(&mut self, path: &str, kept: usize) {
        let mut last = None;
        if let Some(file) = self.files.get_mut(path) {
            let mut offset = 0;
            file.blocks.retain(|id| {
                let is_kept = offset < kept;
                offset += self.versions[id].length as usize;
                is_kept
            });
            last = file.blocks.last().copied();
        }
        self.open.insert(path.into(), last);
    }

    /// Records a closed file, and checks that each new striped group has at least `spare` more
    /// members than it takes to decode it.
    pub(super) fn record_file(
        &mut self,
        path: &str,
        bytes: &[u8],
        located: &LocatedBlocks,
        spare: usize,
    ) -> Checked {
        let file = File {
            bytes: bytes.into(),
            checksum: None,
            blocks: located.blocks.iter().map(|it| it.block.id).collect(),
        };
        self.files.insert(path.into(), file);
        self.open.remove(path);
        for part in &located.blocks {
            let block = part.block;
            if self.versions.insert(block.id, block) == Some(block) {
                continue;
            }
            let bytes = &bytes[part.offset as usize..][..block.length as usize];
            let Some(policy) = located.ec_policy else {
                self.crcs.insert(block, crc32c(bytes));
                self.contents.insert(block, bytes.to_vec());
                continue;
            };
            self.world.count("striped groups written", 1);
            let group = BlockGroup::striped(block, policy);
            self.expect_members(&group, code::stripe(policy, bytes));
            let stored = group
                .members()
                .filter(|(_, it)| self.has_copies(*it, 1))
                .count();
            let required = group.needed() + spare;
            self.groups.insert(block.id, (group, Phase::Striped));
            if stored < required {
                let problem =
                    format!("was closed with {stored} good members instead of {required}");
                return self.fail(block, &problem);
            }
        }
        // A rule may have converted the file before its owner got here.
        self.encode_converted_groups();
        self.check_contents()?;
        self.check_deletions()
    }

    fn expect_members(&mut self, group: &BlockGroup, members: Vec<Vec<u8>>) {
        for (index, mut bytes) in (0..group.policy.width()).zip(members) {
            let member = group.member(index);
            assert_eq!(member.length, bytes.len() as u64, "{index} of {group:?}");
            self.crcs.insert(member, crc32c(&bytes));
            if let Some(crc) = self.forged.get_mut(&member.id) {
                code::forge(&mut bytes);
                *crc = Some(crc32c(&bytes));
            }
        }
    }

    fn encode_converted_groups(&mut self) {
        let groups = self.groups.values().map(|(group, _)| group);
        let new = groups.filter(|it| !self.crcs.contains_key(&it.member(it.policy.data())));
        let new: Vec<BlockGroup> = new.cloned().collect();
        for group in new {
            let data = group
                .converted
                .iter()
                .map(|it| self.contents.get(it).cloned());
            let data: Option<Vec<Vec<u8>>> = data.collect();
            if let Some(data) = data {
                self.expect_members(&group, code::encode(group.policy, data));
            }
        }
    }
}

/// Deliberate damage.
impl Model {
    pub(super) fn record_forgery(&mut self, member: BlockId) {
        self.world.count("parity blocks forged", 1);
        self.forged.insert(member, None);
        self.damaged.insert(member);
    }

    fn survives(&self, group: &BlockGroup, is_hit: impl Fn(Block) -> bool) -> bool {
        let left = group.members().filter(|(_, it)| {
            !is_hit(*it) && !self.damaged.contains(&it.id) && !self.holders(*it).is_empty()
        });
        left.count() >= group.needed()
    }

    /// Corrupts a member if the group is certain to survive that, and returns whether it did.
    pub fn try_corrupt(&mut self, group: &BlockGroup, index: u8) -> bool {
        let member = group.member(index);
        // A block with several replicas could leave its group before anyone notices the damage.
        let is_safe = self.disks.of(member).len() == 1 && self.survives(group, |it| it == member);
        if is_safe {
            tracing::info!("corrupting {member}");
            self.world.count("members corrupted", 1);
            self.damaged.insert(member.id);
            self.disks.corrupt(member);
        }
        is_safe
    }

    /// Returns whether every file is certain to survive the loss of a disk.
    pub(super) fn can_lose_disk(&self, node: NodeId) -> bool {
        let is_hit = |block: Block| self.holders(block).contains(&node);
        let mut blocks = self.needed_blocks();
        for (group, phase) in self.groups_with(&blocks) {
            // An undo relies on each member's first replica without reading it again.
            if *phase == Phase::Restoring || !self.survives(group, is_hit) {
                return false;
            }
            if *phase != Phase::Encoding {
                blocks.retain(|it| *it != group.block && !group.converted.contains(it));
            }
        }
        self.open.is_empty() && blocks.iter().all(|it| self.holders(*it).len() > 1)
    }

    /// Replaces a DataNode's disk with an empty one.
    pub fn lose_disk(&mut self, node: NodeId) {
        tracing::info!("wiping the disk of {}", self.world.name(node));
        self.world.count("disks replaced", 1);
        let lost = self.disks.all().iter().filter(|it| it.node == node);
        self.damaged.extend(lost.map(|it| it.block.id));
        self.disks.wipe(node);
    }

    /// Stops excusing damaged blocks. The active NameNode must know about all damage by now.
    pub(super) fn forget_damage(&mut self) {
        self.damaged.clear();
    }
}

/// The checks that hold at all times.
impl Model {
    /// Catches up with the disks and the journal, and checks what has changed.
    pub(super) fn observe(&mut self, audit: &Audit) -> Checked {
        let mut has_changed = self.disks.refresh();
        while let Some(bytes) = audit.committed_edit(self.applied + 1) {
            self.applied += 1;
            let edit = decode_versioned::<Edit>(Bytes::copy_from_slice(bytes), FormatRange::KNOWN);
            has_changed |= self.apply(edit.expect("a committed edit is valid").op)?;
        }
        if has_changed {
            self.check_contents()?;
            self.check_deletions()?;
        }
        Ok(())
    }

    /// Checks that an edit was safe, and applies it. Returns whether it concerns a group.
    fn apply(&mut self, op: EditOp) -> Checked<bool> {
        match op {
            EditOp::RecordVerification {
                group,
                verification,
            } => {
                self.verifications.insert(group, verification);
            }
            EditOp::BeginConversion { group, .. } => {
                self.groups.insert(group.block.id, (group, Phase::Encoding));
                self.encode_converted_groups();
            }
            EditOp::FinishConversion { group } => {
                self.world.count("conversions finished", 1);
                self.check_parity_is_ready(&self.groups[&group].0)?;
                self.groups
                    .entry(group)
                    .and_modify(|it| it.1 = Phase::Encoded);
            }
            EditOp::BeginRestore { group } => {
                self.groups
                    .entry(group)
                    .and_modify(|it| it.1 = Phase::Restoring);
            }
            EditOp::DissolveGroup { group } => {
                let (dissolved, phase) = &self.groups[&group];
                if *phase != Phase::Encoding {
                    self.world.count("conversions undone", 1);
                    self.check_replicas_are_back(dissolved)?;
                }
                self.groups.remove(&group);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn check_parity_is_ready(&self, group: &BlockGroup) -> Checked {
        let needed = self.needed_blocks();
        let is_needed = group.converted.iter().any(|it| needed.contains(it));
        for (index, member) in group.members() {
            if self.fingerprint(group, index).is_none() {
                return self.fail(member, "was not verified when its conversion finished");
            }
            if is_needed && self.crcs.contains_key(&member) && !self.has_copies(member, 1) {
                return self.fail(member, "was not durable when its conversion finished");
            }
        }
        Ok(())
    }

    fn check_replicas_are_back(&self, group: &BlockGroup) -> Checked {
        let needed = self.needed_blocks();
        let mut blocks = group.converted.iter().copied();
        match blocks.find(|it| needed.contains(it) && !self.has_copies(*it, REPLICAS_MIN)) {
            Some(block) => self.fail(block, "lost its parity before its replicas were back"),
            None => Ok(()),
        }
    }

    fn check_contents(&self) -> Checked {
        for replica in self.disks.all() {
            let is_wrong = self
                .crcs
                .get(&replica.block)
                .is_some_and(|crc| *crc != replica.crc);
            if is_wrong && self.forged.get(&replica.block.id) != Some(&Some(replica.crc)) {
                return self.fail(replica.block, "was finalized with the wrong bytes");
            }
        }
        for (group, _) in self.groups_with(&self.needed_blocks()) {
            for (index, member) in group.members() {
                let crcs = self.fingerprint(group, index).zip(self.crcs.get(&member));
                if crcs.is_some_and(|(recorded, right)| recorded != *right) {
                    return self.fail(member, "has the fingerprint of the wrong bytes");
                }
            }
        }
        Ok(())
    }

    fn check_deletions(&mut self) -> Checked {
        let needed = self.needed_blocks();
        let replicated = needed.iter().filter(|it| !it.id.is_grouped());
        let mut minimums: BTreeMap<Block, usize> =
            replicated.map(|it| (*it, REPLICAS_MIN)).collect();
        for (group, phase) in self.groups_with(&needed) {
            if *phase != Phase::Encoding {
                minimums.extend(group.members().map(|(_, member)| (member, 1)));
            }
        }
        let mut all = BTreeMap::new();
        for (block, minimum) in minimums {
            let holders = self.holders(block);
            let before = self.last_holders.get(&block).unwrap_or(&holders);
            if holders.len() < before.len() && !self.has_copies(block, minimum) {
                let problem = format!(
                    "lost a copy that it needed; it was on {:?}",
                    self.names(before)
                );
                return self.fail(block, &problem);
            }
            match (before.len(), holders.len()) {
                (0, 1..) => self.world.count("members rebuilt", 1),
                (2.., 1) if block.id.is_grouped() => {
                    self.world.count("surplus copies of members deleted", 1);
                }
                _ => {}
            }
            all.insert(block, holders);
        }
        for (group, phase) in self.groups_with(&needed) {
            if *phase == Phase::Encoded {
                self.check_rack_tolerance(group, &all)?;
            }
        }
        self.last_holders = all;
        Ok(())
    }

    /// Checks that a converted group still survives the loss of a rack, if it did at the last check.
    fn check_rack_tolerance(
        &self,
        group: &BlockGroup,
        holders: &BTreeMap<Block, Vec<NodeId>>,
    ) -> Checked {
        let has_shrunk = |it: Block| {
            self.last_holders
                .get(&it)
                .is_some_and(|before| before.iter().any(|node| !holders[&it].contains(node)))
        };
        let mut members = group.members().map(|(_, it)| it);
        if !members.clone().any(has_shrunk) || members.any(|it| self.damaged.contains(&it.id)) {
            return Ok(());
        }
        self.world.count("deletions checked for rack tolerance", 1);
        let [before, after] = [&self.last_holders, holders].map(|holders| {
            Spread::new(self.world.seed(), group, |index| {
                self.names(holders.get(&group.member(index)).map_or(&[], Vec::as_slice))
            })
        });
        if before.survives_any_rack() && !after.survives_any_rack() {
            return self.fail(
                group.block,
                &format!("no longer survives the loss of a rack, unlike {before:?}"),
            );
        }
        Ok(())
    }
}

/// The checks that hold after healing. `excluded` names the DataNodes that are out of service.
impl Model {
    fn copies_in_service(&self, block: Block, excluded: &BTreeSet<String>) -> Vec<String> {
        let mut names = self.names(&self.holders(block));
        names.retain(|name| !excluded.contains(name));
        names
    }

    pub(super) fn spread(&self, group: &BlockGroup, excluded: &BTreeSet<String>) -> Spread {
        Spread::new(self.world.seed(), group, |index| {
            self.copies_in_service(group.member(index), excluded)
        })
    }

    pub(super) fn check_replicated(&self, id: BlockId, excluded: &BTreeSet<String>) -> Checked {
        let block = self.versions[&id];
        if self.copies_in_service(block, excluded).len() != usize::from(REPLICATION) {
            return self.fail(block, &format!("should have {REPLICATION} replicas"));
        }
        Ok(())
    }

    /// Returns `true` if a group is in perfect condition, and `false` if it is beyond repair.
    pub(super) fn check_group(
        &self,
        located: &LocatedGroup,
        excluded: &BTreeSet<String>,
    ) -> Checked<bool> {
        let (group, health) = (&located.group, located.health);
        if health != GroupHealth::Verified {
            if self.is_beyond_repair(group, health) {
                return Ok(false);
            }
            return self.fail(group.block, &format!("is {health:?}"));
        }
        let spread = self.spread(group, excluded);
        if !group.is_striped() && !spread.survives_any_rack() {
            return self.fail(group.block, "would not survive the loss of a rack");
        }
        if spread.datanodes() < group.members().count() {
            return self.fail(group.block, "has fewer DataNodes than members");
        }
        let mut used = BTreeSet::new();
        for (index, member) in group.members() {
            let listed = located.members.iter().filter(|it| it.index == index);
            let mut listed: Vec<String> = listed.map(|it| it.target.name.clone()).collect();
            listed.retain(|name| !excluded.contains(name));
            let stored = self
                .disks
                .of(member)
                .iter()
                .map(|it| self.world.name(it.node));
            let stored: BTreeSet<String> = stored.filter(|it| !excluded.contains(it)).collect();
            let good = self.copies_in_service(member, excluded);
            listed.sort();
            let copies = 1 + usize::from(good.len() == 2 && spread.needs_spare(index));
            if (good.len(), stored.len()) != (copies, copies) || listed != good {
                let problem = format!("should be stored once; the NameNode lists {listed:?}");
                return self.fail(member, &problem);
            }
            if copies == 1 && !used.insert(good) {
                return self.fail(member, "shares its DataNode with another member");
            }
        }
        Ok(true)
    }

    /// Returns whether a data block is missing and nothing could confirm a replacement.
    fn is_beyond_repair(&self, group: &BlockGroup, health: GroupHealth) -> bool {
        let is_missing = |member: Block| self.holders(member).is_empty();
        let left = group.members().filter(|(_, it)| !is_missing(*it)).count();
        let was_forged = group
            .members()
            .any(|(_, it)| self.forged.contains_key(&it.id));
        let lacks_fingerprint = group.members().any(|(index, it)| {
            index < group.policy.data()
                && is_missing(it)
                && self.fingerprint(group, index).is_none()
        });
        let is_unconfirmed = left == group.needed() && lacks_fingerprint;
        // Lease recovery may have kept just enough members, with the forged one among them.
        let is_lost = was_forged && left < group.needed();
        match health {
            GroupHealth::Unverifiable => is_unconfirmed || is_lost,
            GroupHealth::Inconsistent => (was_forged && is_unconfirmed) || is_lost,
            GroupHealth::Lost => is_lost,
            GroupHealth::Unverified | GroupHealth::Verified => false,
        }
    }
}
