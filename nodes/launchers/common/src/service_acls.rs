//! Loads the service ACLs in `hadoop.policy_file`, and keeps them up to date.

use crate::process::reload_on_hangup;
use crate::rule_hosts::RuleHosts;
use anyhow::{Context, Result};
use hadal_admission::{Policy, Reloadable, ServiceAcls};
use hadal_config::Config;
use hadal_env::Env;
use hadal_shard::Watch;
use hadal_site::import as site;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const SETTING: &str = "hadoop.policy_file";

/// Reads the rules, and reloads them whenever the file changes. Fails if the file is unusable,
/// because there are no previous rules to fall back on.
pub fn start(
    config: &Config,
    groups: impl Fn(&str) -> Result<Vec<String>, String> + Send + Sync + 'static,
) -> Result<ServiceAcls> {
    let file = &config.hadoop.policy_file;
    if file.as_os_str().is_empty() {
        return Ok(ServiceAcls::default());
    }
    let watch = Watch::new(vec![file.clone()]);
    let hosts = Arc::<RuleHosts>::default();
    let first = read_with(config, &hosts).with_context(|| format!("cannot load {SETTING}"))?;
    tracing::info!("enforcing the service ACLs in {}", file.display());
    let (config, followed) = (config.clone(), Arc::clone(&hosts));
    let load = move || read_with(&config, &hosts).map_err(|error| format!("{error:#}"));
    let policy = Arc::new(Reloadable::new(SETTING, first, load));
    followed.follow(&policy);
    let watched = Arc::downgrade(&policy);
    watch.start(move || watched.upgrade().map(|it| it.reload_blocking()).is_some());
    Ok(ServiceAcls::new(policy, groups))
}

/// Also reloads the rules on SIGHUP, if service ACLs are on.
pub fn handle_hangups(env: &impl Env, acls: &ServiceAcls) -> Result<()> {
    acls.policy().map_or(Ok(()), |it| reload_on_hangup(env, it))
}

/// Parses `hadoop.policy_file` and resolves its host names.
pub fn read_policy(config: &Config) -> Result<Policy> {
    read_with(config, &RuleHosts::default())
}

fn read_with(config: &Config, hosts: &RuleHosts) -> Result<Policy> {
    let file = &config.hadoop.policy_file;
    let properties = site::read_service_acls(config)?;
    // A default list is parsed once for each service.
    let resolved = RefCell::new(BTreeMap::new());
    let resolve_once = |host: &str| {
        let mut resolved = resolved.borrow_mut();
        resolved
            .entry(host.to_owned())
            .or_insert_with(|| resolve(hosts, host))
            .clone()
    };
    Policy::new(&properties, &resolve_once).with_context(|| format!("in {}", file.display()))
}

fn resolve(hosts: &RuleHosts, host: &str) -> Result<Vec<IpAddr>, String> {
    let answer = hosts.resolve(host);
    match &answer {
        Ok(found) if found.is_empty() => {
            tracing::warn!("{SETTING}: cannot resolve `{host}': no such host")
        }
        Ok(_) => {}
        Err(reason) => tracing::warn!("{SETTING}: cannot resolve `{host}': {reason}"),
    }
    answer
}
