//! Delegation tokens in the form that Hadoop's `Token.encodeToUrlString` produces.

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use hadal_proto::delegation::{DelegationToken, KeySecret, TokenIdentifier, put_text, take_text};

/// The query parameter that logs in with a token.
pub const DELEGATION: &str = "delegation";
/// The message for a token that [`decode`] refuses.
pub const MALFORMED: &str = "the delegation token is malformed";

/// Encodes a token as text that needs no escaping in a URL.
pub fn encode(token: &DelegationToken, kind: &str, service: &str) -> String {
    let mut bytes = Vec::new();
    put_text(&mut bytes, &token.identifier);
    put_text(&mut bytes, &token.password.0);
    put_text(&mut bytes, kind.as_bytes());
    put_text(&mut bytes, service.as_bytes());
    BASE64URL_NOPAD.encode(&bytes)
}

/// Decodes a token. Its kind and service are ignored, because they are not signed and only help a
/// client choose among its tokens.
pub fn decode(text: &str) -> Option<DelegationToken> {
    let bytes = BASE64URL_NOPAD
        .decode(text.trim_end_matches('=').as_bytes())
        .ok()?;
    let input = &mut bytes.as_slice();
    let identifier = take_text(input)?;
    TokenIdentifier::from_hadoop(identifier)?;
    Some(DelegationToken {
        identifier: Bytes::copy_from_slice(identifier),
        password: KeySecret(take_text(input)?.try_into().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_truncated_ones_are_refused() {
        let token = DelegationToken {
            identifier: Bytes::from_static(b"\x00\x03ann\x04yarn\x00\x01\x02\x03\x04"),
            password: KeySecret([0xff; 32]),
        };
        let text = encode(&token, "SWEBHDFS delegation", "nn1:9870");
        assert_eq!(decode(&text), Some(token));
        for length in 0..64 {
            assert_eq!(decode(&text[..length]), None);
        }
    }
}
