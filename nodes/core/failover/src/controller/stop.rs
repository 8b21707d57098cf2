//! Hands the active role over before the process exits.

use super::command::Pending;
use super::{Controller, Phase};
use hadal_types::Tick;

/// The longest time by which a handover may delay the exit.
const STOP_MAX_MS: u64 = 10_000;

/// The progress of a graceful stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    since: Tick,
    /// Whether the search for a successor is over.
    is_decided: bool,
}

impl Controller {
    /// Prepares for the process to exit. This NameNode no longer stands for election. If it is
    /// active and failover is automatic, it hands the role to a standby that is ready.
    pub fn handle_stop(&mut self, now: Tick) {
        self.check_lease_expiry(now);
        self.stop = Some(Stop {
            since: now,
            is_decided: !self.config.automatic,
        });
        self.cancel_check();
        // A peer may have become ready, or stopped, since the last probe.
        for peer in 0..self.peers.len() {
            self.probe(now, peer);
        }
        self.advance(now);
    }

    /// Returns whether there is nothing left to wait for after [`Controller::handle_stop`].
    #[must_use]
    pub fn may_exit(&self, now: Tick) -> bool {
        self.stop.is_some_and(|stop| {
            let is_handing_over = matches!(self.pending, Some(Pending::Handover { .. }));
            (stop.is_decided && !is_handing_over)
                // The whole cluster may be stopping.
                || !self.journal_reachable(now)
                || now.ms_since(stop.since) >= STOP_MAX_MS
        })
    }

    pub(super) fn advance_stop(&mut self, now: Tick) {
        let Some(Stop {
            since,
            is_decided: false,
        }) = self.stop
        else {
            return;
        };
        if matches!(self.phase, Phase::Serving { .. }) {
            let is_probed = |peer: &usize| self.peers[*peer].probed_at > since;
            let successor = self.eligible_peers(now).find(is_probed);
            if let Some(peer) = successor {
                self.cancel_check();
                self.start_handover(now, None, peer, "this NameNode is stopping".into());
            } else if !(0..self.peers.len()).all(|peer| is_probed(&peer)) {
                return;
            }
        }
        self.stop = Some(Stop {
            since,
            is_decided: true,
        });
    }
}
