//! Hadal as a client of services that require Kerberos and HTTPS.

use super::target::Target;
use crate::kms::http_client;
use harness::kms::FakeKms;
use harness::s3::Gateway;

pub(super) fn keytab_login_is_repeated_only_when_the_cookie_expires(
    target: &Target,
    kms: &FakeKms,
) {
    kms.create_key("k", 128);
    for round in 1..=2 {
        kms.require_login();
        target
            .cluster
            .hadal(&format!("dfs -mkdir /zone{round}"))
            .ok();
        // This takes two requests.
        target
            .cluster
            .hadal(&format!("crypto -createZone -keyName k -path /zone{round}"))
            .ok();
        assert_eq!(kms.logins(), round);
    }
}

/// Needs the zone `/zone1`.
pub(super) fn gateway_logs_in_for_its_users(target: &Target, kms: &FakeKms) {
    let cluster = &target.cluster;
    cluster.hadal("dfs -chown s3 /zone1").ok();
    cluster.hadal("bucket add zone /zone1").ok();
    let keytab = cluster.root().join("keytabs/alice.keytab");
    let variables = [
        ("KRB5_CLIENT_KTNAME", keytab.to_str().unwrap()),
        ("KRB5CCNAME", "MEMORY:gateway"),
    ];
    let gateway = Gateway::start_with_environment(cluster, &[], &variables);
    let s3 = gateway.dev_client();
    s3.request("PUT", "/zone/file").body("data").send().ok();
    assert_eq!(s3.request("GET", "/zone/file").send().text(), "data");
    assert_eq!(kms.decrypters(), ["s3", "s3"]);
}

pub(super) fn server_must_have_a_trusted_certificate(target: &Target) {
    let file = target.cluster.config_file(&target.active);
    let tls = hadal_config::load(Some(&file), [], &[]).unwrap().config.tls;
    let url = format!(
        "https://localhost:{}/healthz",
        target.ports(&target.active).1
    );
    let get = |ca_file| http_client(ca_file, 1 << 20).get_blocking(&url).map(drop);
    assert_eq!(get(tls.ca_path()), Ok(()));
    let error = get(tls.certificate_path(&target.active))
        .unwrap_err()
        .to_string();
    assert!(error.contains("invalid peer certificate"), "{error}");
}
