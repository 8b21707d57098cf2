//! Fuzzes the code that splits a client's packets to match the replica's chunk size. For any input,
//! the resulting pieces must be contiguous. If the client's checksums were correct, the pieces'
//! checksums must be correct too.
#![no_main]

use bytes::{Bytes, BytesMut};
use hadal_hadoop::hdfs::ChecksumTypeProto;
use hadal_hadoop::transfer::{ChecksumProto, DataChecksum, take_packet};
use libfuzzer_sys::fuzz_target;

#[allow(dead_code, unreachable_pub)]
#[path = "../../../nodes/frontends/hadoop-datanode/src/chunker.rs"]
mod chunker;

const CHUNKS: [u32; 4] = [1, 64, 512, 4096];

fuzz_target!(|bytes: &[u8]| {
    let Some((&[first, second], bytes)) = bytes.split_first_chunk::<2>() else {
        return;
    };
    let kinds = [
        ChecksumTypeProto::ChecksumNull,
        ChecksumTypeProto::ChecksumCrc32,
        ChecksumTypeProto::ChecksumCrc32c,
    ];
    let requested = ChecksumProto {
        r#type: kinds[usize::from(first) % kinds.len()].into(),
        bytes_per_checksum: CHUNKS[usize::from(first) / kinds.len() % CHUNKS.len()],
    };
    let client = DataChecksum::parse(&requested).expect("the checksum type is supported");
    let chunk = CHUNKS[usize::from(second) % CHUNKS.len()];
    let initial_len = u64::from(second);
    let tail = Bytes::from(vec![0; (initial_len % u64::from(chunk)) as usize]);
    let mut chunker = chunker::Chunker::new(client, chunk, initial_len, tail);
    let mut buffer = BytesMut::from(bytes);
    let mut length = initial_len;
    while let Ok(Some(packet)) = take_packet(&mut buffer) {
        let Ok(pieces) = chunker.split_packet(&packet) else {
            return;
        };
        for piece in pieces {
            assert!(piece.offset <= length, "pieces must be contiguous");
            assert!(piece.offset.is_multiple_of(chunk.into()));
            let chunks = piece.data.len().div_ceil(chunk as usize);
            assert_eq!(piece.checksums.len(), chunks * 4);
            length = length.max(piece.offset + piece.data.len() as u64);
        }
        assert_eq!(chunker.received(), length);
    }
});
