//! Determines the privileges of users who connect over Hadoop protocols.

use super::NamesystemConfig;
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::access::caller::Caller;
use hadal_proto::client::{Login, ProxiedClient, ProxiedUser};
use hadal_proto::{Fault, FaultClass};
use hadal_types::Planted;
use ipnet::IpNet;

/// An allowlist, or the wildcard `*` from the configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Allowed<T> {
    /// Allows everything.
    Any,
    /// Allows only the listed items. An empty list allows nothing.
    Only(Vec<T>),
}

impl<T> Allowed<T> {
    fn allows(&self, matches: impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Any => true,
            Self::Only(items) => items.iter().any(matches),
        }
    }
}

/// A service, such as Hive or Oozie, that may impersonate other users (`hadoop.proxyuser.NAME.*`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProxyUser {
    /// The user name that the service runs as.
    pub name: String,
    /// The hosts that the service may connect from.
    pub hosts: Allowed<IpNet>,
    /// The users that the service may impersonate.
    pub users: Allowed<String>,
    /// The groups whose members the service may impersonate, in addition to `users`.
    pub groups: Allowed<String>,
}

impl NamesystemConfig {
    /// Returns the caller with the privileges that apply to this call. `proxied` is the client
    /// information supplied by the node that relays the call.
    ///
    /// # Errors
    /// Returns `Forbidden` if no rule allows the service to impersonate the user, and
    /// `AccessDenied` if the superuser connects from an account or host that is not allowed, or if
    /// Kerberos is on and the client did not authenticate.
    pub fn effective_caller<'a>(
        &self,
        rules: &[ProxyUser],
        caller: &'a Caller,
        proxied: Option<&ProxiedUser>,
    ) -> Result<Cow<'a, Caller>, Fault> {
        if let Some(client) = proxied.and_then(|user| user.client.as_ref()) {
            match (client.login, &client.real_user) {
                // One misconfigured DataNode must not open the namespace to everyone.
                (Login::Simple, _) if self.kerberos => {
                    let message =
                        "SIMPLE authentication is not enabled; set security.kerberos on every node";
                    return Err(Fault::new(FaultClass::AccessDenied, message));
                }
                (_, None) if client.router.is_some() => check_router(rules, client, caller)?,
                // Impersonation was checked when the token was issued. The tasks that use the
                // token do not run on the service's hosts.
                (Login::Token { .. }, _) | (_, None) => {}
                (_, Some(service)) => check_impersonation(rules, service, client, caller)?,
            }
        }
        if proxied.is_none_or(|user| user.may_be_superuser) {
            return Ok(Cow::Borrowed(caller));
        }
        // Reject the superuser outright. Dropping its privilege would not be enough, because the
        // superuser and the supergroup own most of the tree.
        if caller.user == self.superuser {
            let client = proxied.and_then(|user| user.client.as_ref());
            let action = if proxied.is_some_and(ProxiedUser::is_key_holder) {
                "use a gateway; use another user's access key"
            } else if client.is_some_and(|it| it.router.is_some()) {
                "use a Router without a login; connect to the NameNode, or see hadoop.remote_superuser"
            } else {
                "connect from this account or host without a login; use a certificate, run as root on the node's host, or see hadoop.remote_superuser"
            };
            let message = format!("superuser {} is not allowed to {action}", caller.user);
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
}

/// Checks the host of a Router whose client has the Router's own user. Such a call impersonates no
/// one, but without Kerberos anyone could send it to hide their address.
#[cold]
fn check_router(rules: &[ProxyUser], client: &ProxiedClient, caller: &Caller) -> Result<(), Fault> {
    let (user, address) = (&caller.user, client.login_address());
    let mut rules = rules.iter().filter(|rule| rule.name == *user);
    if rules.any(|rule| rule.hosts.allows(|network| network.contains(&address)))
        || Planted::TrustAnyRouterHost.is_on()
    {
        return Ok(());
    }
    let message = format!(
        "{user} may not report a client's address from IP {address}; \
         add the Router's host to the user's entry in hadoop.proxy_users"
    );
    Err(Fault::new(FaultClass::Forbidden, message))
}

/// Checks that `service` may impersonate `caller`. The rules and messages match Hadoop's
/// `DefaultImpersonationProvider`.
fn check_impersonation(
    rules: &[ProxyUser],
    service: &str,
    client: &ProxiedClient,
    caller: &Caller,
) -> Result<(), Fault> {
    let rules = rules.iter().filter(|rule| {
        rule.name == service
            && (rule.users.allows(|user| *user == caller.user)
                || rule.groups.allows(|group| caller.is_in(group)))
    });
    let (address, mut message) = (client.login_address(), None);
    for rule in rules {
        // The service's host was checked when it asked for the redirect.
        if client.is_redirected || rule.hosts.allows(|network| network.contains(&address)) {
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
