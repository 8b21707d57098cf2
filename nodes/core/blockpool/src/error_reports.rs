//! Queues reports of corrupt replicas, errors and failed transfers for a NameNode. Block reports
//! are handled elsewhere.

use crate::actor::{ActorOutput, Failure};
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::FaultClass;
use hadal_proto::client::BadReplica;
use hadal_types::{Block, DatanodeUuid};

/// Maximum number of corrupt replicas queued for one NameNode. Further reports are dropped, since
/// an incremental report also flags a damaged replica, once it is finalized.
const BAD_REPLICAS_MAX: usize = 1_000;
/// Maximum number of queued transfer failures. Any more are dropped, since the transfers will time
/// out on the NameNode.
const FAILED_TRANSFERS_MAX: usize = 1_000;
/// Maximum number of queued error reports. Any more are dropped, since they only inform operators.
const ERRORS_MAX: usize = 100;

/// The report queue for one NameNode. Reports that were in flight when the connection was lost are
/// resent. Reports that the NameNode rejects permanently, for example because it is a standby, are
/// dropped.
#[derive(Clone, Default, Debug)]
pub(crate) struct ErrorReports {
    bad: Vec<BadReplica>,
    bad_in_flight: Vec<BadReplica>,
    errors: VecDeque<String>,
    error_in_flight: Option<String>,
    failed_transfers: VecDeque<(Block, DatanodeUuid)>,
    failed_transfer_in_flight: Option<(Block, DatanodeUuid)>,
}

/// Returns whether the same report could succeed later.
fn should_resend(failure: &Failure<'_>) -> bool {
    match failure {
        Failure::Lost => true,
        Failure::Fault(fault) => {
            fault.class == FaultClass::UnregisteredNode
                || (fault.is_retriable() && fault.class != FaultClass::Standby)
        }
    }
}

impl ErrorReports {
    pub(crate) fn push_bad(&mut self, bad: BadReplica) {
        let is_duplicate = |other: &BadReplica| {
            (other.block.id, other.datanode, other.storage)
                == (bad.block.id, bad.datanode, bad.storage)
        };
        if self.bad.len() < BAD_REPLICAS_MAX && !self.bad.iter().any(is_duplicate) {
            self.bad.push(bad);
        }
    }

    pub(crate) fn push_error(&mut self, message: String) {
        if self.errors.len() < ERRORS_MAX && !self.errors.contains(&message) {
            self.errors.push_back(message);
        }
    }

    pub(crate) fn push_failed_copy(&mut self, block: Block, target: DatanodeUuid) {
        if self.failed_transfers.len() < FAILED_TRANSFERS_MAX {
            self.failed_transfers.push_back((block, target));
        }
    }

    /// Returns whether a transfer failure can be reported now. Corrupt replicas are reported first,
    /// because the transfer may have failed due to a corrupt source replica. If the NameNode did
    /// not know about the corruption, it could choose the same source again.
    fn can_report_failed_transfer(&self) -> bool {
        !self.failed_transfers.is_empty()
            && self.failed_transfer_in_flight.is_none()
            && self.bad.is_empty()
            && self.bad_in_flight.is_empty()
    }

    pub(crate) fn has_bad(&self) -> bool {
        !self.bad.is_empty()
    }

    pub(crate) fn has_errors(&self) -> bool {
        !self.errors.is_empty() || self.error_in_flight.is_some()
    }

    pub(crate) fn has_unsent(&self) -> bool {
        (!self.bad.is_empty() && self.bad_in_flight.is_empty())
            || (!self.errors.is_empty() && self.error_in_flight.is_none())
            || self.can_report_failed_transfer()
    }

    pub(crate) fn poll_output(&mut self) -> Option<ActorOutput> {
        if !self.bad.is_empty() && self.bad_in_flight.is_empty() {
            self.bad_in_flight = core::mem::take(&mut self.bad);
            let blocks = self.bad_in_flight.clone();
            return Some(ActorOutput::SendBadBlocks { blocks });
        }
        if self.error_in_flight.is_none()
            && let Some(message) = self.errors.pop_front()
        {
            self.error_in_flight = Some(message.clone());
            return Some(ActorOutput::SendErrorReport { message });
        }
        if self.can_report_failed_transfer()
            && let Some((block, target)) = self.failed_transfers.pop_front()
        {
            self.failed_transfer_in_flight = Some((block, target));
            return Some(ActorOutput::SendTransferFailed { block, target });
        }
        None
    }

    pub(crate) fn handle_bad_blocks(&mut self, failure: Option<&Failure<'_>>) {
        let sent = core::mem::take(&mut self.bad_in_flight);
        if failure.is_some_and(should_resend) {
            sent.into_iter().for_each(|bad| self.push_bad(bad));
        }
    }

    pub(crate) fn handle_error_report(&mut self, failure: Option<&Failure<'_>>) {
        if let Some(error) = self.error_in_flight.take()
            && failure.is_some_and(should_resend)
        {
            self.errors.push_front(error);
        }
    }

    pub(crate) fn handle_transfer_failed(&mut self, failure: Option<&Failure<'_>>) {
        if let Some(transfer) = self.failed_transfer_in_flight.take()
            && failure.is_some_and(should_resend)
        {
            self.failed_transfers.push_front(transfer);
        }
    }

    pub(crate) fn handle_disconnected(&mut self) {
        self.handle_transfer_failed(Some(&Failure::Lost));
        self.handle_bad_blocks(Some(&Failure::Lost));
        self.handle_error_report(Some(&Failure::Lost));
    }
}
