//! The label with which a client ties its calls to a job or a query.

use crate::codec::{DecodeError, Input, Output, Wire, put_bytes};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// A label for the audit log and for traces, such as a Hive query ID. The client chooses it and
/// nothing verifies it, so it must never affect access.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CallerContext {
    text: String,
    signature: Vec<u8>,
}

impl CallerContext {
    /// The maximum length of the text and of the signature, in bytes. It bounds the memory of the
    /// calls that wait in a NameNode.
    pub const LEN_MAX: usize = 4096;

    /// Returns `None` if `text` is empty. A label must not fail a call, so this truncates a long
    /// text, replaces invalid UTF-8 in it, and drops a long signature.
    #[must_use]
    pub fn new(text: &[u8], signature: &[u8]) -> Option<Box<Self>> {
        if text.is_empty() {
            return None;
        }
        let mut text =
            String::from_utf8_lossy(text.get(..Self::LEN_MAX).unwrap_or(text)).into_owned();
        // A replacement character is longer than the byte that it replaces.
        while text.len() > Self::LEN_MAX {
            text.pop();
        }
        let signature = match signature.len() {
            ..=Self::LEN_MAX => signature.to_vec(),
            _ => Vec::new(),
        };
        Some(Box::new(Self { text, signature }))
    }

    /// Returns the label, which can contain control characters.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the bytes with which a reader of the log can verify the label. Usually empty.
    #[must_use]
    pub fn signature(&self) -> &[u8] {
        &self.signature
    }
}

/// The fields that Hadoop's Router puts in front of its client's caller context.
#[derive(Clone, Copy, Debug)]
pub struct RouterFields<'a> {
    /// Missing from the Router's own calls.
    pub client_ip: Option<&'a str>,
    /// Missing unless the client used RPC.
    pub client_id: Option<&'a str>,
    /// Negative unless the client used RPC.
    pub call_id: Option<&'a str>,
    /// What the client can have written. This includes `realUser`.
    pub rest: &'a str,
}

impl<'a> RouterFields<'a> {
    /// Takes each field only from its place in the Router's order. A search would find the client's
    /// own version of a field that the Router has omitted.
    #[must_use]
    pub fn split(context: &'a str) -> Self {
        let mut rest = context;
        let keys = ["clientIp:", "clientPort:", "clientId:", "clientCallId:"];
        let [client_ip, _, client_id, call_id] = keys.map(|key| {
            let text = rest.strip_prefix(key)?;
            let (value, tail) = text.split_once(',').unwrap_or((text, ""));
            rest = tail;
            Some(value)
        });
        Self {
            client_ip,
            client_id,
            call_id,
            rest,
        }
    }
}

impl Wire for CallerContext {
    const MIN_LEN: usize = String::MIN_LEN + Bytes::MIN_LEN;

    fn encode(&self, out: &mut Output<'_>) {
        self.text.encode(out);
        put_bytes(out, &self.signature);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let (text, signature) = (String::decode(input)?, Bytes::decode(input)?.to_vec());
        match text.len().max(signature.len()) {
            ..=Self::LEN_MAX => Ok(Self { text, signature }),
            length => Err(DecodeError::TooLong {
                what: "caller context",
                length,
                cap: Self::LEN_MAX,
            }),
        }
    }
}
