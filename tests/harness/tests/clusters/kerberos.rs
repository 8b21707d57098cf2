//! Attacks a cluster that requires Kerberos and privacy. These tests need the MIT KDC, `kinit` and
//! curl. Run them with `cargo test -p harness --test clusters -- --ignored kerberos::`.
//!
//! [`Target::attack`] checks what must hold for every attack. Starting a cluster takes much longer
//! than attacking it, so each test runs several attacks.

mod blocks;
pub(crate) mod connection;
mod keytab;
mod kms;
mod logins;
mod native;
pub(crate) mod rpc;
mod secrets;
mod target;
mod tickets;
mod tokens;
mod web;

use crate::service_acls::PolicyFile;
use harness::kms::FakeKms;
use target::Target;

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn attacks_are_refused_and_audited() {
    let rule = "[{ name = 'alice', hosts = ['*'], users = ['bob'] }]";
    let target = Target::start(
        1,
        &[
            ("HADAL_HADOOP__PROXY_USERS", rule),
            ("HADAL_HADOOP__LOGINS_MAX", "4096"),
        ],
    );
    logins::no_credentials(&target);
    web::anonymous_requests(&target);
    logins::downgrades(&target);
    logins::foreign_realm(&target);
    logins::expired_ticket(&target);
    logins::replayed_ticket(&target);
    logins::forbidden_proxy_user(&target);
    logins::tampered_messages(&target);
    tokens::forged(&target);
    tokens::cancelled(&target);
    blocks::unauthorized_reads(&target);
    web::misused_grant(&target);
    web::forged_cookie(&target);
    logins::flood(&target);
    secrets::assert_none_leaked(&target);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn service_acl_applies_to_every_credential() {
    let policy = PolicyFile::new(&[]);
    let target = Target::start(1, &[policy.variable()]);
    tokens::blocked_owner(&target, &policy);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn native_clients_act_as_the_owner_of_their_ticket() {
    let target = Target::start(1, &[]);
    native::users_and_roles(&target);
    native::access_keys(&target);
    native::foreign_realm(&target);
    native::unusable_tickets(&target);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn namenode_logs_in_to_the_kms() {
    let server = FakeKms::start();
    let uri = server.uri().replace("127.0.0.1", "localhost");
    let target = Target::start(1, &[("HADAL_KMS__URI", uri.as_str())]);
    kms::keytab_login_is_repeated_only_when_the_cookie_expires(&target, &server);
    kms::gateway_logs_in_for_its_users(&target, &server);
    kms::server_must_have_a_trusted_certificate(&target);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn expired_token_is_refused() {
    let target = Target::start(1, &[("HADAL_SECURITY__TOKEN_MAX_LIFETIME", "100ms")]);
    tokens::expired(&target);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn namenode_is_healthy_only_while_it_can_accept_logins() {
    let directory = tempfile::tempdir().unwrap();
    let target = Target::start(1, &[("KRB5RCACHEDIR", directory.path().to_str().unwrap())]);
    keytab::other_version_number(&target);
    keytab::missing_file(&target, &keytab::path(&target));
    keytab::missing_file(&target, directory.path());
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn namenode_is_unhealthy_while_its_key_is_outdated() {
    let target = Target::start(1, &[]);
    keytab::outdated_key(&target);
    keytab::inconclusive_answers(&target);
}

#[test]
#[ignore = "needs the MIT KDC and curl"]
fn tokens_and_cancellations_survive_failover_and_restart() {
    let mut target = Target::start(2, &[("HADAL_SECURITY__TOKEN_KEY_INTERVAL", "1ms")]);
    tokens::failover_and_restart(&mut target);
    secrets::assert_none_leaked(&target);
}
