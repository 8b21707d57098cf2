//! The parts that the RPC client and the data transfer client share.

use bytes::{Bytes, BytesMut};
use data_encoding::BASE64;
use hadal_auth::sasl::{Layer, digest};
use hadal_auth::{Protection, WeakCipher};
use hadal_hadoop::hdfs::TokenProto;
use hadal_hadoop::rpc::frame_length;
use harness::WAIT_LIMIT;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

/// An error is what the server said when it refused, or [`CLOSED`]. Other failures panic, so that
/// they cannot pass for a refusal.
pub(crate) type Outcome<T = ()> = Result<T, String>;

pub(super) const CLOSED: &str = "the server closed the connection";

pub(crate) struct Connection {
    stream: TcpStream,
    input: BytesMut,
}

impl Connection {
    pub(crate) fn open(port: u16) -> Self {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self {
            stream,
            input: BytesMut::new(),
        }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        // If the server has hung up, the next read returns its reason.
        drop(self.stream.write_all(bytes));
    }

    /// Reads until `take` finds a complete item.
    pub(crate) fn receive<T>(&mut self, take: impl Fn(&mut BytesMut) -> Option<T>) -> Outcome<T> {
        let mut buffer = [0; 4096];
        loop {
            if let Some(item) = take(&mut self.input) {
                return Ok(item);
            }
            match self.stream.read(&mut buffer).map_err(|error| error.kind()) {
                Ok(0) | Err(ErrorKind::ConnectionReset) => return Err(CLOSED.into()),
                Ok(length) => self.input.extend_from_slice(&buffer[..length]),
                Err(ErrorKind::Interrupted) => {}
                Err(error) => panic!("the server did not respond: {error}"),
            }
        }
    }
}

/// Prefixes `body` with its length.
pub(super) fn frame(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], body].concat()
}

/// The inverse of [`frame`].
pub(super) fn take_frame(input: &mut BytesMut) -> Option<Bytes> {
    let length = frame_length(input).unwrap()?;
    (length <= input.len()).then(|| input.split_to(length).freeze().slice(4..))
}

pub(super) fn wrap(layer: &mut Layer, plain: &[u8]) -> Bytes {
    let mut wrapped = BytesMut::new();
    layer.wrap(plain, &mut wrapped).unwrap();
    wrapped.freeze()
}

/// Answers a DIGEST-MD5 challenge with a token.
pub(super) fn respond(
    challenge: &[u8],
    uri: &str,
    token: &TokenProto,
    protection: Protection,
) -> (Vec<u8>, Option<Layer>) {
    let [user, password] = [&token.identifier, &token.password].map(|it| BASE64.encode(it));
    let cipher = WeakCipher::TripleDes;
    digest::respond(
        challenge,
        uri,
        &user,
        password.as_bytes(),
        protection,
        cipher,
    )
    .unwrap()
}

pub(super) fn with_flipped_bit(bytes: &[u8]) -> Bytes {
    let mut changed = bytes.to_vec();
    changed[bytes.len() / 2] ^= 1;
    changed.into()
}
