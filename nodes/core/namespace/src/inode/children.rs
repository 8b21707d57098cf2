//! The entries of a directory, stored as inode IDs sorted by name.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// Maximum number of entries in one chunk of a large directory.
const CHUNK_MAX: usize = 256;
const ID_BITS: u32 = 48;
const ID_MASK: u64 = (1 << ID_BITS) - 1;
/// Maximum number of fingerprint matches to check before falling back to a binary search by name.
/// Normally only one or two entries in a chunk share a fingerprint, but a user could choose names
/// that all collide.
const COLLISIONS_MAX: usize = 4;
/// Number of fingerprints that a lookup compares in one vectorized batch.
const SCAN_BATCH: usize = 32;

/// Compares two names in directory order. HDFS compares Java's signed bytes, so non-ASCII names
/// sort first.
pub fn name_order(a: &[u8], b: &[u8]) -> Ordering {
    // Names in one directory tend to share a long prefix.
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let same = 8 * words.take_while(|(a, b)| a == b).count();
    match a[same..].iter().zip(&b[same..]).find(|(a, b)| a != b) {
        Some((a, b)) => a.cast_signed().cmp(&b.cast_signed()),
        None => a.len().cmp(&b.len()),
    }
}

/// Packs an inode ID together with 16 bits of its name's hash. This lets a lookup scan the entries
/// and then read a single inode. A binary search would read eight or more inodes, with several
/// cache misses each.
pub(crate) fn entry(id: u64, name: &[u8]) -> u64 {
    fingerprint(name) | id & ID_MASK
}

/// Extracts the inode ID from an [`entry`].
pub(crate) const fn id_of(entry: u64) -> u64 {
    entry & ID_MASK
}

/// Hashes a name into the bits above the inode ID.
fn fingerprint(name: &[u8]) -> u64 {
    hash_of(name) & !ID_MASK
}

/// Hashes a name. The upper bits of the result are the best mixed. The name is processed in
/// eight-byte words. The final word is the last eight bytes, so it may overlap the previous one.
/// The hash is never persisted, so the algorithm is safe to change.
pub(crate) fn hash_of(name: &[u8]) -> u64 {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    // Multiplication only carries bits upward, so fold the upper half back down before the next
    // round.
    let mix = |hash: u64, word: u64| {
        let hash = (hash ^ word).wrapping_mul(FACTOR);
        hash ^ hash >> 32
    };
    let (words, _) = name.as_chunks::<8>();
    let last = name.last_chunk::<8>().map_or_else(
        || {
            let bytes = name.iter();
            bytes.fold(0, |word, byte| word << 8 | u64::from(*byte))
        },
        |last| u64::from_le_bytes(*last),
    );
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let hash = words.chain([last]).fold(name.len() as u64, mix);
    hash.wrapping_mul(FACTOR)
}

/// Directory entries sorted by name. A small directory is a single vector, and a large one is a
/// vector of shared chunks. An insertion therefore moves at most a few KiB regardless of directory
/// size, and a snapshot shares all unmodified chunks with the live tree.
#[derive(Clone)]
pub(crate) enum Children {
    /// At most [`CHUNK_MAX`] entries.
    Flat(Vec<u64>),
    /// A larger directory, split into non-empty chunks.
    Chunked {
        /// Total number of entries across all chunks.
        count: usize,
        /// The chunks, in name order.
        chunks: Vec<Arc<Vec<u64>>>,
    },
}

/// A position in a directory. The default is the first entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Position {
    chunk: usize,
    index: usize,
}

impl Children {
    /// Creates a directory with a single entry.
    pub(crate) fn one(id: u64, name: &[u8]) -> Self {
        let mut ids = Vec::with_capacity(2);
        ids.push(entry(id, name));
        Self::Flat(ids)
    }

    /// Builds a directory from [`entry`] values that are already sorted by name. Used when loading
    /// an image.
    pub(crate) fn from_sorted(ids: Vec<u64>) -> Self {
        if ids.len() <= CHUNK_MAX {
            return Self::Flat(ids);
        }
        Self::Chunked {
            count: ids.len(),
            chunks: ids
                .chunks(CHUNK_MAX * 3 / 4)
                .map(|chunk| Arc::new(chunk.to_vec()))
                .collect(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Flat(ids) => ids.len(),
            Self::Chunked { count, .. } => *count,
        }
    }

    fn chunk(&self, chunk: usize) -> &[u64] {
        match self {
            Self::Flat(ids) if chunk == 0 => ids,
            Self::Flat(_) => &[],
            Self::Chunked { chunks, .. } => chunks.get(chunk).map_or(&[], |chunk| chunk),
        }
    }

    /// Returns the chunk that contains `name`, or the chunk where it would be inserted.
    fn chunk_of<'a>(&self, name: &[u8], name_of: &impl Fn(u64) -> &'a [u8]) -> usize {
        let Self::Chunked { chunks, .. } = self else {
            return 0;
        };
        let first = |chunk: &Arc<Vec<u64>>| name_of(chunk[0] & ID_MASK);
        let last = chunks.len() - 1;
        if name_order(first(&chunks[last]), name).is_le() {
            return last;
        }
        chunks[..last]
            .partition_point(|chunk| name_order(first(chunk), name).is_le())
            .saturating_sub(1)
    }

    /// Returns the inode ID of the entry called `name`.
    pub(crate) fn get<'a>(&self, name: &[u8], name_of: impl Fn(u64) -> &'a [u8]) -> Option<u64> {
        // Compare as 32-bit integers, because every CPU has SIMD instructions for that width.
        let upper = |entry: u64| (entry >> ID_BITS) as u32;
        let wanted = upper(fingerprint(name));
        let mut compared = 0;
        for entries in self.chunk(self.chunk_of(name, &name_of)).chunks(SCAN_BATCH) {
            // Avoid an early exit so that the compiler can vectorize the scan.
            let hits = entries
                .iter()
                .map(|entry| u32::from(upper(*entry) == wanted));
            if hits.fold(0, |any, hit| any | hit) == 0 {
                continue;
            }
            for entry in entries.iter().filter(|entry| upper(**entry) == wanted) {
                if compared == COLLISIONS_MAX {
                    return self.find(name, name_of).ok().map(|(_, id)| id);
                }
                compared += 1;
                if name_of(id_of(*entry)) == name {
                    return Some(id_of(*entry));
                }
            }
        }
        None
    }

    /// Searches for `name`. Returns `Ok` with the entry's position and ID, or `Err` with the
    /// position where it would be inserted. `name_of` maps an ID to its name.
    pub(crate) fn find<'a>(
        &self,
        name: &[u8],
        name_of: impl Fn(u64) -> &'a [u8],
    ) -> Result<(Position, u64), Position> {
        let chunk = self.chunk_of(name, &name_of);
        let ids = self.chunk(chunk);
        // Names are often added in order, so try the end first.
        if ids
            .last()
            .is_some_and(|id| name_order(name_of(id & ID_MASK), name).is_lt())
        {
            return Err(Position {
                chunk,
                index: ids.len(),
            });
        }
        match ids.binary_search_by(|id| name_order(name_of(id & ID_MASK), name)) {
            Ok(index) => Ok((Position { chunk, index }, ids[index] & ID_MASK)),
            Err(index) => Err(Position { chunk, index }),
        }
    }

    /// Inserts an entry at a vacant position returned by [`Self::find`].
    pub(crate) fn insert(&mut self, position: Position, id: u64, name: &[u8]) {
        let id = entry(id, name);
        match self {
            Self::Flat(ids) => {
                reserve_one(ids);
                ids.insert(position.index, id);
                if ids.len() > CHUNK_MAX {
                    let back = ids.split_off(CHUNK_MAX / 2);
                    let front = core::mem::take(ids);
                    *self = Self::Chunked {
                        count: front.len() + back.len(),
                        chunks: alloc::vec![Arc::new(front), Arc::new(back)],
                    };
                }
            }
            Self::Chunked { count, chunks } => {
                *count += 1;
                let last = chunks.len() - 1;
                let full = chunks[position.chunk].len() >= CHUNK_MAX;
                if full && position.chunk == last && position.index == CHUNK_MAX {
                    // Start a new chunk instead of splitting, so that names added in order do not
                    // leave every chunk half empty.
                    chunks.push(Arc::new(alloc::vec![id]));
                    return;
                }
                let ids = Arc::make_mut(&mut chunks[position.chunk]);
                reserve_one(ids);
                ids.insert(position.index, id);
                if full {
                    let back = ids.split_off(ids.len() / 2);
                    chunks.insert(position.chunk + 1, Arc::new(back));
                }
            }
        }
    }

    /// Removes the entry at a position returned by [`Self::find`].
    pub(crate) fn remove(&mut self, position: Position) -> u64 {
        match self {
            Self::Flat(ids) => {
                let id = ids.remove(position.index);
                if ids.len() * 4 < ids.capacity() {
                    ids.shrink_to(ids.len() * 2);
                }
                id & ID_MASK
            }
            Self::Chunked { count, chunks } => {
                *count -= 1;
                let ids = Arc::make_mut(&mut chunks[position.chunk]);
                let id = ids.remove(position.index);
                if ids.is_empty() {
                    chunks.remove(position.chunk);
                }
                if *count <= CHUNK_MAX / 2 {
                    let ids = chunks.iter().flat_map(|chunk| chunk.iter().copied());
                    *self = Self::Flat(ids.collect());
                }
                id & ID_MASK
            }
        }
    }

    /// Iterates over the IDs in name order, starting at `position`.
    pub(crate) fn from(&self, position: Position) -> impl Iterator<Item = u64> + '_ {
        let chunks = match self {
            Self::Flat(_) => 1,
            Self::Chunked { chunks, .. } => chunks.len(),
        };
        (position.chunk..chunks).flat_map(move |chunk| {
            let from = if chunk == position.chunk {
                position.index
            } else {
                0
            };
            self.chunk(chunk)[from.min(self.chunk(chunk).len())..]
                .iter()
                .map(|entry| entry & ID_MASK)
        })
    }

    /// Iterates over all IDs in name order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.from(Position::default())
    }

    /// Returns the ID at `position` and the next position, so that the caller can resume later.
    pub(crate) fn step(&self, mut position: Position) -> Option<(u64, Position)> {
        loop {
            let chunk = self.chunk(position.chunk);
            if let Some(entry) = chunk.get(position.index) {
                position.index += 1;
                return Some((id_of(*entry), position));
            }
            if chunk.is_empty() {
                return None;
            }
            position = Position {
                chunk: position.chunk + 1,
                index: 0,
            };
        }
    }

    /// Returns a bounded, non-empty batch of IDs from the end of the directory, in name order.
    pub(crate) fn last_ids(&self) -> impl DoubleEndedIterator<Item = u64> + '_ {
        let last = match self {
            Self::Flat(_) => 0,
            Self::Chunked { chunks, .. } => chunks.len() - 1,
        };
        self.chunk(last).iter().map(|entry| id_of(*entry))
    }

    /// Removes the last `count` entries. `count` must not exceed the length of [`Self::last_ids`].
    pub(crate) fn drop_last(&mut self, count: usize) {
        let drop_tail = |ids: &mut Vec<u64>| {
            let remaining = ids.len().checked_sub(count);
            ids.truncate(remaining.expect("count fits in the last chunk"));
        };
        match self {
            Self::Flat(ids) => drop_tail(ids),
            Self::Chunked { count: all, chunks } => {
                *all -= count;
                let last = chunks
                    .last_mut()
                    .expect("a large directory has at least one chunk");
                drop_tail(Arc::make_mut(last));
                if last.is_empty() && chunks.len() > 1 {
                    chunks.pop();
                }
            }
        }
    }

    /// Returns the number of entries before `position`.
    pub(crate) fn before(&self, position: Position) -> usize {
        (0..position.chunk)
            .map(|chunk| self.chunk(chunk).len())
            .sum::<usize>()
            + position.index
    }

    /// Returns the heap usage in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Flat(ids) => ids.capacity() * 8,
            Self::Chunked { chunks, .. } => {
                chunks.capacity() * 8
                    + chunks
                        .iter()
                        .map(|chunk| chunk.capacity() * 8 + 40)
                        .sum::<usize>()
            }
        }
    }
}

/// Reserves space for one more entry. Grows by a quarter instead of doubling, because entries
/// account for a seventh of the tree's memory.
fn reserve_one(ids: &mut Vec<u64>) {
    if ids.len() == ids.capacity() {
        ids.reserve_exact((ids.len() / 4).clamp(2, 32));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_have_different_fingerprints() {
        for width in [1, 5, 8, 11, 16, 40] {
            let names = (0..4_096u64)
                .map(|n| alloc::format!("{:0width$}", n % 10u64.pow(width.min(9) as u32)));
            let names: alloc::collections::BTreeSet<String> = names.collect();
            let fingerprints: alloc::collections::BTreeSet<u64> = names
                .iter()
                .map(|name| fingerprint(name.as_bytes()))
                .collect();
            // Drawing 4,096 random values from 65,536 yields about 4,000 distinct ones.
            assert!(
                fingerprints.len() * 100 >= names.len() * 95,
                "{} of {}",
                fingerprints.len(),
                names.len()
            );
            assert!(fingerprints.iter().all(|bits| bits & ID_MASK == 0));
        }
    }
    use alloc::collections::BTreeMap;
    use alloc::string::String;

    /// Names crafted to share a fingerprint can all be found without a linear scan.
    #[test]
    fn colliding_names_fall_back_to_binary_search() {
        let mut names: Vec<[u8; 4]> = (0..3_000_000u32)
            .map(u32::to_be_bytes)
            .filter(|name| fingerprint(name) == fingerprint(b"name"))
            .collect();
        names.sort_by(|a, b| name_order(a, b));
        let missing = names.remove(names.len() / 2);
        assert!((32..CHUNK_MAX).contains(&names.len()));
        let entries = (0u64..).zip(&names);
        let entries = entries.map(|(id, name)| entry(id, name));
        let children = Children::from_sorted(entries.collect());
        let name_reads = core::cell::Cell::new(0);
        let name_of = |id: u64| {
            name_reads.set(name_reads.get() + 1);
            &names[id as usize][..]
        };
        let look_up = |name: &[u8]| {
            name_reads.set(0);
            let found = children.get(name, name_of);
            // The limit covers one read of the directory's last name, the reads for fingerprint
            // matches, and a binary search within the chunk.
            assert!(
                name_reads.get() <= COLLISIONS_MAX + 11,
                "{} name reads",
                name_reads.get()
            );
            found
        };
        for (id, name) in (0u64..).zip(&names) {
            assert_eq!(look_up(name), Some(id));
        }
        assert_eq!(look_up(&missing), None);
    }

    #[test]
    fn entries_stay_sorted_across_inserts_and_removals() {
        let names: Vec<String> = (0..6_000u64)
            .map(|id| alloc::format!("{:05}", id.wrapping_mul(2_654_435_761) % 99_991))
            .collect();
        let name_of = |id: u64| names[id as usize].as_bytes();
        let mut children: Option<Children> = None;
        let mut model: BTreeMap<&[u8], u64> = BTreeMap::new();
        let check = |children: &Option<Children>, model: &BTreeMap<&[u8], u64>| {
            let children = children.as_ref().unwrap();
            assert_eq!(children.len(), model.len());
            assert!(children.iter().eq(model.values().copied()));
        };
        for (id, name) in (0u64..).zip(&names) {
            match &mut children {
                None => children = Some(Children::one(id, name.as_bytes())),
                Some(children) => {
                    let position = children.find(name.as_bytes(), name_of).unwrap_err();
                    assert_eq!(
                        children.before(position),
                        model.range(..name.as_bytes()).count()
                    );
                    children.insert(position, id, name.as_bytes());
                }
            }
            model.insert(name.as_bytes(), id);
            if id % 500 == 0 {
                check(&children, &model);
            }
        }
        for (id, name) in (0u64..).zip(&names).take(5_900) {
            let children = children.as_mut().unwrap();
            let (position, found) = children.find(name.as_bytes(), name_of).unwrap();
            assert_eq!(found, id);
            assert_eq!(children.get(name.as_bytes(), name_of), Some(id));
            assert_eq!(children.remove(position), id);
            model.remove(name.as_bytes());
            assert_eq!(children.get(name.as_bytes(), name_of), None);
        }
        check(&children, &model);
        assert!(matches!(children, Some(Children::Flat(_))));
    }

    #[test]
    fn ascending_names_fill_their_chunks() {
        let names: Vec<String> = (0..10_000u64).map(|id| alloc::format!("{id:06}")).collect();
        let name_of = |id: u64| names[id as usize].as_bytes();
        let mut children = Children::one(0, names[0].as_bytes());
        for (id, name) in (0u64..).zip(&names).skip(1) {
            let position = children.find(name.as_bytes(), name_of).unwrap_err();
            children.insert(position, id, name.as_bytes());
        }
        let Children::Chunked { chunks, .. } = &children else {
            panic!("large directories are chunked");
        };
        assert!(
            chunks.len() <= 10_000 / CHUNK_MAX + 2,
            "{} chunks",
            chunks.len()
        );
        let sorted = Children::from_sorted((0..10_000).map(|id| entry(id, name_of(id))).collect());
        assert!(sorted.iter().eq(children.iter()));
    }
}
