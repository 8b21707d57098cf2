//! Checks that a node could start with `hadoop.policy_file`.

use super::finding::{Finding, Verdict};
use hadal_config::Config;

pub(super) fn check(config: &Config) -> Option<Finding> {
    let (check, file) = ("hadoop.policy_file", &config.hadoop.policy_file);
    if file.as_os_str().is_empty() {
        return None;
    }
    let Err(error) = hadal_launcher::service_acls::read_policy(config) else {
        return Some(Finding::good(check, format!("{} is valid", file.display())));
    };
    // Clients and JournalNodes may share the configuration without having the file.
    let verdict = if file.exists() {
        Verdict::Bad
    } else {
        Verdict::Poor
    };
    let remedy = "NameNodes and DataNodes need a valid file to start";
    Some(Finding::new(check, verdict, format!("{error:#}"), remedy))
}
