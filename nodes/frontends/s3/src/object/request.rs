//! Reads the parameters that several operations share.

use super::target::Target;
use crate::context::Context;
use hyper::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;
use s3s::xml::{Deserialize, Deserializer};
use s3s::{Body, S3Request, S3Result, s3_error};
use std::collections::BTreeMap;

const PART_NUMBER_MAX: u16 = 10_000;
/// The default and maximum number of entries in a page.
const PAGE_MAX: u32 = 1000;
/// Bounds the memory that a parsed body takes. A part with a checksum has eight tags.
const TAGS_MAX: usize = 20 * PART_NUMBER_MAX as usize;

pub(super) struct Request {
    pub(super) context: Context,
    pub(super) headers: Headers,
    pub(super) body: Body,
    uri: Uri,
}

impl Request {
    pub(super) fn new(context: Context, request: S3Request<Body>) -> Self {
        Self {
            context,
            headers: Headers::new(&request.headers),
            body: request.input,
            uri: request.uri,
        }
    }

    /// Returns the URL without its query.
    pub(super) fn url(&self) -> String {
        let host = self.headers.get("host").unwrap_or_default();
        format!("{}://{host}{}", self.context.scheme, self.uri.path())
    }

    pub(super) fn query(&self, name: &str) -> Option<&str> {
        self.context.query.get(name)
    }

    /// Returns the object that the URL names.
    pub(super) fn target(&self) -> S3Result<Target> {
        let Context {
            client,
            bucket,
            key,
            ..
        } = &self.context;
        Target::new(client, bucket, key, self.query("versionId"))
    }

    pub(super) fn part_number(&self) -> S3Result<u16> {
        let text = self.query("partNumber").unwrap_or_default();
        match text.parse() {
            Ok(number @ 1..=PART_NUMBER_MAX) => Ok(number),
            _ => Err(s3_error!(
                InvalidArgument,
                "The part number must be from 1 to {PART_NUMBER_MAX}, but is {text:?}."
            )),
        }
    }

    /// Parses the XML body.
    pub(super) fn document<T: for<'xml> Deserialize<'xml>>(&self) -> S3Result<T> {
        let xml = &self.context.document;
        // The parser skips these sections, which would turn one key into another.
        if xml.windows(3).any(|it| it == b"<![") {
            return Err(s3_error!(
                NotImplemented,
                "CDATA sections are not supported. Escape the text instead."
            ));
        }
        if xml.iter().filter(|it| **it == b'<').count() > TAGS_MAX {
            return Err(s3_error!(
                MalformedXML,
                "The request's XML has more than {TAGS_MAX} tags."
            ));
        }
        let xml = str::from_utf8(xml)
            .map(expand_references)
            .map_err(|_| s3_error!(MalformedXML, "The request's XML is not UTF-8."))?;
        let mut parser = Deserializer::new(xml.as_bytes());
        T::deserialize(&mut parser)
            .and_then(|document| parser.expect_eof().map(|()| document))
            .map_err(|error| s3_error!(MalformedXML, "The request's XML is invalid: {error}."))
    }
}

/// s3s rejects most character references beyond U+FFFF, such as `&#128512;`. Python's ElementTree
/// writes emoji that way by default. It also rejects the control characters of our own listings.
fn expand_references(xml: &str) -> String {
    fn split_reference(text: &str) -> Option<(char, &str)> {
        let (number, rest) = text.split_once(';')?;
        let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |it| (it, 16));
        let character = char::from_u32(u32::from_str_radix(digits, radix).ok()?)?;
        (!(' '..='\u{ffff}').contains(&character)).then_some((character, rest))
    }

    let mut pieces = xml.split("&#");
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        if let Some((character, rest)) = split_reference(piece) {
            expanded.push(character);
            expanded.push_str(rest);
        } else {
            expanded.extend(["&#", piece]);
        }
    }
    expanded
}

/// A request's headers by their lowercase names. Repeated headers are joined with commas.
pub(super) struct Headers(BTreeMap<String, String>);

impl Headers {
    fn new(headers: &HeaderMap) -> Self {
        let mut joined = BTreeMap::<String, String>::new();
        for (name, value) in headers {
            // HTTP's original character set is Latin-1, which a browser's cookies may still use.
            let value = String::from_utf8(value.as_bytes().trim_ascii_start().into())
                .unwrap_or_else(|it| it.into_bytes().into_iter().map(char::from).collect());
            let entry = joined.entry(name.as_str().into());
            entry
                .and_modify(|it| it.extend([",", value.as_str()]))
                .or_insert(value);
        }
        Self(joined)
    }

    #[cfg(test)]
    pub(super) fn of(pairs: &[(&str, &str)]) -> Self {
        Self(pairs.iter().map(|it| (it.0.into(), it.1.into())).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the headers whose names start with `prefix`, and removes it from the names.
    pub(super) fn with_prefix(&self, prefix: &'static str) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter();
        all.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

/// Decodes text that is encoded like a query parameter. Returns `None` if it is malformed.
pub(super) fn decode_parameter(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let text = text.replace('+', " ");
    let decoded = percent_decode_str(&text).decode_utf8().ok()?;
    let is_valid = text.split('%').skip(1).all(is_escape);
    is_valid.then(|| decoded.into_owned())
}

/// Parses a parameter that is a non-negative integer. An empty one counts as missing.
pub(super) fn count(name: &str, text: Option<&str>) -> S3Result<Option<u32>> {
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            s3_error!(
                InvalidArgument,
                "{name} must be a non-negative 32-bit integer, but is {text:?}."
            )
        })
    };
    text.filter(|it| !it.is_empty()).map(parse).transpose()
}

pub(super) fn page_size(name: &str, text: Option<&str>) -> S3Result<u32> {
    Ok(count(name, text)?.map_or(PAGE_MAX, |it| it.min(PAGE_MAX)))
}
