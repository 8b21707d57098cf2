//! Checks that no input makes a decoder panic, and that encodings are canonical: anything that
//! decodes re-encodes to the same bytes.

use bytes::Bytes;
use hadal_proto::frame::{Ack, Answer, Prelude};
use hadal_proto::{
    Fault, Wire, admin, client, codec::Input, datanode, edit, election, encode, ha, image,
    qjournal, transfer,
};
use hadal_types::FormatVersion;
use test_support::{Rng, effort};

/// The version under test. The newest version is a superset of all older ones.
const VERSION: FormatVersion = FormatVersion::NEWEST;

/// Generates bytes that are more likely than uniform noise to be a valid message: mostly zeros
/// and small numbers, with the occasional arbitrary byte.
fn plausible_bytes(rng: &mut Rng) -> Vec<u8> {
    let length = rng.below(200);
    (0..length)
        .map(|_| match rng.below(8) {
            0..=3 => 0,
            4 | 5 => rng.below(4) as u8,
            6 => rng.below(40) as u8,
            _ => rng.next_u64() as u8,
        })
        .collect()
}

/// Tries to decode a value from the start of `bytes`, and checks that it re-encodes to the same
/// bytes.
fn try_decode<T: Wire + PartialEq + std::fmt::Debug>(bytes: &Bytes) -> Option<T> {
    let mut input = Input::new(bytes.clone(), VERSION);
    let value = T::decode(&mut input).ok()?;
    let used = bytes.len() - input.remaining();
    assert_eq!(encode(&value, VERSION), bytes[..used], "{value:?}");
    assert!(
        used >= T::MIN_LEN,
        "{value:?} took {used} bytes, MIN_LEN is {}",
        T::MIN_LEN
    );
    Some(value)
}

/// Decodes `count` random inputs and returns how many were valid.
fn fuzz<T: Wire + PartialEq + std::fmt::Debug>(seed: u64, count: u64) -> u32 {
    let mut rng = Rng::new(seed);
    let inputs = (0..count).map(|index| {
        let mut bytes = plausible_bytes(&mut rng);
        // Long messages need many valid bytes, and zero is the byte most likely to be valid.
        if index % 4 == 0 {
            bytes.resize(300, 0);
        }
        Bytes::from(bytes)
    });
    let decoded = inputs.filter_map(|bytes| try_decode::<T>(&bytes));
    decoded.count() as u32
}

/// These variants contain textual addresses, which random bytes never produce.
const WITH_ADDRESSES: [&str; 5] = [
    "Register",
    "ExtendReplica",
    "PatchReplica",
    "ReplaceBlock",
    "TriggerBlockReportTo",
];

/// Decodes random values of every variant. Then corrupts each value's encoding by flipping every
/// bit in turn, and by truncating it at every length.
fn fuzz_variants<T: Wire + PartialEq + std::fmt::Debug>(variants: &[(u8, &str)]) {
    let mut rng = Rng::new(1);
    for (tag, name) in variants {
        let mut decoded = 0;
        for _ in 0..200_000 {
            let mut bytes = vec![*tag];
            bytes.extend(plausible_bytes(&mut rng));
            // Pad with mostly zeros. Long messages need many valid bytes, and zero is the byte most
            // likely to be valid.
            bytes.extend((0..rng.below(300)).map(|_| match rng.below(32) {
                0 => 1,
                _ => 0,
            }));
            let Some(value) = try_decode::<T>(&Bytes::from(bytes)) else {
                continue;
            };
            let encoded = encode(&value, VERSION);
            for at in 0..encoded.len() {
                assert!(
                    hadal_proto::decode::<T>(encoded.slice(..at), VERSION).is_err(),
                    "{name} still decodes when truncated to {at} of {} bytes",
                    encoded.len()
                );
                for bit in 0..8 {
                    let mut flipped = encoded.to_vec();
                    flipped[at] ^= 1 << bit;
                    let other = try_decode::<T>(&Bytes::from(flipped));
                    assert_ne!(
                        other.as_ref(),
                        Some(&value),
                        "flipping a bit in {name} did not change the value"
                    );
                }
            }
            decoded += 1;
            if decoded == effort::count(3, 20) {
                break;
            }
        }
        assert!(
            decoded > 0 || WITH_ADDRESSES.contains(name),
            "the generator never produced a valid {name}"
        );
    }
}

macro_rules! every_variant {
    ($($name:ident: $ty:ty),* $(,)?) => {$(
        #[test]
        fn $name() {
            fuzz_variants::<$ty>(<$ty>::VARIANTS);
        }
    )*};
}

every_variant! {
    variants_of_client_requests: client::Request,
    variants_of_client_responses: client::Response,
    variants_of_datanode_requests: datanode::Request,
    variants_of_datanode_responses: datanode::Response,
    variants_of_digest_rounds: datanode::DigestRound,
    variants_of_digest_requests: datanode::DigestRequest,
    variants_of_datanode_actions: datanode::Action,
    variants_of_journal_calls: qjournal::Call,
    variants_of_journal_responses: qjournal::Response,
    variants_of_transfer_requests: transfer::Request,
    variants_of_transfer_responses: transfer::Response,
    variants_of_write_stages: transfer::WriteStage,
    variants_of_admin_requests: admin::Request,
    variants_of_admin_responses: admin::Response,
    variants_of_election_calls: election::Call,
    variants_of_election_responses: election::Response,
    variants_of_election_refusals: election::Refusal,
    variants_of_ha_requests: ha::Request,
    variants_of_ha_responses: ha::Response,
    variants_of_image_requests: image::Request,
    variants_of_image_responses: image::Response,
    variants_of_edit_operations: edit::EditOp,
}

macro_rules! hostile {
    ($($name:ident: $ty:ty),* $(,)?) => {$(
        #[test]
        fn $name() {
            let decoded = fuzz::<$ty>(1, effort::count(20_000, 400_000));
            assert!(
                effort::is_reduced() || decoded > 20,
                "only {decoded} inputs decoded; the generator does not cover this type"
            );
        }
    )*};
}

hostile! {
    random_bytes_as_batch_head: qjournal::TracedHead,
    random_bytes_as_ack: Ack,
    random_bytes_as_fault: Fault,
    random_bytes_as_client_call: client::ClientCall,
    random_bytes_as_client_reply: Answer<client::Reply>,
    random_bytes_as_datanode_request: datanode::Request,
    random_bytes_as_datanode_response: Answer<datanode::Response>,
    random_bytes_as_qjournal_request: qjournal::Request,
    random_bytes_as_qjournal_response: Answer<qjournal::Response>,
    random_bytes_as_qjournal_batch_head: qjournal::BatchHead,
    random_bytes_as_transfer_request: transfer::Request,
    random_bytes_as_transfer_response: transfer::Response,
    random_bytes_as_read_block: transfer::ReadBlock,
    random_bytes_as_admin_request: admin::Request,
    random_bytes_as_admin_response: admin::Response,
    random_bytes_as_election_request: election::Request,
    random_bytes_as_election_response: Answer<election::Response>,
    random_bytes_as_ha_request: ha::Request,
    random_bytes_as_ha_response: Answer<ha::Response>,
    random_bytes_as_edit: edit::Edit,
    random_bytes_as_digest_report: datanode::DigestReport,
    random_bytes_as_write_block: transfer::WriteBlock,
    random_bytes_as_read_reply: transfer::ReadReply,
    random_bytes_as_journal_stream: qjournal::JournalStream,
    random_bytes_as_segment_state: qjournal::SegmentState,
    random_bytes_as_put_image: image::PutImage,
    random_bytes_as_get_image: image::GetImage,
    random_bytes_as_image_reply: image::ImageReply,
}

/// A record with a bad length stops the iteration and never causes a read past the end of the
/// batch.
#[test]
fn records_stay_within_their_batch() {
    let mut rng = Rng::new(1);
    let mut decoded_count = 0;
    for _ in 0..60_000 {
        let bytes = Bytes::from(plausible_bytes(&mut rng));
        let mut remaining = bytes.len();
        let mut records = qjournal::Records::new(bytes);
        while let Some(Ok(_)) = records.next() {
            assert!(
                records.remaining() < remaining,
                "every record must consume input"
            );
            remaining = records.remaining();
            decoded_count += 1;
        }
    }
    assert!(
        decoded_count > 100,
        "only {decoded_count} records were decoded"
    );
}

#[test]
fn prelude_requires_magic_number() {
    assert_eq!(fuzz::<Prelude>(7, 60_000), 0);
}

#[test]
fn large_count_in_short_message_is_rejected() {
    // A message of a few bytes whose list claims to have four billion entries.
    let request = client::Request::ReportBadBlocks { blocks: Vec::new() };
    let mut bytes = encode(&request, VERSION).to_vec();
    let at = bytes.len() - 4;
    bytes[at..].copy_from_slice(&u32::MAX.to_le_bytes());
    let error = hadal_proto::decode::<client::Request>(Bytes::from(bytes), VERSION).unwrap_err();
    assert!(
        error.to_string().contains("exceeds the limit of"),
        "{error}"
    );
}

#[test]
fn edit_encoding_is_stable() {
    let edit = edit::Edit {
        subject: None,
        time_ms: 1_700_000_000_000,
        client: hadal_types::ClientId(0x0102_0304),
        call: hadal_types::CallId(9),
        user: 0,
        op: edit::EditOp::Mkdir {
            parent: hadal_types::InodeId(1),
            inode: hadal_types::InodeId(2),
            name: "logs".into(),
            permission: 0o755,
            owner: "ada".into(),
            group: "staff".into(),
            acl: Vec::new(),
        },
    };
    let golden = "0068e5cf8b010000040302010000000000000000000000000900000000000000020100000000000000020000000000000004000000\
                  6c6f6773ed01030000006164610500000073746166660000000000";
    let hex: String = encode(&edit, FormatVersion::V6)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    assert_eq!(hex, golden.replace(char::is_whitespace, ""));
}
