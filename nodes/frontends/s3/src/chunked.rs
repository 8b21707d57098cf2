//! Decodes `aws-chunked` bodies.
//!
//! s3s buffers each chunk until it is complete, and a chunk can be as large as the object. This
//! decoder passes data on before it has checked the chunk's signature. That is safe because nothing
//! is published until the body has ended without an error.

use crate::error::custom;
use aws_lc_rs::digest::{self, SHA256};
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use hyper::StatusCode;
use s3s::{S3Error, S3Result, s3_error};

/// The longest chunk header, and the most bytes that can follow the last one.
const FRAMING_MAX: usize = 1024;
const SIGNATURE_LEN: usize = 2 * digest::SHA256_OUTPUT_LEN;
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// A trailing header's lowercase name, and its value.
pub(crate) type Trailer = (String, String);

/// Verifies signatures that each cover the previous one, starting from the request's own.
pub(crate) struct SignatureChain {
    key: hmac::Key,
    time_and_scope: String,
    previous: String,
    data: digest::Context,
}

impl SignatureChain {
    pub(crate) fn new(secret: &str, time: &str, scope: &str, seed: &str) -> Self {
        let root = hmac::Key::new(HMAC_SHA256, format!("AWS4{secret}").as_bytes());
        Self {
            key: scope.split('/').fold(root, |key, part| {
                hmac::Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref())
            }),
            time_and_scope: format!("{time}\n{scope}"),
            previous: seed.into(),
            data: digest::Context::new(&SHA256),
        }
    }

    fn verify_chunk(&mut self, signature: &str) -> S3Result<()> {
        let data = std::mem::replace(&mut self.data, digest::Context::new(&SHA256));
        let hash = HEXLOWER.encode(data.finish().as_ref());
        self.verify("PAYLOAD", &format!("{EMPTY_SHA256}\n{hash}"), signature)
    }

    fn verify_trailer(&mut self, (name, value): &Trailer, signature: &str) -> S3Result<()> {
        let hash = digest::digest(&SHA256, format!("{name}:{value}\n").as_bytes());
        self.verify("TRAILER", &HEXLOWER.encode(hash.as_ref()), signature)
    }

    fn verify(&mut self, kind: &str, hashes: &str, signature: &str) -> S3Result<()> {
        let previous = std::mem::replace(&mut self.previous, signature.into());
        let text = format!(
            "AWS4-HMAC-SHA256-{kind}\n{}\n{previous}\n{hashes}",
            self.time_and_scope
        );
        let tag = HEXLOWER.decode(signature.as_bytes()).unwrap_or_default();
        hmac::verify(&self.key, text.as_bytes(), &tag).map_err(|_| {
            s3_error!(
                SignatureDoesNotMatch,
                "The signature of a chunk or trailer is wrong."
            )
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expecting {
    Header,
    /// This many more bytes of a chunk.
    Data(usize),
    LineBreak,
    Trailer,
}

pub(crate) struct Decoder {
    expecting: Expecting,
    /// The part of a line, or of the trailer, that has arrived so far.
    framing: Vec<u8>,
    /// The current chunk's signature.
    signature: String,
    /// `None` if the chunks are unsigned.
    chain: Option<SignatureChain>,
}

impl Decoder {
    pub(crate) fn new(chain: Option<SignatureChain>) -> Self {
        Self {
            expecting: Expecting::Header,
            framing: Vec::new(),
            signature: String::new(),
            chain,
        }
    }

    /// Consumes some of `input`, and returns up to `max` bytes of data, or none if it was framing.
    pub(crate) fn decode(&mut self, input: &mut Bytes, max: usize) -> S3Result<Bytes> {
        if let Expecting::Data(remaining) = self.expecting {
            let data = input.split_to(remaining.min(input.len()).min(max));
            if let Some(chain) = &mut self.chain {
                chain.data.update(&data);
            }
            self.expecting = match remaining - data.len() {
                0 => Expecting::LineBreak,
                remaining => Expecting::Data(remaining),
            };
            return Ok(data);
        }
        let line_end = input.iter().position(|byte| *byte == b'\n');
        let framing = input.split_to(line_end.map_or(input.len(), |end| end + 1));
        if self.framing.len() + framing.len() > FRAMING_MAX {
            return Err(malformed());
        }
        self.framing.extend_from_slice(&framing);
        if line_end.is_some() && self.expecting != Expecting::Trailer {
            self.end_line()?;
            self.framing.clear();
        }
        Ok(Bytes::new())
    }

    fn end_line(&mut self) -> S3Result<()> {
        let line = str::from_utf8(&self.framing).ok();
        let line = line
            .and_then(|it| it.strip_suffix("\r\n"))
            .ok_or_else(malformed)?;
        if self.expecting == Expecting::Header {
            let (size, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
            let size = usize::from_str_radix(size, 16).map_err(|_| malformed())?;
            if self.chain.is_some() && signature.len() != SIGNATURE_LEN {
                return Err(malformed());
            }
            signature.clone_into(&mut self.signature);
            if size > 0 {
                self.expecting = Expecting::Data(size);
                return Ok(());
            }
            self.expecting = Expecting::Trailer;
        } else if line.is_empty() {
            self.expecting = Expecting::Header;
        } else {
            return Err(malformed());
        }
        match &mut self.chain {
            Some(chain) => chain.verify_chunk(&self.signature),
            None => Ok(()),
        }
    }

    /// Checks that the body was complete, and returns its trailer.
    pub(crate) fn finish(&mut self) -> S3Result<Option<Trailer>> {
        let text = str::from_utf8(&self.framing).map_err(|_| malformed_trailer())?;
        if self.expecting != Expecting::Trailer || !(text == "\r\n" || text.ends_with("\n\r\n")) {
            return Err(malformed());
        }
        let needs_signature = self.chain.is_some() && !text.trim().is_empty();
        let mut signatures = text
            .lines()
            .filter_map(|it| it.strip_prefix("x-amz-trailer-signature:"));
        if needs_signature && !signatures.any(|it| it.trim().len() == SIGNATURE_LEN) {
            return Err(malformed());
        }
        let (mut trailer, mut signature) = (None, "");
        // The SDKs disagree about the line breaks here.
        for line in text.lines().filter(|line| !line.is_empty()) {
            match line.split_once(':') {
                Some(("x-amz-trailer-signature", value)) => signature = value.trim(),
                Some((name, value)) if trailer.is_none() => {
                    trailer = Some((name.to_ascii_lowercase(), value.trim().to_owned()));
                }
                _ => return Err(malformed_trailer()),
            }
        }
        if let (Some(chain), Some(trailer)) = (&mut self.chain, &trailer) {
            chain.verify_trailer(trailer, signature)?;
        }
        Ok(trailer)
    }
}

fn malformed() -> S3Error {
    s3_error!(
        IncompleteBody,
        "The aws-chunked body is malformed or ends early."
    )
}

pub(crate) fn malformed_trailer() -> S3Error {
    let message = "The body must end with exactly the trailer that x-amz-trailer names.";
    custom(StatusCode::BAD_REQUEST, "MalformedTrailerError", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(
        chain: Option<SignatureChain>,
        body: &str,
        step: usize,
    ) -> S3Result<(Vec<u8>, Option<Trailer>)> {
        let (mut decoder, mut data) = (Decoder::new(chain), Vec::new());
        for mut input in body.as_bytes().chunks(step).map(Bytes::copy_from_slice) {
            while !input.is_empty() {
                data.extend(decoder.decode(&mut input, 1000)?);
            }
        }
        Ok((data, decoder.finish()?))
    }

    #[test]
    fn a_body_can_be_split_anywhere_but_not_cut_off() {
        let body = "3\r\na\r\n\r\n1\r\nb\r\n0\r\nName:value\r\n\r\n";
        let trailer = Some(("name".to_owned(), "value".to_owned()));
        for at in 1..body.len() {
            assert_eq!(
                decode(None, body, at).unwrap(),
                (b"a\r\nb".to_vec(), trailer.clone())
            );
            assert!(decode(None, &body[..at], 7).is_err(), "{at}");
        }
    }

    /// The example is from S3's API reference.
    #[test]
    fn signatures_cover_the_chunks_and_the_trailer() {
        let chain = || {
            Some(SignatureChain::new(
                "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
                "20130524T000000Z",
                "20130524/us-east-1/s3/aws4_request",
                "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
            ))
        };
        let body = [
            "10000;chunk-signature=b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
            &"a".repeat(65536),
            "400;chunk-signature=1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
            &"a".repeat(1024),
            "0;chunk-signature=2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
            "x-amz-checksum-crc32c:sOO8/Q==",
            "x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435",
            "\r\n",
        ]
        .join("\r\n");
        assert_eq!(decode(chain(), &body, 999).unwrap().0.len(), 66560);
        for (from, to) in [("aaaa", "aaab"), ("sOO8", "sOO9"), ("=2ca2", "=2ca3")] {
            let error = decode(chain(), &body.replacen(from, to, 1), 999).unwrap_err();
            assert_eq!(error.code().as_str(), "SignatureDoesNotMatch");
        }
    }
}
