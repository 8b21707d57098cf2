//! The generator matrix of each codec.

use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::erasure::{Codec, EcPolicy};
use rusty_erasure::{Matrix, gf};

/// Returns the matrix that has a row for each member and a column for each data block.
pub(crate) fn generator(policy: EcPolicy) -> Matrix {
    let (data, parity) = (usize::from(policy.data()), usize::from(policy.parity()));
    let below_identity = |parity_rows: Vec<u8>| {
        let identity = (0..data * data).map(|at| u8::from(at / data == at % data));
        Matrix::from_bytes(data + parity, data, identity.chain(parity_rows).collect())
    };
    let matrix = match policy.codec() {
        Codec::Rs => Matrix::cauchy(data, parity),
        Codec::RsLegacy => below_identity(legacy_rows(data, parity)),
        Codec::Xor => below_identity(vec![1; data]),
    };
    matrix.expect("every policy has valid dimensions")
}

/// The legacy codec treats data block j as the coefficient of x^(m + j). The parity is the
/// remainder after dividing by (x + 1)(x + 2)(x + 4)..., which has m factors. Column j is therefore
/// the remainder of x^(m + j).
fn legacy_rows(data: usize, parity: usize) -> Vec<u8> {
    // Polynomials start with the constant term, so inserting a zero multiplies by x.
    let (mut divisor, mut root) = (vec![1], 1);
    for _ in 0..parity {
        let previous = divisor.clone();
        divisor.insert(0, 0);
        add_multiple(&mut divisor, &previous, root);
        root = gf::mul(root, 2);
    }
    let mut rows = vec![0; parity * data];
    let mut remainder = divisor[..parity].to_vec();
    for column in 0..data {
        for (row, coefficient) in rows.chunks_mut(data).zip(&remainder) {
            row[column] = *coefficient;
        }
        remainder.insert(0, 0);
        let overflow = remainder.remove(parity);
        add_multiple(&mut remainder, &divisor, overflow);
    }
    rows
}

fn add_multiple(sum: &mut [u8], polynomial: &[u8], factor: u8) {
    for (sum, coefficient) in sum.iter_mut().zip(polynomial) {
        *sum ^= gf::mul(*coefficient, factor);
    }
}
