//! The `VERSION` file, which records the owner of a data directory.

use crate::StoreError;
use hadal_env::{Disk, DiskError, File, OpenOptions};
use hadal_types::{
    BlockPoolId, ClusterId, DatanodeUuid, FormatRange, FormatVersion, NamespaceInfo, StorageUuid,
};
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::path::Path;
use std::str::FromStr;
use store_record::checksum::crc32c;

pub(crate) const NAME: &str = "VERSION";
const NEW_NAME: &str = "VERSION.new";
/// Maximum size of an identity file, in bytes.
const BYTES_MAX: usize = 4096;

/// The identity of a data directory, stored as human-readable `key=value` lines. The last line is
/// the CRC32C of the preceding lines, so any edit or corruption is detected. The file is written
/// under a temporary name, synced, and then renamed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeIdentity {
    /// The format version of the directory.
    pub format: FormatVersion,
    /// The DataNode that owns the directory.
    pub datanode: DatanodeUuid,
    /// The storage UUID of the directory.
    pub storage: StorageUuid,
    /// The namespace that the directory's blocks belong to.
    pub namespace: NamespaceInfo,
}

impl VolumeIdentity {
    pub(crate) fn encode(&self) -> String {
        let mut text = String::new();
        let n = &self.namespace;
        let lines: [(&str, &dyn Display); 7] = [
            ("format", &self.format),
            ("namespace", &n.namespace_id),
            ("cluster", &n.cluster_id),
            ("block_pool", &n.block_pool_id),
            ("created_ms", &n.created_ms),
            ("datanode", &format_args!("{:032x}", self.datanode.0)),
            ("storage", &format_args!("{:032x}", self.storage.0)),
        ];
        for (key, value) in lines {
            writeln!(text, "{key}={value}").expect("writing to a String cannot fail");
        }
        let crc = crc32c(text.as_bytes());
        writeln!(text, "crc32c={crc:08x}").expect("writing to a String cannot fail");
        text
    }

    /// Parses the contents of the file, or describes the damage.
    pub fn decode(text: &str) -> Result<Self, &'static str> {
        let (body, crc) = text.rsplit_once("crc32c=").ok_or("missing crc32c line")?;
        if crc != format!("{:08x}\n", crc32c(body.as_bytes())) {
            return Err("checksum mismatch");
        }
        let fields: BTreeMap<&str, &str> = body
            .lines()
            .filter_map(|line| line.split_once('='))
            .collect();
        let field = |key| fields.get(key).copied().ok_or("missing field");
        let number = |key| parse_number(field(key)?);
        let uuid = |key| u128::from_str_radix(field(key)?, 16).map_err(|_| "malformed UUID");
        let format = match parse_number(field("format")?)? {
            // Hadal 0.3.0 stamps a new volume with 1 until a NameNode tells it the version.
            1 => FormatVersion::V6,
            number => FormatVersion(number),
        };
        Ok(Self {
            format,
            datanode: DatanodeUuid(uuid("datanode")?),
            storage: StorageUuid(uuid("storage")?),
            namespace: NamespaceInfo {
                namespace_id: number("namespace")?,
                cluster_id: ClusterId(field("cluster")?.to_owned()),
                block_pool_id: BlockPoolId(field("block_pool")?.to_owned()),
                created_ms: number("created_ms")?,
            },
        })
    }

    /// Rejects a directory that has a different owner or a format that this release cannot read.
    /// The error names the mismatched field.
    pub(crate) fn check(
        &self,
        expected: &Self,
        readable: FormatRange,
        dir: &Path,
    ) -> Result<(), StoreError> {
        let (a, b) = (&self.namespace, &expected.namespace);
        let mismatch = |field, found, expected| StoreError::WrongIdentity {
            dir: dir.to_owned(),
            field,
            found,
            expected,
        };
        if !readable.contains(self.format) {
            let (found, expected) = (self.format.to_string(), readable.to_string());
            return Err(mismatch("format version", found, expected));
        }
        let fields: [(&str, &dyn Display, &dyn Display); 4] = [
            ("cluster id", &a.cluster_id, &b.cluster_id),
            ("block pool", &a.block_pool_id, &b.block_pool_id),
            ("namespace id", &a.namespace_id, &b.namespace_id),
            ("datanode uuid", &self.datanode, &expected.datanode),
        ];
        for (field, found, expected) in fields {
            let (found, expected) = (found.to_string(), expected.to_string());
            if found != expected {
                return Err(mismatch(field, found, expected));
            }
        }
        Ok(())
    }
}

fn parse_number<T: FromStr>(text: &str) -> Result<T, &'static str> {
    text.parse().map_err(|_| "malformed number")
}

/// Reads the identity of a data directory. Returns `None` if the directory was never formatted.
pub async fn read<D: Disk>(disk: &D, dir: &Path) -> Result<Option<VolumeIdentity>, StoreError> {
    let path = dir.join(NAME);
    let file = match disk.open(&path, OpenOptions::read()).await {
        Err(error) if error.is_not_found() => return Ok(None),
        other => other?,
    };
    let (result, buf) = file
        .read_at(disk.buf(BYTES_MAX).await, 0..BYTES_MAX, 0)
        .await;
    let bytes = &buf.as_ref()[..result?];
    let bad_identity = |what| StoreError::BadIdentity {
        path: path.clone(),
        what,
    };
    let text = std::str::from_utf8(bytes).map_err(|_| bad_identity("not valid UTF-8"))?;
    VolumeIdentity::decode(text).map(Some).map_err(bad_identity)
}

/// Writes the identity of a new data directory.
pub(crate) async fn write<D: Disk>(
    disk: &D,
    dir: &Path,
    identity: &VolumeIdentity,
) -> Result<(), DiskError> {
    let text = identity.encode();
    let bytes = text.as_bytes();
    let new = dir.join(NEW_NAME);
    let file = disk.open(&new, OpenOptions::create()).await?;
    file.truncate(0).await?;
    let mut buf = disk.buf(BYTES_MAX).await;
    assert!(
        bytes.len() <= BYTES_MAX,
        "identity is too large: {} bytes",
        bytes.len()
    );
    buf.as_mut()[..bytes.len()].copy_from_slice(bytes);
    file.write_at(buf, 0..bytes.len(), 0).await.0?;
    file.sync_data().await?;
    disk.rename(&new, &dir.join(NAME)).await?;
    disk.sync_dir(dir).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The version 6 format must never change, because existing disks use it.
    #[test]
    fn version_6_format_is_stable() {
        let identity = VolumeIdentity {
            format: FormatVersion::V6,
            datanode: DatanodeUuid(5),
            storage: StorageUuid(6),
            namespace: NamespaceInfo {
                namespace_id: 7,
                cluster_id: ClusterId("CID-1".into()),
                block_pool_id: BlockPoolId("BP-1".into()),
                created_ms: 1_700_000_000_000,
            },
        };
        let text = "format=6\nnamespace=7\ncluster=CID-1\nblock_pool=BP-1\ncreated_ms=1700000000000\n\
                    datanode=00000000000000000000000000000005\nstorage=00000000000000000000000000000006\ncrc32c=d4cbffd8\n";
        assert_eq!(identity.encode(), text);
        let fresh = text
            .replace("format=6", "format=1")
            .replace("d4cbffd8", "4c4a99be");
        assert_eq!(VolumeIdentity::decode(&fresh).as_ref(), Ok(&identity));
        assert_eq!(VolumeIdentity::decode(text), Ok(identity));
    }

    #[test]
    fn edited_or_truncated_identity_is_rejected() {
        let identity = VolumeIdentity {
            format: FormatVersion::OLDEST,
            datanode: DatanodeUuid(5),
            storage: StorageUuid(6),
            namespace: NamespaceInfo {
                cluster_id: ClusterId("CID-1".to_owned()),
                ..NamespaceInfo::default()
            },
        };
        let text = identity.encode();
        assert_eq!(VolumeIdentity::decode(&text), Ok(identity.clone()));
        for truncated_len in 0..text.len() {
            assert!(
                VolumeIdentity::decode(&text[..truncated_len]).is_err(),
                "an identity truncated at {truncated_len} was accepted"
            );
        }
        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            if let Ok(text) = String::from_utf8(bytes) {
                assert!(
                    VolumeIdentity::decode(&text).is_err(),
                    "flipping bit {bit} went undetected"
                );
            }
        }
    }
}
