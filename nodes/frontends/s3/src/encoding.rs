//! How keys are written in XML.

use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::EncodingType;
use s3s::{S3Result, s3_error};
use std::borrow::Cow;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');
const MINIMALLY_ENCODED: &AsciiSet = &CONTROLS.remove(b'\n').add(b'%').add(b'+');

/// How keys appear in a response. XML cannot represent every character of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Plain,
    Url,
}

impl Encoding {
    /// Parses the `encoding-type` parameter.
    pub(crate) fn parse(value: Option<&str>) -> S3Result<Self> {
        match value {
            None => Ok(Self::Plain),
            Some(EncodingType::URL) => Ok(Self::Url),
            Some(_) => Err(s3_error!(
                InvalidArgument,
                "The only valid encoding-type is url"
            )),
        }
    }

    pub(crate) fn apply(self, text: String) -> String {
        self.apply_to(ENCODED, text)
    }

    /// For the `Prefix` of ListObjects, which the Java SDK decodes but boto3 does not.
    pub(crate) fn apply_minimally(self, text: String) -> String {
        self.apply_to(MINIMALLY_ENCODED, text)
    }

    fn apply_to(self, characters: &'static AsciiSet, text: String) -> String {
        if self == Self::Plain {
            return text;
        }
        Cow::from(utf8_percent_encode(&text, characters)).into_owned()
    }
}

/// Replaces control characters with references, as S3 does. s3s writes them as they are, so parsers
/// would read a carriage return as a line feed. macOS keeps a folder's icon in the file `Icon\r`.
pub(crate) fn escape_controls(xml: Bytes) -> Bytes {
    let is_control = |byte: u8| byte < b' ' && byte != b'\t' && byte != b'\n';
    // Unlike `any`, this is vectorized.
    if !xml.iter().fold(false, |found, it| found | is_control(*it)) {
        return xml;
    }
    let mut escaped = Vec::with_capacity(xml.len());
    for byte in xml {
        if is_control(byte) {
            escaped.extend(format!("&#{byte};").bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped.into()
}
