//! A sorted table of small integer records that costs little more memory than their digits.

use std::collections::BTreeMap;

/// All pages have this capacity, so the allocator can reuse any page that is freed. A page is small
/// enough to search linearly. Tests use smaller pages, so that they split often.
const PAGE_BYTES: usize = if cfg!(test) { 128 } else { 1024 };
/// The size of a record's key and length.
const PREFIX: usize = 9;

/// Appends a record: the key (8 bytes, little-endian), the size of the fields (1 byte), and up to
/// 25 fields in LEB128.
pub(crate) fn encode(out: &mut Vec<u8>, key: u64, fields: impl IntoIterator<Item = u64>) {
    out.extend(key.to_le_bytes());
    out.push(0);
    let start = out.len();
    for mut field in fields {
        while field >= 0x80 {
            out.push(field as u8 | 0x80);
            field >>= 7;
        }
        out.push(field as u8);
    }
    out[start - 1] = u8::try_from(out.len() - start).expect("a record has at most 25 fields");
}

/// Iterates over the complete records in `bytes`.
pub(crate) fn records(mut bytes: &[u8]) -> impl Iterator<Item = (u64, Fields<'_>)> {
    std::iter::from_fn(move || {
        let (key, rest) = bytes.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first()?;
        let (fields, rest) = rest.split_at_checked(usize::from(*length))?;
        bytes = rest;
        Some((u64::from_le_bytes(*key), Fields(fields)))
    })
}

/// The fields of one record.
#[derive(Clone)]
pub(crate) struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    /// Returns the next field, or `None` if it is missing or out of range.
    pub(crate) fn read<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return T::try_from(value).ok();
            }
        }
        None
    }
}

/// Returns the offset of the first record whose key is at least `key`, and the size of the record
/// with exactly that key, which is 0 if there is none.
fn seek(page: &[u8], key: u64) -> (usize, usize) {
    let mut offset = 0;
    for (found, fields) in records(page) {
        let size = PREFIX + fields.0.len();
        if found >= key {
            return (offset, if found == key { size } else { 0 });
        }
        offset += size;
    }
    (offset, 0)
}

fn new_page(content: &[u8]) -> Vec<u8> {
    let mut page = Vec::with_capacity(PAGE_BYTES);
    page.extend_from_slice(content);
    page
}

/// Records sorted by key. Pages are never merged: keys are hashes, so new records refill all pages
/// evenly.
#[derive(Debug, Default)]
pub(crate) struct PackedTable {
    /// Each page is filed under the lowest key that it may hold.
    pages: BTreeMap<u64, Vec<u8>>,
    scratch: Vec<u8>,
}

impl PackedTable {
    pub(crate) fn get(&self, key: u64) -> Option<Fields<'_>> {
        let (_, page) = self.pages.range(..=key).next_back()?;
        let (at, size) = seek(page, key);
        (size > 0).then(|| Fields(&page[at + PREFIX..at + size]))
    }

    /// Adds or replaces a record.
    pub(crate) fn insert(&mut self, key: u64, fields: impl IntoIterator<Item = u64>) {
        self.scratch.clear();
        encode(&mut self.scratch, key, fields);
        loop {
            let Some((_, page)) = self.pages.range_mut(..=key).next_back() else {
                self.pages.insert(0, new_page(&self.scratch));
                return;
            };
            let (at, size) = seek(page, key);
            if page.len() - size + self.scratch.len() > PAGE_BYTES {
                // Records that arrive in order would leave every page half empty after an even
                // split.
                let count = records(page).count();
                let kept = if at == page.len() {
                    count * 7 / 8
                } else {
                    count / 2
                };
                let first_moved = records(page).nth(kept.max(1)).map(|(key, _)| key);
                if let Some(first_moved) = first_moved {
                    self.split_page(first_moved);
                    continue;
                }
            }
            page.splice(at..at + size, self.scratch.iter().copied());
            return;
        }
    }

    pub(crate) fn remove(&mut self, key: u64) {
        if let Some((_, page)) = self.pages.range_mut(..=key).next_back() {
            let (at, size) = seek(page, key);
            page.drain(at..at + size);
        }
    }

    /// Starts a page at `key`.
    fn split_page(&mut self, key: u64) {
        if let Some((_, page)) = self.pages.range_mut(..=key).next_back() {
            let (at, _) = seek(page, key);
            let upper = new_page(&page[at..]);
            page.truncate(at);
            self.pages.insert(key, upper);
        }
    }

    /// Moves the records from `key` onward to a new table, copying at most one page.
    pub(crate) fn split_off(&mut self, key: u64) -> Self {
        self.split_page(key);
        Self {
            pages: self.pages.split_off(&key),
            scratch: Vec::new(),
        }
    }

    /// Iterates in order over the records from `key` onward.
    pub(crate) fn iter_from(&self, key: u64) -> impl Iterator<Item = (u64, Fields<'_>)> {
        let first = self.pages.range(..=key).next_back();
        self.pages
            .range(first.map_or(0, |(first, _)| *first)..)
            .flat_map(|(_, page)| records(page))
            .skip_while(move |(found, _)| *found < key)
    }

    /// Visits all records in order, freeing each page after its last record.
    pub(crate) fn drain(self, mut visit: impl FnMut(u64, Fields<'_>)) {
        for page in self.pages.into_values() {
            records(&page).for_each(|(key, fields)| visit(key, fields));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_support::Rng;

    fn values(mut fields: Fields<'_>) -> Vec<u64> {
        std::iter::from_fn(|| fields.read::<u64>()).collect()
    }

    fn assert_same(table: &PackedTable, model: &BTreeMap<u64, Vec<u64>>, from: u64) {
        let actual = table.iter_from(from).map(|(key, it)| (key, values(it)));
        assert!(actual.eq(model.range(from..).map(|(key, it)| (*key, it.clone()))));
    }

    #[test]
    fn table_behaves_like_a_sorted_map() {
        let mut rng = Rng::new(1);
        let (mut table, mut model) = (PackedTable::default(), BTreeMap::<u64, Vec<u64>>::new());
        for _ in 0..10_000 {
            let key = rng.below(300);
            assert_eq!(table.get(key).map(values).as_ref(), model.get(&key));
            match rng.below(200) {
                0 => assert_same(&table.split_off(key), &model.split_off(&key), 0),
                1 => (table, model) = (table.split_off(key), model.split_off(&key)),
                2..6 => assert_same(&table, &model, key),
                6..60 => {
                    table.remove(key);
                    model.remove(&key);
                }
                _ => {
                    let count = rng.below(26);
                    let fields: Vec<u64> = (0..count)
                        .map(|_| rng.next_u64() >> rng.below(64))
                        .collect();
                    table.insert(key, fields.clone());
                    model.insert(key, fields);
                }
            }
        }
    }
}
