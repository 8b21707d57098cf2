//! Finds out whose access key signed a request.

mod secrets;
mod throttle;
mod v2;
mod v4;

use crate::chunked::SignatureChain;
use crate::guard::unsupported;
use crate::head::{Domains, Head};
use crate::payload::Protection;
use crate::query::Query;
use hadal_client::{AccessKey, Gateway};
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use s3s::{S3Error, S3Result, s3_error};
use secrets::Secrets;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use throttle::Throttle;

/// The longest lifetime of a presigned URL.
const EXPIRY_MAX_SECONDS: i64 = 7 * 24 * 3600;

/// An authenticated request's key.
pub(crate) struct Caller {
    pub(crate) key: AccessKey,
    /// Present if the body consists of signed chunks.
    pub(crate) chain: Option<SignatureChain>,
}

pub(crate) struct Authenticator {
    secrets: Secrets,
    verifier: v4::Verifier,
}

impl Authenticator {
    pub(crate) fn new(gateway: Gateway, domains: Domains, throttle: Arc<Throttle>) -> Self {
        let secrets = Secrets::new(gateway, throttle);
        Self {
            verifier: v4::Verifier::new(secrets.clone(), domains),
            secrets,
        }
    }

    /// Verifies the signature and removes it from `head`. As soon as the request's key ID is known,
    /// it is stored in `key_id`, so that a failed attempt can be logged with it.
    pub(crate) async fn authenticate(
        &self,
        head: &mut Head,
        address: IpAddr,
        key_id: &mut String,
    ) -> S3Result<Caller> {
        reject_forms(head)?;
        reject_session_tokens(head)?;
        let v2 = head.query.extract(|name| v2::PARAMETERS.contains(&name));
        let v4 = head.query.extract(|name| v4::PARAMETERS.contains(&name));
        let is_used = |query: &Query| query.iter().next().is_some();
        let claim = match (head.header("authorization"), is_used(&v4), is_used(&v2)) {
            (Some(""), false, false) | (None, false, false) => {
                return Err(s3_error!(
                    AccessDenied,
                    "The request must be signed with an access key."
                ));
            }
            (Some(header), false, false) => v4::Claim::from_header(header, head)?,
            (None, true, false) => v4::Claim::from_query(&v4)?,
            (None, false, true) => {
                let claim = v2::Claim::parse(&v2)?;
                claim.key_id.clone_into(key_id);
                // This version signs the headers but not the query, so they must be moved first.
                move_parameters_to_headers(head)?;
                let key = self.secrets.get(key_id, address).await?;
                claim.verify(head, key.secret())?;
                return Ok(Caller { key, chain: None });
            }
            _ => {
                return Err(s3_error!(
                    InvalidArgument,
                    "A request can have only one kind of signature."
                ));
            }
        };
        claim.key_id.clone_into(key_id);
        // s3s rejects these headers too if they are malformed, but not with S3's errors.
        let protection = Protection::of(head)?;
        protection.decoded_length(head)?;
        let key = self.secrets.get(key_id, address).await?;
        self.verifier.verify(head, &claim, key.secret()).await?;
        let chain = (protection == Protection::SignedChunks).then(|| claim.chain(key.secret()));
        head.parts.headers.remove(AUTHORIZATION);
        move_parameters_to_headers(head)?;
        Ok(Caller { key, chain })
    }
}

/// A form has its signature in the body. Other operations may have the same content type.
fn reject_forms(head: &Head) -> S3Result<()> {
    let is_form = |it: &str| it.to_ascii_lowercase().starts_with("multipart/form-data");
    let is_upload =
        head.parts.method == Method::POST && head.key.is_empty() && !head.query.has("delete");
    if is_upload && head.header("content-type").is_some_and(is_form) {
        return Err(unsupported(
            "uploads from forms. Use a presigned PUT instead",
        ));
    }
    Ok(())
}

/// A presigned URL can carry headers in its query.
fn move_parameters_to_headers(head: &mut Head) -> S3Result<()> {
    // The JavaScript SDK presigns every upload with the checksum of an empty body.
    if head.query.get("x-amz-checksum-crc32") == Some("AAAAAA==") {
        head.query.extract(|name| {
            ["x-amz-checksum-crc32", "x-amz-sdk-checksum-algorithm"].contains(&name)
        });
    }
    let moved = head.query.extract(|name| {
        let name = name.to_ascii_lowercase();
        name.starts_with("x-amz-") || name == "content-type" || name == "content-md5"
    });
    for (name, value) in moved.iter() {
        let (Ok(name), Ok(value)) = (
            HeaderName::try_from(name),
            HeaderValue::from_bytes(value.as_bytes()),
        ) else {
            return Err(s3_error!(
                InvalidArgument,
                "The parameter {name:?} is not a valid header."
            ));
        };
        head.parts.headers.insert(name, value);
    }
    Ok(())
}

/// This comes first, because a token usually belongs to a key from AWS, and explains the failure.
fn reject_session_tokens(head: &Head) -> S3Result<()> {
    let tokens = [
        head.header("x-amz-security-token"),
        head.query.get("x-amz-security-token"),
        head.query.get("X-Amz-Security-Token"),
    ];
    if tokens.iter().flatten().any(|it| !it.is_empty()) {
        return Err(s3_error!(
            InvalidToken,
            "Hadal issues no session tokens. Unset AWS_SESSION_TOKEN."
        ));
    }
    Ok(())
}

fn wrong_signature() -> S3Error {
    s3_error!(
        SignatureDoesNotMatch,
        "The signature is wrong. Check the secret key, and that no proxy changes the Host header."
    )
}
