//! Handles `recoverLease` on a file whose last block has not been reported by any DataNode.
//!
//! After a restart, HDFS drops such a block without consulting the DataNodes and returns `true`,
//! which loses flushed data if a report is merely late. Hadal first queries the DataNodes in the
//! pipeline. That takes one heartbeat interval, so the NameNode delays its reply, and a single call
//! still closes the file.

use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::output::Answer;
use crate::permission::Intent;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_proto::client::{Reply, Request, Response};
use hadal_types::{BlockId, BlockState, InodeId, Tick};

/// Maximum time to delay the reply to a `recoverLease` call, in milliseconds. After that, the lease
/// monitor replies `false` on its next run.
const HOLD_MS: u64 = 5_000;

/// Maps each file to the ticket and deadline of the call that started its recovery.
#[derive(Debug, Default)]
pub(crate) struct HeldRecoveries(BTreeMap<InodeId, (u64, Tick)>);

impl HeldRecoveries {
    fn hold(&mut self, now: Tick, inode: InodeId, ticket: u64) {
        let earlier = self.0.insert(inode, (ticket, now.after_ms(HOLD_MS)));
        debug_assert!(earlier.is_none(), "a block can enter recovery only once");
    }

    fn take(&mut self, inode: InodeId) -> Option<u64> {
        self.0.remove(&inode).map(|(ticket, _)| ticket)
    }

    fn expired(&self, now: Tick) -> Vec<InodeId> {
        let expired = self.0.iter().filter(|(_, (_, deadline))| *deadline <= now);
        expired.map(|(inode, _)| *inode).collect()
    }

    /// Removes all held calls and returns their tickets.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = u64> + use<> {
        core::mem::take(&mut self.0)
            .into_values()
            .map(|(ticket, _)| ticket)
    }
}

impl Namesystem {
    /// Returns the file's last block if `request` is a lease recovery and the block appears to be
    /// unwritten.
    pub(crate) fn unwritten_block(
        &self,
        context: Context<'_>,
        request: &Request,
    ) -> Option<BlockId> {
        let Request::RecoverLease { path } = request else {
            return None;
        };
        let resolved = self.checker(context).resolve(path, Intent::Read).ok()?;
        let entry = resolved.target()?;
        let last = entry.inode.file()?.blocks.last()?;
        self.blocks.looks_unwritten(last.id).then_some(last.id)
    }

    /// Holds the reply to a call that has started the recovery of `block`. Returns whether the
    /// reply was held.
    pub(crate) fn hold_for_recovery(&mut self, now: Tick, ticket: u64, block: BlockId) -> bool {
        let stored = self.blocks.stored(block);
        let Some(stored) = stored.filter(|it| it.state == BlockState::UnderRecovery) else {
            return false;
        };
        self.held_recoveries.hold(now, stored.inode, ticket);
        true
    }

    /// Replies to the call that is waiting for this file, if any.
    pub(super) fn release_held_recovery(&mut self, inode: InodeId, is_closed: bool) {
        if let Some(ticket) = self.held_recoveries.take(inode) {
            let txid = self.applied();
            let response = Response::Flag { value: is_closed };
            let answer = Answer::Client(Ok(Reply { txid, response }));
            self.barrier.answer(txid, ticket, answer);
        }
    }

    pub(super) fn expire_held_recoveries(&mut self, now: Tick) {
        for inode in self.held_recoveries.expired(now) {
            self.release_held_recovery(inode, false);
        }
    }
}
