//! Hands Ranger's policies to the namesystem. Another thread loads, compiles and frees them.

use crate::config::{PolicySource, PolicyState};
use hadal_namesystem::Namesystem;
use hadal_proto::client::Request;
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// The policies that this NameNode enforces.
pub(crate) struct Policies {
    /// `None` if the NameNode does not use Ranger.
    source: Option<PolicySource>,
    installed: RefCell<PolicyState>,
}

impl Policies {
    pub(crate) fn new(source: Option<PolicySource>) -> Self {
        let installed = RefCell::new(source.as_ref().map(|it| it()).unwrap_or_default());
        Self { source, installed }
    }

    pub(crate) fn state(&self) -> Ref<'_, PolicyState> {
        self.installed.borrow()
    }

    /// Returns whether the NameNode must enforce policies, but has none yet.
    pub(crate) fn are_missing(&self) -> bool {
        self.source.is_some() && self.state().authorizer.is_none()
    }

    /// Returns whether `request` must wait for the first policies. Admin tools keep working.
    pub(crate) fn block(&self, request: &Request) -> bool {
        self.are_missing()
            && !matches!(
                request,
                Request::GetServiceState | Request::CheckSuperuser { .. }
            )
    }

    /// Must be called for a newly loaded namespace, with no `await` until it is in place.
    pub(crate) fn install(&self, namesystem: &mut Namesystem) {
        if let Some(authorizer) = self.state().authorizer.clone() {
            namesystem.set_authorizer(authorizer);
        }
    }

    /// Picks up the source's newest state.
    pub(crate) fn refresh(&self, namesystem: Option<&mut Namesystem>) {
        let Some(source) = &self.source else { return };
        let old = self.installed.replace(source());
        // Installing the same policies again would restart the checks of large subtrees.
        let is_same = matches!((&old.authorizer, &self.state().authorizer),
            (Some(old), Some(new)) if Arc::ptr_eq(old, new));
        if let Some(namesystem) = namesystem.filter(|_| !is_same) {
            self.install(namesystem);
        }
    }
}
