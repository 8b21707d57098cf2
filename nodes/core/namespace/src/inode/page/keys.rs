//! The wrapped keys of encrypted files.

use super::{InodeMut, InodeRef};
use hadal_proto::encryption::KEY_LEN_MAX;

/// A wrapped key whose version is a number in the tree's table. It needs no alignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PackedKey {
    pub(crate) version: [u8; 4],
    pub(crate) iv: [u8; 16],
    /// The number of bytes in use in `material`. The rest are zero.
    pub(crate) len: u8,
    pub(crate) material: [u8; KEY_LEN_MAX],
}

const _: () = assert!(size_of::<PackedKey>() == 53);

impl<'a> InodeRef<'a> {
    /// Returns the key of an encrypted file. [`crate::tree::Tree::key_of`] unpacks it.
    #[inline]
    pub fn key(self) -> Option<&'a PackedKey> {
        self.page.unshared.keys().get(self.index())
    }
}

impl InodeMut<'_> {
    pub(crate) fn set_key(&mut self, key: Option<PackedKey>) {
        self.page.unshared.change(|it| it.keys.set(self.at, key));
    }
}
