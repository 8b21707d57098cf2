//! The encoding of version 1 never changes, and what later versions add is left out of it.

use bytes::Bytes;
use hadal_proto::client::{ClientCall, Request};
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::{Fault, FaultClass, Wire, decode, decode_kept, encode, encode_kept};
use hadal_types::{
    BlockPoolId, CallId, ClientId, ClusterId, FormatRange, FormatVersion, InodeId, NamespaceInfo,
    TxId,
};
use std::fmt::Debug;

const FIRST: FormatVersion = FormatVersion(1);

fn bytes_of(hex: &str) -> Bytes {
    let digit = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(digit).collect()
}

/// What is kept on disks begins with its version.
fn is_kept_as<T: Wire + PartialEq + Debug>(value: &T, hex: &str) {
    assert_eq!(encode_kept(value, FIRST), bytes_of(hex));
    assert_eq!(
        decode_kept(bytes_of(hex), FormatRange::KNOWN).as_ref(),
        Ok(value)
    );
}

fn is_sent_as<T: Wire + PartialEq + Debug>(value: &T, hex: &str) {
    assert_eq!(encode(value, FIRST), bytes_of(hex));
    assert_eq!(decode(bytes_of(hex), FIRST).as_ref(), Ok(value));
}

/// Disks and peers of Hadal 0.2.0 have these bytes. They were computed from the description of the format, not with this code.
#[test]
fn version_1_is_fixed() {
    let create = EditOp::Create {
        parent: InodeId(1),
        inode: InodeId(7),
        name: "f".into(),
        permission: 0o644,
        owner: "alice".into(),
        group: "staff".into(),
        replication: 3,
        block_size: 128 << 20,
        holder: ClientId(0xab),
        replaced: None,
    };
    is_kept_as(
        &Edit {
            time_ms: 1_700_000_000_000,
            client: ClientId(0xab),
            call: CallId(4),
            op: create,
        },
        "01000068e5cf8b010000ab000000000000000000000000000000040000000000000003010000000000000007\
         000000000000000100000066a40105000000616c69636505000000737461666603000000000800000000ab00\
         000000000000000000000000000000",
    );
    is_kept_as(
        &Edit {
            time_ms: 5,
            client: ClientId(0),
            call: CallId(0),
            op: EditOp::FinishUpgrade { version: FIRST },
        },
        "01000500000000000000000000000000000000000000000000000000000000000000300100",
    );
    is_kept_as(
        &NamespaceInfo {
            namespace_id: 7,
            cluster_id: ClusterId("CID-1".into()),
            block_pool_id: BlockPoolId("BP-1".into()),
            created_ms: 1_700_000_000_000,
        },
        "01000700000000000000050000004349442d310400000042502d310068e5cf8b010000",
    );
    is_sent_as(
        &ClientCall {
            client: ClientId(0xab),
            call: CallId(4),
            seen: TxId(9),
            from_standby: true,
            proxied: None,
            request: Request::GetFileInfo { path: "/a".into() },
            trace: None,
        },
        "ab0000000000000000000000000000000400000000000000090000000000000001000000020000002f61",
    );
    is_sent_as(
        &Fault::new(FaultClass::Standby, "nn1 is standby").with_hint("nn2"),
        "080e0000006e6e31206973207374616e6462790000000000000000030000006e6e3200",
    );
}

/// Release builds do not have a next version.
#[cfg(debug_assertions)]
#[test]
fn older_versions_lack_what_was_added() {
    use hadal_proto::DecodeError;
    use hadal_proto::admin::NamenodeStats;
    use hadal_proto::codec::Output;

    let stats = NamenodeStats {
        inodes: 5,
        note: "new".into(),
        ..NamenodeStats::default()
    };
    let new = encode(&stats, FormatVersion::NEXT);
    assert_eq!(decode(new, FormatVersion::NEXT).as_ref(), Ok(&stats));
    let old: NamenodeStats = decode(encode(&stats, FIRST), FIRST).unwrap();
    assert_eq!((old.inodes, &*old.note), (5, ""));

    let note = EditOp::Note { text: "new".into() };
    let mut bytes = Vec::new();
    let mut out = Output::new(&mut bytes, FIRST);
    note.encode(&mut out);
    let missing = out.check().expect_err("version 1 has no such edit");
    assert_eq!(
        (missing.what, missing.since),
        ("EditOp::Note", FormatVersion::NEXT)
    );
    let read: Result<EditOp, _> = decode(encode(&note, FormatVersion::NEXT), FIRST);
    assert!(
        matches!(read, Err(DecodeError::UnknownTag { tag: 255, .. })),
        "{read:?}"
    );
}

/// Old software says what it met, and what to do.
#[test]
fn a_newer_version_is_refused_by_name() {
    let readable = FormatRange::default();
    let newer = encode_kept(&5u64, FormatVersion(readable.newest.0 + 1));
    let error = decode_kept::<u64>(newer, readable).unwrap_err().to_string();
    assert!(
        error.contains("version 2") && error.contains("start the newer software"),
        "{error}"
    );
}
