//! The string table, and the bit fields that refer to it.

use std::collections::HashMap;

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
