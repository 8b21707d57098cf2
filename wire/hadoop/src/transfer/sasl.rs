//! The SASL handshake that precedes the first operation (HDFS: `SaslDataTransferServer`).
//!
//! 1. The client sends [`MAGIC`] and an empty message ([`take_greeting`]).
//! 2. The DataNode sends a DIGEST-MD5 challenge ([`Handshake::start`]).
//! 3. The client's response names a block token or a data encryption key ([`Handshake::read`]).
//! 4. The DataNode checks the password and proves that it knows it too ([`Claim::verify`]).
//!
//! With integrity or privacy, everything else then passes through a [`Channel`]. The handshake
//! grants no access by itself: each operation still carries its own block token.

mod channel;
mod error;
mod handshake;
mod messages;

pub use channel::Channel;
pub use error::SaslError;
pub use handshake::{Claim, DIGEST_URI, Established, Handshake, SaslPolicy};
pub use messages::{
    AES_CTR, CipherOptionProto, MAGIC, SaslMessageProto, SaslStatus, take_greeting,
    take_sasl_message,
};
