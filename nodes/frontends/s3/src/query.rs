//! The query string of a request.

use percent_encoding::percent_decode_str;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// Far more than any operation takes. Each one costs more memory than its text.
const PARAMETERS_MAX: usize = 200;

/// Decoded query parameters, in the order of their names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(BTreeMap<String, String>);

impl Query {
    /// Rejects repeated names, which s3s would treat as absent.
    pub(crate) fn parse(text: &str) -> S3Result<Self> {
        let mut parameters = BTreeMap::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            if parameters.insert(decode(name)?, decode(value)?).is_some() {
                return Err(s3_error!(
                    InvalidArgument,
                    "The query parameter {name} is repeated."
                ));
            }
            if parameters.len() > PARAMETERS_MAX {
                return Err(s3_error!(
                    InvalidURI,
                    "The query has more than {PARAMETERS_MAX} parameters."
                ));
            }
        }
        Ok(Self(parameters))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Removes and returns the parameters whose names match.
    pub(crate) fn extract(&mut self, matches: impl Fn(&str) -> bool) -> Self {
        Self(self.0.extract_if(.., |name, _| matches(name)).collect())
    }
}

/// Undoes percent-encoding.
pub(crate) fn decode(text: &str) -> S3Result<String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(s3_error!(InvalidURI, "Couldn't parse the specified URI.")),
    }
}
