//! Encryption zones, and the keys of the files in them.

use super::Tree;
use crate::inode::page::{InodeRef, PackedKey};
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_proto::client::XAttr;
use hadal_proto::encryption::{KEY_LEN_MAX, WrappedKey, zone_xattr};
use hadal_types::InodeId;

/// Numbers the versions of zone keys, each of which many files share. Images store the names, so
/// versions that are no longer in use disappear at the next restart.
#[derive(Clone, Default)]
pub(crate) struct KeyVersions {
    names: Vec<String>,
    numbers: BTreeMap<String, u32>,
}

impl KeyVersions {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    fn add(&mut self, name: &str) -> u32 {
        let number = u32::try_from(self.names.len()).expect("memory runs out first");
        self.names.push(name.into());
        self.numbers.insert(name.into(), number);
        number
    }
}

impl Tree {
    /// Returns the number of zones, including deleted ones that have not been reclaimed.
    pub fn zone_count(&self) -> usize {
        self.zones.size()
    }

    /// Iterates in ID order over the roots of those zones, starting after `after`.
    pub fn zones_after(&self, after: InodeId) -> impl Iterator<Item = InodeId> {
        self.zones
            .range((Bound::Excluded(after), Bound::Unbounded))
            .copied()
    }

    /// Returns the key of an encrypted file.
    pub fn key_of(&self, inode: InodeRef<'_>) -> Option<WrappedKey> {
        let key = inode.key()?;
        Some(WrappedKey {
            version: self.key_versions.names[u32::from_le_bytes(key.version) as usize].clone(),
            iv: key.iv,
            material: key.material[..usize::from(key.len)].into(),
        })
    }

    /// Returns an inode's extended attributes, including the one for its zone or its key.
    pub fn xattrs_of<'a>(&self, inode: InodeRef<'a>) -> Cow<'a, [XAttr]> {
        let extras = inode.extras();
        let mut xattrs = Cow::from(&extras.xattrs);
        let zone = extras.zone_key.as_deref().map(zone_xattr);
        if let Some(xattr) = zone.or_else(|| Some(self.key_of(inode)?.to_xattr())) {
            xattrs.to_mut().push(xattr);
        }
        xattrs
    }

    /// Packs a key that has passed [`WrappedKey::check`].
    pub(crate) fn pack_key(&mut self, key: &WrappedKey) -> PackedKey {
        let version = match self.key_versions.numbers.get(&key.version) {
            Some(number) => *number,
            None => Arc::make_mut(&mut self.key_versions).add(&key.version),
        };
        let mut material = [0; KEY_LEN_MAX];
        material[..key.material.len()].copy_from_slice(&key.material);
        PackedKey {
            version: version.to_le_bytes(),
            iv: key.iv,
            len: key.material.len() as u8,
            material,
        }
    }

    pub(crate) fn set_key(&mut self, file: InodeId, key: Option<&WrappedKey>) {
        let key = key.map(|key| self.pack_key(key));
        self.resize(file, |mut it| it.set_key(key));
    }
}
