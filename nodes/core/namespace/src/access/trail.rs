//! Records which rules decided a call, for the audit log and for explanations.

use alloc::string::String;
use core::cell::{Cell, RefCell};

/// The IDs of the Ranger policies that took part in a call. The call's outcome determines which of
/// them to report.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DecidingPolicies {
    /// The first policy that granted something.
    pub allowed_by: Option<i64>,
    /// The last policy that denied something.
    pub denied_by: Option<i64>,
}

impl DecidingPolicies {
    /// Combines these policies with those of a later step of the same call.
    #[must_use]
    pub fn followed_by(self, later: Self) -> Self {
        Self {
            allowed_by: self.allowed_by.or(later.allowed_by),
            denied_by: later.denied_by.or(self.denied_by),
        }
    }
}

/// Who will read the reasons for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audience {
    /// An ordinary user, who must not learn the IDs and names of policies.
    User,
    /// A caller who may see everything.
    Superuser,
}

/// What an authorizer has noted during one call. It never affects a decision.
#[derive(Default, Debug)]
pub struct Trail {
    policies: Cell<DecidingPolicies>,
    /// `None` for a normal call, which does not pay for formatting reasons.
    audience: Option<Audience>,
    /// Whether the last decision was to allow, and why.
    reason: RefCell<Option<(bool, String)>>,
}

impl Trail {
    /// Creates a trail that also records reasons.
    #[must_use]
    pub fn for_audience(audience: Audience) -> Self {
        Self {
            audience: Some(audience),
            ..Self::default()
        }
    }

    /// Returns the policies noted so far.
    #[inline]
    pub fn policies(&self) -> DecidingPolicies {
        self.policies.get()
    }

    /// Returns the reason for the last noted decision, provided that it matches `is_allowed`.
    pub fn into_reason(self, is_allowed: bool) -> Option<String> {
        let (was_allowed, reason) = self.reason.into_inner()?;
        (was_allowed == is_allowed).then_some(reason)
    }

    pub(super) fn note_policy(&self, is_allowed: bool, id: i64) {
        let step = DecidingPolicies {
            allowed_by: is_allowed.then_some(id),
            denied_by: (!is_allowed).then_some(id),
        };
        self.policies.update(|it| it.followed_by(step));
    }

    pub(super) fn note_reason(&self, is_allowed: bool, reason: impl FnOnce(Audience) -> String) {
        if let Some(audience) = self.audience {
            self.reason.replace(Some((is_allowed, reason(audience))));
        }
    }
}
