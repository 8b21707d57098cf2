//! The steps of `haadmin -failover`: demote the active NameNode, or fence it if it does not answer and fencing is required, and
//! only then promote the other. If fencing fails, nobody is promoted.
//!
//! If both NameNodes answer, the demotion is a complete hand-over, the promotion only confirms it, and nothing is fenced. With a
//! quorum journal fencing is never needed for safety: the lease keeps an unreachable old active from serving, and the epoch keeps
//! it from writing. With a shared directory fencing is the only protection.

use alloc::string::String;
use thiserror::Error;

/// How a fencing command ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceOutcome {
    /// It exited with 0: the fenced NameNode can neither reach the shared edits nor serve any more.
    Fenced,
    /// It exited with another code, could not be started, or ran out of `fence.timeout` and was killed.
    Failed {
        /// What happened.
        reason: String,
    },
}

/// Settings and flags of one failover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailoverPlan {
    /// The NameNode to demote.
    pub from: String,
    /// The NameNode to promote.
    pub to: String,
    /// `fence.required`, or a shared-directory journal: `to` is promoted only if `from` confirmed that it is standby or was fenced.
    pub fence_required: bool,
    /// `fence.command` is set.
    pub fence_configured: bool,
    /// `--forcefence`: fence even when `from` gives up by itself.
    pub force_fence: bool,
    /// `--forceactive`: promote `to` even if it says that it is not ready.
    pub force_active: bool,
}

/// The next step. Its outcome goes to the method named in each variant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Ask `to` whether it is ready: [`Failover::handle_ready`].
    CheckTarget,
    /// Ask `from` to become standby: [`Failover::handle_demoted`].
    Demote,
    /// Run `fence.command` against `from`, see [`fence_environment`]: [`Failover::handle_fenced`].
    Fence,
    /// Ask `to` to become active: [`Failover::handle_promoted`].
    Promote,
    /// `to` did not become active in time, but might still. Ask it to become standby: [`Failover::handle_withdrawn`].
    Withdraw,
    /// `to` did not confirm that it is standby. Run `fence.command` against it: [`Failover::handle_target_fenced`].
    FenceTarget,
    /// Ask `from` to become active again: [`Failover::handle_restored`].
    Restore,
    /// The failover has ended.
    Done(Result<FailedOver, FailoverError>),
}

/// How the old active NameNode was stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailedOver {
    /// The fencing command ran.
    pub fenced: bool,
    /// It did not answer and was not fenced: it stops when its lease runs out.
    pub left_to_lease: bool,
}

/// Why a failover ended without the target active.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum FailoverError {
    /// Source and target are the same.
    #[error("{from} and {to} are the same NameNode")]
    Same {
        /// The source.
        from: String,
        /// The target.
        to: String,
    },
    /// There is no fencing command although one is needed. Refused before anything was done.
    #[error(
        "fencing is required (fence.required) or was asked for (--forcefence), but fence.command is not set"
    )]
    NoFencer,
    /// The target is not ready. Nothing was changed.
    #[error("{to} is not ready to become active: {reason}")]
    NotReady {
        /// Who.
        to: String,
        /// Why.
        reason: String,
    },
    /// The active NameNode answered that it did not hand over. It is still active.
    #[error("{from} did not hand over to {to}: {reason}")]
    Refused {
        /// Who.
        from: String,
        /// Who was to follow.
        to: String,
        /// What it answered.
        reason: String,
    },
    /// The old active may still serve, so nobody was promoted.
    #[error("{from} could not be fenced, so {to} was not made active: {reason}")]
    FenceFailed {
        /// Who.
        from: String,
        /// Who was to follow.
        to: String,
        /// What the command said.
        reason: String,
    },
    /// The target did not become active. The old active is active again, unless `restored` says otherwise.
    #[error("{to} did not become active: {reason}; {}", back_at(.from, .restored.as_deref()))]
    PromotionFailed {
        /// The old active.
        from: String,
        /// Who was to follow.
        to: String,
        /// What it said.
        reason: String,
        /// Why the old one is not active again, when it is not.
        restored: Option<String>,
    },
}

fn back_at(from: &str, failed: Option<&str>) -> String {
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
    /// Begins a failover. If the plan is impossible, the first step is [`Step::Done`] with the error.
    #[must_use]
    pub fn new(plan: FailoverPlan) -> Self {
        let refused = if plan.from == plan.to {
            let (from, to) = (plan.from.clone(), plan.to.clone());
            Some(FailoverError::Same { from, to })
        } else if (plan.fence_required || plan.force_fence) && !plan.fence_configured {
            Some(FailoverError::NoFencer)
        } else {
            None
        };
        let step = match refused {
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

    /// The step to carry out now.
    #[must_use]
    pub fn step(&self) -> &Step {
        &self.step
    }

    /// Whether the target is ready. An error also when it did not answer.
    pub fn handle_ready(&mut self, outcome: Result<(), String>) {
        assert_eq!(self.step, Step::CheckTarget, "the outcome of another step");
        let to = self.plan.to.clone();
        self.step = match outcome {
            Ok(()) => Step::Demote,
            Err(reason) => Step::Done(Err(FailoverError::NotReady { to, reason })),
        };
    }

    /// `from` answered that it is still active, or active again. A NameNode that answers is not fenced.
    pub fn handle_refused(&mut self, reason: String) {
        assert_eq!(self.step, Step::Demote, "the outcome of another step");
        let (from, to) = (self.plan.from.clone(), self.plan.to.clone());
        self.step = Step::Done(Err(FailoverError::Refused { from, to, reason }));
    }

    /// Whether `from` is standby now; `Ok` also when it was not active before. An error when it did not answer.
    pub fn handle_demoted(&mut self, outcome: Result<(), String>) {
        assert_eq!(self.step, Step::Demote, "the outcome of another step");
        self.step = match outcome {
            Ok(()) if !self.plan.force_fence => Step::Promote,
            Err(_) if !self.plan.fence_required && !self.plan.force_fence => {
                self.left_to_lease = true;
                Step::Promote
            }
            Ok(()) | Err(_) => Step::Fence,
        };
    }

    /// How the fencing command ended.
    pub fn handle_fenced(&mut self, outcome: FenceOutcome) {
        assert_eq!(self.step, Step::Fence, "the outcome of another step");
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

    /// Whether the target became active.
    pub fn handle_promoted(&mut self, outcome: Result<(), String>) {
        assert_eq!(self.step, Step::Promote, "the outcome of another step");
        self.step = match outcome {
            Ok(()) => Step::Done(Ok(FailedOver {
                fenced: self.fenced,
                left_to_lease: self.left_to_lease,
            })),
            Err(reason) if self.fenced => {
                let why = String::from("it was fenced");
                self.promotion_failed = reason;
                self.failed(Some(why))
            }
            Err(reason) => {
                self.promotion_failed = reason;
                // With a shared directory there is no lease. `to` may still become active late, so it must be stopped for certain
                // before `from` becomes active again.
                if self.plan.fence_required {
                    Step::Withdraw
                } else {
                    Step::Restore
                }
            }
        };
    }

    /// Whether the target confirmed that it is standby.
    pub fn handle_withdrawn(&mut self, outcome: Result<(), String>) {
        assert_eq!(self.step, Step::Withdraw, "the outcome of another step");
        self.step = match outcome {
            Ok(()) => Step::Restore,
            Err(_) => Step::FenceTarget,
        };
    }

    /// How fencing the target ended. If it failed, nobody is made active, because the target may be.
    pub fn handle_target_fenced(&mut self, outcome: FenceOutcome) {
        assert_eq!(self.step, Step::FenceTarget, "the outcome of another step");
        self.step = match outcome {
            FenceOutcome::Fenced => Step::Restore,
            FenceOutcome::Failed { reason } => {
                let to = &self.plan.to;
                let why = alloc::format!(
                    "{to} did not become standby again and could not be fenced ({reason}): see that it is stopped, then use -transitionToActive"
                );
                self.failed(Some(why))
            }
        };
    }

    /// Whether the old active became active again.
    pub fn handle_restored(&mut self, outcome: Result<(), String>) {
        assert_eq!(self.step, Step::Restore, "the outcome of another step");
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

/// The environment of a fencing command: the id, host and port of the NameNode to fence.
#[must_use]
pub fn fence_environment(id: &str, host: &str, port: u16) -> [(&'static str, String); 3] {
    [
        ("HADAL_TARGET_ID", id.into()),
        ("HADAL_TARGET_HOST", host.into()),
        ("HADAL_TARGET_PORT", alloc::format!("{port}")),
    ]
}
