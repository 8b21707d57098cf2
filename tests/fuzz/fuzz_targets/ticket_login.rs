//! The messages of a native client's Kerberos login, and the certificates in them.
#![no_main]

use bytes::{Bytes, BytesMut};
use hadal_proto::decode;
use hadal_proto::ticket_login::{
    CertificateGrant, CertificateRequest, REPLY_LEN_MAX, Reply, VERSION, take_frame,
};
use hadal_quic::{ClusterCa, Identity, LoginKey, Validity};
use hadal_types::{Principal, Role};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

static LOGIN: LazyLock<(Identity, LoginKey, CertificateGrant, SystemTime)> = LazyLock::new(|| {
    let (now, validity) = (SystemTime::now(), Validity::days(2));
    let (ca, _) = ClusterCa::generate("fuzz", validity).unwrap();
    let issued = ca.issue(Role::Namenode, "nn1", &[], validity).unwrap();
    let namenode = Identity::from_pem(
        ca.certificate_pem(),
        &issued.certificate_pem,
        &issued.key_pem,
        now,
    )
    .unwrap();
    let key = LoginKey::generate().unwrap();
    let grant = namenode
        .grant_login(&alice(), key.public_key(), Duration::MAX, now)
        .unwrap();
    (namenode, key, grant, now)
});

fn alice() -> Principal {
    Principal {
        role: Role::Client,
        name: "alice".into(),
    }
}

fuzz_target!(|data: &[u8]| {
    let (namenode, key, grant, now) = &*LOGIN;
    let _ = take_frame::<Reply>(&mut BytesMut::from(data), REPLY_LEN_MAX);
    let _ = take_frame::<Vec<Bytes>>(&mut BytesMut::from(data), REPLY_LEN_MAX);
    let _ = decode::<CertificateRequest>(Bytes::copy_from_slice(data), VERSION);
    if let Ok(grant) = decode(Bytes::copy_from_slice(data), VERSION) {
        assert!(key.identity(&grant, *now).is_err());
    }
    assert!(namenode.check_attestation("fuzz", data, *now).is_err());

    // Random bytes rarely parse as a certificate, so also use them to modify a real one.
    let mut grant = grant.clone();
    let mask = data.iter().chain(std::iter::repeat(&0));
    let modified = grant.chain[0]
        .iter()
        .zip(mask)
        .map(|(byte, mask)| byte ^ mask)
        .collect();
    grant.chain[0] = modified;
    if let Ok(identity) = key.identity(&grant, *now) {
        assert_eq!(*identity.principal(), alice());
    }
});
