use super::renewals::renewed_until;
use super::*;
use crate::certificates::credentials::seconds;
use crate::endpoint::route::Route;
use crate::{ClusterCa, QuicConn, QuicNet, TransportOptions};
use hadal_env::{Conn, Expect, Net, NetError};
use hadal_types::Role;
use rcgen::PKCS_ECDSA_P256_SHA256;
use rustls::CertificateError;
use std::net::UdpSocket;
use std::sync::Arc;
use tempfile::TempDir;

const HOUR: Duration = Duration::from_secs(3600);

type Chain = Vec<CertificateDer<'static>>;

struct Cluster {
    dir: TempDir,
    ca: ClusterCa,
    nn1: Identity,
    dn1: Identity,
    key: LoginKey,
    now: SystemTime,
}

fn alice(role: Role) -> Principal {
    Principal {
        role,
        name: "alice".into(),
    }
}

fn issue(dir: &TempDir, ca: &ClusterCa, role: Role, name: &str) -> Identity {
    let (certificate, key) = ca
        .issue_to(dir.path(), role, name, &[], Validity::days(5))
        .unwrap();
    Identity::load(&dir.path().join("ca.pem"), &certificate, &key).unwrap()
}

impl Cluster {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = ClusterCa::init(dir.path(), "test").unwrap();
        Self {
            nn1: issue(&dir, &ca, Role::Namenode, "nn1"),
            dn1: issue(&dir, &ca, Role::Datanode, "dn1"),
            key: LoginKey::generate().unwrap(),
            now: SystemTime::now(),
            dir,
            ca,
        }
    }

    fn grant(&self, valid_for: Duration, at: SystemTime) -> CertificateGrant {
        self.nn1
            .grant_login(&alice(Role::Client), self.key.public, valid_for, at)
            .unwrap()
    }

    fn log_in(&self, valid_for: Duration, at: SystemTime) -> Identity {
        self.key.identity(&self.grant(valid_for, at), at).unwrap()
    }

    /// Returns the period between two times, given in hours from now.
    fn hours(&self, from: u32, to: u32) -> Validity {
        Validity {
            not_before: self.now + from * HOUR,
            not_after: self.now + to * HOUR,
        }
    }

    /// Signs without the checks that an honest NameNode makes.
    fn sign(&self, signer: &Identity, role: Role, validity: Validity) -> Chain {
        sign_chain(
            &signer.credentials(),
            &alice(role),
            self.key.public,
            validity,
        )
        .unwrap()
    }

    fn refusal(&self, chain: &[CertificateDer<'_>], hour: u32) -> Option<CertificateError> {
        match self
            .dn1
            .credentials()
            .refusal(chain, self.now + hour * HOUR)?
        {
            rustls::Error::InvalidCertificate(reason) => Some(reason),
            other => panic!("{other}"),
        }
    }

    fn revoke(&self, name: &str) {
        let serial = self
            .ca
            .serial_of(&self.dir.path().join(format!("{name}.pem")));
        self.ca.revoke(self.dir.path(), &[serial.unwrap()]).unwrap();
    }
}

/// Returns the dialer's end, the listener's end and both endpoints.
async fn connect(
    from: &Identity,
    to: &Identity,
) -> Result<(QuicConn, QuicConn, [QuicNet; 2]), NetError> {
    let options = TransportOptions {
        handshake_timeout_ms: 60_000,
        idle_timeout_ms: 60_000,
        ..TransportOptions::default()
    };
    let nets = [(from, false), (to, true)].map(|(identity, listen)| {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        QuicNet::new(
            socket,
            Arc::new(quinn::TokioRuntime),
            identity,
            &options,
            listen,
        )
        .unwrap()
    });
    let expect = Expect::node(to.principal().role, to.principal().name.clone());
    let dialed = nets[0].connect(nets[1].local_addr(), &expect).await?;
    let accepted = nets[1].accept().await.unwrap();
    Ok((dialed, accepted, nets))
}

#[test]
fn certificate_ends_with_the_ticket_the_day_or_its_issuer() {
    let cluster = Cluster::new();
    let now = cluster.now;
    let end = |valid_for, at| cluster.log_in(valid_for, at).not_after_s();
    assert_eq!(end(HOUR, now), seconds(now + HOUR));
    assert_eq!(end(Duration::MAX, now), seconds(now + 24 * HOUR));
    assert_eq!(end(10 * HOUR, now + 118 * HOUR), cluster.nn1.not_after_s());
}

#[test]
fn namenode_vouches_only_for_users() {
    let cluster = Cluster::new();
    let refusal = |role| cluster.refusal(&cluster.sign(&cluster.nn1, role, cluster.hours(0, 1)), 0);
    assert_eq!(refusal(Role::Client), None);
    assert_eq!(refusal(Role::Admin), None);
    for role in [Role::Namenode, Role::Datanode, Role::Journalnode] {
        assert_eq!(refusal(role), Some(CertificateError::InvalidPurpose));
        assert!(
            cluster
                .nn1
                .grant_login(&alice(role), cluster.key.public, HOUR, cluster.now)
                .is_err()
        );
    }
}

#[test]
fn only_this_clusters_namenodes_can_sign() {
    let cluster = Cluster::new();
    let namenode = cluster.nn1.credentials().certified.cert.clone();
    let others = [Role::Datanode, Role::Journalnode, Role::Admin, Role::Client]
        .map(|role| issue(&cluster.dir, &cluster.ca, role, role.as_str()));
    for signer in others
        .into_iter()
        .chain([Cluster::new().nn1, cluster.log_in(HOUR, cluster.now)])
    {
        let chain = cluster.sign(&signer, Role::Admin, cluster.hours(0, 1));
        assert!(cluster.refusal(&chain, 0).is_some(), "{signer:?}");

        // A forger can also name a real NameNode as the issuer.
        let certified = Arc::clone(&signer.credentials().certified);
        let issuer =
            Issuer::from_ca_cert_der(&namenode[0], NodeKey::of(&certified).unwrap()).unwrap();
        let mut params = params_for(Role::Admin, "hdfs").unwrap();
        set_validity(&mut params, cluster.hours(0, 1));
        let forged = params.signed_by(issuer.key(), &issuer).unwrap();
        for issuers in [&certified.cert, &namenode] {
            let mut chain = issuers.clone();
            chain.insert(0, forged.der().clone());
            assert!(cluster.refusal(&chain, 0).is_some(), "{signer:?}");
        }

        let signed = signer.attest("test", b"text").unwrap();
        assert!(
            cluster
                .dn1
                .check_attestation("test", &signed, cluster.now)
                .is_err()
        );
    }
}

#[test]
fn certificate_must_be_current_and_short_lived() {
    let cluster = Cluster::new();
    let too_long = Some(CertificateError::ApplicationVerificationFailure);
    for (from, to, at, expected) in [
        (0, 25, 25, None),
        (0, 1, 2, Some(CertificateError::Expired)),
        (1, 2, 0, Some(CertificateError::NotValidYet)),
        (0, 26, 0, too_long.clone()),
        // The NameNode's certificate expires after 120 hours.
        (119, 121, 119, too_long),
    ] {
        let chain = cluster.sign(&cluster.nn1, Role::Client, cluster.hours(from, to));
        assert_eq!(
            cluster.refusal(&chain, at),
            expected,
            "{from}..{to} at {at}"
        );
    }
}

#[test]
fn modified_or_incomplete_chain_is_refused() {
    let cluster = Cluster::new();
    let mut chain = cluster.sign(&cluster.nn1, Role::Client, cluster.hours(0, 1));
    assert!(cluster.refusal(&chain[..1], 0).is_some());
    let mut leaf = chain[0].to_vec();
    let name_at = leaf.windows(5).position(|bytes| bytes == b"alice").unwrap();
    leaf[name_at] = b'e';
    chain[0] = leaf.into();
    assert_eq!(
        cluster.refusal(&chain, 0),
        Some(CertificateError::BadSignature)
    );
}

#[test]
fn client_refuses_an_unusable_grant() {
    let cluster = Cluster::new();
    let mut grant = cluster.grant(HOUR, cluster.now);
    assert!(
        LoginKey::generate()
            .unwrap()
            .identity(&grant, cluster.now)
            .is_err()
    );
    grant.chain.clear();
    assert!(cluster.key.identity(&grant, cluster.now).is_err());
}

#[test]
fn namenode_can_have_an_ecdsa_key() {
    let cluster = Cluster::new();
    let key = rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = params_for(Role::Namenode, "nn2").unwrap();
    set_validity(&mut params, Validity::days(1));
    let certificate = params.signed_by(&key, &cluster.ca.issuer).unwrap().pem();
    let nn2 = Identity::from_pem(
        cluster.ca.certificate_pem(),
        &certificate,
        &key.serialize_pem(),
        cluster.now,
    )
    .unwrap();
    let chain = cluster.sign(&nn2, Role::Client, cluster.hours(0, 1));
    assert_eq!(cluster.refusal(&chain, 0), None);
}

#[test]
fn attestation_is_bound_to_its_payload_purpose_and_signer() {
    let cluster = Cluster::new();
    let check = |purpose: &str, bytes: &[u8], hour: u32| {
        cluster
            .dn1
            .check_attestation(purpose, bytes, cluster.now + hour * HOUR)
    };
    let signed = cluster.nn1.attest("read", b"/a").unwrap();
    assert_eq!(check("read", &signed, 0).unwrap(), b"/a");
    assert!(check("write", &signed, 0).is_err());
    assert!(check("read", &signed, 121).is_err());
    for at in 0..signed.len() {
        let mut modified = signed.clone();
        modified[at] ^= 1;
        assert!(check("read", &modified, 0).is_err(), "byte {at}");
    }
    cluster.revoke("nn1");
    cluster.dn1.refresh(cluster.now).unwrap();
    assert!(check("read", &signed, 0).is_err());
}

#[test]
fn renewal_needs_the_same_user_and_key_and_a_trusted_issuer() {
    let cluster = Cluster::new();
    let (nn1, later) = (&cluster.nn1, cluster.hours(0, 2));
    let old = cluster.sign(nn1, Role::Client, cluster.hours(0, 1));
    let renews =
        |new: Chain| renewed_until(&old, &new, &cluster.dn1.credentials(), cluster.now).is_some();
    assert!(renews(cluster.sign(nn1, Role::Client, later)));
    assert!(!renews(cluster.sign(nn1, Role::Admin, later)));
    assert!(!renews(cluster.sign(
        &Cluster::new().nn1,
        Role::Client,
        later
    )));
    assert!(!renews(
        sign_chain(&nn1.credentials(), &alice(Role::Client), [7; 32], later).unwrap()
    ));
    assert!(!renews(Vec::new()));
}

#[tokio::test]
async fn connection_stays_open_for_as_long_as_the_login_is_renewed() {
    let cluster = Cluster::new();
    let (now, user) = (cluster.now, cluster.log_in(HOUR, cluster.now));
    let (dialed, accepted, _nets) = connect(&user, &cluster.dn1).await.unwrap();
    assert_eq!(*accepted.peer(), alice(Role::Client));
    assert!(accepted.peer_used_kerberos() && !dialed.peer_used_kerberos());
    let Route::Network(conn) = &accepted.0 else {
        panic!("the connection is in-process");
    };
    let conn = conn.downgrade().upgrade().unwrap();
    for lifetime in [2 * HOUR, 3 * HOUR] {
        user.replace(&cluster.log_in(lifetime, now)).unwrap();
        let renewed = async {
            while conn
                .refusal(&cluster.dn1.credentials(), now + lifetime)
                .is_some()
            {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), renewed)
            .await
            .unwrap();
        cluster.dn1.refresh(now + lifetime).unwrap();
        assert!(!accepted.is_closed());
    }
    cluster.dn1.refresh(now + 4 * HOUR).unwrap();
    assert!(accepted.is_closed());
}

#[tokio::test]
async fn revoking_a_namenode_ends_its_logins() {
    let cluster = Cluster::new();
    let user = cluster.log_in(HOUR, cluster.now);
    let (_dialed, accepted, _nets) = connect(&user, &cluster.dn1).await.unwrap();
    cluster.revoke("nn1");
    cluster.dn1.refresh(cluster.now).unwrap();
    assert!(accepted.is_closed());
    let error = connect(&user, &cluster.dn1).await.unwrap_err();
    assert!(error.detail.contains("revoked"), "{error}");
}

#[tokio::test]
async fn client_learns_of_revoked_nodes_at_login() {
    let cluster = Cluster::new();
    cluster.revoke("dn1");
    cluster.nn1.refresh(cluster.now).unwrap();
    let error = connect(&cluster.log_in(HOUR, cluster.now), &cluster.dn1)
        .await
        .unwrap_err();
    assert!(error.detail.contains("revoked"), "{error}");
}

#[tokio::test]
async fn expired_login_says_to_run_kinit() {
    let cluster = Cluster::new();
    let user = cluster.log_in(HOUR / 4, cluster.now - HOUR / 2);
    let error = connect(&user, &cluster.dn1).await.unwrap_err();
    assert!(error.detail.contains("kinit"), "{error}");
}

#[tokio::test]
async fn login_certificate_cannot_serve() {
    let cluster = Cluster::new();
    assert!(
        connect(&cluster.dn1, &cluster.log_in(HOUR, cluster.now))
            .await
            .is_err()
    );
}
