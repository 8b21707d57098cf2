//! The syntax of DIGEST-MD5's messages: `name=value` or `name="value"`, separated by commas.

use crate::error::AuthError;
use std::collections::BTreeMap;

/// RFC 2831, 2.1.2.
const MESSAGE_LEN_MAX: usize = 4_096;

pub(super) struct Directives(BTreeMap<String, String>);

impl Directives {
    pub(super) fn parse(message: &[u8]) -> Result<Self, AuthError> {
        let malformed = AuthError::Malformed;
        if message.len() > MESSAGE_LEN_MAX {
            return Err(malformed("it is too long"));
        }
        let mut rest = str::from_utf8(message).map_err(|_| malformed("it is not valid UTF-8"))?;
        let mut directives = BTreeMap::new();
        loop {
            rest = rest.trim_start_matches([',', ' ', '\t', '\r', '\n']);
            if rest.is_empty() {
                return Ok(Self(directives));
            }
            let (name, after) = rest
                .split_once('=')
                .ok_or(malformed("a directive has no value"))?;
            let value;
            (value, rest) =
                split_value(after.trim_start()).ok_or(malformed("a quote is not closed"))?;
            if directives
                .insert(name.trim_end().to_ascii_lowercase(), value)
                .is_some()
            {
                return Err(malformed("a directive is repeated"));
            }
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn require(&self, name: &'static str) -> Result<&str, AuthError> {
        self.get(name).ok_or(AuthError::Directive(name))
    }
}

fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(',').unwrap_or((text, ""));
        return Some((value.trim_end().to_owned(), rest));
    };
    let (mut value, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next()?),
            char => value.push(char),
        }
    }
}
