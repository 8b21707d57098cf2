//! Decides which members of a pipeline cannot offer their replicas, and how long recovery waits for
//! them.
//!
//! A disk that has failed or was removed may come back, like a DataNode that has gone silent. Both get
//! one dead interval. After that, recovery continues with the other members. If there are none, it
//! waits until the operator declares the DataNode lost.

use crate::map::Open;
use crate::reader::Reader;
use alloc::vec::Vec;
use hadal_proto::admin::Absence;
use hadal_proto::edit::PipelineMember;
use hadal_types::{BlockId, Planted, Tick};

/// A member of a pipeline that cannot offer its replica.
pub(crate) struct Absent<'a> {
    pub(crate) member: &'a PipelineMember,
    pub(crate) cause: Absence,
    /// When recovery stops waiting, or `None` if the replica is permanently lost.
    pub(crate) until: Option<Tick>,
}

impl Absent<'_> {
    pub(super) fn is_awaited(&self, now: Tick) -> bool {
        self.until.is_some_and(|it| now < it)
    }
}

/// Returns the absent members of the pipeline of a replicated block, or of one block of a group.
pub(crate) fn absent_members(reader: Reader<'_>, block: BlockId) -> Vec<Absent<'_>> {
    let Some(open) = reader.map.open(block) else {
        return Vec::new();
    };
    let describe = |member| {
        let (cause, until) = absence(reader, block, open, member)?;
        let until = until.max(reader.nodes.expected_until(reader.status));
        let until = (!reader.nodes.is_permanently_lost(member)).then_some(until);
        Some(Absent {
            member,
            cause,
            until,
        })
    };
    open.pipeline.iter().filter_map(describe).collect()
}

fn absence(
    reader: Reader<'_>,
    block: BlockId,
    open: &Open,
    member: &PipelineMember,
) -> Option<(Absence, Tick)> {
    let nodes = reader.nodes;
    let Some(node) = nodes
        .find(member.datanode)
        .filter(|it| nodes.node(*it).alive)
    else {
        // A dead DataNode has had its interval.
        return Some((Absence::Datanode, Tick::default()));
    };
    let (entry, stamp) = (nodes.node(node), reader.map.entry(block)?.stamp());
    let is_on_node = |storage: &u32| nodes.node_of(*storage) == node;
    let told_at = told_of_loss(reader, block, node);
    let reported = open.replicas(0).map(|it| it.storage);
    let mut reported = reported.chain(reader.map.live_replicas(block));
    let is_present = open.actual_storage_on(nodes, node).is_some()
        || reported.any(|it| is_on_node(&it) && nodes.is_usable(it));
    if is_present && told_at.is_none() {
        return None;
    }
    // A hung disk still has its data, however long it has been hanging.
    if nodes.has_hidden_replicas(node) {
        return Some((Absence::HungDisk, Tick::NEVER));
    }
    // The DataNode chooses the volume, so the one in the pipeline is only a guess.
    let last_seen = open.replicas(0).map(|it| it.storage).find(is_on_node);
    let expected = nodes.storage_of_member(member);
    let storage = match last_seen.filter(|it| !nodes.is_usable(*it)) {
        Some(lost) => Some(nodes.storage(lost).uuid),
        None if expected.is_none_or(|it| !nodes.is_usable(it)) => Some(member.storage),
        None if told_at.is_some() => None,
        // After a restart, the DataNode cannot know what is on a disk that it has not loaded.
        None if entry.registered_stamp.0 >= stamp && lacks_disk(reader, node) => None,
        None => return None,
    };
    let since = entry.storage_lost_at.max(entry.registered_at);
    let since = since.max(told_at.unwrap_or_default());
    let until = match Planted::AwaitFailedVolume.is_on() {
        true => Tick::NEVER,
        false => since.after_ms(reader.status.config().dead_interval_ms),
    };
    Some((Absence::LostDisk { storage }, until))
}

/// Returns whether a DataNode is running without a disk that it had before.
pub(super) fn lacks_disk(reader: Reader<'_>, node: u32) -> bool {
    let (nodes, entry) = (reader.nodes, reader.nodes.node(node));
    // A DataNode forgets a removed disk when it restarts once more, and a NameNode when it restarts
    // at all, so ask both. The NameNode also keeps storages that were replaced long ago.
    let dead_interval_ms = reader.status.config().dead_interval_ms;
    let is_loss_recent = reader.status.now() < entry.storage_lost_at.after_ms(dead_interval_ms)
        && entry.storages.iter().any(|it| nodes.storage(*it).lost);
    let is_removed = entry.lacks_former_volume || is_loss_recent;
    entry.failed_volumes > 0 || (is_removed && !Planted::OverlookRemovedVolume.is_on())
}

/// Returns when an attempt learned that a DataNode has lost its replica with a disk, unless that
/// node's disks may have changed since.
fn told_of_loss(reader: Reader<'_>, block: BlockId, node: u32) -> Option<Tick> {
    let first = block.split().map_or(block, |(group, _)| group);
    let known = &reader.map.recovery(first)?.lost_disks;
    let (_, at) = known.iter().find(|it| it.0 == node)?;
    (reader.nodes.node(node).registered_at <= *at).then_some(*at)
}
