//! Arithmetic for combining CRCs without reading the data.
//!
//! The CRC of A followed by B is `crc(A) * x^(8 * len(B)) + crc(B)`, modulo the CRC's polynomial.
//! The CRC libraries recompute that power of x for every pair, which is too slow for the many small
//! chunks or cells of a block.

/// The polynomial 1. CRCs keep the constant term in the highest bit.
const ONE: u32 = 1 << 31;

/// The polynomial that defines a CRC.
#[derive(Clone, Copy)]
pub(crate) struct Modulus(u32);

pub(crate) const CRC32: Modulus = Modulus(0xedb8_8320);
pub(crate) const CRC32C: Modulus = Modulus(0x82f6_3b78);

impl Modulus {
    /// Returns x^(8 * `bytes`).
    pub(crate) fn shift_factor(self, mut bytes: u64) -> u32 {
        let (mut factor, mut square) = (ONE, ONE >> 8);
        while bytes > 0 {
            if bytes & 1 == 1 {
                factor = self.multiply(factor, square);
            }
            square = self.multiply(square, square);
            bytes >>= 1;
        }
        factor
    }

    pub(crate) fn multiply(self, left: u32, mut right: u32) -> u32 {
        let mut product = 0;
        for bit in (0..u32::BITS).rev() {
            product ^= right * ((left >> bit) & 1);
            right = (right >> 1) ^ (self.0 * (right & 1));
        }
        product
    }
}
