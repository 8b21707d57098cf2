//! The wrapped keys of encrypted files. No two files share a key, so keys are packed into one
//! array per page instead of being stored with the other optional attributes.

use super::{InodeMut, InodePage, InodeRef, narrow_index};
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

/// The index of a record, and that inode's key.
pub(super) type KeyEntry = (u8, PackedKey);

const _: () = assert!(size_of::<KeyEntry>() == 54);

impl<'a> InodeRef<'a> {
    /// Returns the key of an encrypted file. [`crate::tree::Tree::key_of`] unpacks it.
    #[inline]
    pub fn key(self) -> Option<&'a PackedKey> {
        Some(&self.page.keys[self.page.find_key(self.index()).ok()?].1)
    }
}

impl InodeMut<'_> {
    pub(crate) fn set_key(&mut self, key: Option<PackedKey>) {
        self.page.set_key(self.at, key);
    }
}

impl InodePage {
    #[inline]
    fn find_key(&self, at: usize) -> Result<usize, usize> {
        self.keys.binary_search_by_key(&at, |it| it.0.into())
    }

    pub(super) fn set_key(&mut self, at: usize, key: Option<PackedKey>) {
        let (start, end) = match self.find_key(at) {
            Ok(found) => (found, found + 1),
            Err(_) if key.is_none() => return,
            Err(gap) => (gap, gap),
        };
        let entry = key.map(|key| (narrow_index(at), key));
        // Spare capacity would be a large share of a file's memory, so copy the array instead.
        self.keys = [&self.keys[..start], entry.as_slice(), &self.keys[end..]]
            .concat()
            .into();
    }

    /// Adjusts the indices after a record has been inserted (1) or removed (-1) at `at`.
    pub(super) fn shift_keys(&mut self, at: usize, by: i8) {
        let (Ok(first) | Err(first)) = self.find_key(at);
        for (index, _) in &mut self.keys[first..] {
            *index = index.wrapping_add_signed(by);
        }
    }
}
