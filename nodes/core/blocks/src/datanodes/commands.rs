//! The commands for one DataNode. Each command is held until the edit that caused it is committed.
//! It is then assigned a sequence number and resent until the DataNode executes it.

use crate::schedule::Garbage;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem::discriminant;
use hadal_proto::datanode::{Action, Command};
use hadal_types::{Block, Epoch, Tick, TxId};

/// Maximum number of transfer and recovery commands waiting for their edits to be committed. Any
/// more are dropped, and the NameNode reissues them after a timeout.
const WAITING_MAX: usize = 65_536;
/// Maximum number of transfers or recoveries per command.
const BATCH_MAX: usize = 64;
/// Maximum number of replica locations in merged recoveries. [`SENT_MAX`] commands must fit in one
/// frame, even with wide groups and long host names, or no heartbeat response would get through.
const LOCATIONS_MAX: usize = 256;
/// Maximum number of commands sent but not yet executed.
const SENT_MAX: usize = 16;

/// The command stream to one DataNode. Commands are numbered within each epoch, so that the
/// DataNode runs them in order and at most once.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    epoch: Epoch,
    sequence: u64,
    /// Queued actions, each with the txid of the edit that caused it. The queue is sorted because
    /// txids only increase.
    waiting: VecDeque<(TxId, Action)>,
    sent: VecDeque<Command>,
}

impl Outbox {
    /// Starts a new epoch and discards all commands from the old one.
    pub(crate) fn restart(&mut self, epoch: Epoch) {
        *self = Self {
            epoch,
            ..Self::default()
        };
    }

    /// Makes future sequence numbers higher than `sequence`. This matters when the NameNode forgets
    /// a DataNode that later returns in the same epoch. The DataNode still remembers the highest
    /// number it executed and would ignore lower numbers as duplicates.
    pub(crate) fn number_above(&mut self, sequence: u64) {
        self.sequence = self.sequence.max(sequence);
    }

    /// The highest sequence number assigned so far.
    pub(crate) fn last_number(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn push(&mut self, cause: TxId, action: Action) {
        let is_reissued = matches!(
            action,
            Action::Transfer { .. } | Action::RecoverBlock { .. } | Action::ProcessGroup { .. }
        );
        if !is_reissued {
            // This kind of command is never reissued, so always queue it. Only the newest one of
            // each kind matters.
            let kind = discriminant(&action);
            self.waiting
                .retain(|(_, other)| discriminant(other) != kind);
        } else if self.waiting.len() >= WAITING_MAX {
            return;
        }
        self.waiting.push_back((cause, action));
    }

    /// Records that the DataNode has executed all commands up to `executed` in `epoch`.
    pub(crate) fn acknowledge(&mut self, epoch: Epoch, executed: u64) {
        if epoch == self.epoch {
            while self
                .sent
                .front()
                .is_some_and(|command| command.sequence <= executed)
            {
                self.sent.pop_front();
            }
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.sent.len() < SENT_MAX
    }

    /// Assigns a sequence number to a command whose edit is committed. The next call to
    /// [`Self::take`] returns the command.
    pub(crate) fn send(&mut self, action: Action) {
        self.sequence += 1;
        self.sent.push_back(Command {
            epoch: self.epoch,
            sequence: self.sequence,
            action,
        });
    }

    /// Returns the commands to send now. These include commands already sent but not executed, and
    /// queued commands whose edit is at or below `committed`.
    pub(crate) fn take(&mut self, committed: TxId) -> Vec<Command> {
        while self.has_room()
            && self
                .waiting
                .front()
                .is_some_and(|(cause, _)| *cause <= committed)
            && let Some((_, mut action)) = self.waiting.pop_front()
        {
            // The number of outstanding commands is limited, so fill each one.
            while let Some((cause, next)) = self.waiting.front_mut()
                && *cause <= committed
                && merge(&mut action, next)
            {
                self.waiting.pop_front();
            }
            self.send(action);
        }
        self.sent.iter().cloned().collect()
    }
}

/// Moves the work of `next` into `action` and returns `true`, if one command can carry both.
fn merge(action: &mut Action, next: &mut Action) -> bool {
    fn append<T>(work: &mut Vec<T>, more: &mut Vec<T>) -> bool {
        let fits = work.len() + more.len() <= BATCH_MAX;
        if fits {
            work.append(more);
        }
        fits
    }
    match (action, next) {
        (Action::Transfer { work }, Action::Transfer { work: more }) => append(work, more),
        (Action::RecoverBlock { work }, Action::RecoverBlock { work: more }) => {
            let locations = work.iter().chain(more.iter()).map(|it| {
                it.locations.len() + it.group.as_ref().map_or(0, |group| group.members.len())
            });
            let count: usize = locations.sum();
            count <= LOCATIONS_MAX && append(work, more)
        }
        _ => false,
    }
}

/// One replica to delete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deletion {
    pub(crate) block: Block,
    pub(crate) storage: u32,
    cause: TxId,
    /// When the deletion was sent, or `None` if it is waiting to be sent or resent.
    sent: Option<Tick>,
    /// Whether the deletion has been sent at least once, in which case the DataNode may execute it.
    ever_sent: bool,
}

/// The replicas that one DataNode must delete. Each stays listed until the DataNode reports it
/// deleted. Deletions are resent after a timeout, because a DataNode forgets its commands when it
/// restarts.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    pending: BTreeMap<u64, Deletion>,
    /// How many of the pending deletions are for internal blocks of groups.
    internal_blocks: u64,
    unsent: VecDeque<u64>,
    sent: VecDeque<(Tick, u64)>,
}

impl Deletions {
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn internal_blocks(&self) -> u64 {
        self.internal_blocks
    }

    pub(crate) fn clear(&mut self, garbage: &mut Garbage) {
        garbage.add(core::mem::take(self).pending);
    }

    /// Schedules a replica for deletion, unless it is already listed with the same generation
    /// stamp.
    pub(crate) fn add(&mut self, key: u64, block: Block, storage: u32, cause: TxId) {
        if let Some(old) = self.pending.get_mut(&key)
            && old.block.generation_stamp == block.generation_stamp
        {
            // The replica may have moved to another volume.
            old.storage = storage;
            return;
        }
        let deletion = Deletion {
            block,
            storage,
            cause,
            sent: None,
            ever_sent: false,
        };
        let is_new = self.pending.insert(key, deletion).is_none();
        self.internal_blocks += u64::from(is_new && block.id.is_grouped());
        self.unsent.push_back(key);
    }

    pub(crate) fn get(&self, key: u64) -> Option<&Deletion> {
        self.pending.get(&key)
    }

    /// Cancels a deletion. Returns `false` if it has already been sent or is not listed.
    pub(crate) fn revoke(&mut self, key: u64) -> bool {
        let unsent = self.pending.get(&key).is_some_and(|it| !it.ever_sent);
        if unsent {
            self.done(key);
        }
        unsent
    }

    /// Records that the replica has been deleted.
    pub(crate) fn done(&mut self, key: u64) {
        let removed = self.pending.remove(&key);
        self.internal_blocks -= u64::from(removed.is_some_and(|it| it.block.id.is_grouped()));
    }

    /// Drops the deletions listed for `storage`, whether or not they have been sent.
    pub(crate) fn forget_storage(&mut self, storage: u32) {
        for key in self.between((0, u64::MAX), storage) {
            self.done(key);
        }
    }

    /// Iterates over the keys and blocks, from the key `first` on.
    pub(crate) fn blocks_from(&self, first: u64) -> impl Iterator<Item = (u64, Block)> {
        self.pending
            .range(first..)
            .map(|(key, it)| (*key, it.block))
    }

    /// Returns the keys in the given range that are listed for `storage`.
    pub(crate) fn between(&self, (first, last): (u64, u64), storage: u32) -> Vec<u64> {
        self.pending
            .range(first..=last)
            .filter(|(_, deletion)| deletion.storage == storage)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns all deletions listed for `storage`, in key order.
    pub(crate) fn of(&self, storage: u32) -> impl Iterator<Item = (u64, &Block)> {
        self.pending
            .iter()
            .filter(move |(_, deletion)| deletion.storage == storage)
            .map(|(key, deletion)| (*key, &deletion.block))
    }

    /// Requeues all deletions that were already sent, because a DataNode that has re-registered may
    /// have forgotten them.
    pub(crate) fn resend_all(&mut self) {
        while let Some((_, key)) = self.sent.pop_front() {
            self.requeue(key);
        }
    }

    fn requeue(&mut self, key: u64) {
        if let Some(deletion) = self.pending.get_mut(&key)
            && deletion.sent.take().is_some()
        {
            self.unsent.push_back(key);
        }
    }

    /// Returns up to `limit` replicas whose deletions are committed and ready to send. A deletion
    /// that is still unconfirmed `timeout_ms` after it was sent is returned again.
    pub(crate) fn take(
        &mut self,
        now: Tick,
        committed: TxId,
        timeout_ms: u64,
        limit: usize,
    ) -> Vec<Block> {
        while let Some((sent, key)) = self.sent.front().copied()
            && now.ms_since(sent) >= timeout_ms
        {
            self.sent.pop_front();
            if self
                .pending
                .get(&key)
                .is_some_and(|deletion| deletion.sent == Some(sent))
            {
                self.requeue(key);
            }
        }
        let mut blocks = Vec::new();
        while blocks.len() < limit
            && let Some(key) = self.unsent.pop_front()
        {
            let Some(deletion) = self.pending.get_mut(&key) else {
                continue;
            };
            if deletion.sent.is_some() {
                continue;
            }
            if deletion.cause > committed {
                // Txids increase along the queue, except for a few resent deletions. Stop here,
                // because the remaining deletions are not committed either.
                self.unsent.push_front(key);
                break;
            }
            deletion.sent = Some(now);
            deletion.ever_sent = true;
            blocks.push(deletion.block);
            self.sent.push_back((now, key));
        }

        blocks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::{BlockId, GenerationStamp};

    fn block(id: u64) -> Block {
        Block {
            id: BlockId(id),
            generation_stamp: GenerationStamp(1),
            length: 1,
        }
    }

    #[test]
    fn commands_wait_for_commit_and_are_resent_until_executed() {
        let mut outbox = Outbox::default();
        outbox.restart(Epoch(4));
        outbox.push(TxId(5), Action::ReportNow);
        outbox.push(TxId(7), bandwidth(1));
        assert!(
            outbox.take(TxId(4)).is_empty(),
            "a command should not be sent before its edit is committed"
        );
        assert_eq!(outbox.take(TxId(6)).len(), 1);
        let both = outbox.take(TxId(7));
        assert_eq!(
            both.iter().map(|c| c.sequence).collect::<Vec<_>>(),
            [1, 2],
            "the first command is resent"
        );
        outbox.acknowledge(Epoch(3), 2);
        assert_eq!(
            outbox.take(TxId(7)).len(),
            2,
            "an acknowledgment from another epoch is ignored"
        );
        outbox.acknowledge(Epoch(4), 1);
        assert_eq!(outbox.take(TxId(7))[0].sequence, 2);
        outbox.acknowledge(Epoch(4), 2);
        assert!(outbox.take(TxId(9)).is_empty());
    }

    fn bandwidth(bytes_per_s: u64) -> Action {
        Action::BalancerBandwidth { bytes_per_s }
    }

    /// During a long quorum outage, nothing is committed and the outbox fills up. Commands that are
    /// never reissued must still be accepted.
    #[test]
    fn full_outbox_accepts_one_shot_commands() {
        let work = hadal_proto::datanode::TransferWork {
            block: block(1),
            targets: Vec::new(),
        };
        let mut outbox = Outbox::default();
        for _ in 0..2 * WAITING_MAX {
            let work = alloc::vec![work.clone()];
            outbox.push(TxId(1), Action::Transfer { work });
        }
        for round in 1..=3 {
            outbox.push(TxId(1), Action::ReportNow);
            outbox.push(TxId(1), bandwidth(round));
        }
        let mut sent = Vec::new();
        loop {
            let commands = outbox.take(TxId(1));
            let Some(last) = commands.last() else { break };
            outbox.acknowledge(Epoch(0), last.sequence);
            sent.extend(commands.into_iter().map(|command| command.action));
        }
        assert_eq!(
            sent[WAITING_MAX / BATCH_MAX..],
            [Action::ReportNow, bandwidth(3)]
        );
    }

    #[test]
    fn deletions_are_resent_until_confirmed() {
        let mut deletions = Deletions::default();
        let now = Tick::from_ms(10);
        for id in 1..=3 {
            deletions.add(id, block(id), 0, TxId(id));
        }
        assert_eq!(deletions.take(now, TxId(2), 100, 10), [block(1), block(2)]);
        assert!(deletions.take(now, TxId(2), 100, 10).is_empty());
        deletions.done(1);
        assert_eq!(
            deletions.take(now.after_ms(50), TxId(3), 100, 10),
            [block(3)]
        );
        assert_eq!(
            deletions.take(now.after_ms(100), TxId(3), 100, 10),
            [block(2)],
            "timeout"
        );
        deletions.resend_all();
        assert_eq!(deletions.take(now.after_ms(101), TxId(3), 100, 1).len(), 1);
        assert_eq!(deletions.len(), 2);
        assert!(
            !deletions.revoke(2),
            "the DataNode may have received the deletion"
        );
        deletions.add(4, block(4), 0, TxId(4));
        assert!(deletions.revoke(4) && !deletions.revoke(4));
    }
}
