//! Fuzzes the decoder for delegation token identifiers, which unauthenticated clients can reach.
#![no_main]

use hadal_proto::delegation::TokenIdentifier;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Some(identifier) = TokenIdentifier::from_hadoop(bytes) {
        assert_eq!(identifier.to_hadoop(), bytes);
        assert!(!identifier.to_string().contains(char::is_control));
    }
});
