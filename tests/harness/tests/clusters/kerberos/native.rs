//! Logins by `hadal` commands, which trade a ticket for a certificate.

use super::connection::Outcome;
use super::target::{LOOT, Target};
use super::tickets::{self, FOREIGNER};
use crate::access_keys::attack_with_gateway_certificate;
use harness::assert_contains;
use std::path::Path;

/// Runs a command with the tickets in `cache`, without selecting a certificate.
pub(super) fn hadal(target: &Target, cache: &Path, args: &[&str]) -> Outcome<String> {
    let mut command = target.cluster.command();
    command
        .env_remove("HADAL_TLS__NAME")
        .env("KRB5CCNAME", cache);
    let output = harness::run(command.args(args));
    match output.code {
        0 => Ok(output.stdout),
        _ => Err(output.stderr),
    }
}

pub(super) fn users_and_roles(target: &Target) {
    let alice = |args: &[&str]| hadal(target, &target.alice, args);
    alice(&["dfs", "-put", "content", "/mine"]).unwrap();
    assert_eq!(alice(&["dfs", "-stat", "%u", "/mine"]).unwrap(), "alice\n");
    alice(&["dfs", "-chown", "bob", "/mine"]).unwrap_err();

    let haadmin = ["haadmin", "-checkHealth", "nn1"];
    let refusal = alice(&haadmin).unwrap_err();
    assert_contains(&refusal, &["Forbidden"]);
    hadal(target, &tickets::valid(&target.cluster, "hdfs"), &haadmin).unwrap();
}

pub(super) fn access_keys(target: &Target) {
    let key = hadal(target, &target.alice, &["--json", "keys", "create"]).unwrap();
    let key: serde_json::Value = serde_json::from_str(&key).unwrap();
    attack_with_gateway_certificate(&target.cluster, key["id"].as_str().unwrap(), "alice");
}

pub(super) fn foreign_realm(target: &Target) {
    let cache = tickets::foreign(&target.cluster);
    let cause = format!("no rule in security.auth_to_local matches {FOREIGNER}");
    target.attack(&cause, || hadal(target, &cache, &["dfs", "-mkdir", LOOT]));
}

pub(super) fn unusable_tickets(target: &Target) {
    let cluster = &target.cluster;
    let missing = cluster.local("missing");
    let refusal = hadal(target, &missing, &["dfs", "-ls", "/"]).unwrap_err();
    assert_contains(&refusal, &["kinit"]);

    // A default certificate is only for users who have no ticket cache at all.
    let config = cluster
        .config("client")
        .replace("\nname = \"\"", "\nname = \"hdfs\"");
    cluster.write_local("default.toml", config);
    let list = ["--config", "default.toml", "dfs", "-ls", "/"];
    hadal(target, &missing, &list).unwrap();
    cluster.write_local("empty", "");
    for cache in [tickets::stale(cluster), cluster.local("empty")] {
        let refusal = hadal(target, &cache, &list).unwrap_err();
        assert_contains(&refusal, &["kinit"]);
    }
}
