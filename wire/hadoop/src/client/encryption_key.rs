//! The response to `getDataEncryptionKey`. These messages hold a secret, so they have no `Debug`.

use bytes::Bytes;
use hadal_proto::client::DataEncryptionKey;
use hadal_protobuf::protobuf;
use hadal_types::BlockPoolId;

protobuf! {
    /// A key with which a client opens encrypted connections to DataNodes.
    #[prost(skip_debug)]
    pub message DataEncryptionKeyProto {
        /// Always zero. Hadal's key IDs have 64 bits, so they are part of the nonce.
        required uint32 key_id = 1;
        /// The pool of the NameNode that issued the key.
        required string block_pool_id = 2;
        /// The public part, which the client puts in its SASL user name.
        required bytes nonce = 3;
        /// The SASL password.
        required bytes encryption_key = 4;
        /// When the client should request another key, in milliseconds since the Unix epoch.
        required uint64 expiry_date = 5;
    }

    /// The response to `getDataEncryptionKey`.
    #[prost(skip_debug)]
    pub message GetDataEncryptionKeyResponseProto {
        /// Absent if clients do not have to encrypt their transfers.
        optional DataEncryptionKeyProto key = 1;
    }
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
