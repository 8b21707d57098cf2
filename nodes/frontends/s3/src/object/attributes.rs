//! The content headers, user metadata and tags that are stored with an object.

use super::request::{Headers, Request};
use super::response::{set, try_set};
use super::tags::Tags;
use crate::error;
use data_encoding::BASE64;
use hadal_client::{Attributes, Object};
use hadal_proto::object::TAGS_HEADER;
use hyper::{HeaderMap, StatusCode};
use s3s::{S3Result, s3_error};

/// The headers that are stored, besides user metadata and tags.
const STANDARD: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    REDIRECT,
];
/// In S3 too, this is mere metadata unless the bucket is a website.
const REDIRECT: &str = "x-amz-website-redirect-location";
const USER_PREFIX: &str = "x-amz-meta-";
/// S3's limit on the names and values of user metadata, in bytes.
const USER_BYTES_MAX: usize = 2 << 10;

pub(super) fn parse(headers: &Headers) -> S3Result<Attributes> {
    let user = || headers.with_prefix(USER_PREFIX);
    let bytes: usize = user().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > USER_BYTES_MAX {
        return Err(s3_error!(
            MetadataTooLarge,
            "The user metadata has {bytes} bytes, but the limit is {USER_BYTES_MAX}."
        ));
    }
    if let Some(location) = headers.get(REDIRECT)
        && !["/", "http://", "https://"]
            .iter()
            .any(|it| location.starts_with(it))
    {
        let message = format!("{REDIRECT} must be a path or an HTTP URL, but is {location:?}.");
        return Err(error::custom(
            StatusCode::BAD_REQUEST,
            "InvalidRedirectLocation",
            message,
        ));
    }
    let tags = Tags::parse(headers.get(TAGS_HEADER).unwrap_or_default())?.encode();
    let standard = STANDARD
        .iter()
        .filter_map(|&name| Some((name, headers.get(name)?)))
        .chain(tags.as_deref().map(|it| (TAGS_HEADER, it)));
    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    Ok(Attributes {
        headers: standard.filter(|it| !it.1.is_empty()).map(owned).collect(),
        user: user().map(owned).collect(),
    })
}

/// Combines the attributes of a copy's source and of its request, as the two directives say.
pub(super) fn of_copy(
    source: &Object,
    requested: &Attributes,
    replaces_metadata: bool,
    replaces_tags: bool,
) -> Attributes {
    let origin = |replaces: bool| {
        if replaces {
            requested
        } else {
            source.attributes()
        }
    };
    let mut attributes = origin(replaces_metadata).clone();
    // As in S3, a redirect is never copied.
    for (name, replaces) in [(REDIRECT, true), (TAGS_HEADER, replaces_tags)] {
        match origin(replaces).headers.get(name) {
            Some(value) => attributes.headers.insert(name.into(), value.clone()),
            None => attributes.headers.remove(name),
        };
    }
    attributes
}

/// Adds an object's attributes to the response to `request`.
pub(super) fn write(request: &Request, object: &Object, headers: &mut HeaderMap) -> S3Result<()> {
    let default_type = if object.metadata().is_dir() {
        "application/x-directory"
    } else {
        "binary/octet-stream"
    };
    set(headers, "content-type", default_type);
    // Other protocols can store any header, including `set-cookie` and ones that are not valid.
    let (stored, mut invalid) = (object.attributes(), 0);
    for name in STANDARD {
        let parameter = ["response-", name].concat();
        if let Some(value) = request.query(&parameter) {
            if !try_set(headers, name, value) {
                return Err(s3_error!(
                    InvalidArgument,
                    "{parameter} is not a valid header value: {value:?}."
                ));
            }
        } else if let Some(value) = stored.headers.get(name) {
            invalid += usize::from(!try_set(headers, name, value));
        }
    }
    for (name, value) in &stored.user {
        let name = [USER_PREFIX, name].concat();
        invalid += usize::from(!try_set(headers, &name, &to_ascii(value)));
    }
    if let Some(text) = stored.headers.get(TAGS_HEADER) {
        match Tags::parse(text) {
            Ok(tags) => set(headers, "x-amz-tagging-count", tags.count()),
            Err(_) => invalid += 1,
        }
    }
    if invalid > 0 {
        set(headers, "x-amz-missing-meta", invalid);
    }
    Ok(())
}

/// Like S3, encodes other text as in RFC 2047.
fn to_ascii(value: &str) -> String {
    if value.bytes().all(|it| matches!(it, b'\t' | b' '..=b'~')) {
        value.into()
    } else {
        format!("=?UTF-8?B?{}?=", BASE64.encode(value.as_bytes()))
    }
}
