//! The result of one of the doctor's checks.

/// Outcome of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Good,
    /// A warning: this works, but it is slow, risky or will stop working soon.
    Poor,
    Bad,
    /// The check could not be run.
    Skipped,
}

/// The result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Finding {
    pub(super) check: String,
    pub(super) verdict: Verdict,
    pub(super) detail: String,
    /// The suggested fix, or empty if there is nothing to do.
    pub(super) remedy: String,
}

impl Finding {
    pub(super) fn good(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Good, detail, "")
    }

    pub(super) fn skipped(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Skipped, detail, "")
    }

    pub(super) fn new(
        check: impl Into<String>,
        verdict: Verdict,
        detail: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            check: check.into(),
            verdict,
            detail: detail.into(),
            remedy: remedy.into(),
        }
    }
}
