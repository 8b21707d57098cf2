//! Determines the user for a request. Without Kerberos, the client states its own user name, and
//! the access rules decide whether to accept that name from the client's address.

use crate::exception::{AUTHORIZATION, RemoteException, UNSUPPORTED};
use crate::parameters::Parameters;
use hadal_client_core::ProxiedUser;
use hadal_hadoop::access::{Access, HadoopProtocol, Origin};

/// The default user for clients that do not specify one (HDFS: `hadoop.http.staticuser.user`).
pub const STATIC_USER: &str = "dr.who";

/// The origin of a request. The server adds it to each request's extensions. If it is missing, the
/// client is treated as external.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peer(pub Origin);

/// Returns the request's effective user, or an error if access is denied.
pub fn admit(
    access: &Access,
    client: Origin,
    parameters: &Parameters,
) -> Result<ProxiedUser, RemoteException> {
    if parameters.text("delegation").is_some() {
        let message = "delegation tokens are not supported unless security.kerberos is on";
        return Err(RemoteException::new(UNSUPPORTED, message));
    }
    let name = parameters.text("user.name").unwrap_or(STATIC_USER);
    check_user_name("user.name", name)?;
    let (user, real_user) = effective_user(name, parameters)?;
    let admitted = access.admit(client, HadoopProtocol::WebHdfs, user, real_user);
    admitted.map_err(|refusal| RemoteException::new(AUTHORIZATION, refusal.to_string()))
}

/// Applies `doas` to the client's own name. Returns the effective user and, if that is someone
/// else, the real user. The NameNode decides whether to allow the impersonation.
pub(crate) fn effective_user<'a>(
    name: &'a str,
    parameters: &'a Parameters,
) -> Result<(&'a str, Option<&'a str>), RemoteException> {
    match parameters.text("doas").filter(|proxied| *proxied != name) {
        Some(proxied) => check_user_name("doas", proxied).map(|()| (proxied, Some(name))),
        None => Ok((name, None)),
    }
}

fn check_user_name(parameter: &str, name: &str) -> Result<(), RemoteException> {
    if is_user_name(name) {
        return Ok(());
    }
    let reason = format!("\"{name}\" does not belong to the domain {USER_NAMES}");
    Err(RemoteException::parameter(parameter, reason))
}

/// The pattern that HDFS requires user names to match (`dfs.webhdfs.user.provider.user.pattern`).
const USER_NAMES: &str = "^[A-Za-z_][A-Za-z0-9._-]*[$]?$";

fn is_user_name(name: &str) -> bool {
    let name = name.strip_suffix('$').unwrap_or(name);
    let is_first_char = |c: char| c.is_ascii_alphabetic() || c == '_';
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    name.starts_with(is_first_char) && name.chars().all(is_name_char)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn admit(access: &Access, peer: &str, query: &str) -> Result<ProxiedUser, RemoteException> {
        let parameters = Parameters::parse(query).unwrap();
        let local = "192.0.2.2".parse().unwrap();
        let address = peer.parse().ok();
        let client = address.map_or_else(Origin::unknown, |address| {
            Origin::from_addresses(address, local)
        });
        super::admit(access, client, &parameters)
    }

    #[test]
    fn client_from_unknown_address_cannot_be_superuser() {
        let access = Access::default();
        let is_super = |peer| {
            admit(&access, peer, "user.name=hdfs")
                .unwrap()
                .may_be_superuser
        };
        assert!(is_super("127.0.0.1") && !is_super("10.0.0.1") && !is_super("unknown"));
    }

    #[test]
    fn default_user_is_dr_who_and_invalid_names_are_rejected() {
        let access = Access::default();
        assert_eq!(admit(&access, "10.0.0.1", "").unwrap().name, STATIC_USER);
        for query in [
            "user.name=-x",
            "user.name=a/b",
            "user.name=a%20b",
            "user.name=$",
        ] {
            assert!(admit(&access, "10.0.0.1", query).is_err(), "{query}");
        }
        let error = admit(&access, "10.0.0.1", "delegation=abc").unwrap_err();
        assert_eq!(error.class, UNSUPPORTED);
    }

    #[test]
    fn doas_is_the_effective_user_and_user_name_is_the_proxy() {
        let names = |query| {
            let user = admit(&Access::default(), "10.0.0.1", query).unwrap();
            (user.name, user.client.unwrap().real_user)
        };
        assert_eq!(
            names("user.name=hive&doas=ann"),
            ("ann".into(), Some("hive".into()))
        );
        assert_eq!(names("user.name=ann&doas=ann"), ("ann".into(), None));
    }

    #[test]
    fn networks_and_users_can_be_limited() {
        let access = Access {
            networks: vec!["10.0.0.0/8".parse().unwrap()],
            users: Some(BTreeSet::from(["ann".to_owned()])),
            remote_superuser: false,
        };
        assert!(admit(&access, "10.0.0.1", "user.name=ann").is_ok());
        for (peer, query) in [
            ("127.0.0.1", "user.name=ann"),
            ("unknown", "user.name=ann"),
            ("10.0.0.1", "user.name=bob"),
            ("10.0.0.1", ""),
        ] {
            let error = admit(&access, peer, query).unwrap_err();
            assert_eq!(error.class, AUTHORIZATION, "{peer} {query}");
        }
    }
}
