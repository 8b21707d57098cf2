//! The result of a check of the cluster or of this host.

/// Outcome of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Good,
    /// A warning: this works, but it is slow, risky or will stop working soon.
    Poor,
    /// The cluster is not healthy, but it may only be starting, and this host is not to blame.
    /// `status` fails, whereas `doctor` warns.
    Degraded,
    Bad,
    /// The check could not be run.
    Skipped,
}

/// The result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Finding {
    pub(crate) check: String,
    pub(crate) verdict: Verdict,
    pub(crate) detail: String,
    /// The suggested fix, or empty if there is nothing to do.
    pub(crate) remedy: String,
}

impl Finding {
    pub(crate) fn good(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Good, detail, "")
    }

    pub(crate) fn skipped(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Skipped, detail, "")
    }

    pub(crate) fn new(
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
