//! The response to `getDataEncryptionKey`. These messages hold a secret, so they have no `Debug`.

use bytes::Bytes;
use hadal_proto::client::DataEncryptionKey;
use hadal_types::BlockPoolId;

/// A key with which a client opens encrypted connections to DataNodes.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct DataEncryptionKeyProto {
    /// Always zero. Hadal's key IDs have 64 bits, so they are part of the nonce.
    #[prost(uint32, required, tag = "1")]
    pub key_id: u32,
    /// The pool of the NameNode that issued the key.
    #[prost(string, required, tag = "2")]
    pub block_pool_id: String,
    /// The public part, which the client puts in its SASL user name.
    #[prost(bytes = "bytes", required, tag = "3")]
    pub nonce: Bytes,
    /// The SASL password.
    #[prost(bytes = "bytes", required, tag = "4")]
    pub encryption_key: Bytes,
    /// When the client should request another key, in milliseconds since the Unix epoch.
    #[prost(uint64, required, tag = "5")]
    pub expiry_date: u64,
}

impl DataEncryptionKeyProto {
    /// Converts a key that was issued at `wall_ms`.
    #[must_use]
    pub fn new(pool: BlockPoolId, key: DataEncryptionKey, wall_ms: u64) -> Self {
        Self {
            key_id: 0,
            block_pool_id: pool.0,
            encryption_key: Bytes::copy_from_slice(&key.secret.0),
            expiry_date: wall_ms.saturating_add(key.refresh_ms),
            nonce: key.nonce,
        }
    }
}

/// The response to `getDataEncryptionKey`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct GetDataEncryptionKeyResponseProto {
    /// Absent if clients do not have to encrypt their transfers.
    #[prost(message, optional, tag = "1")]
    pub key: Option<DataEncryptionKeyProto>,
}
