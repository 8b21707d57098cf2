//! Applies the current service ACLs, and looks up groups when they matter.

use crate::reloadable::Reloadable;
use futures_util::future::{Either, select};
use hadal_env::{Clock, LOOKUP_TIMEOUT_MS, LookupError, LookupPool};
use hadal_proto::{Fault, FaultClass};
use hadal_service_acl::{Policy, Service, Subject};
use hadal_types::{Principal, Role};
use std::fmt;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

type GroupLookup = Box<dyn Fn(&str) -> Result<Vec<String>, String> + Send + Sync>;

/// A node's service ACLs. Clones share them. By default, they are off and admit everyone.
#[derive(Clone, Default)]
pub struct ServiceAcls(Option<Arc<Enabled>>);

struct Enabled {
    policy: Arc<Reloadable<Policy>>,
    groups: GroupLookup,
    threads: LookupPool,
}

impl fmt::Debug for ServiceAcls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceAcls").finish_non_exhaustive()
    }
}

impl ServiceAcls {
    /// Enforces `policy`. `groups` returns a user's groups, and may block.
    pub fn new(
        policy: Arc<Reloadable<Policy>>,
        groups: impl Fn(&str) -> Result<Vec<String>, String> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(Enabled {
            policy,
            groups: Box::new(groups),
            threads: LookupPool::new("acl groups"),
        })))
    }

    /// Returns the rules, or `None` if service ACLs are off.
    #[must_use]
    pub fn policy(&self) -> Option<&Arc<Reloadable<Policy>>> {
        self.0.as_ref().map(|it| &it.policy)
    }

    /// Returns whether `service` currently refuses anyone.
    #[must_use]
    pub fn restricts(&self, service: Service) -> bool {
        self.policy()
            .is_some_and(|it| it.current().restricts(service))
    }

    /// Checks that a client may use `service`. A group lookup counts toward the share of
    /// `requester`, and is abandoned when `timeout` completes.
    ///
    /// # Errors
    /// Returns `Forbidden`, or `Retry` if the user's groups matter and cannot be looked up.
    pub async fn check(
        &self,
        service: Service,
        subject: Subject<'_>,
        requester: &str,
        timeout: impl Future<Output = ()>,
    ) -> Result<(), Fault> {
        let Some(enabled) = &self.0 else {
            return Ok(());
        };
        let policy = enabled.policy.current();
        let Some(user) = subject
            .user
            .filter(|_| policy.needs_groups(service, subject))
        else {
            return policy.check(service, subject, &[]);
        };
        let (source, name) = (Arc::clone(enabled), user.to_owned());
        let lookup = enabled
            .threads
            .run(requester, move || (source.groups)(&name));
        let found = match select(pin!(lookup), pin!(timeout)).await {
            Either::Left((found, _)) => found,
            Either::Right(_) => Err(LookupError::TimedOut),
        };
        let groups = found
            .unwrap_or_else(|error| Err(format!("cannot look up the groups of {user}: {error}")))
            .map_err(|reason| Fault::new(FaultClass::Retry, reason))?;
        policy.check(service, subject, &groups)
    }

    /// Checks that the peer on a QUIC connection may use all of `services`. Nodes always may.
    ///
    /// # Errors
    /// Fails like [`Self::check`].
    pub async fn check_peer(
        &self,
        clock: &impl Clock,
        services: &[Service],
        peer: &Principal,
        address: IpAddr,
    ) -> Result<(), Fault> {
        if matches!(
            peer.role,
            Role::Namenode | Role::Datanode | Role::Journalnode
        ) {
            return Ok(());
        }
        let subject = Subject::direct(Some(&peer.name), Some(address));
        for &service in services.iter().filter(|it| self.restricts(**it)) {
            let timeout = clock.sleep_until(clock.now().after_ms(LOOKUP_TIMEOUT_MS));
            self.check(service, subject, &peer.name, timeout).await?;
        }
        Ok(())
    }
}
