//! The rights of a user who arrives through one of Hadoop's protocols, where clients state their own
//! names.

use crate::caller::Caller;
use crate::config::NamesystemConfig;
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::client::ProxiedUser;
use hadal_proto::{Fault, FaultClass};
use ipnet::IpNet;

/// Either anything (`*` in the configuration) or the items of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Allowed<T> {
    /// There is no restriction.
    Any,
    /// An empty list allows nothing.
    Only(Vec<T>),
}

impl<T> Allowed<T> {
    fn has(&self, matches: impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Any => true,
            Self::Only(items) => items.iter().any(matches),
        }
    }
}

/// A service that may act for other users, as Hive and Oozie do (`hadoop.proxyuser.NAME.*`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProxyUser {
    /// The service's own user name.
    pub name: String,
    /// Where the service may run.
    pub hosts: Allowed<IpNet>,
    /// The users that it may act for.
    pub users: Allowed<String>,
    /// The groups whose members it may act for, in addition to `users`.
    pub groups: Allowed<String>,
}

impl NamesystemConfig {
    /// The caller with the rights that a call may use. `proxied` is what the node that relays the
    /// call knows about its client.
    ///
    /// # Errors
    /// `Forbidden` if a service acts for a user without a rule that allows it, and `AccessDenied` if
    /// the superuser comes from a host where that is not allowed.
    pub fn effective_caller<'a>(
        &self,
        caller: &'a Caller,
        proxied: Option<&ProxiedUser>,
    ) -> Result<Cow<'a, Caller>, Fault> {
        if let Some(client) = proxied.and_then(|user| user.client.as_ref())
            && let Some(service) = &client.real_user
        {
            self.check_impersonation(service, client.address, caller)?;
        }
        if proxied.is_none_or(|user| user.may_be_superuser) {
            return Ok(Cow::Borrowed(caller));
        }
        // Taking only the privilege away would not do: that user and group own most of the tree.
        if caller.user == self.superuser {
            let message = format!(
                "{} is the superuser, who may not connect from this host (hadoop.remote_superuser)",
                caller.user
            );
            return Err(Fault::new(FaultClass::AccessDenied, message));
        }
        let groups = caller.groups.iter();
        let groups = groups.filter(|group| **group != self.supergroup);
        Ok(Cow::Owned(Caller {
            user: caller.user.clone(),
            groups: groups.cloned().collect(),
            superuser: false,
        }))
    }

    /// The rules and messages are those of Hadoop's `DefaultImpersonationProvider`.
    fn check_impersonation(
        &self,
        service: &str,
        address: IpAddr,
        caller: &Caller,
    ) -> Result<(), Fault> {
        let rules = self.proxy_users.iter().filter(|rule| {
            rule.name == service
                && (rule.users.has(|user| *user == caller.user)
                    || rule.groups.has(|group| caller.is_in(group)))
        });
        let mut message = None;
        for rule in rules {
            if rule.hosts.has(|network| network.contains(&address)) {
                return Ok(());
            }
            message = Some(format!(
                "Unauthorized connection for super-user: {service} from IP {address}"
            ));
        }
        let message = message.unwrap_or_else(|| {
            format!(
                "User: {service} is not allowed to impersonate {}",
                caller.user
            )
        });
        Err(Fault::new(FaultClass::Forbidden, message))
    }
}
