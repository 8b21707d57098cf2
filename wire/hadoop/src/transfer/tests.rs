use super::*;
use crate::hdfs::{ChecksumTypeProto, ExtendedBlockProto};
use bytes::{BufMut, Bytes, BytesMut};
use data_encoding::HEXLOWER;
use proptest::collection::vec;
use proptest::prelude::*;

fn read(offset: u64, len: u64) -> Operation {
    Operation::ReadBlock(Box::new(OpReadBlockProto {
        header: ClientOperationHeaderProto {
            base_header: BaseHeaderProto {
                block: ExtendedBlockProto {
                    pool_id: "BP-1".into(),
                    block_id: 1_073_741_825,
                    generation_stamp: 1001,
                    num_bytes: Some(5),
                },
                token: None,
            },
            client_name: "me".into(),
        },
        offset,
        len,
        send_checksums: None,
    }))
}

/// Operations captured from Hadoop 3.3.6's `Sender`.
const WRITE: &str = "001c50e5010a420a330a140a0442502d3110818080800418e9072080808040121b0a0301020312001a10484446535f424c4f434b5f544f4b454e\
    2200120b444653436c69656e745f3112740a450a093132372e302e302e3112096c6f63616c686f73741a23646e2d3030303030303030303030303030\
    303030303030303030303030303030303031208b4d2800308b4d3800100018002000280030003800420d2f64656661756c742d7261636b4800500058\
    00600068007800800100880100200628023000380040004a05080210800452005801600168007000780082010444532d318a010444532d32";
const READ: &str = "001c514d0a420a330a140a0442502d3110818080800418e9072080808040121b0a0301020312001a10484446535f424c4f434b5f544f4b454e2200\
    120b444653436c69656e745f31106418c80120012a00";
const TRANSFER: &str = "001c56c2010a420a330a140a0442502d3110818080800418e9072080808040121b0a0301020312001a10484446535f424c4f434b5f544f4b\
    454e2200120b444653436c69656e745f3112740a450a093132372e302e302e3112096c6f63616c686f73741a23646e2d303030303030303030303030\
    3030303030303030303030303030303030303031208b4d2800308b4d3800100018002000280030003800420d2f64656661756c742d7261636b480050\
    0058006000680078008001008801001801220444532d32";
const CHECKSUM: &str = "001c553b0a330a140a0442502d3110818080800418e9072080808040121b0a0301020312001a10484446535f424c4f434b5f544f4b454e22\
    00120408021000";

fn from_hex(text: &str) -> BytesMut {
    HEXLOWER.decode(text.as_bytes()).unwrap()[..].into()
}

/// Decodes an operation. Also checks that any truncated version of it is reported as incomplete,
/// and that trailing bytes are left in the buffer.
fn decode_incrementally(text: &str) -> Operation {
    let mut bytes = from_hex(text);
    for prefix_len in 0..bytes.len() {
        assert_eq!(
            take_operation(&mut BytesMut::from(&bytes[..prefix_len])),
            Ok(None)
        );
    }
    bytes.put_slice(b"more");
    let operation = take_operation(&mut bytes).unwrap().unwrap();
    assert_eq!(&bytes[..], b"more");
    operation
}

#[test]
fn decodes_operations_sent_by_java() {
    let base = |base: &BaseHeaderProto| {
        let block = &base.block;
        assert_eq!(
            (&*block.pool_id, block.block_id, block.generation_stamp),
            ("BP-1", 1_073_741_825, 1001)
        );
        assert_eq!(block.num_bytes, Some(128 << 20));
        assert_eq!(&base.token.as_ref().unwrap().identifier[..], [1, 2, 3]);
    };
    let Operation::WriteBlock(request) = decode_incrementally(WRITE) else {
        panic!("expected WRITE_BLOCK");
    };
    base(&request.header.base_header);
    assert_eq!(request.header.client_name, "DFSClient_1");
    assert_eq!(request.stage(), BlockConstructionStage::PipelineSetupCreate);
    assert_eq!((request.pipeline_size, request.targets.len()), (2, 1));
    assert_eq!(request.targets[0].id.ip_addr, "127.0.0.1");
    assert_eq!(request.targets[0].id.xfer_port, 9867);
    assert_eq!(request.storage_id.as_deref(), Some("DS-1"));
    assert_eq!(request.target_storage_ids, ["DS-2"]);
    assert_eq!(
        DataChecksum::parse(&request.requested_checksum),
        Ok(DataChecksum::crc32c(512))
    );

    let Operation::ReadBlock(request) = decode_incrementally(READ) else {
        panic!("expected READ_BLOCK");
    };
    base(&request.header.base_header);
    assert_eq!(
        (request.offset, request.len, request.send_checksums()),
        (100, 200, true)
    );

    let Operation::TransferBlock(request) = decode_incrementally(TRANSFER) else {
        panic!("expected TRANSFER_BLOCK");
    };
    base(&request.header.base_header);
    assert_eq!(request.targets[0].id.xfer_port, 9867);
    assert_eq!(request.target_storage_ids, ["DS-2"]);

    let Operation::BlockChecksum(request) = decode_incrementally(CHECKSUM) else {
        panic!("expected BLOCK_CHECKSUM");
    };
    base(&request.header);
    let options = request.block_checksum_options.unwrap();
    assert_eq!(
        options.block_checksum_type(),
        BlockChecksumTypeProto::CompositeCrc
    );
}

#[test]
fn invalid_operations_are_rejected_early() {
    let take = |bytes: &[u8]| take_operation(&mut BytesMut::from(bytes)).unwrap_err();
    assert_eq!(take(&[0xde, 0xad]), TransferError::Sasl);
    assert_eq!(take(b"GET "), TransferError::Version { found: 0x4745 });
    assert_eq!(take(&[0, 28, 3]), TransferError::Opcode { opcode: 3 });
    let too_long = take(&[0, 28, 80, 0xff, 0xff, 0xff, 0x7f]);
    assert!(
        matches!(too_long, TransferError::Length { .. }),
        "{too_long}"
    );
}

#[test]
fn responses_are_long_enough_for_the_go_client() {
    let mut out = BytesMut::new();
    put_message(&mut out, &BlockOpResponseProto::new(Status::Success, ""));
    assert!(out.len() >= 5);
    out.clear();
    put_message(&mut out, &PipelineAckProto::new(0, 1));
    assert_eq!(&out[..], [9, 0x08, 0, 0x10, 0, 0x18, 0, 0x22, 1, 0]);
    out.clear();
    // `seqno` is zigzag-encoded. The flags are packed, but the statuses are not.
    put_message(
        &mut out,
        &PipelineAckProto::failed(3, 1, Status::ErrorChecksum),
    );
    assert_eq!(
        &out[..],
        [12, 0x08, 6, 0x10, 0, 0x10, 2, 0x18, 0, 0x22, 2, 0, 2]
    );
}

/// The expected bytes match the output of Java's `PacketHeader`.
#[test]
fn packet_layout_matches_java() {
    let bytes: &[u8] = &[
        0, 0, 0, 13, 0, 25, // payload length (4 + 4 + 5), header length
        0x09, 0, 2, 0, 0, 0, 0, 0, 0, // offsetInBlock 512
        0x11, 7, 0, 0, 0, 0, 0, 0, 0, // seqno
        0x18, 0, // lastPacketInBlock
        0x25, 5, 0, 0, 0, // dataLen
        0x9a, 0x71, 0xbb, 0x4c, // CRC32C, big-endian
        b'h', b'e', b'l', b'l', b'o',
    ];
    for prefix_len in 0..bytes.len() {
        assert_eq!(
            take_packet(&mut BytesMut::from(&bytes[..prefix_len])),
            Ok(None)
        );
    }
    let packet = take_packet(&mut BytesMut::from(bytes)).unwrap().unwrap();
    assert_eq!((packet.offset(), packet.header.seqno), (512, 7));
    assert_eq!(&packet.data[..], b"hello");
    let checksum = DataChecksum::crc32c(512);
    assert_eq!(checksum.verify(&packet.data, &packet.checksums), Ok(()));
    let mut out = BytesMut::new();
    put_packet_head(&mut out, &packet.header, &packet.checksums);
    out.put_slice(&packet.data);
    assert_eq!(&out[..], bytes);
    // The expected bytes are the output of Java's `new PacketHeader(9, 512, 7, false, 5, true)`.
    // They contain only the length fields and the header.
    let mut synced = BytesMut::new();
    let header = PacketHeaderProto {
        sync_block: Some(true),
        ..packet.header
    };
    put_packet_head(&mut synced, &header, &[]);
    let java = from_hex("00000009001b090002000000000000110700000000000000180025050000002801");
    assert_eq!(synced, java);
}

#[test]
fn inconsistent_packets_are_rejected() {
    let header = |offset_in_block, data_len| PacketHeaderProto {
        offset_in_block,
        data_len,
        ..PacketHeaderProto::default()
    };
    let mut out = BytesMut::new();
    put_packet_head(&mut out, &header(0, 0), &[]);
    let valid = out.clone();
    // Make the header claim more data than the packet holds.
    out[6 + 9 + 9 + 2 + 1] = 1;
    assert!(matches!(
        take_packet(&mut out),
        Err(TransferError::Packet { .. })
    ));
    let mut negative = BytesMut::new();
    put_packet_head(&mut negative, &header(-1, 0), &[]);
    assert!(take_packet(&mut negative).is_err());
    for length in [[0, 0, 0, 3], [1, 0, 0, 1], [0xff; 4]] {
        let mut corrupted = valid.clone();
        corrupted[..4].copy_from_slice(&length);
        assert!(matches!(
            packet_length(&corrupted),
            Err(TransferError::Length { .. })
        ));
    }
}

#[test]
fn checksums_find_the_bad_chunk() {
    let data: Bytes = (0..2000u32).map(|n| n as u8).collect();
    let mut corrupted = data.to_vec();
    corrupted[1030] ^= 1;
    for kind in [
        ChecksumTypeProto::ChecksumCrc32,
        ChecksumTypeProto::ChecksumCrc32c,
    ] {
        let requested = ChecksumProto {
            r#type: kind.into(),
            bytes_per_checksum: 512,
        };
        let checksum = DataChecksum::parse(&requested).unwrap();
        assert_eq!(checksum.to_proto(), requested);
        let sums = checksum.compute(&data);
        assert_eq!(checksum.verify(&data, &sums), Ok(()));
        assert_eq!(checksum.verify(&corrupted, &sums), Err(2));
        assert_eq!(checksum.verify(&data, &sums[4..]), Err(0));
    }
    for (kind, chunk) in [(7, 512), (2, 0), (2, u32::MAX)] {
        let requested = ChecksumProto {
            r#type: kind,
            bytes_per_checksum: chunk,
        };
        assert!(DataChecksum::parse(&requested).is_err());
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in vec(any::<u8>(), 0..300), opcode in 78u8..92) {
        let take = |bytes: &[u8]| {
            drop(take_packet(&mut BytesMut::from(bytes)));
            drop(take_operation(&mut BytesMut::from(bytes)));
            drop(take_message::<ClientReadStatusProto>(&mut BytesMut::from(bytes), "status"));
            drop(take_message::<BlockOpResponseProto>(&mut BytesMut::from(bytes), "answer"));
        };
        take(&bytes);
        // Try again with valid length fields, so that the decoder parses the rest.
        let length = bytes.len() as u8 & 0x7f;
        let operation = [&[0, 28, opcode, length], &bytes[..]].concat();
        take(&operation);
        if bytes.len() > 6 {
            let header = bytes[5] as usize % (bytes.len() - 6);
            let payload = (bytes.len() - 6 - header + 4) as u32;
            bytes[..4].copy_from_slice(&payload.to_be_bytes());
            bytes[4..6].copy_from_slice(&(header as u16).to_be_bytes());
            take(&bytes);
        }
    }

    #[test]
    fn operations_round_trip(offset: u64, len: u64) {
        let mut out = BytesMut::new();
        put_operation(&mut out, &read(offset, len));
        prop_assert_eq!(take_operation(&mut out), Ok(Some(read(offset, len))));
        prop_assert!(out.is_empty());
    }
}
