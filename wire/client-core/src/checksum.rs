//! Per-chunk checksums over data that is split across several buffers.

use bytes::{BufMut, Bytes, BytesMut};

/// Computes one little-endian CRC32C per `chunk` bytes, treating the pieces as one contiguous
/// buffer.
pub(crate) fn compute(pieces: &[Bytes], chunk: usize) -> Bytes {
    let length: usize = pieces.iter().map(Bytes::len).sum();
    let mut out = BytesMut::with_capacity(length.div_ceil(chunk) * 4);
    for_each_chunk(pieces, chunk, |_, crc| out.put_u32_le(crc));
    out.freeze()
}

/// Verifies the pieces against their checksums.
///
/// # Errors
/// Returns the index of the first chunk that does not match, or 0 if the number of checksums is
/// wrong.
pub(crate) fn verify(pieces: &[Bytes], chunk: usize, checksums: &[u8]) -> Result<(), usize> {
    let length: usize = pieces.iter().map(Bytes::len).sum();
    if checksums.len() != length.div_ceil(chunk) * 4 {
        return Err(0);
    }
    let mut first_mismatch = None;
    for_each_chunk(pieces, chunk, |index, crc| {
        if checksums[index * 4..index * 4 + 4] != crc.to_le_bytes() && first_mismatch.is_none() {
            first_mismatch = Some(index);
        }
    });
    first_mismatch.map_or(Ok(()), Err)
}

fn for_each_chunk(pieces: &[Bytes], chunk: usize, mut on_chunk: impl FnMut(usize, u32)) {
    let (mut crc, mut filled, mut index) = (0, 0, 0);
    for piece in pieces {
        let mut rest: &[u8] = piece;
        while !rest.is_empty() {
            let take = rest.len().min(chunk - filled);
            crc = crc32c::crc32c_append(crc, &rest[..take]);
            rest = &rest[take..];
            filled += take;
            if filled == chunk {
                on_chunk(index, crc);
                (crc, filled, index) = (0, 0, index + 1);
            }
        }
    }
    if filled > 0 {
        on_chunk(index, crc);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_are_independent_of_buffer_boundaries() {
        let data: Bytes = (0..5000u32).map(|n| (n * 7) as u8).collect();
        let expected = compute(std::slice::from_ref(&data), 512);
        assert_eq!(expected.len(), 10 * 4);
        let mut pieces = Vec::new();
        let mut rest = data.clone();
        while !rest.is_empty() {
            pieces.push(rest.split_to(rest.len().min(333)));
        }
        assert_eq!(compute(&pieces, 512), expected);
        assert_eq!(verify(&pieces, 512, &expected), Ok(()));
        let mut corrupted = data.to_vec();
        corrupted[1030] ^= 1;
        assert_eq!(verify(&[Bytes::from(corrupted)], 512, &expected), Err(2));
        assert_eq!(verify(&pieces, 512, &expected[4..]), Err(0));
    }
}
