//! The text forms of the values of extended attributes.

use crate::error::ClientError;
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER_PERMISSIVE};
use hadal_proto::{Fault, FaultClass, JavaException};

/// A text form of an extended attribute's value, as used by the command line and WebHDFS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum XAttrEncoding {
    /// Text in double quotes. Bytes that are not valid UTF-8 are replaced.
    Text,
    /// `0x` followed by hexadecimal digits.
    Hex,
    /// `0s` followed by Base64.
    Base64,
}

impl XAttrEncoding {
    /// Parses `text`, `hex` or `base64`, ignoring case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "text" => Some(Self::Text),
            "hex" => Some(Self::Hex),
            "base64" => Some(Self::Base64),
            _ => None,
        }
    }

    /// Formats a value, including its quotes or prefix.
    #[must_use]
    pub fn encode(self, value: &[u8]) -> String {
        match self {
            Self::Text => format!("\"{}\"", String::from_utf8_lossy(value)),
            Self::Hex => format!("0x{}", HEXLOWER_PERMISSIVE.encode(value)),
            Self::Base64 => format!("0s{}", BASE64.encode(value)),
        }
    }

    /// Parses a value in any encoding. The quotes around text are optional.
    ///
    /// # Errors
    /// Fails with [`FaultClass::InvalidArgument`] if the digits after a prefix are malformed.
    pub fn decode(text: &str) -> Result<Vec<u8>, ClientError> {
        let decoded = match text.split_at_checked(2) {
            Some(("0x" | "0X", digits)) => HEXLOWER_PERMISSIVE.decode(digits.as_bytes()),
            Some(("0s" | "0S", digits)) => {
                BASE64_NOPAD.decode(digits.trim_end_matches('=').as_bytes())
            }
            _ => {
                let unquoted = text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
                return Ok(unquoted.unwrap_or(text).into());
            }
        };
        decoded.map_err(|error| {
            let message = format!("cannot decode the attribute value {text}: {error}");
            let fault = Fault::new(FaultClass::InvalidArgument, message);
            fault.thrown_as(JavaException::Io).into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_encoded_as_in_hadoop() {
        for (name, text) in [("text", "\"ok\""), ("HEX", "0x6f6b"), ("base64", "0sb2s=")] {
            assert_eq!(XAttrEncoding::from_name(name).unwrap().encode(b"ok"), text);
            assert_eq!(XAttrEncoding::decode(text).unwrap(), b"ok");
        }
        for text in ["ok", "0X6F6B", "0Sb2s"] {
            assert_eq!(XAttrEncoding::decode(text).unwrap(), b"ok");
        }
        assert!(XAttrEncoding::decode("0x6").is_err());
    }
}
