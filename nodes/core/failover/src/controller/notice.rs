//! Ends a lease that only looks valid because the local clock has stopped, as it does in a paused
//! virtual machine.
//!
//! Every lease request carries a new random [`Notice`], which comes back as a datagram if the grant
//! expires. With a running clock, the holder has stopped relying on that grant by then. A notice for
//! a grant that it still relies on proves that its clock has missed some time.

use super::output::{Jn, Output};
use super::{Controller, Phase};
use crate::timing::NOTICE_LIFETIME_MS;
use alloc::collections::BTreeMap;
use hadal_proto::election::{ActiveView, Notice, PeerNotice};
use hadal_types::{Planted, Tick};

/// The number of waiting datagrams from which the socket may have dropped some. It holds more, even
/// with Linux's default limit on buffers.
const BACKLOG_MAX: usize = 64;

/// The last notice that each JournalNode has shown for each peer, and when it did so.
pub(super) type PeerNotices = BTreeMap<(usize, Jn), (Notice, Tick)>;

impl Controller {
    /// Records the notice that the driver adds to a lease request. Call this before sending it.
    pub fn note_notice_issued(&mut self, now: Tick, notice: &Notice) {
        self.lease.note_payload(now, notice.payload);
    }

    /// Reads a bounded number of the datagrams that wait at the notice port, and returns whether
    /// they call for [`Controller::handle_clock_stop`]. The driver must do both under one lock, or
    /// another thread could find the port empty and the lease still valid.
    pub fn has_notice(&self, now: Tick, payloads: impl Iterator<Item = u128>) -> bool {
        let mut count = 0;
        let mut payloads = payloads.take(BACKLOG_MAX).inspect(|_| count += 1);
        let has_proof = payloads.any(|it| self.lease.relies_on(now, it));
        // Junk may have displaced a notice. It does not prolong a suspension, though, or a flood
        // could force a failover.
        let is_in_doubt = count == BACKLOG_MAX && self.serving_epoch().is_some();
        (has_proof || is_in_doubt && !self.is_suspended(now))
            && !Planted::IgnoreDeposalNotice.is_on()
    }

    /// Lets the lease lapse. An active NameNode is suspended, and resumes if it has no successor.
    pub fn handle_clock_stop(&mut self, now: Tick) {
        self.lease.void();
        self.renew_at = self.renew_at.min(now);
        self.handle_timeout(now);
    }

    /// Remembers the peers' notices, because a JournalNode may restart or be unable to deliver them.
    pub(super) fn note_peer_notices(&mut self, now: Tick, jn: Jn, view: &ActiveView) {
        for PeerNotice { namenode, notice } in &view.notices {
            // If both claim the lease, it may be this NameNode that has been deposed.
            let is_rival = self.has_won() && view.holder == *namenode;
            let peer = self.peers.iter().position(|it| it.name == *namenode);
            if let Some(peer) = peer.filter(|_| !is_rival) {
                self.peer_notices.insert((peer, jn), (*notice, now));
            }
        }
    }

    /// Stops notifying a peer that has reported that it is not active.
    pub(super) fn forget_peer_notices(&mut self, name: &str) {
        let peers = &self.peers;
        self.peer_notices
            .retain(|(peer, _), _| peers[*peer].name != name);
    }

    /// Notifies this NameNode's predecessors, if it has won the lease.
    pub(super) fn send_notices(&mut self, now: Tick) {
        if !self.holds_lease(now) {
            return;
        }
        self.peer_notices
            .retain(|_, (_, seen_at)| now < seen_at.after_ms(NOTICE_LIFETIME_MS));
        for &(notice, _) in self.peer_notices.values() {
            self.outputs.push_back(Output::SendNotice { notice });
        }
    }

    fn has_won(&self) -> bool {
        matches!(self.phase, Phase::Claiming { .. } | Phase::Serving { .. })
    }
}
