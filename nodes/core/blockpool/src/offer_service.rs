//! Whom a DataNode obeys, and the identity that all its NameNodes must share. The counterpart of HDFS's `BPOfferService`.
//!
//! A NameNode's claim to be active is ordered by the pair (epoch, committed txid), epoch first. HDFS compares the txid alone;
//! then a deposed active whose uncommitted txids ran ahead would win over its successor.

use alloc::string::{String, ToString};
use hadal_proto::datanode::{Action, Claim, Command, Newest};
use hadal_types::{Epoch, HaState, NamespaceInfo, TxId};
use thiserror::Error;

/// What a claim changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimOutcome {
    /// Nothing.
    Unchanged,
    /// This NameNode is the acknowledged active now, or is so in a newer epoch. The epoch must be durable before one of its
    /// commands runs: see [`OfferService::poll_persist`].
    Acknowledged {
        /// Another NameNode was acknowledged before.
        taken_over: bool,
    },
    /// The claim is older than one already acknowledged.
    Ignored,
    /// The acknowledged active is no longer active.
    Lost,
}

/// What to do with a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Run it.
    Run,
    /// Do not run it, for this reason.
    Refuse(&'static str),
    /// It ran before. This is normal: NameNodes repeat commands until they hear that they ran.
    Repeated,
}

/// A NameNode belongs to another cluster, namespace or block pool than the first one.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "{what} mismatch: previously connected to {what} {known} but now connected to {what} {found}"
)]
pub struct IdentityError {
    /// Which part of the identity.
    pub what: &'static str,
    /// What the first NameNode said.
    pub known: String,
    /// What this one says.
    pub found: String,
}

/// The state a DataNode keeps for one name service. The caller numbers the actors, one for each NameNode.
#[derive(Clone, Debug, Default)]
pub struct OfferService {
    info: Option<NamespaceInfo>,
    active: Option<usize>,
    /// The newest claim that was acknowledged. It is kept when that NameNode steps down, so that no older one is obeyed.
    last_claim: Option<(Epoch, TxId)>,
    /// Highest epoch that is durable on this DataNode. Without it, a restarted DataNode would obey a deposed NameNode again.
    durable_epoch: Epoch,
    /// The highest txid that an active NameNode called committed, and the epoch it did so in. Unlike `last_claim`, it stays
    /// when a newer epoch comes with a lower txid. That happens only when an operator put back old metadata, and NameNodes
    /// find out by this value.
    committed: (TxId, Epoch),
    /// Sequence of the last command that ran, in `executed_epoch`.
    executed: u64,
    executed_epoch: Epoch,
}

impl OfferService {
    /// Starts from the identity and the highest acknowledged epoch found on disk.
    #[must_use]
    pub fn new(info: Option<NamespaceInfo>, durable_epoch: Epoch) -> Self {
        let last_claim = (durable_epoch > Epoch(0)).then_some((durable_epoch, TxId(0)));
        Self {
            info,
            last_claim,
            durable_epoch,
            ..Self::default()
        }
    }

    /// The identity, once the first NameNode answered.
    #[must_use]
    pub fn info(&self) -> Option<&NamespaceInfo> {
        self.info.as_ref()
    }

    /// The acknowledged active, if there is one.
    #[must_use]
    pub fn active(&self) -> Option<usize> {
        self.active
    }

    /// The epoch acknowledged now; zero while there is no active.
    #[must_use]
    pub fn acknowledged(&self) -> Epoch {
        match (self.active, self.last_claim) {
            (Some(_), Some((epoch, _))) => epoch,
            _ => Epoch(0),
        }
    }

    /// The newest epoch and txid that NameNodes told of. The caller adds the newest block id and generation stamp.
    #[must_use]
    pub fn newest(&self) -> Newest {
        let claimed = self.last_claim.map(|(epoch, _)| epoch).unwrap_or_default();
        let (txid, txid_epoch) = self.committed;
        Newest {
            epoch: claimed.max(self.durable_epoch),
            txid,
            txid_epoch,
            ..Newest::default()
        }
    }

    fn follow(&mut self, claim: &Claim) {
        self.last_claim = Some((claim.epoch, claim.txid));
        self.committed = self.committed.max((claim.txid, claim.epoch));
    }

    /// Sequence of the last command that ran in `epoch`; 0 if none did.
    #[must_use]
    pub fn executed(&self, epoch: Epoch) -> u64 {
        if epoch == self.executed_epoch {
            self.executed
        } else {
            0
        }
    }

    /// A NameNode told its identity. The first one fixes it, later ones must match. Returns whether this was the first.
    ///
    /// # Errors
    /// [`IdentityError`] naming the part that differs.
    pub fn handle_info(&mut self, found: &NamespaceInfo) -> Result<bool, IdentityError> {
        let Some(known) = &self.info else {
            self.info = Some(found.clone());
            return Ok(true);
        };
        let differs = |what, known: String, found: String| {
            if known == found {
                Ok(())
            } else {
                Err(IdentityError { what, known, found })
            }
        };
        differs(
            "Blockpool ID",
            known.block_pool_id.to_string(),
            found.block_pool_id.to_string(),
        )?;
        differs(
            "Namespace ID",
            known.namespace_id.to_string(),
            found.namespace_id.to_string(),
        )?;
        differs(
            "Cluster ID",
            known.cluster_id.to_string(),
            found.cluster_id.to_string(),
        )?;
        Ok(false)
    }

    /// A response carried this claim. Call it before the commands of the same response are admitted: the first heartbeat
    /// of a new active may carry commands already.
    pub fn handle_claim(&mut self, actor: usize, claim: &Claim) -> ClaimOutcome {
        let pair = (claim.epoch, claim.txid);
        let is_active = self.active == Some(actor);
        match (claim.state, is_active) {
            (HaState::Active, true) => {
                // Replies can overtake each other, so a late one may carry a lower txid.
                if Some(pair) > self.last_claim {
                    let newer_epoch = self.last_claim.is_none_or(|(epoch, _)| claim.epoch > epoch);
                    self.follow(claim);
                    if newer_epoch {
                        return ClaimOutcome::Acknowledged { taken_over: false };
                    }
                }
                ClaimOutcome::Unchanged
            }
            (HaState::Active, false) => {
                // While nobody is active, the owner of the last epoch may return with the same claim. After a restart of this
                // DataNode that is any txid, since only the epoch is on disk (`new` pairs it with txid 0).
                let newer = match self.last_claim {
                    None => true,
                    Some(last) if self.active.is_none() && claim.epoch == last.0 => pair >= last,
                    Some(last) => pair > last,
                };
                if !newer {
                    return ClaimOutcome::Ignored;
                }
                let taken_over = self.active.is_some();
                self.active = Some(actor);
                self.follow(claim);
                ClaimOutcome::Acknowledged { taken_over }
            }
            (_, true) => {
                // `last_claim` stays: an older NameNode must not be obeyed because nobody else is active.
                self.active = None;
                ClaimOutcome::Lost
            }
            (_, false) => ClaimOutcome::Unchanged,
        }
    }

    /// This NameNode was removed from the configuration, or refuses this DataNode.
    pub fn handle_actor_gone(&mut self, actor: usize) {
        if self.active == Some(actor) {
            self.active = None;
        }
    }

    /// The acknowledged epoch, if it still has to be made durable. Until then none of its commands is admitted.
    #[must_use]
    pub fn poll_persist(&self) -> Option<Epoch> {
        let epoch = self.acknowledged();
        (epoch > self.durable_epoch).then_some(epoch)
    }

    /// This epoch is on disk.
    pub fn handle_persisted(&mut self, epoch: Epoch) {
        self.durable_epoch = self.durable_epoch.max(epoch);
    }

    /// Whether a command from `actor` runs. REGISTER is taken from every NameNode. All others are taken from the acknowledged
    /// active only, in its acknowledged and durable epoch, at most once and in order.
    pub fn admit(&mut self, actor: usize, command: &Command) -> Admission {
        match command.action {
            Action::Register => return Admission::Run,
            Action::Shutdown => return Admission::Refuse("SHUTDOWN is not supported"),
            _ => {}
        }
        if self.active != Some(actor) {
            return Admission::Refuse("the sender is not the acknowledged active NameNode");
        }
        if command.epoch != self.acknowledged() {
            return Admission::Refuse("the command's epoch is not the acknowledged one");
        }
        if command.epoch > self.durable_epoch {
            return Admission::Refuse("the acknowledged epoch is not durable yet");
        }
        if self.executed_epoch != command.epoch {
            self.executed_epoch = command.epoch;
            self.executed = 0;
        }
        if command.sequence <= self.executed {
            return Admission::Repeated;
        }
        self.executed = command.sequence;
        Admission::Run
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::datanode::Action;
    use hadal_types::{BlockPoolId, ClusterId};

    fn claim(state: HaState, epoch: u64, txid: u64) -> Claim {
        Claim {
            state,
            epoch: Epoch(epoch),
            txid: TxId(txid),
        }
    }

    fn command(epoch: u64, sequence: u64) -> Command {
        Command {
            epoch: Epoch(epoch),
            sequence,
            action: Action::Invalidate {
                blocks: alloc::vec::Vec::new(),
            },
        }
    }

    #[test]
    fn the_newest_claim_wins_and_older_ones_are_ignored() {
        use HaState::{Active, Standby};
        let mut service = OfferService::default();
        assert_eq!(service.active(), None);
        assert_eq!(
            service.handle_claim(1, &claim(Active, 1, 10)),
            ClaimOutcome::Acknowledged { taken_over: false }
        );
        assert_eq!(
            service.handle_claim(2, &claim(Active, 2, 8)),
            ClaimOutcome::Acknowledged { taken_over: true },
            "a newer epoch wins over a higher txid"
        );
        assert_eq!(
            service.handle_claim(1, &claim(Active, 1, 99)),
            ClaimOutcome::Ignored
        );
        assert_eq!(service.active(), Some(2));
        assert_eq!(
            service.handle_claim(2, &claim(Standby, 0, 0)),
            ClaimOutcome::Lost
        );
        assert_eq!(service.active(), None);
        assert_eq!(
            service.handle_claim(1, &claim(Active, 1, 99)),
            ClaimOutcome::Ignored,
            "still deposed while nobody is active"
        );
        assert_eq!(
            service.handle_claim(1, &claim(Active, 3, 9)),
            ClaimOutcome::Acknowledged { taken_over: false }
        );
        assert_eq!(
            service.handle_claim(2, &claim(Standby, 0, 0)),
            ClaimOutcome::Unchanged,
            "it was not the active one"
        );
        assert_eq!(
            service.handle_claim(1, &claim(Active, 3, 5)),
            ClaimOutcome::Unchanged,
            "late reply"
        );
    }

    #[test]
    fn commands_run_once_in_order_from_the_acknowledged_epoch_only() {
        let mut service = OfferService::default();
        assert!(
            matches!(service.admit(1, &command(1, 1)), Admission::Refuse(_)),
            "no active yet"
        );
        service.handle_claim(1, &claim(HaState::Active, 1, 1));
        assert!(
            matches!(service.admit(1, &command(1, 1)), Admission::Refuse(_)),
            "epoch not durable"
        );
        assert_eq!(service.poll_persist(), Some(Epoch(1)));
        service.handle_persisted(Epoch(1));
        assert_eq!(service.poll_persist(), None);
        assert_eq!(service.admit(1, &command(1, 1)), Admission::Run);
        assert_eq!(service.admit(1, &command(1, 1)), Admission::Repeated);
        assert_eq!(service.admit(1, &command(1, 2)), Admission::Run);
        assert_eq!(service.executed(Epoch(1)), 2);
        assert!(
            matches!(service.admit(2, &command(1, 3)), Admission::Refuse(_)),
            "a standby"
        );
        service.handle_claim(2, &claim(HaState::Active, 2, 1));
        service.handle_persisted(Epoch(2));
        assert!(
            matches!(service.admit(1, &command(1, 3)), Admission::Refuse(_)),
            "a deposed active"
        );
        assert!(
            matches!(service.admit(2, &command(1, 3)), Admission::Refuse(_)),
            "an old epoch, which arrived late"
        );
        assert_eq!(service.admit(2, &command(2, 1)), Admission::Run);
        let register = Command {
            epoch: Epoch(0),
            sequence: 0,
            action: Action::Register,
        };
        assert_eq!(service.admit(1, &register), Admission::Run, "from anyone");
    }

    /// Within an epoch the NameNode never uses a number twice, also when this DataNode registers again. So a registration resets
    /// nothing: repeated commands do not run twice, and new ones run.
    #[test]
    fn a_repeated_command_does_not_run_again_after_a_registration() {
        let mut service = OfferService::default();
        service.handle_claim(1, &claim(HaState::Active, 1, 1));
        service.handle_persisted(Epoch(1));
        for sequence in 1..=3 {
            assert_eq!(service.admit(1, &command(1, sequence)), Admission::Run);
        }
        // Registered again with the active and with a standby; the claims come with the answers.
        service.handle_claim(1, &claim(HaState::Active, 1, 2));
        service.handle_claim(2, &claim(HaState::Standby, 0, 0));
        assert_eq!(service.executed(Epoch(1)), 3);
        for sequence in 1..=3 {
            assert_eq!(service.admit(1, &command(1, sequence)), Admission::Repeated);
        }
        assert_eq!(service.admit(1, &command(1, 4)), Admission::Run);
        // Gaps are normal: a NameNode that forgot this DataNode continues above every number it ever used.
        assert_eq!(service.admit(1, &command(1, 40)), Admission::Run);
        assert_eq!(service.admit(1, &command(1, 5)), Admission::Repeated);
    }

    #[test]
    fn a_restarted_datanode_does_not_fall_back_to_a_deposed_active() {
        let mut service = OfferService::new(None, Epoch(2));
        assert_eq!(
            service.handle_claim(1, &claim(HaState::Active, 1, 1000)),
            ClaimOutcome::Ignored
        );
        assert_eq!(
            service.handle_claim(2, &claim(HaState::Active, 2, 3)),
            ClaimOutcome::Acknowledged { taken_over: false }
        );
    }

    #[test]
    fn what_was_committed_is_remembered_when_a_newer_epoch_knows_less() {
        let mut service = OfferService::new(None, Epoch(2));
        assert_eq!(service.newest().epoch, Epoch(2), "as found on disk");
        service.handle_claim(1, &claim(HaState::Active, 3, 900));
        service.handle_claim(1, &claim(HaState::Standby, 0, 0));
        service.handle_claim(2, &claim(HaState::Active, 4, 500));
        let newest = service.newest();
        assert_eq!(newest.epoch, Epoch(4));
        assert_eq!((newest.txid, newest.txid_epoch), (TxId(900), Epoch(3)));
    }

    #[test]
    fn every_namenode_must_share_the_identity() {
        let info = NamespaceInfo {
            namespace_id: 7,
            cluster_id: ClusterId("CID-a".into()),
            block_pool_id: BlockPoolId("BP-a".into()),
            ..NamespaceInfo::default()
        };
        let mut service = OfferService::default();
        assert_eq!(service.handle_info(&info), Ok(true));
        assert_eq!(service.handle_info(&info), Ok(false));
        let other = NamespaceInfo {
            cluster_id: ClusterId("CID-b".into()),
            ..info
        };
        let error = service.handle_info(&other).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Cluster ID mismatch: previously connected to Cluster ID CID-a but now connected to Cluster ID CID-b"
        );
    }
}
