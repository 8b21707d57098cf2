//! Grants, which authenticate a client that follows a redirect.
//!
//! HDFS puts a full delegation token into each redirect. A grant is signed by the NameNode instead,
//! and covers one user, operation and file for a short time. It only proves who the user is:
//! permissions are still checked when the file is opened.

use crate::parameters::{NAMESERVICE, Parameters};
use data_encoding::BASE64URL_NOPAD;
use hadal_proto::client::Login;
use hadal_proto::delegation::put_text;
use hadal_proto::{decode, encode, wire_struct};
use hadal_quic::Identity;
use hadal_types::FormatVersion;
use sha2::{Digest, Sha256};
use std::time::{Duration, UNIX_EPOCH};

/// The query parameter that carries a grant.
pub const GRANT: &str = "grant";

const PURPOSE: &str = "webhdfs grant";
const FORMAT: FormatVersion = FormatVersion::V6;
/// How long a transfer can be started with a grant. This is the clock skew that Kerberos tolerates.
/// Java reuses a read URL after each seek, and asks the NameNode for a new one if that fails.
const LIFETIME_MS: u64 = 5 * 60_000;
/// fsspec appends every chunk of an upload through the same URL, and never asks for a new one.
const APPEND_LIFETIME_MS: u64 = 60 * 60_000;
/// The parameters that the client cannot change. The byte range is not among them, because Java
/// edits it to seek.
const FIXED_PARAMETERS: [&str; 9] = [
    NAMESERVICE,
    "blocksize",
    "createflag",
    "createparent",
    "data",
    "overwrite",
    "permission",
    "replication",
    "unmaskedpermission",
];

wire_struct! {
    /// The signed content of a grant.
    pub(crate) struct Grant {
        pub user: String,
        pub real_user: Option<String>,
        /// Lets the NameNode refuse the transfer if the user's token has been cancelled since.
        pub login: Login,
        pub op: String,
        /// See [`scope`].
        pub scope: [u8; 32],
        pub issued_ms: u64,
    }
}

/// Hashes the parts of a URL that a grant is bound to.
pub(crate) fn scope(path: &str, parameters: &Parameters) -> [u8; 32] {
    let mut bytes = Vec::new();
    put_text(&mut bytes, path.as_bytes());
    for name in FIXED_PARAMETERS {
        put_text(
            &mut bytes,
            parameters.text(name).unwrap_or_default().as_bytes(),
        );
    }
    Sha256::digest(bytes).into()
}

impl Grant {
    /// Returns the value for [`GRANT`], which needs no escaping.
    pub(crate) fn sign(&self, namenode: &Identity) -> Result<String, String> {
        let signed = namenode.attest(PURPOSE, &encode(self, FORMAT));
        let signed = signed.map_err(|error| format!("cannot sign a grant: {error}"))?;
        Ok(BASE64URL_NOPAD.encode(&signed))
    }

    /// Decodes a grant and checks that it covers a request.
    pub(crate) fn verify(
        text: &str,
        node: &Identity,
        path: &str,
        parameters: &Parameters,
        now_ms: u64,
    ) -> Result<Self, String> {
        let signed = BASE64URL_NOPAD
            .decode(text.as_bytes())
            .map_err(|_| "the grant is malformed")?;
        let payload = node
            .check_attestation(PURPOSE, &signed, UNIX_EPOCH + Duration::from_millis(now_ms))
            .map_err(|error| format!("the grant was not signed by a NameNode: {error}"))?;
        let grant: Self = decode(payload.into(), FORMAT).map_err(|_| "the grant is malformed")?;
        grant.check(path, parameters, now_ms)?;
        Ok(grant)
    }

    fn check(&self, path: &str, parameters: &Parameters, now_ms: u64) -> Result<(), &'static str> {
        if self.scope != scope(path, parameters) {
            return Err("the grant is for another path or other parameters");
        }
        let op = parameters.op();
        let is_append = op == "APPEND";
        // Older versions of fsspec create an empty file, and then change the URL's operation to
        // APPEND. A client that may replace the file gains nothing by that.
        let may_replace =
            self.op == "CREATE" && parameters.flag("overwrite", false).unwrap_or(false);
        let is_covered = op == self.op || (is_append && may_replace);
        if !is_covered {
            return Err("the grant is for another operation");
        }
        let lifetime_ms = if is_append {
            APPEND_LIFETIME_MS
        } else {
            LIFETIME_MS
        };
        if now_ms.saturating_sub(self.issued_ms) >= lifetime_ms {
            return Err("the grant has expired; repeat the request to the NameNode");
        }
        if self.issued_ms.saturating_sub(now_ms) >= LIFETIME_MS {
            return Err("the grant is dated in the future; synchronize the nodes' clocks");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1 << 40;

    fn covers(granted: &str, path: &str, query: &str, now_ms: u64) -> bool {
        let granted = Parameters::parse(granted).unwrap();
        let grant = Grant {
            user: "ann".into(),
            real_user: None,
            login: Login::Kerberos,
            op: granted.op(),
            scope: scope("/f", &granted),
            issued_ms: NOW_MS,
        };
        grant
            .check(path, &Parameters::parse(query).unwrap(), now_ms)
            .is_ok()
    }

    #[test]
    fn grant_covers_one_operation_on_one_file() {
        assert!(!covers("op=OPEN", "/g", "op=OPEN", NOW_MS));
        for (granted, query, expected) in [
            ("op=OPEN&offset=0", "op=OPEN&offset=7", true),
            ("op=OPEN", "op=DELETE", false),
            ("op=OPEN", "op=OPEN&namenoderpcaddress=other", false),
            ("op=OPEN&overwrite=true", "op=APPEND&overwrite=true", false),
            ("op=CREATE", "op=CREATE&OVERWRITE=true", false),
            ("op=CREATE", "op=CREATE&createflag=overwrite", false),
            ("op=CREATE", "op=CREATE&permission=777", false),
            ("op=CREATE", "op=APPEND", false),
            ("op=CREATE&overwrite=true", "op=APPEND&overwrite=true", true),
        ] {
            assert_eq!(covers(granted, "/f", query, NOW_MS), expected, "{query}");
        }
    }

    #[test]
    fn grants_expire() {
        for (op, lifetime_ms) in [("op=OPEN", LIFETIME_MS), ("op=APPEND", APPEND_LIFETIME_MS)] {
            assert!(covers(op, "/f", op, NOW_MS + lifetime_ms - 1));
            assert!(!covers(op, "/f", op, NOW_MS + lifetime_ms));
            assert!(!covers(op, "/f", op, NOW_MS - LIFETIME_MS));
        }
    }
}
