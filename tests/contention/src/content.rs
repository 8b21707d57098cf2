//! Self-describing file content that identifies its writer and its offset.
//!
//! A file is a sequence of eight-byte marks. Each mark holds the number of the session that wrote
//! it and its own position in the file. All writes and truncations are aligned to marks.

/// The length of a mark in bytes.
pub const MARK: u64 = 8;

/// Returns the bytes that `session` writes at `offset`, which must be a multiple of [`MARK`].
#[must_use]
pub fn bytes(session: u32, offset: u64, length: u64) -> Vec<u8> {
    let indexes = offset / MARK..(offset + length) / MARK;
    indexes
        .flat_map(|index| {
            let index = u32::try_from(index).expect("test files are small");
            let mark = u64::from(session) << 32 | u64::from(index);
            mark.to_le_bytes()
        })
        .collect()
}

/// Decodes a mark into its session and offset.
#[must_use]
pub fn parse(mark: [u8; MARK as usize]) -> (u32, u64) {
    let mark = u64::from_le_bytes(mark);
    let session = u32::try_from(mark >> 32).expect("the upper half of a u64 fits in a u32");
    (session, (mark & u64::from(u32::MAX)) * MARK)
}

#[cfg(test)]
mod tests {
    use super::{MARK, bytes, parse};

    #[test]
    fn each_mark_encodes_its_writer_and_offset() {
        let all = bytes(7, 3 * MARK, 5 * MARK);
        assert_eq!(all.len() as u64, 5 * MARK);
        let marks = all.as_chunks::<{ MARK as usize }>().0;
        for (mark, index) in marks.iter().zip(3..) {
            assert_eq!(parse(*mark), (7, index * MARK));
        }
    }
}
