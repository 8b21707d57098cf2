//! File content that can be verified without keeping a copy.

use test_support::Rng;

/// Deterministic file content, computed from a seed and the offset. A writer and a reader in
/// different processes only need to share the seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pattern(
    /// The seed. Different seeds produce different content throughout the file.
    pub u64,
);

impl Pattern {
    /// Returns `length` bytes starting at `position`.
    #[must_use]
    pub fn bytes(self, position: u64, length: usize) -> Vec<u8> {
        let skip = usize::try_from(position % 8).expect("the remainder is less than 8");
        let mut bytes = Vec::with_capacity(skip + length + 8);
        let mut word = position / 8;
        while bytes.len() < skip + length {
            let mut rng = Rng::new(word ^ self.0.rotate_left(32));
            bytes.extend(rng.next_u64().to_le_bytes());
            word += 1;
        }
        bytes.truncate(skip + length);
        bytes.split_off(skip)
    }

    /// Verifies bytes that were read at `position`.
    ///
    /// # Errors
    ///
    /// Returns a message with the offset of the first mismatch.
    pub fn check(self, position: u64, found: &[u8]) -> Result<(), String> {
        let expected = self.bytes(position, found.len());
        match expected
            .iter()
            .zip(found)
            .position(|(one, other)| one != other)
        {
            None => Ok(()),
            Some(at) => Err(format!("byte {} differs", position + at as u64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_matches_the_full_pattern() {
        let pattern = Pattern(7);
        let all = pattern.bytes(0, 100);
        for from in 0..50 {
            for length in 0..50 {
                assert_eq!(pattern.bytes(from, length), all[from as usize..][..length]);
            }
        }
        assert!(pattern.check(3, &all[3..]).is_ok());
        assert_eq!(pattern.check(2, &all[3..]), Err("byte 2 differs".into()));
        assert!(Pattern(8).bytes(0, 100) != all);
    }
}
