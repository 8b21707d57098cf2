use super::*;
use alloc::{format, vec};
use hadal_proto::erasure::Codec;
use hadal_types::{Block, BlockId, GenerationStamp};

fn vectors(policy: EcPolicy, kind: &str) -> Vec<&'static str> {
    let prefix = format!("{policy} {kind} ");
    let lines = include_str!("vectors.txt").lines();
    let found: Vec<_> = lines
        .filter_map(|line| line.strip_prefix(prefix.as_str()))
        .collect();
    assert!(!found.is_empty(), "no vectors for {prefix}");
    found
}

fn unhex(text: &str) -> Vec<u8> {
    data_encoding::HEXLOWER
        .decode(text.replace(' ', "").as_bytes())
        .unwrap()
}

/// Runs the coder on dirty output buffers.
fn run(coder: &Coder, inputs: &[Vec<u8>], count: u8, length: usize) -> Vec<Vec<u8>> {
    let inputs: Vec<&[u8]> = inputs.iter().map(Vec::as_slice).collect();
    let mut buffers = vec![vec![0xa5; length]; usize::from(count)];
    let mut outputs: Vec<&mut [u8]> = buffers.iter_mut().map(Vec::as_mut_slice).collect();
    coder.run(&inputs, &mut outputs);
    buffers
}

fn content(seed: u8, length: usize) -> Vec<u8> {
    let byte = |at: usize| ((at + 3) * (at + 7 * usize::from(seed)) % 251) as u8;
    (0..length).map(byte).collect()
}

#[test]
fn parity_matches_hadoop() {
    for policy in EcPolicy::SYSTEM {
        let rows = unhex(vectors(policy, "rows")[0]);
        assert_eq!(matrix::generator(policy).parity_bytes(), rows, "{policy}");
        let members: Vec<_> = vectors(policy, "member").into_iter().map(unhex).collect();
        let (data, parity) = members.split_at(policy.data().into());
        let computed = run(
            &Coder::encoder(policy),
            data,
            policy.parity(),
            data[0].len(),
        );
        assert_eq!(computed, parity, "{policy}");
    }
}

#[test]
fn internal_lengths_match_hadoop() {
    for policy in EcPolicy::SYSTEM {
        for line in vectors(policy, "lengths") {
            let mut numbers = line.split(' ').map(|it| it.parse::<u64>().unwrap());
            let group = numbers.next().unwrap();
            let lengths = (0..policy.width()).map(|index| policy.internal_length(group, index));
            assert!(lengths.eq(numbers), "{policy}: {line}");
        }
    }
}

#[test]
fn any_k_members_determine_all_others() {
    // Covers both the vector loop and the scalar tail of each kernel.
    const LENGTH: usize = 257;
    let custom = [
        (Codec::Rs, 1, 15),
        (Codec::Rs, 14, 2),
        (Codec::RsLegacy, 1, 1),
        (Codec::RsLegacy, 5, 6),
        (Codec::Xor, 15, 1),
    ];
    let custom = custom.map(|(codec, k, m)| EcPolicy::new(64, codec, k, m, 1024).unwrap());
    for policy in EcPolicy::SYSTEM.into_iter().chain(custom) {
        let data: Vec<_> = (0..policy.data()).map(|it| content(it, LENGTH)).collect();
        let parity = run(&Coder::encoder(policy), &data, policy.parity(), LENGTH);
        let members = [data, parity].concat();
        let pick = |indices: &[u8]| -> Vec<Vec<u8>> {
            indices
                .iter()
                .map(|it| members[usize::from(*it)].clone())
                .collect()
        };
        let masks = 0..(1u32 << policy.width());
        for mask in masks.filter(|mask| mask.count_ones() == u32::from(policy.data())) {
            let (sources, lost): (Vec<u8>, Vec<u8>) = (0..policy.width())
                .rev()
                .partition(|index| (mask >> *index) & 1 == 1);
            let coder = Coder::new(policy, &sources, &lost).unwrap();
            let decoded = run(&coder, &pick(&sources), policy.parity(), LENGTH);
            assert_eq!(decoded, pick(&lost), "{policy} from {sources:?}");
        }
    }
}

#[test]
fn short_inputs_count_as_padded_with_zeros() {
    let coder = Coder::encoder(EcPolicy::SYSTEM[1]);
    for lengths in [[300, 300, 299], [300, 77, 0], [5, 400, 130], [0, 0, 0]] {
        let mut data = lengths.map(|length| content(length as u8, length));
        let parity = run(&coder, &data, 2, 300);
        for block in &mut data {
            block.resize(300, 0);
        }
        assert_eq!(parity, run(&coder, &data, 2, 300), "{lengths:?}");
    }
}

#[test]
fn invalid_indices_are_rejected() {
    let policy = EcPolicy::SYSTEM[1];
    let invalid: [&[u8]; 5] = [&[], &[0, 1], &[0, 1, 1], &[0, 1, 5], &[0, 1, 2, 3]];
    for sources in invalid {
        assert!(Coder::new(policy, sources, &[4]).is_none(), "{sources:?}");
    }
    assert!(Coder::new(policy, &[0, 1, 2], &[5]).is_none());
}

#[test]
fn empty_data_blocks_are_always_available() {
    let policy = EcPolicy::SYSTEM[1];
    let block = Block {
        id: BlockId(1).to_group(),
        generation_stamp: GenerationStamp(1),
        length: policy.cell_size() + 1,
    };
    let group = BlockGroup::striped(block, policy);
    assert_eq!(choose_sources(&group, [4, 4, 0, 1]), Some(vec![2, 4, 0]));
    assert_eq!(choose_sources(&group, [4, 4, 2, 9]), None);
}
