//! The string table, and the bit fields that refer to it.

use std::collections::HashMap;
use std::io;

use super::{ImageWriter, proto};

const SERIAL_MASK: u32 = (1 << 24) - 1;

/// The names of users, groups and extended attributes. A lookup fails only in a damaged image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StringTable {
    /// At most [`Self::MAX_MASK_BITS`]. With 0, all kinds of name share one range of numbers.
    pub(super) mask_bits: u32,
    pub(super) entries: HashMap<u32, String>,
}

impl StringTable {
    pub(super) const MAX_MASK_BITS: u32 = SERIAL_MASK.leading_zeros();

    /// Looks up [`Permission::user`], or the name of a user's [`AclEntry`].
    pub fn user(&self, serial: u32) -> Option<&str> {
        self.get(1, serial)
    }

    /// Looks up [`Permission::group`], or the name of a group's [`AclEntry`].
    pub fn group(&self, serial: u32) -> Option<&str> {
        self.get(2, serial)
    }

    /// Looks up [`XattrName::name`].
    pub fn xattr(&self, serial: u32) -> Option<&str> {
        self.get(3, serial)
    }

    /// Returns the full name of an extended attribute, such as `user.color`.
    pub fn full_xattr_name(&self, packed: u32) -> Option<String> {
        let xattr = XattrName::from(packed);
        Some(format!("{}.{}", xattr.prefix()?, self.xattr(xattr.name)?))
    }

    fn get(&self, kind: u32, serial: u32) -> Option<&str> {
        let id = serial | kind.unbounded_shl(32 - self.mask_bits);
        self.entries.get(&id).map(String::as_str)
    }
}

/// Numbers the names in a new image. It uses no mask bits, because every release can read that.
#[derive(Debug, Default)]
pub struct StringTableBuilder {
    serials: HashMap<String, u32>,
}

impl StringTableBuilder {
    /// Returns a name's serial number, or `None` if the numbers have run out.
    pub fn serial(&mut self, name: &str) -> Option<u32> {
        if let Some(serial) = self.serials.get(name) {
            return Some(*serial);
        }
        // Zero means "no name". Hadoop 2 loads the table into an array, so there can be no gaps.
        let serial = self.serials.len() as u32 + 1;
        if serial > SERIAL_MASK {
            return None;
        }
        self.serials.insert(name.into(), serial);
        Some(serial)
    }

    /// Writes the `STRING_TABLE` section.
    pub fn write(self, out: &mut ImageWriter<'_>) -> io::Result<()> {
        let mut entries = Vec::from_iter(self.serials);
        entries.sort_unstable_by_key(|(_, id)| *id);
        out.section("STRING_TABLE");
        out.message(&proto::StringTableSection {
            num_entry: entries.len() as u32,
            mask_bits: 0,
        })?;
        entries
            .into_iter()
            .try_for_each(|(text, id)| out.message(&proto::StringTableEntry { id, text }))
    }
}

/// The owner, group and mode of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission {
    /// Bits 40-63: a serial number in the [`StringTable`].
    pub user: u32,
    /// Bits 16-39: a serial number in the [`StringTable`].
    pub group: u32,
    /// Bits 0-15. If the inode has an access ACL, the group's bits are the mask.
    pub mode: u16,
}

impl From<u64> for Permission {
    fn from(packed: u64) -> Self {
        Self {
            user: (packed >> 40) as u32,
            group: (packed >> 16) as u32 & SERIAL_MASK,
            mode: packed as u16,
        }
    }
}

impl From<Permission> for u64 {
    fn from(Permission { user, group, mode }: Permission) -> Self {
        (Self::from(user) << 40) | (Self::from(group) << 16) | Self::from(mode)
    }
}

/// The class of users that an [`AclEntry`] applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum AclKind {
    User,
    Group,
    Mask,
    Other,
}

/// An entry of an access or default ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclEntry {
    /// Bits 0-2, as in a mode.
    pub rights: u8,
    /// Bits 3-4.
    pub kind: AclKind,
    /// Bit 5.
    pub is_default: bool,
    /// Bits 6-29: a serial number in the [`StringTable`].
    pub name: Option<u32>,
}

impl From<u32> for AclEntry {
    fn from(packed: u32) -> Self {
        let kinds = [AclKind::User, AclKind::Group, AclKind::Mask, AclKind::Other];
        let name = (packed >> 6) & SERIAL_MASK;
        Self {
            rights: (packed & 7) as u8,
            kind: kinds[(packed >> 3) as usize & 3],
            is_default: packed & (1 << 5) != 0,
            name: (name != 0).then_some(name),
        }
    }
}

impl From<AclEntry> for u32 {
    fn from(entry: AclEntry) -> Self {
        (entry.name.unwrap_or(0) << 6)
            | (Self::from(entry.is_default) << 5)
            | ((entry.kind as Self) << 3)
            | Self::from(entry.rights & 7)
    }
}

/// The name of an extended attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XattrName {
    /// Bits 30-31, with bit 5 as the highest bit. See [`Self::prefix`].
    pub namespace: u8,
    /// Bits 6-29: a serial number in the [`StringTable`].
    pub name: u32,
}

impl XattrName {
    /// Returns the name of the namespace, if HDFS defines it.
    pub fn prefix(self) -> Option<&'static str> {
        ["user", "trusted", "security", "system", "raw"]
            .get(usize::from(self.namespace))
            .copied()
    }
}

impl From<u32> for XattrName {
    fn from(packed: u32) -> Self {
        Self {
            namespace: ((packed >> 30) | ((packed >> 3) & 4)) as u8,
            name: (packed >> 6) & SERIAL_MASK,
        }
    }
}

impl From<XattrName> for u32 {
    fn from(XattrName { namespace, name }: XattrName) -> Self {
        (Self::from(namespace & 3) << 30) | (name << 6) | (Self::from(namespace & 4) << 3)
    }
}
