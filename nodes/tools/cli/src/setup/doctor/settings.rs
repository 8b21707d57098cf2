//! Checks that the nodes on this host would accept their settings.

use super::finding::{Finding, Verdict};
use super::network::is_local_address;
use hadal_config::Loaded;
use hadal_migration::Role;
use std::collections::BTreeSet;

/// Hosts often share one configuration, so a problem is an error only if the node's key is here.
pub(super) fn check(loaded: &Loaded) -> Vec<Finding> {
    let config = &loaded.config;
    let has_key = |id: &str| config.tls.key_path(id).exists();
    let has_section = |prefix: &str| loaded.origins.keys().any(|it| it.starts_with(prefix));
    let finding = |role: Role, id: &str, is_here: bool| {
        let check = format!("settings of {id}");
        let verdict = if is_here { Verdict::Bad } else { Verdict::Poor };
        match super::startup::check_settings(config, role, id) {
            Ok(()) => Finding::good(check, "the node would accept them"),
            Err(error) => {
                let remedy = "correct this before the node starts on this host";
                Finding::new(check, verdict, format!("{error:#}"), remedy)
            }
        }
    };
    let cluster = &config.cluster;
    let namenodes = cluster.all_namenodes().map(|it| (it, Role::NameNode));
    let journalnodes = cluster.all_journalnodes().map(|it| (it, Role::JournalNode));
    let (mut findings, mut seen) = (Vec::new(), BTreeSet::new());
    for (member, role) in namenodes.chain(journalnodes) {
        let (id, is_local) = (member.id.as_str(), is_local_address(&member.address));
        // A user's configuration lists the NameNodes too, but not where they keep their data.
        let is_candidate = has_key(id) || is_local && has_section("namenode.dir");
        if is_candidate && seen.insert((id, role == Role::NameNode)) {
            findings.push(finding(role, id, has_key(id) && is_local));
        }
    }
    let mut holders = hadal_quic::holders(&config.tls.dir)
        .unwrap_or_default()
        .into_iter();
    match holders.find(|(_, it)| it.role == hadal_types::Role::Datanode && has_key(&it.name)) {
        Some((_, holder)) => findings.push(finding(Role::DataNode, &holder.name, true)),
        None if has_section("datanode.") => {
            findings.push(finding(Role::DataNode, "a DataNode", false))
        }
        None => {}
    }
    findings
}
