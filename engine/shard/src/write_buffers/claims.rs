//! The claims in a file of write buffers. See [`hadal_env::WriteBuffers::claim`].
//!
//! | Offset | Size | Content |
//! |---|---|---|
//! | 8 | 8 | The file's inode number. Zero before the first claim |
//! | 16 | 8 | The file's length. Zero before the first claim |
//! | 24 | 24 each | Up to [`CLAIMS_MAX`] claims: the nonce, or zero if unused, and then the owner |
//!
//! A copy may be outdated, and a truncated file has lost buffers, so the claims of neither count.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

const SEAL_OFFSET: u64 = 8;
const CLAIM_BYTES: usize = 24;
pub(super) const CLAIMS_MAX: usize = 169;

const _: () = assert!(offset(CLAIMS_MAX) <= super::format::record_offset(0) as u64);

const fn offset(position: usize) -> u64 {
    (24 + position * CLAIM_BYTES) as u64
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Claim {
    /// The index in the file's table.
    pub(super) position: usize,
    pub(super) owner: u128,
    pub(super) nonce: u64,
}

impl Claim {
    pub(super) fn write(&self, file: &File) -> io::Result<()> {
        let bytes = [&self.nonce.to_le_bytes()[..], &self.owner.to_le_bytes()].concat();
        file.write_all_at(&bytes, offset(self.position))
    }

    pub(super) fn erase(&self, file: &File) -> io::Result<()> {
        file.write_all_at(&[0; 8], offset(self.position))
    }
}

/// Ties the claims to this very file, and to the `length` that it should have.
pub(super) fn seal(file: &File, length: u64) -> io::Result<()> {
    let words = [file.metadata()?.ino(), length].map(u64::to_le_bytes);
    file.write_all_at(words.as_flattened(), SEAL_OFFSET)
}

/// Returns the valid claims.
pub(super) fn read(file: &File) -> io::Result<Vec<Claim>> {
    let metadata = file.metadata()?;
    if metadata.len() < offset(CLAIMS_MAX) {
        return Ok(Vec::new());
    }
    let mut words = [[0; 8]; 2];
    file.read_exact_at(words.as_flattened_mut(), SEAL_OFFSET)?;
    let [inode, length] = words.map(u64::from_le_bytes);
    if inode != metadata.ino() || metadata.len() < length {
        return Ok(Vec::new());
    }
    let mut table = [[[0; 8]; CLAIM_BYTES / 8]; CLAIMS_MAX];
    file.read_exact_at(table.as_flattened_mut().as_flattened_mut(), offset(0))?;
    let claims = table.iter().enumerate().map(|(position, words)| {
        let [nonce, low, high] = words.map(u64::from_le_bytes);
        Claim {
            position,
            owner: u128::from(high) << 64 | u128::from(low),
            nonce,
        }
    });
    Ok(claims.filter(|it| it.nonce != 0).collect())
}
