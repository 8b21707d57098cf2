//! The handshake's messages. They carry proofs and wrapped keys, so they have no `Debug`.

use crate::transfer::operation::message_bounds;
use crate::transfer::{TransferError, take_message};
use bytes::{Buf, BytesMut};
use hadal_protobuf::protobuf;

/// The first bytes of a connection that starts with a handshake.
pub const MAGIC: [u8; 4] = [0xde, 0xad, 0xbe, 0xef];
/// The `CipherSuiteProto` value for `AES/CTR/NoPadding`.
pub const AES_CTR: i32 = 2;
/// DIGEST-MD5 limits a response to half of this.
const MESSAGE_LEN_MAX: usize = 8 << 10;
const ITEM: &str = "SASL message";

protobuf! {
    /// The outcome of a handshake step.
    pub enum SaslStatus {
        /// The handshake continues or is complete.
        Success = 0;
        /// Makes Java clients fetch a new data encryption key and retry.
        UnknownKey = 1;
        /// Any other failure.
        Failed = 2;
    }

    /// One step in either direction (HDFS: `DataTransferEncryptorMessageProto`).
    ///
    /// HDFS also has a handshake secret, with which a client overrides the protection level. Hadal
    /// deliberately ignores that field.
    #[prost(skip_debug)]
    pub message SaslMessageProto {
        /// Whether the sender continues the handshake.
        required enum<SaslStatus> status = 1;
        /// The DIGEST-MD5 challenge or response.
        implicit bytes payload = 2;
        /// The reason for a failure.
        implicit string message = 3;
        /// The ciphers that the client supports, or the one that the DataNode chose.
        repeated CipherOptionProto cipher_options = 4;
        /// Makes Java clients fetch a new block token and retry.
        implicit bool access_token_error = 6;
    }

    /// A cipher that replaces DIGEST-MD5's own after the handshake. Clients send only the suite.
    #[prost(skip_debug)]
    pub message CipherOptionProto {
        /// Hadal supports only [`AES_CTR`].
        required int32 suite = 1;
        /// The wrapped key for data from the client.
        implicit bytes in_key = 2;
        /// The initial counter for data from the client.
        implicit bytes in_iv = 3;
        /// The wrapped key for data from the DataNode.
        implicit bytes out_key = 4;
        /// The initial counter for data from the DataNode.
        implicit bytes out_iv = 5;
    }
}

/// Reads [`MAGIC`] and the client's first message, whose content DIGEST-MD5 does not use.
///
/// # Errors
/// Fails if the magic is wrong, or for the same reasons as [`take_sasl_message`].
pub fn take_greeting(buffer: &mut BytesMut) -> Result<Option<()>, TransferError> {
    let Some((magic, rest)) = buffer.split_first_chunk::<4>() else {
        return Ok(None);
    };
    if *magic != MAGIC {
        let detail = format!("the magic is {magic:02x?}");
        return Err(TransferError::Malformed { item: ITEM, detail });
    }
    if message_bounds(rest, ITEM, MESSAGE_LEN_MAX)?.is_none() {
        return Ok(None);
    }
    buffer.advance(MAGIC.len());
    Ok(take_sasl_message(buffer)?.map(drop))
}

/// Reads a handshake message.
///
/// # Errors
/// Fails if the message is malformed or too long, or if anything follows it.
pub fn take_sasl_message(buffer: &mut BytesMut) -> Result<Option<SaslMessageProto>, TransferError> {
    match message_bounds(buffer, ITEM, MESSAGE_LEN_MAX)? {
        // Clients wait for each reply. Bytes that an attacker appended must not stay in the buffer,
        // where they would later pass for protected data.
        Some((_, end)) if end < buffer.len() => Err(TransferError::Malformed {
            item: ITEM,
            detail: "it is followed by unprotected data".into(),
        }),
        _ => take_message(buffer, ITEM),
    }
}
