//! Finds the access restrictions that HDFS enforces and Hadal would not. Anything that cannot be
//! read or understood counts as a restriction.

use super::{Properties, Result, SiteError, read, xml};
use hadal_config::Umask;
use std::io::ErrorKind;
use std::path::Path;

/// A rule that keeps users out of HDFS, but would not keep them out of Hadal.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{key}: {message}")]
pub struct Restriction {
    /// The Hadoop property, by which the operator accepts the loss.
    pub key: String,
    /// The consequence, and what can replace the rule.
    pub message: String,
}

const AUTHORIZATION: &str = "hadoop.security.authorization";
const POLICY_FILE: &str = "hadoop-policy.xml";

const AUTHORIZER: &str = "Hadal does not run Ranger, Sentry or any other authorizer plug-in. Only modes and ACLs will apply, so users may gain or lose access. Express the plug-in's policies as ACLs before you import";
const RESOLVER: &str = "Hadal applies the same protection levels to all clients. Set security.rpc_protection and security.data_transfer_protection to the strictest ones";
const HTTP: &str = "Hadal does not apply this rule to HTTP clients. Use Kerberos or hadoop.networks, or put a proxy in front of the HTTP ports";

/// Each property, the endings of its harmless values, and the consequence of any other value.
#[rustfmt::skip]
const UNENFORCED: &[(&str, &[&str], &str)] = &[
    ("dfs.namenode.inode.attributes.provider.class", &[], AUTHORIZER),
    ("dfs.namenode.authorization.provider.class", &[".DefaultAuthorizationProvider"], AUTHORIZER),
    ("hadoop.security.impersonation.provider.class", &[".DefaultImpersonationProvider"],
     "Hadal does not run this plug-in. Express its rules in hadoop.proxy_users"),
    ("hadoop.security.saslproperties.resolver.class", &[".SaslPropertiesResolver"], RESOLVER),
    ("dfs.data.transfer.saslproperties.resolver.class", &[".SaslPropertiesResolver"], RESOLVER),
    ("dfs.client.https.need-auth", &["false"], HTTP),
    ("hadoop.ssl.require.client.cert", &["false"], HTTP),
    ("hadoop.security.instrumentation.requires.admin", &["false"], HTTP),
    ("hadoop.http.authentication.type", &["simple", "kerberos"], HTTP),
    ("hadoop.http.filter.initializers",
     &[".StaticUserWebFilter", ".AuthenticationFilterInitializer", ".AuthFilterInitializer",
       ".ProxyUserAuthenticationFilterInitializer", ".HttpCrossOriginFilterInitializer"], HTTP),
    ("dfs.web.authentication.filter", &[".hdfs.web.AuthFilter"], HTTP),
    ("dfs.web.authentication.host.allow.rules", &[], HTTP),
    ("dfs.datanode.httpserver.filter.handlers", &[".RestCsrfPreventionFilterHandler"], HTTP),
    ("dfs.webhdfs.rest-csrf.enabled", &["false"], HTTP),
    ("dfs.webhdfs.enabled", &["true"],
     "Hadal serves WebHDFS whenever it serves Hadoop clients. Block the HTTP ports to prevent its use"),
    ("dfs.storage.policy.permissions.superuser-only", &["false"],
     "anyone who may write a file can set its storage policy. Limit the tiers with quotas"),
];

/// Rules that require a login over HTTP, as Hadal does whenever it uses Kerberos.
#[rustfmt::skip]
const UNENFORCED_WITHOUT_KERBEROS: &[(&str, &[&str], &str)] = &[
    ("hadoop.http.authentication.type", &["simple"], HTTP),
    ("hadoop.http.authentication.simple.anonymous.allowed", &["true"], HTTP),
    ("dfs.web.authentication.simple.anonymous.allowed", &["true"], HTTP),
];

/// The prefixes of YARN's and MapReduce's protocols, which share the policy file.
#[rustfmt::skip]
const OTHER_SERVICES: &[&str] = &[
    "admin.operations.", "application", "collector-nodemanager.", "containermanagement.",
    "distributedscheduling.", "inter.tracker.", "job.", "mrhs.", "resource", "task.",
];

pub(super) fn find(site: &Properties, conf_dir: &Path) -> Vec<Restriction> {
    let mut found: Vec<Restriction> = Vec::new();
    let mut add = |key: &str, message: String| {
        if !found.iter().any(|it| it.key == key) {
            found.push(Restriction {
                key: key.into(),
                message,
            });
        }
    };
    let has_kerberos = matches!(site.get("hadoop.security.authentication"), Ok(Some(it)) if it.eq_ignore_ascii_case("kerberos"));
    let logins = UNENFORCED_WITHOUT_KERBEROS.iter().filter(|_| !has_kerberos);
    for (key, harmless, message) in UNENFORCED.iter().chain(logins) {
        if !is_harmless(site, key, harmless) {
            add(key, (*message).into());
        }
    }
    // These are normally translated, but the default must not silently replace them.
    let (umask, protected) = ("fs.permissions.umask-mode", "fs.protected.directories");
    if let Err(error) = site.parse(umask, "an octal number", |it| it.parse::<Umask>().ok()) {
        add(umask, format!("{error}. Set client.umask by hand"));
    }
    if let Err(error) = site.get(protected) {
        add(protected, error.to_string());
    }
    match restrictive_service_acls(site, conf_dir) {
        Ok(keys) => {
            for key in keys {
                add(
                    &key,
                    format!(
                        "Hadal does not enforce {POLICY_FILE}, so this rule will keep nobody out. Restrict clients with hadoop.users and hadoop.networks"
                    ),
                );
            }
        }
        Err(error) => add(
            AUTHORIZATION,
            format!(
                "Hadal does not enforce {POLICY_FILE}, and cannot tell whether it restricts anyone: {error}"
            ),
        ),
    }
    found
}

fn is_harmless(site: &Properties, key: &str, endings: &[&str]) -> bool {
    let matches = |value: &String| {
        endings
            .iter()
            .any(|it| value.ends_with(it) || value.eq_ignore_ascii_case(it))
    };
    site.list(key).is_ok_and(|it| it.iter().all(matches))
}

/// Returns whether HDFS serves `/jmx` and `/isActive` to anyone. Kerberos alone does not stop that.
pub(super) fn has_open_probes(site: &Properties) -> bool {
    let rules = UNENFORCED.iter().chain(UNENFORCED_WITHOUT_KERBEROS);
    // The rules for WebHDFS do not cover the other servlets.
    let mut rules =
        rules.filter(|(key, _, message)| *message == HTTP && !key.starts_with("dfs.web"));
    rules.all(|(key, harmless, _)| is_harmless(site, key, harmless))
}

/// Returns the properties of service-level authorization that keep anyone out of HDFS.
fn restrictive_service_acls(site: &Properties, conf_dir: &Path) -> Result<Vec<String>> {
    if site.flag(AUTHORIZATION)? != Some(true) {
        return Ok(Vec::new());
    }
    let mut restrictive = Vec::new();
    // A Java option can select another policy file.
    let option = "hadoop.policy.file";
    let script = match read(&conf_dir.join("hadoop-env.sh")) {
        Err(SiteError::Read { error, .. }) if error.kind() == ErrorKind::NotFound => String::new(),
        other => other?,
    };
    if script
        .lines()
        .any(|it| !it.trim_start().starts_with('#') && it.contains(option))
    {
        restrictive.push(option.to_owned());
    }
    // Hadoop loads the policy on top of the site files, so rules can be in either.
    let mut policy = site.clone();
    xml::load(&conf_dir.join(POLICY_FILE), &mut policy)?;
    for key in policy.keys() {
        let name = key.strip_prefix("security.");
        if name.is_none_or(|name| OTHER_SERVICES.iter().any(|it| name.starts_with(it))) {
            continue;
        }
        if !policy
            .get(key)
            .is_ok_and(|it| admits_all(key, &it.unwrap_or_default()))
        {
            restrictive.push(key.to_owned());
        }
    }
    Ok(restrictive)
}

fn admits_all(key: &str, value: &str) -> bool {
    if key.ends_with(".blocked") {
        value.trim().is_empty()
    } else if key.ends_with(".hosts") {
        value.trim() == "*"
    } else {
        // A space separates users from groups, and a wildcard for either admits everyone.
        value.splitn(2, ' ').any(|it| it.trim() == "*")
    }
}
