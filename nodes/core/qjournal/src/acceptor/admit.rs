//! Admission checks for calls, based on the caller's role, the namespace, and whether this node may
//! vote.

use super::{Acceptor, fenced, forbidden};
use alloc::format;
use hadal_proto::qjournal::{Call, Standing};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Planted, Principal, Role};

impl Acceptor {
    pub(super) fn admit(
        &self,
        from: &Principal,
        namespace_id: u64,
        call: &Call,
    ) -> Result<(), Fault> {
        if self.stopped {
            return Err(Fault::new(
                FaultClass::DiskFailed,
                format!(
                    "JournalNode {} is stopping because its disk failed",
                    self.config.name
                ),
            ));
        }
        let is_peer_call = matches!(
            call,
            Call::GetState
                | Call::GetManifest { .. }
                | Call::ReadEdits { .. }
                | Call::ReadSegment { .. }
                | Call::ExchangeCounts { .. }
        );
        let allowed = match from.role {
            Role::Namenode => !matches!(
                call,
                Call::ExchangeCounts { .. } | Call::RequestFormat { .. }
            ),
            Role::Admin => matches!(call, Call::GetState | Call::RequestFormat { .. }),
            Role::Journalnode => is_peer_call,
            _ => false,
        };
        if !allowed {
            return Err(forbidden(from, call.name()));
        }
        match call {
            // These calls do not need a namespace. GetState tells the caller which namespace the
            // journal belongs to.
            Call::GetState | Call::RequestFormat { .. } | Call::Format { .. } => return Ok(()),
            Call::ExchangeCounts { .. } if self.record.info.is_none() => return Ok(()),
            // NewEpoch compares the full identity itself and reports every mismatch.
            Call::NewEpoch { .. } => {}
            _ if from.role == Role::Journalnode => self.check_history(namespace_id)?,
            // NameNodes identify the journal by its history ID when they read. The history ID
            // changes on a rollback. Txids alone would not be enough, because the discarded edits
            // and the new ones both continue the earlier log without a gap.
            Call::GetManifest { .. }
            | Call::ReadEdits { .. }
            | Call::ReadSegment { .. }
            | Call::AwaitCommitted { .. }
                if self
                    .info()
                    .is_none_or(|info| info.namespace_id != namespace_id) =>
            {
                self.check_history(namespace_id)?;
            }
            _ => self.check_namespace(namespace_id)?,
        }
        match call {
            Call::NewEpoch { .. } if self.record.info.is_none() => self.check_namespace(0),
            // A learner accepts these calls from the writer whose epoch it has promised.
            Call::StartSegment { epoch, .. } | Call::FinalizeSegment { epoch, .. } => {
                self.check_writer(*epoch)
            }
            Call::NewEpoch { .. }
            | Call::PrepareRecovery { .. }
            | Call::AcceptRecovery { .. }
            | Call::Purge { .. } => self.check_voter(),
            _ => Ok(()),
        }
    }

    pub(super) fn check_namespace(&self, namespace_id: u64) -> Result<(), Fault> {
        match &self.record.info {
            None => Err(Fault::new(
                FaultClass::Learner,
                format!(
                    "JournalNode {} is not formatted; in an existing cluster, it copies the journal from its peers",
                    self.config.name
                ),
            )),
            Some(info) if info.namespace_id != namespace_id => Err(Fault::new(
                FaultClass::IdentityMismatch,
                format!(
                    "JournalNode {} holds the journal for namespace {}, not {namespace_id}",
                    self.config.name, info.namespace_id
                ),
            )),
            Some(_) => Ok(()),
        }
    }

    /// Checks that the caller's history ID matches this node's, meaning that both have the same
    /// namespace and have seen the same rollbacks.
    fn check_history(&self, history: u64) -> Result<(), Fault> {
        match &self.record.info {
            Some(info) if info.history() != history => Err(Fault::new(
                FaultClass::IdentityMismatch,
                format!(
                    "JournalNode {} holds the journal for a different namespace, or either it or the caller was down when a rolling upgrade was rolled back",
                    self.config.name
                ),
            )),
            Some(_) => Ok(()),
            None => self.check_namespace(0),
        }
    }

    /// Checks that the writer for `epoch` may write to this node. A voter must have promised that
    /// epoch, and a learner must have adopted it from its peers.
    pub(super) fn check_writer(&self, epoch: Epoch) -> Result<(), Fault> {
        if self.standing() == Standing::Learner {
            return self.check_learner_writer(epoch);
        }
        self.check_voter()?;
        self.check_epoch(epoch)
    }

    pub(super) fn check_voter(&self) -> Result<(), Fault> {
        if Planted::LearnerVotes.is_on() {
            return Ok(());
        }
        match self.standing() {
            Standing::Voter => Ok(()),
            Standing::Unconfirmed => Err(Fault::new(
                FaultClass::Retry,
                format!(
                    "JournalNode {} is waiting for its peers to confirm that its disk is up to date",
                    self.config.name
                ),
            )),
            Standing::Unformatted | Standing::Learner => Err(Fault::new(
                FaultClass::Learner,
                format!(
                    "JournalNode {} is a learner and does not vote, because it may have lost promises (its disk was wiped or restored from an old image)",
                    self.config.name
                ),
            )),
        }
    }

    /// Rejects any epoch other than the promised one. The error message includes both epochs.
    pub(super) fn check_epoch(&self, epoch: Epoch) -> Result<(), Fault> {
        let promised = self.record.promised;
        if epoch == promised || Planted::SkipEpochCheck.is_on() {
            Ok(())
        } else if epoch < promised {
            Err(fenced(epoch, promised))
        } else {
            Err(Fault::new(
                FaultClass::InvalidArgument,
                format!(
                    "epoch {epoch} was never promised by this node; the last promised epoch is {promised}"
                ),
            ))
        }
    }
}
