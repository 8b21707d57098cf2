//! Checks that each host of the KMS responds and accepts a login.

use super::finding::{Finding, Verdict};
use super::network::is_local_address;
use crate::common::session;
use anyhow::Result;
use futures_util::future::join_all;
use hadal_config::Config;
use hadal_kms::{Kms, KmsError, Login};
use std::fs::File;

/// Asking about a key that does not exist tests the login without needing rights to a real one.
const PROBE_KEY: &str = "hadal-doctor";

/// Runs all checks, or none if no KMS is configured.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    if config.kms.uri.is_empty() {
        return Vec::new();
    }
    probe(config).unwrap_or_else(|error| {
        let remedy = "correct the [kms] and [security] sections";
        vec![Finding::new(
            "KMS",
            Verdict::Bad,
            format!("{error:#}"),
            remedy,
        )]
    })
}

/// Like [`check`], but a refused login is an error, because it is the NameNode's and not a user's.
pub(super) fn check_namenode(config: &Config) -> Vec<Finding> {
    let mut findings = check(config);
    if findings.iter().all(|it| it.verdict != Verdict::Good)
        && let Some(first) = findings.first_mut()
    {
        first.verdict = Verdict::Bad;
    }
    findings
}

fn probe(config: &Config) -> Result<Vec<Finding>> {
    let kms = Kms::new(&config.kms.uri, &config.kms, login(config)?)?;
    let probes = kms.hosts().map(|(url, host)| async move {
        let error = host.metadata(PROBE_KEY).await.err();
        (
            url,
            error.filter(|it| !matches!(it, KmsError::NoSuchKey(_))),
        )
    });
    let outcomes = session::runtime()?.block_on(join_all(probes));
    let is_any_up = outcomes
        .iter()
        .any(|it| matches!(it.1, None | Some(KmsError::Denied(_))));
    let verdict = if is_any_up {
        Verdict::Poor
    } else {
        Verdict::Bad
    };
    let is_plaintext = outcomes.iter().any(|it| it.0.starts_with("http:"));
    let mut findings = Vec::new();
    for (url, error) in outcomes {
        let check = format!("KMS {url}");
        let remedy = match error {
            Some(KmsError::Denied(_)) => {
                "NameNodes need a valid login, GET_METADATA and GENERATE_EEK; see the handbook's KMS page"
            }
            _ => "start the KMS on that host, or correct kms.uri and kms.ca_file",
        };
        findings.push(match error {
            None => Finding::good(check, "it responds and accepts the login"),
            Some(error) => Finding::new(check, verdict, error.to_string(), remedy),
        });
    }
    if is_plaintext {
        let (risk, remedy) = (
            "file keys cross the network unencrypted",
            "turn on HTTPS in the KMS, and use kms://https@",
        );
        findings.push(Finding::new("kms.uri", Verdict::Poor, risk, remedy));
    }
    Ok(findings)
}

/// Logs in as a NameNode if that is possible here, and otherwise with the user's ticket.
fn login(config: &Config) -> Result<Login> {
    let security = &config.security;
    let has_keytab = File::open(&security.keytab).is_ok();
    let mut members = config.cluster.all_namenodes();
    match members.find(|it| !security.kerberos || has_keytab && is_local_address(&it.address)) {
        Some(member) => hadal_launcher::security::namenode_login(config, member),
        None => Ok(Login::Ticket),
    }
}
