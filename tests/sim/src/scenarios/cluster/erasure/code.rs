//! Striping and encoding, written from Hadoop's definitions. This shares no code with Hadal's
//! encoder, so that the two cannot agree on a mistake.

use hadal_proto::erasure::{Codec, EcPolicy};

/// Multiplies in GF(2^8) with the polynomial 0x11d.
fn multiply(mut a: u8, b: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        product ^= a * ((b >> bit) & 1);
        a = (a << 1) ^ ((a >> 7) * 0x1d);
    }
    product
}

/// Returns the weight of a data block in a parity block, given their indices in the group.
fn coefficient(codec: Codec, parity: u8, data: u8) -> u8 {
    match codec {
        Codec::Xor => 1,
        Codec::Rs => (1..=u8::MAX)
            .find(|it| multiply(*it, parity ^ data) == 1)
            .expect("a nonzero element has an inverse"),
        Codec::RsLegacy => unreachable!("no seed uses the legacy code"),
    }
}

/// Returns all members of a group by index, given up to k data blocks.
pub(super) fn encode(policy: EcPolicy, mut members: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    members.resize(policy.data().into(), Vec::new());
    let length = members.iter().map(Vec::len).max().unwrap_or(0);
    for index in policy.data()..policy.width() {
        let mut parity = vec![0_u8; length];
        for (source, block) in (0..policy.data()).zip(&members) {
            let weight = coefficient(policy.codec(), index, source);
            let products: [u8; 256] = std::array::from_fn(|it| multiply(it as u8, weight));
            for (sum, byte) in parity.iter_mut().zip(block) {
                *sum ^= products[usize::from(*byte)];
            }
        }
        members.push(parity);
    }
    members
}

/// Returns all members of the striped group that holds `bytes`.
pub(super) fn stripe(policy: EcPolicy, bytes: &[u8]) -> Vec<Vec<u8>> {
    let count = usize::from(policy.data());
    let mut blocks: Vec<Vec<u8>> = vec![Vec::new(); count];
    for (number, cell) in bytes.chunks(policy.cell_size() as usize).enumerate() {
        blocks[number % count].extend_from_slice(cell);
    }
    encode(policy, blocks)
}

/// Makes a parity block wrong. Its first byte is needed to decode any data block, however short,
/// and outlasts a truncation by lease recovery.
pub(super) fn forge(parity: &mut [u8]) {
    parity[0] ^= 0xff;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rs_3_2_has_hadoops_coefficients() {
        let members = encode(
            EcPolicy::SYSTEM[1],
            vec![vec![1], vec![0, 1], vec![0, 0, 1]],
        );
        assert_eq!(members[3], [0xf4, 0x8e, 0x01]);
        assert_eq!(members[4], [0x47, 0xa7, 0x7a]);
    }
}
