//! Object tags. They are stored together as one header, in the form of `x-amz-tagging`. Changing
//! that header's extended attribute is atomic, and keeps the ETag and the modification time.

use super::payload;
use super::request::{Request, decode_parameter};
use super::response::{self, Element, Response};
use super::target::Target;
use crate::error::{self, from_client};
use hadal_client::{ObjectOptions, XAttrMode};
use hadal_proto::object::{HEADER_XATTR_PREFIX, TAGS_HEADER};
use hyper::StatusCode;
use s3s::{S3Result, dto, s3_error};
use std::collections::BTreeMap;
use std::io::ErrorKind;

// S3's limits. It counts lengths in UTF-16 code units.
const COUNT_MAX: usize = 10;
const KEY_LEN_MAX: usize = 128;
const VALUE_LEN_MAX: usize = 256;
const SYMBOLS: &str = "+-=._:/@";

/// Tags that are valid in S3, by key.
#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct Tags(BTreeMap<String, String>);

impl Tags {
    /// Parses a request's header or a stored one.
    pub(super) fn parse(text: &str) -> S3Result<Self> {
        let mut tags = Self::default();
        for pair in text.split('&').filter(|it| !it.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let key = decode_parameter(key).filter(|it| !it.is_empty() && !tags.0.contains_key(it));
            let Some((key, value)) = key.zip(decode_parameter(value)) else {
                return Err(s3_error!(
                    InvalidArgument,
                    "{TAGS_HEADER} must be URL-encoded KEY=VALUE pairs with distinct keys, but has {pair:?}."
                ));
            };
            tags.add(key, value)?;
        }
        Ok(tags)
    }

    fn add(&mut self, key: String, value: String) -> S3Result<()> {
        if self.count() == COUNT_MAX {
            let message = format!("An object can have at most {COUNT_MAX} tags.");
            return Err(error::custom(
                StatusCode::BAD_REQUEST,
                "BadRequest",
                message,
            ));
        }
        check_text("key", &key, KEY_LEN_MAX)?;
        check_text("value", &value, VALUE_LEN_MAX)?;
        if key.is_empty() || key.starts_with("aws:") || self.0.contains_key(&key) {
            return Err(s3_error!(
                InvalidTag,
                "The tag key {key:?} is empty, is repeated or has the reserved prefix aws:."
            ));
        }
        self.0.insert(key, value);
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the header to store, unless there are no tags.
    pub(super) fn encode(&self) -> Option<String> {
        // No other valid character is ambiguous, and escaping them would triple their size.
        let escape = |text: &str| text.replace('+', "%2B").replace('=', "%3D");
        let pairs = self
            .0
            .iter()
            .map(|(key, value)| format!("{}={}", escape(key), escape(value)));
        pairs.reduce(|all, pair| format!("{all}&{pair}"))
    }
}

fn check_text(what: &str, text: &str, len_max: usize) -> S3Result<()> {
    let len = text.encode_utf16().count();
    if len > len_max {
        return Err(s3_error!(
            InvalidTag,
            "A tag {what} has {len} characters, but the limit is {len_max}."
        ));
    }
    let is_space = |it: char| it.is_whitespace() && !it.is_control();
    if !text
        .chars()
        .all(|it| it.is_alphanumeric() || is_space(it) || SYMBOLS.contains(it))
    {
        return Err(s3_error!(
            InvalidTag,
            "The tag {what} {text:?} may contain only letters, digits, spaces and {SYMBOLS:?}."
        ));
    }
    Ok(())
}

pub(super) async fn get(request: Request) -> S3Result<Response> {
    let object = request.target()?.describe(&ObjectOptions::new()).await?;
    let stored = object.attributes().headers.get(TAGS_HEADER);
    // Other protocols can store anything.
    let tags = Tags::parse(stored.map_or("", String::as_str)).map_err(|error| {
        let problem = error.message().unwrap_or_default();
        s3_error!(
            InvalidTag,
            "The stored tags are invalid, so replace or delete them. {problem}"
        )
    })?;
    let tags = tags.0.into_iter();
    let tags = tags.map(|(key, value)| Element::new("Tag").field("Key", key).field("Value", value));
    let set = Element::new("TagSet").children(tags);
    Ok(Element::new("Tagging").children([set]).into_response())
}

pub(super) async fn put(request: Request) -> S3Result<Response> {
    payload::verify_document_md5(&request)?;
    payload::verify_document_checksum(&request)?;
    let mut tags = Tags::default();
    for tag in request.document::<dto::Tagging>()?.tag_set {
        let Some((key, value)) = tag.key.zip(tag.value) else {
            return Err(s3_error!(MalformedXML, "Each tag needs a Key and a Value."));
        };
        tags.add(key, value)?;
    }
    replace(&request.target()?, &tags).await?;
    Ok(response::empty(StatusCode::OK))
}

pub(super) async fn delete(request: Request) -> S3Result<Response> {
    replace(&request.target()?, &Tags::default()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

async fn replace(target: &Target, tags: &Tags) -> S3Result<()> {
    // The path may exist without being this key's object.
    target.describe(&ObjectOptions::new()).await?;
    let Target { client, path, .. } = target;
    let name = [HEADER_XATTR_PREFIX, TAGS_HEADER].concat();
    if let Some(text) = tags.encode() {
        let set = client.set_xattr(path, &name, text.as_bytes(), XAttrMode::CreateOrReplace);
        return set.await.map_err(from_client);
    }
    match client.remove_xattr(path, &name).await {
        // The path and the name are valid, so this means that there were no tags.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
        outcome => outcome.map_err(from_client),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::object::TAGS_BYTES_MAX;

    #[test]
    fn longest_tags_can_be_stored() {
        for filler in ["a", " ", "+", "=", "語"] {
            let mut tags = Tags::default();
            for number in 0..COUNT_MAX {
                let key = format!("{number}{}", filler.repeat(KEY_LEN_MAX - 1));
                tags.add(key, filler.repeat(VALUE_LEN_MAX)).unwrap();
            }
            let text = tags.encode().unwrap();
            assert!(text.len() <= TAGS_BYTES_MAX);
            assert_eq!(Tags::parse(&text).unwrap(), tags);
        }
    }

    #[test]
    fn invalid_tags_are_rejected() {
        let long_key = "k".repeat(129);
        let long_value = format!("k={}", "v".repeat(257));
        for (text, code) in [
            ("=v", "InvalidArgument"),
            ("k%", "InvalidArgument"),
            ("k=%ff", "InvalidArgument"),
            ("k=1&k=2", "InvalidArgument"),
            ("k=%26", "InvalidTag"),
            ("k=%25", "InvalidTag"),
            ("k=%0A", "InvalidTag"),
            ("aws:k", "InvalidTag"),
            (long_key.as_str(), "InvalidTag"),
            (long_value.as_str(), "InvalidTag"),
            ("0&1&2&3&4&5&6&7&8&9&10", "BadRequest"),
        ] {
            assert_eq!(
                Tags::parse(text).unwrap_err().code().as_str(),
                code,
                "{text}"
            );
        }
    }
}
