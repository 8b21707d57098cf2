//! Optional attributes that no two files share. They are packed into arrays per page, because
//! storing them in [`Extras`](crate::inode::extras::Extras) would give each file its own copy.

use super::digests::PackedDigests;
use super::{PackedKey, narrow_index};
use alloc::boxed::Box;
use bytes::Bytes;

/// The values that some of a page's records have, each with its record's index, in index order.
#[derive(Clone)]
pub(super) struct Column<T>(Box<[(u8, T)]>);

impl<T> Default for Column<T> {
    fn default() -> Self {
        Self(Box::default())
    }
}

impl<T: Clone> Column<T> {
    #[inline]
    fn find(&self, at: usize) -> Result<usize, usize> {
        match self.0.get(at) {
            // Usually every record has a value, which saves the cache misses of a search.
            Some((index, _)) if usize::from(*index) == at => Ok(at),
            _ => self.0.binary_search_by_key(&at, |it| it.0.into()),
        }
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&T> {
        Some(&self.0[self.find(at).ok()?].1)
    }

    pub(super) fn set(&mut self, at: usize, value: Option<T>) {
        let (start, end) = match self.find(at) {
            Ok(found) => (found, found + 1),
            Err(_) if value.is_none() => return,
            Err(gap) => (gap, gap),
        };
        let entry = value.map(|value| (narrow_index(at), value));
        // Spare capacity would be a large share of a file's memory, so copy the array instead.
        self.0 = [&self.0[..start], entry.as_slice(), &self.0[end..]]
            .concat()
            .into();
    }

    fn shift(&mut self, at: usize, by: i8) {
        if by < 0 {
            self.set(at, None);
        }
        let (Ok(first) | Err(first)) = self.find(at);
        for (index, _) in &mut self.0[first..] {
            *index = index.wrapping_add_signed(by);
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Columns {
    pub(super) keys: Column<PackedKey>,
    pub(super) packed_digests: Column<PackedDigests>,
    /// The digests that cannot be packed, in the wire encoding.
    pub(super) encoded_digests: Column<Bytes>,
}

/// A page's columns. Only a page with digests pays for more than one.
#[derive(Clone)]
pub(super) enum Unshared {
    Keys(Column<PackedKey>),
    All(Box<Columns>),
}

impl Default for Unshared {
    fn default() -> Self {
        Self::Keys(Column::default())
    }
}

impl Unshared {
    #[inline]
    pub(super) fn keys(&self) -> &Column<PackedKey> {
        match self {
            Self::Keys(keys) => keys,
            Self::All(all) => &all.keys,
        }
    }

    /// Returns all columns if the page has any digests.
    #[inline]
    pub(super) fn with_digests(&self) -> Option<&Columns> {
        match self {
            Self::Keys(_) => None,
            Self::All(all) => Some(all),
        }
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Columns)) {
        let mut all = match core::mem::take(self) {
            Self::Keys(keys) => Columns {
                keys,
                ..Columns::default()
            },
            Self::All(all) => *all,
        };
        change(&mut all);
        *self = match all.packed_digests.0.is_empty() && all.encoded_digests.0.is_empty() {
            true => Self::Keys(all.keys),
            false => Self::All(Box::new(all)),
        };
    }

    /// Adjusts the columns after a record has been inserted (1) or removed (-1) at `at`.
    pub(super) fn shift(&mut self, at: usize, by: i8) {
        match self {
            Self::Keys(keys) => keys.shift(at, by),
            Self::All(_) => self.change(|all| {
                all.keys.shift(at, by);
                all.packed_digests.shift(at, by);
                all.encoded_digests.shift(at, by);
            }),
        }
    }

    /// Returns the memory for the values of one record.
    #[inline]
    pub(super) fn bytes_at(&self, at: usize) -> usize {
        let digests = self.with_digests().map_or(0, |all| {
            let encoded = all.encoded_digests.get(at);
            all.packed_digests.get(at).map_or(0, size_of_val)
                + encoded.map_or(0, |it| 2 * size_of_val(it) + it.len())
        });
        self.keys().get(at).map_or(0, size_of_val) + digests
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let digests = self.with_digests().map_or(0, |all| {
            let encoded = all.encoded_digests.0.iter();
            let encoded: usize = encoded.map(|it| size_of_val(it) + it.1.len()).sum();
            size_of_val(all) + size_of_val(&*all.packed_digests.0) + encoded
        });
        size_of_val(&*self.keys().0) + digests
    }
}
