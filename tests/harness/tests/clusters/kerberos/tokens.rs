//! Attacks with delegation tokens.

use super::connection::{CLOSED, Outcome, with_flipped_bit};
use super::native;
use super::rpc::{Rpc, text};
use super::target::{FILE, LOOT, Target};
use super::web;
use crate::service_acls::{PolicyFile, assert_denied};
use data_encoding::BASE64URL_NOPAD;
use hadal_auth::Protection;
use hadal_hadoop::client::DelegationTokenProto;
use hadal_hadoop::hdfs::TokenProto;
use hadal_proto::delegation::TokenIdentifier;
use harness::{assert_contains, eventually};
use std::time::{Duration, SystemTime};

const GET: &str = "getDelegationToken";
const RENEW: &str = "renewDelegationToken";
const CANCEL: &str = "cancelDelegationToken";
const UNKNOWN: &str = "can't be found in cache";

/// Obtains a token that alice owns and may renew.
pub(super) fn issue(target: &Target) -> TokenProto {
    let response: DelegationTokenProto = target.alice().unwrap().call(GET, &text("alice")).unwrap();
    let token = response.token.expect("Kerberos is on");
    target.keep_secret(&token.password);
    target.keep_secret(url_string(&token).as_bytes());
    token
}

pub(super) fn log_in(target: &Target, token: &TokenProto) -> Outcome<Rpc> {
    Ok(Rpc::with_token(target.port(), token, Protection::Privacy)?.claim(None))
}

/// Renews or cancels a token.
fn manage(login: Outcome<Rpc>, method: &str, token: &TokenProto) -> Outcome {
    let token = Some(token.clone());
    login.unwrap().call(method, &DelegationTokenProto { token })
}

fn identifier(token: &TokenProto) -> TokenIdentifier {
    TokenIdentifier::from_hadoop(&token.identifier).unwrap()
}

fn url_string(token: &TokenProto) -> String {
    let fields: [&[u8]; 4] = [
        &token.identifier,
        &token.password,
        b"SWEBHDFS delegation",
        b"",
    ];
    let mut bytes = Vec::new();
    for field in fields {
        // Hadoop encodes lengths up to 127 in one byte.
        bytes.push(i8::try_from(field.len()).unwrap().cast_unsigned());
        bytes.extend_from_slice(field);
    }
    BASE64URL_NOPAD.encode(&bytes)
}

fn mkdirs_over_http(target: &Target, token: &TokenProto, path: &str) -> Outcome {
    web::mkdirs(
        target,
        path,
        &format!("delegation={}", url_string(token)),
        &[],
    )
}

/// Checks that the token acts as alice over RPC and WebHDFS, by creating `path`.
fn assert_accepted(target: &Target, token: &TokenProto, path: &str) {
    let (mut rpc, web_path) = (log_in(target, token).unwrap(), format!("{path}-web"));
    rpc.mkdirs(path).unwrap();
    mkdirs_over_http(target, token, &web_path).unwrap();
    assert_eq!(
        [path, &web_path].map(|it| rpc.owner(it).unwrap()),
        ["alice"; 2]
    );
}

#[track_caller]
fn assert_refused(target: &Target, token: &TokenProto, cause: &str) {
    target.attack(cause, || log_in(target, token)?.mkdirs(LOOT));
    target.attack(cause, || mkdirs_over_http(target, token, LOOT));
}

pub(super) fn forged(target: &Target) {
    let token = issue(target);
    assert_accepted(target, &token, "/genuine");
    let mut guessed = token.clone();
    guessed.password = with_flipped_bit(&token.password);
    assert_refused(target, &guessed, "password");
    let mut promoted = token.clone();
    let owner = "hdfs@HADAL.TEST".into();
    promoted.identifier = TokenIdentifier {
        owner,
        ..identifier(&token)
    }
    .to_hadoop()
    .into();
    assert_refused(target, &promoted, UNKNOWN);
    // A thief must not be able to extend the life of a stolen token.
    target.attack(GET, || {
        log_in(target, &token)?.call::<()>(GET, &text("alice"))
    });
    target.attack(RENEW, || manage(log_in(target, &token), RENEW, &token));
}

pub(super) fn cancelled(target: &Target) {
    let tokens = [issue(target), issue(target)];
    let [mut thief, mut bystander] = tokens.each_ref().map(|it| log_in(target, it).unwrap());
    thief.owner(FILE).unwrap();
    manage(target.alice(), CANCEL, &tokens[0]).unwrap();
    // The connection ends even though it is idle.
    let refusal = thief.receive::<()>().unwrap_err();
    assert_contains(&refusal, &["InvalidToken"]);
    assert_eq!(thief.mkdirs(LOOT).unwrap_err(), CLOSED);
    bystander.owner(FILE).unwrap();
    assert_refused(target, &tokens[0], UNKNOWN);
}

/// Requires a very short token lifetime.
pub(super) fn expired(target: &Target) {
    let token = issue(target);
    let end = SystemTime::UNIX_EPOCH + Duration::from_millis(identifier(&token).max_ms + 1);
    eventually("the token has expired", || {
        end.elapsed().map_err(|error| error.to_string())
    });
    target.attack(RENEW, || manage(target.alice(), RENEW, &token));
    assert_refused(target, &token, "has expired");
}

/// Requires two NameNodes, and a key interval so short that keys are replaced during the test.
pub(super) fn failover_and_restart(target: &mut Target) {
    let [in_image, cancelled] = [issue(target), issue(target)];
    target.cluster.save_namespace();
    let in_journal = issue(target);
    assert_ne!(identifier(&in_image).key, identifier(&in_journal).key);
    manage(target.alice(), CANCEL, &cancelled).unwrap();
    let check = |target: &mut Target, event: &str| {
        target.find_active();
        for (name, token) in [("image", &in_image), ("journal", &in_journal)] {
            assert_accepted(target, token, &format!("/{event}-{name}"));
            manage(target.alice(), RENEW, token).unwrap();
        }
        assert_refused(target, &cancelled, UNKNOWN);
    };
    target.cluster.kill_node(&target.active);
    check(target, "failover");
    target.cluster.kill_node(&target.active);
    target.cluster.up().ok();
    check(target, "restart");
}

/// Blocking a user takes effect at once, even though their ticket and token are still valid.
pub(super) fn blocked_owner(target: &Target, policy: &PolicyFile) {
    let token = issue(target);
    let mut connections = [target.alice(), log_in(target, &token)].map(Result::unwrap);
    let page = |route| {
        web::curl(
            target,
            &web::url(target, &target.active, route),
            &web::AS_ALICE,
        )
    };
    let allow = |users| {
        policy.write(&[("client.protocol.acl", users)]);
        target.cluster.hadal("dfsadmin -refreshServiceAcl").ok();
    };
    allow("alice");
    assert_accepted(target, &token, "/allowed");
    page("/api/overview").unwrap();

    allow("bob");
    for rpc in &mut connections {
        assert_denied(rpc.mkdirs(LOOT));
        assert_denied(rpc.call::<()>("getStoragePolicies", &()));
    }
    assert_denied(manage(target.alice(), "renewDelegationToken", &token));
    assert_denied(mkdirs_over_http(target, &token, LOOT));
    assert_denied(native::hadal(target, &target.alice, &["dfs", "-ls", "/"]));
    for route in ["/api/overview", "/topology", "/fsck"] {
        assert_denied(page(route));
    }
    page("/metrics").unwrap();
}
