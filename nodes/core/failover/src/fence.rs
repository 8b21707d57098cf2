//! The steps of `haadmin -failover`. The active NameNode is demoted first, or fenced if it does not
//! respond and fencing is required. Only then is the other NameNode promoted. If fencing fails, no
//! NameNode is promoted.
//!
//! If both NameNodes respond, nothing is fenced: the demotion step performs the entire handover,
//! and the promotion step merely confirms it. With a quorum journal, fencing is never needed for
//! safety, because the lease stops an unreachable old active from serving and the epoch stops it
//! from writing. With a shared directory, fencing is the only protection.

use alloc::string::String;
use hadal_proto::admin::MANUAL_SAFE_MODE;
use thiserror::Error;

/// Identifies an active NameNode's refusal to hand over, so it must not be reworded.
pub(crate) const NOT_READY: &str = "is not ready to become active";

/// The result of a fencing command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceOutcome {
    /// The command exited with 0, so the fenced NameNode can no longer access the shared edits or
    /// serve requests.
    Fenced,
    /// The command exited with a nonzero code, could not be started, or was killed after exceeding
    /// `fence.timeout`.
    Failed {
        /// Why the command failed.
        reason: String,
    },
}

/// The settings and flags for one failover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailoverPlan {
    /// The NameNode to demote.
    pub from: String,
    /// The NameNode to promote.
    pub to: String,
    /// Whether fencing is required, because of `fence.required` or a shared-directory journal. If
    /// so, `to` is promoted only after `from` has either confirmed that it is a standby or been
    /// fenced.
    pub fence_required: bool,
    /// Whether `fence.command` is set.
    pub fence_configured: bool,
    /// Fence `from` even if it steps down voluntarily (`--forcefence`).
    pub force_fence: bool,
    /// Promote `to` even if it reports that it is not ready (`--forceactive`).
    pub force_active: bool,
}

/// The next step of a failover. The documentation for each variant names the method to call with
/// the step's outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Ask `to` whether it is ready, then call [`Failover::handle_ready`].
    CheckTarget,
    /// Ask `from` to become a standby, then call [`Failover::handle_demoted`].
    Demote,
    /// Run `fence.command` against `from` (see [`fence_environment`]), then call
    /// [`Failover::handle_fenced`].
    Fence,
    /// Ask `to` to become active, then call [`Failover::handle_promoted`].
    Promote,
    /// `to` did not become active in time but still might. Ask it to become a standby, then call
    /// [`Failover::handle_withdrawn`].
    Withdraw,
    /// `to` did not confirm that it is a standby. Run `fence.command` against it, then call
    /// [`Failover::handle_target_fenced`].
    FenceTarget,
    /// Ask `from` to become active again, then call [`Failover::handle_restored`].
    Restore,
    /// The failover has finished.
    Done(Result<FailedOver, FailoverError>),
}

/// How the old active NameNode was stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailedOver {
    /// Whether the fencing command ran.
    pub fenced: bool,
    /// Whether the old active was unresponsive and not fenced, in which case it stops when its
    /// lease expires.
    pub left_to_lease: bool,
}

/// Why a failover finished without making the target active.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum FailoverError {
    /// The source and the target are the same NameNode.
    #[error("{from} and {to} are the same NameNode")]
    Same {
        /// The NameNode to demote.
        from: String,
        /// The NameNode to promote.
        to: String,
    },
    /// A fencing command is needed but none is configured. Nothing was changed.
    #[error(
        "fencing is required (fence.required) or was requested (--forcefence), but fence.command is not set"
    )]
    NoFencer,
    /// The target is not ready. Nothing was changed.
    #[error("{to} {}: {reason}", NOT_READY)]
    NotReady {
        /// The NameNode to promote.
        to: String,
        /// Why it is not ready.
        reason: String,
    },
    /// The active NameNode reported that it did not hand over. It is still active.
    #[error("{from} did not hand over to {to}: {reason}")]
    Refused {
        /// The active NameNode.
        from: String,
        /// The intended successor.
        to: String,
        /// The reason that the active NameNode gave.
        reason: String,
    },
    /// The old active may still be serving, so the target was not promoted.
    #[error("{from} could not be fenced, so {to} was not made active: {reason}")]
    FenceFailed {
        /// The NameNode that could not be fenced.
        from: String,
        /// The intended successor.
        to: String,
        /// Why the fencing command failed.
        reason: String,
    },
    /// The target did not become active. The old active has been restored, unless `restored` holds
    /// an error.
    #[error("{to} did not become active: {reason}; {}", restore_status(.from, .restored.as_deref()))]
    PromotionFailed {
        /// The old active.
        from: String,
        /// The intended successor.
        to: String,
        /// Why the promotion failed.
        reason: String,
        /// Why the old active could not be restored, or `None` if it was.
        restored: Option<String>,
    },
}

impl FailoverError {
    /// Returns whether nothing was changed, and the target may become ready without an operator.
    #[must_use]
    pub fn is_premature(&self) -> bool {
        let reason = match self {
            Self::NotReady { reason, .. } => reason,
            Self::Refused { reason, .. } if reason.contains(NOT_READY) => reason,
            _ => return false,
        };
        !reason.contains(MANUAL_SAFE_MODE)
    }
}

fn restore_status(from: &str, failed: Option<&str>) -> String {
    match failed {
        None => alloc::format!("{from} is active again"),
        Some(reason) => alloc::format!("{from} is not active either: {reason}"),
    }
}

/// A failover in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failover {
    plan: FailoverPlan,
    step: Step,
    fenced: bool,
    left_to_lease: bool,
    promotion_failed: String,
}

impl Failover {
    /// Starts a failover. If the plan is invalid, the first step is [`Step::Done`] with the error.
    #[must_use]
    pub fn new(plan: FailoverPlan) -> Self {
        let plan_error = if plan.from == plan.to {
            let (from, to) = (plan.from.clone(), plan.to.clone());
            Some(FailoverError::Same { from, to })
        } else if (plan.fence_required || plan.force_fence) && !plan.fence_configured {
            Some(FailoverError::NoFencer)
        } else {
            None
        };
        let step = match plan_error {
            Some(error) => Step::Done(Err(error)),
            None if plan.force_active => Step::Demote,
            None => Step::CheckTarget,
        };
        Self {
            plan,
            step,
            fenced: false,
            left_to_lease: false,
            promotion_failed: String::new(),
        }
    }

    /// The step to perform next.
    #[must_use]
    pub fn step(&self) -> &Step {
        &self.step
    }

    /// Handles the target's readiness check. Pass an error if the target is not ready or did not
    /// respond.
    pub fn handle_ready(&mut self, outcome: Result<(), String>) {
        assert_eq!(
            self.step,
            Step::CheckTarget,
            "this outcome belongs to a different step"
        );
        let to = self.plan.to.clone();
        self.step = match outcome {
            Ok(()) => Step::Demote,
            Err(reason) => Step::Done(Err(FailoverError::NotReady { to, reason })),
        };
    }

    /// Handles a response from `from` saying that it is still active or has become active again. A
    /// NameNode that responds is not fenced.
    pub fn handle_refused(&mut self, reason: String) {
        assert_eq!(
            self.step,
            Step::Demote,
            "this outcome belongs to a different step"
        );
        let (from, to) = (self.plan.from.clone(), self.plan.to.clone());
        self.step = Step::Done(Err(FailoverError::Refused { from, to, reason }));
    }

    /// Handles the result of demoting `from`. Pass `Ok` if it is now a standby, even if it was not
    /// active before, or an error if it did not respond.
    pub fn handle_demoted(&mut self, outcome: Result<(), String>) {
        assert_eq!(
            self.step,
            Step::Demote,
            "this outcome belongs to a different step"
        );
        self.step = match outcome {
            Ok(()) if !self.plan.force_fence => Step::Promote,
            Err(_) if !self.plan.fence_required && !self.plan.force_fence => {
                self.left_to_lease = true;
                Step::Promote
            }
            Ok(()) | Err(_) => Step::Fence,
        };
    }

    /// Handles the result of fencing the old active.
    pub fn handle_fenced(&mut self, outcome: FenceOutcome) {
        assert_eq!(
            self.step,
            Step::Fence,
            "this outcome belongs to a different step"
        );
        self.step = match outcome {
            FenceOutcome::Fenced => {
                self.fenced = true;
                Step::Promote
            }
            FenceOutcome::Failed { reason } => {
                let (from, to) = (self.plan.from.clone(), self.plan.to.clone());
                Step::Done(Err(FailoverError::FenceFailed { from, to, reason }))
            }
        };
    }

    /// Handles the result of promoting the target.
    pub fn handle_promoted(&mut self, outcome: Result<(), String>) {
        assert_eq!(
            self.step,
            Step::Promote,
            "this outcome belongs to a different step"
        );
        self.step = match outcome {
            Ok(()) => Step::Done(Ok(FailedOver {
                fenced: self.fenced,
                left_to_lease: self.left_to_lease,
            })),
            Err(reason) if self.fenced => {
                let restore_error = String::from("it was fenced");
                self.promotion_failed = reason;
                self.failed(Some(restore_error))
            }
            Err(reason) => {
                self.promotion_failed = reason;
                // With a shared directory, there is no lease to keep `to` from becoming active
                // later. Make sure that it has stopped before reactivating `from`.
                if self.plan.fence_required {
                    Step::Withdraw
                } else {
                    Step::Restore
                }
            }
        };
    }

    /// Handles the result of asking the target to return to standby.
    pub fn handle_withdrawn(&mut self, outcome: Result<(), String>) {
        assert_eq!(
            self.step,
            Step::Withdraw,
            "this outcome belongs to a different step"
        );
        self.step = match outcome {
            Ok(()) => Step::Restore,
            Err(_) => Step::FenceTarget,
        };
    }

    /// Handles the result of fencing the target. If fencing failed, the old active is not restored,
    /// because the target might be active.
    pub fn handle_target_fenced(&mut self, outcome: FenceOutcome) {
        assert_eq!(
            self.step,
            Step::FenceTarget,
            "this outcome belongs to a different step"
        );
        self.step = match outcome {
            FenceOutcome::Fenced => Step::Restore,
            FenceOutcome::Failed { reason } => {
                let to = &self.plan.to;
                let restore_error = alloc::format!(
                    "{to} did not become standby again and could not be fenced ({reason}): make sure that it is stopped, then use -transitionToActive"
                );
                self.failed(Some(restore_error))
            }
        };
    }

    /// Handles the result of restoring the old active.
    pub fn handle_restored(&mut self, outcome: Result<(), String>) {
        assert_eq!(
            self.step,
            Step::Restore,
            "this outcome belongs to a different step"
        );
        self.step = self.failed(outcome.err());
    }

    fn failed(&self, restored: Option<String>) -> Step {
        Step::Done(Err(FailoverError::PromotionFailed {
            from: self.plan.from.clone(),
            to: self.plan.to.clone(),
            reason: self.promotion_failed.clone(),
            restored,
        }))
    }
}

/// Returns the environment variables for a fencing command, which give the ID, host and port of the
/// NameNode to fence.
#[must_use]
pub fn fence_environment(id: &str, host: &str, port: u16) -> [(&'static str, String); 3] {
    [
        ("HADAL_TARGET_ID", id.into()),
        ("HADAL_TARGET_HOST", host.into()),
        ("HADAL_TARGET_PORT", alloc::format!("{port}")),
    ]
}
