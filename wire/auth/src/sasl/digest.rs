//! The DIGEST-MD5 mechanism (RFC 2831), with which a client proves that it knows a token's password.
//! The mechanism is obsolete, but it is the only one that all Hadoop clients support for tokens.

use super::digest_layer::{DigestLayer, TO_CLIENT, TO_SERVER};
use super::directives::Directives;
use super::layer::{BUFFER_DEFAULT, Layer, Mechanism};
use crate::error::AuthError;
use crate::protection::{Protection, WeakCipher};
use data_encoding::{BASE64, HEXLOWER};
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

/// The nonce count. A nonce is never used twice.
const FIRST_USE: &str = "00000001";
const CLIENT_METHOD: &str = "AUTHENTICATE";
const SERVER_METHOD: &str = "";

/// A server's challenge, which can be answered once.
pub struct Challenge {
    realm: String,
    digest_uri: String,
    nonce: String,
    protections: Vec<Protection>,
    ciphers: Vec<WeakCipher>,
}

impl Challenge {
    /// Creates a challenge. `nonce` must be cryptographically random.
    #[must_use]
    pub fn new(
        realm: &str,
        digest_uri: &str,
        protections: &[Protection],
        ciphers: &[WeakCipher],
        nonce: [u8; 24],
    ) -> Self {
        // The Go client takes the first level in the list.
        let levels = Protection::STRONGEST_FIRST.into_iter();
        Self {
            realm: realm.to_owned(),
            digest_uri: digest_uri.to_owned(),
            nonce: BASE64.encode(&nonce),
            protections: levels.filter(|level| protections.contains(level)).collect(),
            ciphers: ciphers.to_vec(),
        }
    }

    /// Returns the message to send to the client.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { realm, nonce, .. } = self;
        let levels: Vec<_> = self.protections.iter().copied().map(qop).collect();
        let levels = levels.join(",");
        let mut text = format!(r#"realm="{realm}",nonce="{nonce}",qop="{levels}",charset=utf-8,"#);
        if self.protections.contains(&Protection::Privacy) && !self.ciphers.is_empty() {
            let ciphers: Vec<_> = self.ciphers.iter().copied().map(WeakCipher::name).collect();
            text += &format!(r#"cipher="{}","#, ciphers.join(","));
        }
        (text + "algorithm=md5-sess").into()
    }

    /// Parses the client's response, without verifying it yet.
    ///
    /// # Errors
    /// Fails if the response is malformed, belongs to another challenge, or chooses something that
    /// was not offered.
    pub fn read(self, response: &[u8]) -> Result<Response, AuthError> {
        let directives = Directives::parse(response)?;
        for (name, expected) in [
            ("realm", &*self.realm),
            ("nonce", &self.nonce),
            ("nc", FIRST_USE),
            ("digest-uri", &self.digest_uri),
        ] {
            if directives.require(name)? != expected {
                return Err(AuthError::Directive(name));
            }
        }
        let chosen = directives
            .get("qop")
            .unwrap_or(qop(Protection::Authentication));
        let protection = Protection::STRONGEST_FIRST
            .into_iter()
            .find(|level| qop(*level) == chosen);
        let protection = protection.ok_or(AuthError::Directive("qop"))?;
        if !self.protections.contains(&protection) {
            return Err(AuthError::NotOffered(protection));
        }
        let cipher = (protection == Protection::Privacy).then(|| {
            let is_chosen = |cipher: &WeakCipher| directives.get("cipher") == Some(cipher.name());
            self.ciphers
                .into_iter()
                .find(is_chosen)
                .ok_or(AuthError::NoCommonCipher)
        });
        let peer_buffer = directives
            .get("maxbuf")
            .map_or(Ok(BUFFER_DEFAULT), str::parse);
        Ok(Response {
            proof: directives.require("response")?.to_owned(),
            exchange: Exchange {
                user: directives.require("username")?.to_owned(),
                authorization_id: directives.get("authzid").map(str::to_owned),
                client_nonce: directives.require("cnonce")?.to_owned(),
                realm: self.realm,
                digest_uri: self.digest_uri,
                nonce: self.nonce,
                protection,
                cipher: cipher.transpose()?,
                peer_buffer: peer_buffer.map_err(|_| AuthError::Directive("maxbuf"))?,
            },
        })
    }
}

/// A client's unverified response.
pub struct Response {
    exchange: Exchange,
    proof: String,
}

impl Response {
    /// Returns the name whose password the client claims to know.
    #[must_use]
    pub fn user_name(&self) -> &str {
        &self.exchange.user
    }

    /// Verifies the response. Returns the message that proves the server's identity, and the layer
    /// unless the client wants authentication only.
    ///
    /// # Errors
    /// Fails if the client used a different password.
    pub fn verify(self, password: &[u8]) -> Result<(Vec<u8>, Option<Layer>), AuthError> {
        let key = self.exchange.session_key(password);
        let expected = self.exchange.proof(&key, CLIENT_METHOD);
        if expected.as_bytes().ct_ne(self.proof.as_bytes()).into() {
            return Err(AuthError::WrongPassword);
        }
        let reply = format!("rspauth={}", self.exchange.proof(&key, SERVER_METHOD));
        Ok((
            reply.into(),
            self.exchange.layer(&key, [TO_CLIENT, TO_SERVER])?,
        ))
    }
}

/// Answers a challenge as a client. This is for testing servers: it uses a fixed nonce, does not
/// authenticate the server, and insists on `protection` and `cipher` even if they were not offered.
///
/// # Errors
/// Fails if the challenge is malformed.
pub fn respond(
    challenge: &[u8],
    digest_uri: &str,
    user: &str,
    password: &[u8],
    protection: Protection,
    cipher: WeakCipher,
) -> Result<(Vec<u8>, Option<Layer>), AuthError> {
    let directives = Directives::parse(challenge)?;
    let (realm, nonce) = (directives.require("realm")?, directives.require("nonce")?);
    let exchange = Exchange {
        user: user.to_owned(),
        authorization_id: None,
        realm: realm.to_owned(),
        digest_uri: digest_uri.to_owned(),
        nonce: nonce.to_owned(),
        client_nonce: "test".to_owned(),
        protection,
        cipher: (protection == Protection::Privacy).then_some(cipher),
        peer_buffer: BUFFER_DEFAULT,
    };
    let key = exchange.session_key(password);
    let response = format!(
        r#"username="{user}",realm="{realm}",nonce="{nonce}",nc={FIRST_USE},cnonce="{}",digest-uri="{digest_uri}",response={},qop={},cipher={cipher}"#,
        exchange.client_nonce,
        exchange.proof(&key, CLIENT_METHOD),
        qop(protection),
    );
    Ok((
        response.into(),
        exchange.layer(&key, [TO_SERVER, TO_CLIENT])?,
    ))
}

fn qop(protection: Protection) -> &'static str {
    match protection {
        Protection::Authentication => "auth",
        Protection::Integrity => "auth-int",
        Protection::Privacy => "auth-conf",
    }
}

/// The parameters that both sides have agreed on.
struct Exchange {
    user: String,
    /// Java clients send this to DataNodes. It is part of the key, but grants nothing.
    authorization_id: Option<String>,
    realm: String,
    digest_uri: String,
    nonce: String,
    client_nonce: String,
    protection: Protection,
    cipher: Option<WeakCipher>,
    peer_buffer: u32,
}

impl Exchange {
    /// Computes the RFC's `H(A1)`.
    fn session_key(&self, password: &[u8]) -> [u8; 16] {
        let hash = |parts: &[&[u8]]| Md5::digest(parts.join(&b':'));
        let secret = hash(&[self.user.as_bytes(), self.realm.as_bytes(), password]);
        let mut parts = vec![
            &secret[..],
            self.nonce.as_bytes(),
            self.client_nonce.as_bytes(),
        ];
        parts.extend(self.authorization_id.as_deref().map(str::as_bytes));
        hash(&parts).into()
    }

    /// Computes the RFC's `response-value`.
    fn proof(&self, session_key: &[u8; 16], method: &str) -> String {
        let hash = |parts: &[&str]| HEXLOWER.encode(&Md5::digest(parts.join(":")));
        let request = match self.protection {
            Protection::Authentication => hash(&[method, &self.digest_uri]),
            _ => hash(&[method, &self.digest_uri, &"0".repeat(32)]),
        };
        hash(&[
            &HEXLOWER.encode(session_key),
            &self.nonce,
            FIRST_USE,
            &self.client_nonce,
            qop(self.protection),
            &request,
        ])
    }

    fn layer(
        &self,
        session_key: &[u8; 16],
        directions: [&str; 2],
    ) -> Result<Option<Layer>, AuthError> {
        if self.protection == Protection::Authentication {
            return Ok(None);
        }
        let layer = DigestLayer::new(session_key, directions, self.cipher)?;
        Ok(Some(Layer {
            mechanism: Mechanism::Digest(layer.into()),
            protection: self.protection,
            peer_buffer: self.peer_buffer,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Protection::{Authentication, Integrity, Privacy};
    use WeakCipher::{Rc4, TripleDes};
    use bytes::BytesMut;

    fn challenge(ciphers: &[WeakCipher]) -> Challenge {
        Challenge::new("0", "hdfs/0", &[Integrity, Privacy], ciphers, [7; 24])
    }

    /// Returns the client's and the server's layers.
    fn log_in(
        challenge: Challenge,
        password: &[u8],
        protection: Protection,
        cipher: WeakCipher,
    ) -> Result<(Layer, Layer), AuthError> {
        let (response, client) = respond(
            &challenge.encode(),
            "hdfs/0",
            "ann",
            password,
            protection,
            cipher,
        )?;
        let (_, server) = challenge.read(&response)?.verify(b"secret")?;
        Ok((client.unwrap(), server.unwrap()))
    }

    #[test]
    fn example_in_the_rfc_is_verified_but_cannot_be_replayed() {
        let host = "elwood.innosoft.com";
        let fresh = || {
            Challenge::new(
                host,
                &format!("imap/{host}"),
                &[Authentication],
                &[],
                [0; 24],
            )
        };
        let response = br#"charset=utf-8,username="chris",realm="elwood.innosoft.com",
            nonce="OA6MG9tEQGm2hh",nc=00000001,cnonce="OA6MHXh6VqTrRk",
            digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7,qop=auth"#;
        let original = Challenge {
            nonce: "OA6MG9tEQGm2hh".into(),
            ..fresh()
        };
        let (reply, _) = original.read(response).unwrap().verify(b"secret").unwrap();
        assert_eq!(reply, b"rspauth=ea40f60335c427b5527b84dbabcdfffd");
        assert_eq!(
            fresh().read(response).err(),
            Some(AuthError::Directive("nonce"))
        );
    }

    #[test]
    fn response_from_java_with_an_authorization_id_is_verified() {
        let response = br#"charset=utf-8,username="ann",realm="0",
            nonce="BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH",nc=00000001,
            cnonce="SrHrHRIFVtTQ6dsP1+GB7orRnj7gw6n7defc7f0X",digest-uri="hdfs/0",maxbuf=65536,
            response=244209376aee6e4a38870aba28050a6c,qop=auth-int,authzid="ann""#;
        let response = challenge(&[]).read(response).unwrap();
        assert!(response.verify(b"secret").is_ok());
    }

    #[test]
    fn wrong_passwords_and_downgrades_are_refused() {
        for (password, protection, cipher, error) in [
            (b"sesame", Privacy, TripleDes, AuthError::WrongPassword),
            (
                b"secret",
                Authentication,
                TripleDes,
                AuthError::NotOffered(Authentication),
            ),
            (b"secret", Privacy, Rc4, AuthError::NoCommonCipher),
        ] {
            assert_eq!(
                log_in(challenge(&[TripleDes]), password, protection, cipher).err(),
                Some(error)
            );
        }
    }

    #[test]
    fn messages_arrive_intact_or_not_at_all() {
        for (protection, cipher) in [(Integrity, Rc4), (Privacy, Rc4), (Privacy, TripleDes)] {
            let connect = || log_in(challenge(&[cipher]), b"secret", protection, cipher).unwrap();
            let (mut client, mut server) = connect();
            let mut sent = Vec::new();
            for length in (0..20).rev() {
                let (plain, mut wrapped, mut out) =
                    (vec![b'x'; length], BytesMut::new(), BytesMut::new());
                client.wrap(&plain, &mut wrapped).unwrap();
                server.unwrap(&wrapped, &mut out).unwrap();
                assert_eq!(out, plain);
                sent.push(wrapped.to_vec());
            }
            let first = &sent[0];
            assert_eq!(first.starts_with(b"xxxx"), protection == Integrity);
            let refuses = |mut layer: Layer, message: &[u8]| {
                let mut out = BytesMut::new();
                layer.unwrap(message, &mut out) == Err(AuthError::Tampered) && out.is_empty()
            };
            assert!(refuses(server, first), "replayed");
            assert!(refuses(client, first), "reflected");
            assert!(refuses(connect().1, &sent[1]), "reordered");
            for at in 0..first.len() {
                let mut modified = first.clone();
                modified[at] ^= 1;
                assert!(refuses(connect().1, &modified) && refuses(connect().1, &first[at + 1..]));
            }
        }
    }
}
