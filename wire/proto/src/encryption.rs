//! Encryption zones. Each file in a zone has its own key, which a key management server (KMS) has
//! wrapped with the zone's key. NameNodes store only wrapped keys, and clients apply the cipher.
//!
//! HDFS keeps both zones and keys in extended attributes. Hadal uses that form only for imports
//! and under `/.reserved/raw`, where `distcp` copies the attributes.

use crate::client::XAttr;
use crate::wire_struct;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::InodeId;
use thiserror::Error;

/// The only supported cipher, as a KMS names it.
pub const CIPHER: &str = "AES/CTR/NoPadding";
/// The number of [`CIPHER`] in Hadoop's `CipherSuiteProto`.
pub const CIPHER_SUITE: u32 = 2;
const SM4_SUITE: u64 = 3;
/// The only version in Hadoop's `CryptoProtocolVersionProto`.
pub const PROTOCOL_VERSION: u32 = 2;
/// The attribute that marks the root of a zone.
pub const ZONE_XATTR: &str = "raw.hdfs.crypto.encryption.zone";
/// The attribute that holds a file's wrapped key.
pub const FILE_XATTR: &str = "raw.hdfs.crypto.file.encryption.info";
/// The maximum length of a wrapped key, in bytes. Wrapping does not change a key's length.
pub const KEY_LEN_MAX: usize = 32;
/// The maximum length of the name of a key or key version, in bytes.
pub const KEY_NAME_LEN_MAX: usize = 512;

wire_struct! {
    /// A file's key, encrypted with its zone's key (an EDEK, in HDFS).
    pub struct WrappedKey {
        /// The version of the zone's key that was used, such as `sales@0`.
        pub version: String,
        /// The initial counter for the file's data. The KMS also needs it to unwrap the key.
        pub iv: [u8; 16],
        /// The encrypted key: 1 to [`KEY_LEN_MAX`] bytes.
        pub material: Vec<u8>,
    }
}

wire_struct! {
    /// What a client sends to the KMS to get a file's key.
    pub struct FileEncryption {
        /// The name of the zone's key.
        pub key_name: String,
        /// The file's own key.
        pub key: WrappedKey,
    }
}

wire_struct! {
    /// A directory under which all new files are encrypted.
    pub struct EncryptionZone {
        /// The ID of the zone's root, by which listings are sorted.
        pub inode: InodeId,
        /// The absolute path of the zone's root.
        pub path: String,
        /// The name of the zone's key in the KMS.
        pub key_name: String,
    }
}

/// The reason why a zone or a wrapped key cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum EncryptionError {
    #[error("the encryption attribute is malformed")]
    Malformed,
    #[error("the cipher SM4/CTR/NoPadding is not supported")]
    Sm4,
    #[error("cipher suite {0} with crypto protocol version {1} is not supported")]
    Suite(u64, u64),
    #[error("the wrapped key has {0} bytes, but must have 1 to {max}", max = KEY_LEN_MAX)]
    KeyLength(usize),
    #[error("the key's name has {0} bytes, but must have 1 to {max}", max = KEY_NAME_LEN_MAX)]
    NameLength(usize),
}

/// Checks the name of a key or key version.
///
/// # Errors
/// Fails if the name is empty or too long.
pub fn check_key_name(name: &str) -> Result<(), EncryptionError> {
    match name.len() {
        1..=KEY_NAME_LEN_MAX => Ok(()),
        len => Err(EncryptionError::NameLength(len)),
    }
}

impl WrappedKey {
    /// Checks that a NameNode can store the key.
    ///
    /// # Errors
    /// Fails if the key or its version is empty or too long.
    pub fn check(&self) -> Result<(), EncryptionError> {
        match self.material.len() {
            1..=KEY_LEN_MAX => check_key_name(&self.version),
            len => Err(EncryptionError::KeyLength(len)),
        }
    }

    /// Decodes the value of [`FILE_XATTR`], which is a `PerFileEncryptionInfoProto`.
    ///
    /// # Errors
    /// Fails if the value is malformed or does not pass [`Self::check`].
    pub fn from_xattr(value: &[u8]) -> Result<Self, EncryptionError> {
        let Some(
            [
                Field::Bytes(material),
                Field::Bytes(iv),
                Field::Bytes(version),
            ],
        ) = fields::<3>(value)
        else {
            return Err(EncryptionError::Malformed);
        };
        let key = Self {
            version: text(version)?,
            iv: iv.try_into().map_err(|_| EncryptionError::Malformed)?,
            material: material.into(),
        };
        key.check().map(|()| key)
    }

    /// Returns the attribute that HDFS would store.
    #[must_use]
    pub fn to_xattr(&self) -> XAttr {
        let parts: [&[u8]; 3] = [&self.material, &self.iv, self.version.as_bytes()];
        xattr(FILE_XATTR, parts.map(Field::Bytes))
    }
}

/// The value of [`ZONE_XATTR`], which is a `ZoneEncryptionInfoProto`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZoneInfo {
    /// The name of the zone's key in the KMS.
    pub key_name: String,
    /// Whether HDFS has started to wrap the files' keys again, and has not finished.
    pub is_reencrypting: bool,
}

impl ZoneInfo {
    /// Decodes the attribute's value.
    ///
    /// # Errors
    /// Fails if the value is malformed, or names another cipher than [`CIPHER`].
    pub fn from_xattr(value: &[u8]) -> Result<Self, EncryptionError> {
        let Some(
            [
                Field::Number(suite),
                Field::Number(version),
                Field::Bytes(name),
                reencryption,
            ],
        ) = fields::<4>(value)
        else {
            return Err(EncryptionError::Malformed);
        };
        if suite == SM4_SUITE {
            return Err(EncryptionError::Sm4);
        }
        if [suite, version] != [CIPHER_SUITE, PROTOCOL_VERSION].map(u64::from) {
            return Err(EncryptionError::Suite(suite, version));
        }
        let key_name = text(name)?;
        check_key_name(&key_name)?;
        let is_reencrypting = match reencryption {
            Field::Absent => false,
            Field::Number(_) => return Err(EncryptionError::Malformed),
            Field::Bytes(status) => {
                let [.., completion_time, _last_file] =
                    fields::<7>(status).ok_or(EncryptionError::Malformed)?;
                matches!(completion_time, Field::Absent)
            }
        };
        Ok(Self {
            key_name,
            is_reencrypting,
        })
    }
}

/// Returns the attribute that HDFS would store on the root of a zone.
#[must_use]
pub fn zone_xattr(key_name: &str) -> XAttr {
    let [suite, version] = [CIPHER_SUITE, PROTOCOL_VERSION].map(|it| Field::Number(it.into()));
    xattr(
        ZONE_XATTR,
        [suite, version, Field::Bytes(key_name.as_bytes())],
    )
}

/// A field of a protobuf message. Unlike `prost`, the decoder below rejects unknown fields, which
/// could change how a file must be decrypted.
#[derive(Clone, Copy)]
enum Field<'a> {
    Absent,
    Number(u64),
    Bytes(&'a [u8]),
}

const VARINT: u64 = 0;
const LENGTH_DELIMITED: u64 = 2;

/// Splits a message whose fields are numbered from 1 to `N`.
fn fields<const N: usize>(mut input: &[u8]) -> Option<[Field<'_>; N]> {
    let mut fields = [Field::Absent; N];
    while !input.is_empty() {
        let (tag, number) = (take_varint(&mut input)?, take_varint(&mut input)?);
        let index = usize::try_from(tag >> 3).ok()?.checked_sub(1)?;
        *fields.get_mut(index)? = match tag & 7 {
            VARINT => Field::Number(number),
            LENGTH_DELIMITED => Field::Bytes(input.split_off(..usize::try_from(number).ok()?)?),
            _ => return None,
        };
    }
    Some(fields)
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let last = input.iter().take(10).position(|byte| *byte < 0x80)?;
    let bytes = input.split_off(..=last)?.iter();
    Some(bytes.rfold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f)))
}

fn text(bytes: &[u8]) -> Result<String, EncryptionError> {
    String::from_utf8(bytes.into()).map_err(|_| EncryptionError::Malformed)
}

fn xattr(name: &str, fields: [Field<'_>; 3]) -> XAttr {
    let mut value = Vec::new();
    for (index, field) in (1_u64..).zip(fields) {
        let (kind, mut number, bytes) = match field {
            Field::Absent => continue,
            Field::Bytes(bytes) => (LENGTH_DELIMITED, bytes.len() as u64, bytes),
            Field::Number(number) => (VARINT, number, &[][..]),
        };
        value.push((index << 3 | kind) as u8);
        while number >= 0x80 {
            value.push(number as u8 | 0x80);
            number >>= 7;
        }
        value.push(number as u8);
        value.extend_from_slice(bytes);
    }
    XAttr {
        name: name.into(),
        value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_use_the_encoding_of_hdfs() {
        assert_eq!(zone_xattr("k").value, b"\x08\x02\x10\x02\x1a\x01k");
        let long = "k".repeat(300);
        assert_eq!(
            ZoneInfo::from_xattr(&zone_xattr(&long).value)
                .unwrap()
                .key_name,
            long
        );

        let value = b"\x0a\x10KKKKKKKKKKKKKKKK\x12\x10IIIIIIIIIIIIIIII\x1a\x03k@0";
        let key = WrappedKey::from_xattr(value).unwrap();
        assert_eq!((&*key.version, key.iv), ("k@0", [b'I'; 16]));
        assert_eq!(key.to_xattr().value, value);
        for len in 0..value.len() {
            assert!(WrappedKey::from_xattr(&value[..len]).is_err());
        }
        assert!(WrappedKey::from_xattr(&[&value[..], b"\x20\x01"].concat()).is_err());
    }
}
