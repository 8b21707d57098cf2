//! Decides whether this DataNode is isolated: it can reach the NameNodes, but not any other
//! DataNode.
//!
//! Failed probes alone prove nothing, because the peers may be dead. A peer is a *witness* only if
//! the active NameNode heard from it after the probes began to fail, and a later probe still could
//! not reach it. This DataNode needs two witnesses to declare itself isolated, because a single
//! broken link does not show which end is at fault.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::datanode::{Impairment, PROBED_PEERS_MAX, Peer};
use hadal_types::{DatanodeUuid, Tick};

/// The timeout for one round of probes.
pub const ROUND_MS: u64 = 2_000;
const WITNESSES_MIN: usize = 2;

/// A round of probes, which succeeds as soon as any peer responds.
#[derive(Clone, Debug)]
pub struct Round {
    /// The peers to probe. May be empty.
    pub peers: Vec<Peer>,
    started: Tick,
    /// The peers that become witnesses if the round fails.
    witnesses: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
enum Links {
    /// The last round succeeded, or there was no peer to probe.
    #[default]
    Working,
    /// Every round since `since` has failed. `witnesses` holds the last round's witnesses. If this
    /// node was already isolated and that round had only one witness, the earlier list is kept.
    Failing { since: Tick, witnesses: Vec<String> },
}

/// This DataNode's view of its links to other DataNodes.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// The maximum time from the first failed round to a decision on whether this node is isolated.
    verdict_timeout_ms: u64,
    peers: Vec<Peer>,
    peers_received: Tick,
    links: Links,
    last_success: Option<Tick>,
}

impl Isolation {
    /// Creates the state for a cluster whose DataNodes send heartbeats at the given interval.
    #[must_use]
    pub fn new(heartbeat_interval_ms: u64) -> Self {
        Self {
            // Each peer needs one heartbeat to become a witness. This node learns of that heartbeat
            // by the end of the round in progress, and the next round confirms that the peer is
            // unreachable. One extra round is a safety margin.
            verdict_timeout_ms: heartbeat_interval_ms + 3 * ROUND_MS,
            peers: Vec::new(),
            peers_received: Tick(0),
            links: Links::Working,
            last_success: None,
        }
    }

    /// Records the peers in a heartbeat response from the active NameNode.
    pub fn handle_peers(&mut self, now: Tick, peers: Vec<Peer>) {
        (self.peers, self.peers_received) = (peers, now);
    }

    /// Returns the round of probes to run now.
    #[must_use]
    pub fn begin_round(&self, now: Tick) -> Round {
        let peers: Vec<Peer> = self.peers.iter().take(PROBED_PEERS_MAX).cloned().collect();
        let is_witness = |peer: &&Peer| match self.links {
            Links::Working => false,
            Links::Failing { since, .. } => since.after_ms(peer.silent_ms) < self.peers_received,
        };
        let witnesses = peers.iter().filter(is_witness);
        Round {
            witnesses: witnesses.map(|peer| peer.name.clone()).collect(),
            started: now,
            peers,
        }
    }

    /// Records the outcome of a round. `reached` means that some DataNode responded during it.
    pub fn end_round(&mut self, now: Tick, round: Round, reached: bool) {
        if reached || round.peers.is_empty() {
            self.links = Links::Working;
            self.last_success = Some(now);
            return;
        }
        // Losing a witness does not mean that the network has recovered. This node still counts as
        // isolated as long as any live peer is unreachable.
        if self.impairment().is_some() && (1..WITNESSES_MIN).contains(&round.witnesses.len()) {
            return;
        }
        let since = match self.links {
            Links::Working => round.started,
            Links::Failing { since, .. } => since,
        };
        let witnesses = round.witnesses;
        self.links = Links::Failing { since, witnesses };
    }

    /// Returns the impairment to report if this DataNode is isolated.
    #[must_use]
    pub fn impairment(&self) -> Option<Impairment> {
        match &self.links {
            Links::Failing { witnesses, .. } if witnesses.len() >= WITNESSES_MIN => {
                let peers = witnesses.clone();
                Some(Impairment::Isolated { peers })
            }
            _ => None,
        }
    }

    /// Returns whether the probes are failing and this node may soon be declared isolated. In that
    /// case, the driver should send a heartbeat to refresh the peer list, and start the next round
    /// soon.
    #[must_use]
    pub fn is_undecided(&self, now: Tick) -> bool {
        let Links::Failing { since, .. } = self.links else {
            return false;
        };
        self.peers.len() >= WITNESSES_MIN
            && self.impairment().is_none()
            && now.ms_since(since) < self.verdict_timeout_ms
    }

    /// Returns whether [`Self::impairment`] can be trusted to explain a link that failed at
    /// `failed_at`. If not, more rounds are needed.
    #[must_use]
    pub fn has_verdict(&self, now: Tick, failed_at: Tick) -> bool {
        match self.links {
            Links::Working => {
                self.peers.len() < WITNESSES_MIN || self.last_success >= Some(failed_at)
            }
            Links::Failing { .. } => !self.is_undecided(now),
        }
    }

    /// Returns whether the NameNode has reported `node` as isolated since the time `after`.
    #[must_use]
    pub fn is_peer_isolated(&self, node: DatanodeUuid, after: Tick) -> bool {
        let mut peers = self.peers.iter();
        self.peers_received > after && peers.any(|peer| peer.uuid == node && peer.is_isolated)
    }

    /// Returns whether there are peers and all of them have a hung volume. That happens when shared
    /// storage stalls, or when all hosts are frozen for a snapshot.
    #[must_use]
    pub fn are_all_peers_hung(&self) -> bool {
        !self.peers.is_empty() && self.peers.iter().all(|peer| peer.has_hung_volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn peers(silent_ms: &[u64]) -> Vec<Peer> {
        let peer = |(number, silent_ms): (u8, &u64)| Peer {
            uuid: DatanodeUuid(number.into()),
            name: format!("dn{number}"),
            address: ([10, 0, 0, number], 9866).into(),
            silent_ms: *silent_ms,
            is_isolated: false,
            has_hung_volume: false,
        };
        (1..).zip(silent_ms).map(peer).collect()
    }

    /// Fails every round from second 10 on, until the node has decided whether it is isolated.
    /// `silence` maps the time since the first failure to the time since the peers' last
    /// heartbeats. Returns the state and the time.
    fn fail_until_verdict(silence: impl Fn(u64) -> Vec<u64>) -> (Isolation, Tick) {
        let (mut isolation, start) = (Isolation::new(3_000), Tick::from_ms(10_000));
        isolation.handle_peers(start, peers(&silence(0)));
        let mut now = start;
        while !isolation.has_verdict(now, start) {
            let round = isolation.begin_round(now);
            now = now.after_ms(ROUND_MS);
            isolation.end_round(now, round, false);
            isolation.handle_peers(now, peers(&silence(now.ms_since(start))));
        }
        (isolation, now)
    }

    #[test]
    fn node_that_reaches_no_live_peer_is_isolated_until_one_responds() {
        let (mut isolation, now) = fail_until_verdict(|_| [100, 100].into());
        let peers = ["dn1".into(), "dn2".into()].into();
        assert_eq!(isolation.impairment(), Some(Impairment::Isolated { peers }));
        assert_eq!(now, Tick::from_ms(10_000 + 2 * ROUND_MS));
        isolation.end_round(now, isolation.begin_round(now), true);
        assert_eq!(isolation.impairment(), None);
    }

    #[test]
    fn dead_peers_and_a_single_broken_link_do_not_isolate_a_node() {
        let all_dead = fail_until_verdict(|ms| [ms, ms + 500].into());
        let one_dead = fail_until_verdict(|ms| [100, ms].into());
        let only_peer = fail_until_verdict(|_| [100].into());
        for (isolation, _) in [all_dead, one_dead, only_peer] {
            assert_eq!(isolation.impairment(), None);
        }
    }

    #[test]
    fn node_stays_isolated_until_its_last_witness_dies() {
        let (mut isolation, now) = fail_until_verdict(|_| [100, 100].into());
        for (live, is_isolated) in [(peers(&[100]), true), (peers(&[]), false)] {
            isolation.handle_peers(now, live);
            isolation.end_round(now, isolation.begin_round(now), false);
            assert_eq!(isolation.impairment().is_some(), is_isolated);
        }
    }

    #[test]
    fn earlier_success_does_not_explain_a_later_failure() {
        let (mut isolation, at) = (Isolation::new(3_000), Tick::from_ms);
        isolation.handle_peers(at(0), peers(&[0, 0]));
        isolation.end_round(at(1), isolation.begin_round(at(0)), true);
        assert!(!isolation.has_verdict(at(5), at(5)));
        isolation.end_round(at(6), isolation.begin_round(at(5)), true);
        assert!(isolation.has_verdict(at(6), at(5)));
    }
}
