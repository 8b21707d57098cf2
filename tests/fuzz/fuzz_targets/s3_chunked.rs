//! Fuzzes the decoder for `aws-chunked` bodies. How a body is split must not affect the result.
#![no_main]

use bytes::Bytes;
use chunked::{Decoder, SignatureChain, Trailer};
use libfuzzer_sys::fuzz_target;

#[path = "../../../nodes/frontends/s3/src/chunked.rs"]
mod chunked;
#[path = "stubs/s3_error.rs"]
mod error;

fn decode(
    chain: Option<SignatureChain>,
    body: &[u8],
    step: usize,
) -> Option<(Vec<u8>, Option<Trailer>)> {
    let (mut decoder, mut data) = (Decoder::new(chain), Vec::new());
    for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
        while !input.is_empty() {
            data.extend_from_slice(&decoder.decode(&mut input, 100).ok()?);
        }
    }
    Some((data, decoder.finish().ok()?))
}

fuzz_target!(|body: &[u8]| {
    let whole = decode(None, body, usize::MAX);
    for step in [1, 7] {
        assert_eq!(decode(None, body, step), whole);
    }
    let chain = SignatureChain::new("secret", "time", "scope", "seed");
    drop(decode(Some(chain), body, usize::MAX));
});
