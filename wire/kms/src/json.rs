//! Parses the KMS's responses. The parser's errors are discarded, because they can quote a key.

use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use zeroize::Zeroizing;

/// The maximum length of a version name in bytes, and of an error message in characters.
const TEXT_MAX: usize = 512;

/// The properties of a zone's key.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Metadata {
    /// Java's name for the cipher, such as `AES/CTR/NoPadding`.
    pub cipher: String,
    /// The length of the key, in bits.
    pub length: u32,
}

/// A new key for one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GeneratedKey {
    /// The version of the zone's key that wraps this key, such as `sales@0`.
    pub version: String,
    /// The file's initialization vector.
    pub iv: [u8; 16],
    /// The wrapped key, which has 16, 24 or 32 bytes.
    pub wrapped: Vec<u8>,
}

#[derive(Deserialize)]
struct KeyVersion {
    material: String,
}

impl KeyVersion {
    fn into_key(self) -> Option<Zeroizing<Vec<u8>>> {
        base64(self.material).filter(|key| matches!(key.len(), 16 | 24 | 32))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EncryptedKeyVersion {
    version_name: String,
    iv: String,
    encrypted_key_version: KeyVersion,
}

/// Accepts both alphabets, with or without padding, as Hadoop's client does.
fn base64(text: String) -> Option<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(text.into_bytes());
    text.retain(|it| *it != b'=' && !it.is_ascii_whitespace());
    for symbol in text.iter_mut() {
        match *symbol {
            b'+' => *symbol = b'-',
            b'/' => *symbol = b'_',
            _ => {}
        }
    }
    BASE64URL_NOPAD.decode(&text).ok().map(Zeroizing::new)
}

/// The inner value is `None` for a key that does not exist, which the KMS describes as `{}`.
pub(crate) fn metadata(body: &[u8]) -> Option<Option<Metadata>> {
    let value: serde_json::Value = serde_json::from_slice(body).ok()?;
    if value.as_object()?.is_empty() {
        return Some(None);
    }
    serde_json::from_value(value).ok().map(Some)
}

pub(crate) fn generated_keys(body: &[u8]) -> Option<Vec<GeneratedKey>> {
    let keys: Vec<EncryptedKeyVersion> = serde_json::from_slice(body).ok()?;
    let convert = |key: EncryptedKeyVersion| {
        Some(GeneratedKey {
            version: Some(key.version_name).filter(|it| (1..=TEXT_MAX).contains(&it.len()))?,
            iv: base64(key.iv)?.as_slice().try_into().ok()?,
            wrapped: key.encrypted_key_version.into_key()?.to_vec(),
        })
    };
    keys.into_iter().map(convert).collect()
}

pub(crate) fn unwrapped_key(body: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    serde_json::from_slice::<KeyVersion>(body).ok()?.into_key()
}

/// Returns the message of the exception in an error response, made safe for a log line.
pub(crate) fn exception(body: &[u8]) -> Option<String> {
    let value: serde_json::Value = serde_json::from_slice(body).ok()?;
    let exception = value.get("RemoteException")?;
    let message = exception["message"]
        .as_str()
        .or(exception["exception"].as_str())?;
    Some(
        message
            .chars()
            .filter(|it| !it.is_control())
            .take(TEXT_MAX)
            .collect(),
    )
}
