//! Checks that each certificate on this host is usable, belongs to the right node, and is not about
//! to expire.

use super::finding::{Finding, Verdict};
use hadal_client_core::Identity;
use hadal_client_core::login::HOW_TO_JOIN;
use hadal_config::Config;
use hadal_config::config::Tls;
use hadal_health::checks::certificate_expiry;
use hadal_quic::identity::RENEW_DAYS;
use hadal_types::{Role, shell_word};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

/// Checks the client certificate and all other certificates on this host.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    let (tls, cluster) = (&config.tls, &config.cluster);
    let is_unconfigured = cluster.namenodes.is_empty() && tls.dir == Config::default().tls.dir;
    if is_unconfigured && matches!(tls.ca_path().try_exists(), Ok(false)) {
        return vec![Finding::skipped(
            "certificates",
            "no cluster is configured yet",
        )];
    }
    // Maps each certificate name to the role that the configuration assigns to it.
    let mut roles: BTreeMap<String, Option<Role>> = BTreeMap::new();
    // With Kerberos, a user can log in with a ticket instead.
    if !config.security.kerberos || tls.certificate_path(&tls.name).exists() {
        roles.insert(config.tls.name.clone(), None);
    }
    // A fixed file name, such as `tls.crt`, would seem to be everyone's certificate.
    let has_own_file = |name: &str| {
        let path = tls.certificate_path(name);
        path.exists() && (name == tls.name || path != tls.certificate_path(&tls.name))
    };
    // If the directory is unreadable, the client certificate check reports it.
    for (name, _) in hadal_quic::holders(&tls.dir).unwrap_or_default() {
        // A certificate without its key is unusable here, but harmless.
        if has_own_file(&name) && tls.key_path(&name).exists() {
            roles.insert(name, None);
        }
    }
    let namenodes = cluster.all_namenodes().map(|it| (it, Role::Namenode));
    let journalnodes = cluster.all_journalnodes();
    let journalnodes = journalnodes.map(|it| (it, Role::Journalnode));
    for (member, role) in namenodes.chain(journalnodes) {
        // The certificate may be too corrupt to identify its holder, so look for it by file name.
        if has_own_file(&member.id) {
            roles.insert(member.id.clone(), Some(role));
        }
    }
    let for_https =
        config.security.https && config.security.https_certificate.as_os_str().is_empty();
    let roles = roles.iter();
    roles
        .map(|(name, role)| certificate(tls, name, *role, for_https))
        .collect()
}

fn certificate(tls: &Tls, name: &str, role: Option<Role>, for_https: bool) -> Finding {
    let path = tls.certificate_path(name);
    let key = tls.key_path(name);
    let check = format!("certificate {}", path.display());
    let (word, dir) = (shell_word(name), shell_word(tls.dir.display()));
    let expected_role = role.unwrap_or(Role::Client);
    let issue = format!("hadal tls issue --role {expected_role} --name {word} {dir}");
    let identity = match Identity::load(&tls.ca_path(), &path, &key) {
        Ok(identity) => identity,
        Err(error) => {
            let remedy = match role {
                Some(_) => format!("issue a certificate with `{issue}`"),
                None => format!(
                    "set tls.dir and tls.name, or issue a certificate with `{issue}`. {HOW_TO_JOIN}"
                ),
            };
            return Finding::new(check, Verdict::Bad, error.to_string(), remedy);
        }
    };
    let holder = identity.principal();
    if holder.name != name || role.is_some_and(|role| role != holder.role) {
        return Finding::new(
            check,
            Verdict::Bad,
            format!("this certificate belongs to {holder}"),
            format!("install the correct certificate, or issue one with `{issue}`"),
        );
    }
    let world_readable =
        std::fs::metadata(&key).is_ok_and(|key| key.permissions().mode() & 0o007 != 0);
    if world_readable {
        return Finding::new(
            check,
            Verdict::Bad,
            format!(
                "its key {} is readable by every user on this host",
                key.display()
            ),
            format!(
                "run `chmod 600 {}`, then issue a new certificate with `hadal tls renew`",
                shell_word(key.display())
            ),
        );
    }
    let days = identity.days_left(SystemTime::now());
    let is_node = matches!(
        holder.role,
        Role::Namenode | Role::Datanode | Role::Journalnode
    );
    // An approaching expiry is more urgent.
    if for_https
        && is_node
        && days >= RENEW_DAYS
        && let Some(problem) = identity.https_problem()
    {
        let remedy = "replace the certificate, or set security.https_certificate";
        return Finding::new(check, Verdict::Poor, problem.to_owned(), remedy);
    }
    certificate_expiry(check, &holder.to_string(), days)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_config::config::Member;
    use hadal_quic::{ClusterCa, Validity};

    #[test]
    fn verdict_depends_on_remaining_validity() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.tls.dir = dir.path().into();
        config.tls.name = "me".into();
        let missing = check(&config);
        assert_eq!(missing[0].verdict, Verdict::Bad);
        assert!(missing[0].remedy.contains("hadal tls issue"));
        let authority = ClusterCa::init(dir.path(), "test").unwrap();
        for (name, days) in [("me", 100), ("soon", 20), ("very-soon", 3)] {
            authority
                .issue_to(dir.path(), Role::Client, name, &[], Validity::days(days))
                .unwrap();
        }
        let found = check(&config);
        let verdicts: Vec<Verdict> = found.iter().map(|finding| finding.verdict).collect();
        assert_eq!(
            verdicts,
            [Verdict::Good, Verdict::Poor, Verdict::Bad],
            "{found:?}"
        );
    }

    #[test]
    fn node_certificate_without_host_name_is_reported_for_https() {
        let dir = tempfile::tempdir().unwrap();
        let authority = ClusterCa::init(dir.path(), "test").unwrap();
        let tls = Tls {
            dir: dir.path().into(),
            ..Tls::default()
        };
        for (role, name, expected) in [
            (Role::Client, "me", Verdict::Good),
            (Role::Datanode, "dn1", Verdict::Poor),
        ] {
            authority
                .issue_to(dir.path(), role, name, &[], Validity::days(100))
                .unwrap();
            assert_eq!(certificate(&tls, name, None, true).verdict, expected);
        }
    }

    #[test]
    fn files_can_have_the_names_that_cert_manager_uses() {
        let dir = tempfile::tempdir().unwrap();
        let authority = ClusterCa::init(dir.path(), "test").unwrap();
        authority
            .issue_to(dir.path(), Role::Datanode, "dn1", &[], Validity::days(100))
            .unwrap();
        let mut config = Config::default();
        config.tls.dir = dir.path().into();
        config.tls.name = "dn1".into();
        config.cluster.namenodes = vec![Member {
            id: "nn1".into(),
            address: ([127, 0, 0, 1], 8020).into(),
            http: None,
        }];
        for (setting, from, to) in [
            (&mut config.tls.ca_file, "ca.pem", "ca.crt"),
            (&mut config.tls.certificate_file, "dn1.pem", "tls.crt"),
            (&mut config.tls.key_file, "dn1-key.pem", "tls.key"),
        ] {
            std::fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
            *setting = to.into();
        }
        let found = check(&config);
        let verdicts: Vec<Verdict> = found.iter().map(|finding| finding.verdict).collect();
        assert_eq!(verdicts, [Verdict::Good], "{found:?}");
    }

    #[test]
    fn certificate_for_wrong_node_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let authority = ClusterCa::init(dir.path(), "test").unwrap();
        for (role, name) in [(Role::Client, "me"), (Role::Datanode, "nn1")] {
            authority
                .issue_to(dir.path(), role, name, &[], Validity::days(100))
                .unwrap();
        }
        let mut config = Config::default();
        config.tls.dir = dir.path().into();
        config.tls.name = "me".into();
        config.cluster.namenodes = vec![Member {
            id: "nn1".into(),
            address: ([127, 0, 0, 1], 8020).into(),
            http: None,
        }];
        let mismatch = &check(&config)[1];
        assert_eq!(mismatch.verdict, Verdict::Bad);
        assert!(mismatch.detail.contains("datanode/nn1"), "{mismatch:?}");
        assert!(mismatch.remedy.contains("--role namenode"), "{mismatch:?}");
    }
}
