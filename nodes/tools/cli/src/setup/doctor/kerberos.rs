//! Checks the Kerberos library, this host's keytabs, the NameNodes' DNS records and the user's
//! ticket.

use super::finding::{Finding, Verdict};
use super::network::is_local_address;
use super::{exposure, kinit};
use hadal_auth::NameRules;
use hadal_auth::kerberos::{self, Service};
use hadal_config::{Address, Config};
use hadal_launcher::security::{
    datanode_principal, http_principal, name_rules, namenode_principal, reachable,
};
use hadal_quic::host;
use hadal_site::export::hadoop_security::reverse_lookup;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Runs all Kerberos checks, or none if Kerberos is off.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    if !config.security.kerberos {
        return Vec::new();
    }
    let mut findings = vec![installation(config)];
    if findings[0].verdict == Verdict::Good {
        let kdc = kinit::kdc();
        let kdc_responds = kdc.verdict == Verdict::Good;
        findings.push(kdc);
        findings.extend(keytabs(config, kdc_responds));
        findings.push(match name_rules(config) {
            Ok(rules) => ticket(&rules),
            Err(error) => invalid_setting("auth_to_local", &error),
        });
    }
    let mut hosts = BTreeSet::new();
    let members = config.cluster.all_namenodes();
    let addresses = members.flat_map(|it| it.http.iter().chain([&it.address]));
    findings.extend(addresses.filter(|it| hosts.insert(it.host())).map(dns));
    findings.extend(exposure::check(&config.security));
    findings
}

fn installation(config: &Config) -> Finding {
    let realm = hadal_launcher::default_realm(&config.security);
    let check = format!("Kerberos configuration {}", kinit::config_files().display());
    match realm {
        Ok(realm) => Finding::good(check, format!("the default realm is {realm}")),
        // This error includes its remedy.
        Err(error @ kerberos::Error::Library(_)) => {
            Finding::new("Kerberos library", Verdict::Bad, error.to_string(), "")
        }
        Err(error) => {
            let remedy = "install your site's krb5.conf, or point security.krb5_conf at it";
            Finding::new(check, Verdict::Bad, error.to_string(), remedy)
        }
    }
}

fn invalid_setting(check: &str, error: &anyhow::Error) -> Finding {
    let remedy = "correct the [security] section; see the handbook's Kerberos page";
    Finding::new(check, Verdict::Bad, format!("{error:#}"), remedy)
}

/// Checks the keytabs on this host. Only a NameNode cannot run without one.
fn keytabs(config: &Config, kdc_responds: bool) -> Vec<Finding> {
    let security = &config.security;
    let rpc = security.keytab.as_path();
    let http = security.keytab_or_default(&security.http_keytab);
    let mut services = Vec::new();
    for member in config
        .cluster
        .all_namenodes()
        .filter(|it| is_local_address(&it.address))
    {
        services.push((
            rpc,
            namenode_principal(config, member).map(Service::Principal),
        ));
        if let Some(address) = &member.http {
            let address = reachable(address, &member.address);
            services.push((http, http_principal(config, address)));
        }
    }
    if services.is_empty() && http.exists() {
        let journalnodes = config.cluster.all_journalnodes();
        let address = journalnodes
            .filter(|it| is_local_address(&it.address))
            .find_map(|it| Some(reachable(it.http.as_ref()?, &it.address)))
            .unwrap_or_else(|| reachable(&config.datanode.http, &config.datanode.address));
        services.push((http, http_principal(config, address)));
    }
    let mut findings = Vec::new();
    let mut required: BTreeMap<&Path, Vec<Service>> = BTreeMap::new();
    let datanode = security.keytab_or_default(&security.datanode_keytab);
    if datanode.exists() {
        // This key is optional, but must be current if the keytab has it.
        let present = kerberos::keytab_principals(datanode).unwrap_or_default();
        let principal = datanode_principal(config)
            .ok()
            .filter(|it| present.contains(&it.to_string()));
        required.insert(datanode, Vec::from_iter(principal.map(Service::Principal)));
    }
    for (path, service) in services {
        match service {
            Ok(service) => required.entry(path).or_default().push(service),
            Err(error) => findings.push(invalid_setting("principal", &error)),
        }
    }
    for (path, services) in required {
        findings.extend(keytab(path, &services, kdc_responds));
    }
    findings
}

fn keytab(path: &Path, services: &[Service], kdc_responds: bool) -> Vec<Finding> {
    let check = format!("keytab {}", path.display());
    let bad = |detail: String, remedy: &str| Finding::new(&check, Verdict::Bad, detail, remedy);
    let export =
        "export the keys with kadmin's `ktadd', or correct the keytab and principals in [security]";
    let mode = match std::fs::File::open(path).and_then(|file| file.metadata()) {
        Ok(metadata) => metadata.permissions().mode(),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let remedy =
                "the user that runs the nodes must be able to read it; run doctor as that user";
            return vec![Finding::new(
                &check,
                Verdict::Poor,
                error.to_string(),
                remedy,
            )];
        }
        Err(error) => return vec![bad(error.to_string(), export)],
    };
    let mut findings = Vec::new();
    if mode & 0o007 != 0 {
        let detail = "accessible to every user on this host".into();
        findings.push(bad(detail, "run `chmod 600' on it, then replace its keys"));
    }
    let principals = match kerberos::keytab_principals(path) {
        Ok(principals) => principals,
        Err(error) => {
            findings.push(bad(error.to_string(), export));
            return findings;
        }
    };
    let contents = principals.join(", ");
    let missing = services
        .iter()
        .filter(|service| !principals.iter().any(|it| accepts(service, it)));
    for service in missing.map(Service::to_string).collect::<BTreeSet<_>>() {
        findings.push(bad(
            format!("has no key for {service}; it contains [{contents}]"),
            export,
        ));
    }
    if findings.is_empty() {
        findings.push(Finding::good(&check, contents));
    }
    // A failed attempt can count toward a lockout, so leave other services' keys alone.
    let used = principals
        .iter()
        .filter(|it| services.iter().any(|service| accepts(service, it)));
    if kdc_responds {
        findings.extend(used.map(|principal| kinit::key(path, principal)));
    }
    findings
}

fn accepts(service: &Service, principal: &str) -> bool {
    match service {
        Service::Principal(expected) => expected.to_string() == principal,
        Service::AnyHttp => principal.starts_with("HTTP/"),
    }
}

fn ticket(rules: &NameRules) -> Finding {
    let check = "Kerberos ticket";
    let ticket = match kerberos::ticket() {
        Ok(ticket) => ticket,
        Err(error) => {
            let remedy = "run `kinit' to log in; nodes and users with a certificate need no ticket";
            return Finding::new(check, Verdict::Skipped, error.to_string(), remedy);
        }
    };
    let (principal, minutes) = (&ticket.principal, ticket.valid_for.as_secs() / 60);
    match rules.user_name(principal) {
        Ok(user) => Finding::good(
            check,
            format!("{principal} maps to the user {user}, valid for {minutes} more minutes"),
        ),
        Err(error) => {
            let remedy = "add a rule for this principal to security.auth_to_local";
            Finding::new(check, Verdict::Bad, error.to_string(), remedy)
        }
    }
}

fn dns(address: &Address) -> Finding {
    let ip = host::resolve(address).first().map(|found| found.ip());
    compare_records(address, ip, ip.and_then(reverse_lookup).as_deref())
}

/// Some clients derive a principal from the configured name and others from a reverse lookup, so
/// the two must agree.
fn compare_records(address: &Address, ip: Option<IpAddr>, reverse: Option<&str>) -> Finding {
    let check = format!("DNS for {}", address.host());
    let Some(ip) = ip else {
        let remedy = "add it to DNS or /etc/hosts";
        return Finding::new(check, Verdict::Bad, "the name does not resolve", remedy);
    };
    let remedy = "use the host's full name in cluster.namenodes, and make its address resolve back to that name";
    let Some(reverse) = reverse else {
        return Finding::new(check, Verdict::Poor, format!("{ip} has no name"), remedy);
    };
    let detail = format!("{ip} resolves to {reverse}");
    if address
        .name()
        .is_none_or(|it| it.eq_ignore_ascii_case(reverse))
    {
        Finding::good(check, detail)
    } else {
        Finding::new(check, Verdict::Poor, detail, remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_world_readable_keytabs_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hadal.keytab");
        assert_eq!(keytab(&path, &[], false)[0].verdict, Verdict::Bad);
        std::fs::write(&path, [5, 2]).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(keytab(&path, &[], false)[0].remedy.contains("chmod 600"));
    }

    #[test]
    fn forward_and_reverse_records_must_agree() {
        let address: Address = "nn1.example.com:8020".parse().unwrap();
        let ip = Some(IpAddr::from([10, 0, 0, 1]));
        for (ip, reverse, verdict) in [
            (ip, Some("nn1.example.com"), Verdict::Good),
            (ip, Some("nn1"), Verdict::Poor),
            (ip, None, Verdict::Poor),
            (None, None, Verdict::Bad),
        ] {
            assert_eq!(compare_records(&address, ip, reverse).verdict, verdict);
        }
    }
}
