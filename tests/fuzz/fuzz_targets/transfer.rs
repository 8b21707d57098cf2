//! Fuzzes what a client sends to a DataNode's port before any block data: the operations, and the
//! fields that Hadal converts to its own types.
#![no_main]

use bytes::BytesMut;
use hadal_hadoop::hdfs::{TokenProto, parse_storage};
use hadal_hadoop::transfer::{DataChecksum, Operation, put_operation, take_operation};
use hadal_types::StorageUuid;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut buffer = BytesMut::from(bytes);
    let Ok(Some(operation)) = take_operation(&mut buffer) else {
        return;
    };
    match &operation {
        Operation::WriteBlock(request) => {
            let base = &request.header.base_header;
            drop((base.block.block(), base.block.pool()));
            drop(base.token.as_ref().map(TokenProto::block_token));
            if let Ok(checksum) = DataChecksum::parse(&request.requested_checksum) {
                assert!(checksum.verify(bytes, &checksum.compute(bytes)).is_ok());
            }
            for target in &request.targets {
                drop(target.target(StorageUuid(0)));
            }
            for storage in &request.target_storage_ids {
                let _ = parse_storage(storage);
            }
        }
        Operation::BlockGroupChecksum(request) => {
            drop(request.header.check_single_block());
            if let Some(policy) = request.ec_policy.policy() {
                let length = request.requested_num_bytes;
                let blocks = (0..policy.data()).map(|index| policy.internal_length(length, index));
                assert_eq!(blocks.sum::<u64>(), length);
            }
        }
        _ => {}
    }
    // Anything that parses must round-trip.
    let mut encoded = BytesMut::new();
    put_operation(&mut encoded, &operation);
    if !matches!(operation, Operation::Unsupported(_)) {
        assert_eq!(take_operation(&mut encoded), Ok(Some(operation)));
    }
});
