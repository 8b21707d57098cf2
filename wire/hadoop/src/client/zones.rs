//! Messages for encryption zones (`encryption.proto`).

use hadal_proto::encryption::{CIPHER_SUITE, EncryptionZone, PROTOCOL_VERSION};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `createEncryptionZone`.
    pub message CreateEncryptionZoneRequestProto {
        /// The path of an empty directory.
        required string src = 1;
        /// The name of a key in the KMS.
        optional string key_name = 2;
    }

    /// A zone and its key.
    pub message EncryptionZoneProto {
        /// The inode ID of the zone's root, after which a listing resumes.
        required uint64 id = 1;
        /// The absolute path of the zone's root.
        required string path = 2;
        /// Always [`CIPHER_SUITE`].
        required uint32 suite = 3;
        /// Always [`PROTOCOL_VERSION`].
        required uint32 crypto_protocol_version = 4;
        /// The name of the zone's key in the KMS.
        required string key_name = 5;
    }

    /// The response to `getEZForPath`.
    pub message GetEzForPathResponseProto {
        /// Absent if the path is not in a zone.
        optional EncryptionZoneProto zone = 1;
    }

    /// The response to `listEncryptionZones`.
    pub message ListEncryptionZonesResponseProto {
        /// The zones, sorted by ID.
        repeated EncryptionZoneProto zones = 1;
        /// Whether another page follows.
        required bool has_more = 2;
    }
}

impl From<EncryptionZone> for EncryptionZoneProto {
    fn from(zone: EncryptionZone) -> Self {
        Self {
            id: zone.inode.0,
            path: zone.path,
            suite: CIPHER_SUITE,
            crypto_protocol_version: PROTOCOL_VERSION,
            key_name: zone.key_name,
        }
    }
}
