//! Tests short-circuit reads for Hadoop clients, which receive a replica's files over a Unix
//! socket.

use bytes::BytesMut;
use hadal_hadoop::hdfs::LocatedBlockProto;
use hadal_hadoop::transfer::short_circuit::{
    BLOCK_FORMAT_VERSION, CHECKSUM_HEADER_BYTES, OpRequestShortCircuitAccessProto, SLOT_BYTES,
    ShortCircuitShmIdProto, ShortCircuitShmResponseProto, ShortCircuitShmSlotProto,
};
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockOpResponseProto, DataChecksum, Operation, Status, put_operation,
    take_message,
};
use harness::{Rng, TestClient, TestCluster, WAIT_LIMIT, eventually, take_turn};
use prost::Message;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::fs::File;
use std::io::{IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;

/// The value that a client writes to a slot before it requests a replica.
const VALID: [u8; 8] = (1_u64 << 63).to_ne_bytes();

struct Socket(UnixStream);

impl Socket {
    fn to(cluster: &TestCluster) -> Self {
        let config = TestClient::from_config(&cluster.config_file("dn1"))
            .config()
            .clone();
        let path = config
            .hadoop
            .domain_socket_at(config.datanode.address.port());
        let stream = UnixStream::connect(
            path.expect("the cluster's directory is short enough for a socket path"),
        )
        .unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        Self(stream)
    }

    fn call<R: Message + Default>(&mut self, operation: &Operation) -> R {
        let mut buffer = BytesMut::new();
        put_operation(&mut buffer, operation);
        self.0.write_all(&buffer.split()).unwrap();
        loop {
            if let Some(response) = take_message(&mut buffer, "response").unwrap() {
                return response;
            }
            // Read one byte at a time, because the byte after the response carries the descriptors.
            let mut byte = [0];
            self.0.read_exact(&mut byte).unwrap();
            buffer.extend_from_slice(&byte);
        }
    }

    fn files<const N: usize>(&self) -> [File; N] {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(
            &self.0,
            &mut [IoSliceMut::new(&mut [0])],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )
        .unwrap();
        let Some(RecvAncillaryMessage::ScmRights(descriptors)) = control.drain().next() else {
            panic!("no descriptors were sent");
        };
        descriptors
            .map(File::from)
            .collect::<Vec<_>>()
            .try_into()
            .unwrap()
    }

    /// Requests a shared memory segment, which stays valid until this connection closes.
    fn segment(&mut self) -> (ShortCircuitShmIdProto, File) {
        let response: ShortCircuitShmResponseProto = self.call(&Operation::RequestShortCircuitShm);
        let [slots] = self.files();
        (response.id.unwrap(), slots)
    }

    /// Requests a block's data file and checksum file.
    fn open(
        &mut self,
        block: &LocatedBlockProto,
        slot: Option<(ShortCircuitShmIdProto, i32)>,
    ) -> Result<[File; 2], Status> {
        let request = OpRequestShortCircuitAccessProto {
            header: BaseHeaderProto {
                block: block.b.clone(),
                token: Some(block.block_token.clone()),
            },
            max_version: BLOCK_FORMAT_VERSION,
            slot_id: slot.map(|(shm_id, slot_idx)| ShortCircuitShmSlotProto { shm_id, slot_idx }),
        };
        match self
            .call::<BlockOpResponseProto>(&Operation::RequestShortCircuitFds(Box::new(request)))
            .status()
        {
            Status::Success => Ok(self.files()),
            refusal => Err(refusal),
        }
    }
}

/// Writes a single-block file.
fn put(cluster: &TestCluster, name: &str, content: &[u8]) -> LocatedBlockProto {
    cluster.write_local(name, content);
    cluster.dfs(&["-put", name, "/"]).ok();
    let client = TestClient::new(cluster);
    let located = client
        .block_on(client.dfs().locations(&format!("/{name}"), 0, 1))
        .unwrap();
    LocatedBlockProto::new(&located.pool, &located.blocks[0])
}

fn content_of(file: &File) -> Vec<u8> {
    let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

#[test]
fn token_grants_read_only_access_to_one_block() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let (mut socket, mut random) = (Socket::to(&cluster), Rng::fresh());
    let mut segment_socket = Socket::to(&cluster);
    let slot = Some((segment_socket.segment().0, 0));
    let mut open_files = Vec::new();
    let other = put(&cluster, "other", &random.bytes(50_000));
    // The small replica shares an extent with other replicas, and the large one has its own files.
    for length in [50_001, 3_000_321] {
        let content = random.bytes(length);
        let block = put(&cluster, &length.to_string(), &content);
        for block_token in [Default::default(), other.block_token.clone()] {
            let stolen = LocatedBlockProto {
                block_token,
                ..block.clone()
            };
            assert_eq!(
                socket.open(&stolen, slot).unwrap_err(),
                Status::ErrorAccessToken
            );
        }
        let [data, checksums] = socket.open(&block, slot).unwrap();
        assert!(content_of(&data) == content);
        // Version 1, CRC32C, 4096 bytes per checksum.
        let header = [0, 1, 2, 0, 0, 0x10, 0];
        assert!(
            content_of(&checksums)
                == [&header[..], &DataChecksum::crc32c(4096).compute(&content)].concat()
        );
        for file in [data, checksums] {
            assert!(file.write_at(b"x", 0).is_err() && file.set_len(0).is_err());
            open_files.push(file);
        }
    }
    // Opening the second replica reused the slot, which must have freed the in-memory copy of the
    // first replica.
    assert!(
        open_files[..2]
            .iter()
            .all(|file| content_of(file).is_empty())
    );
}

#[test]
fn replica_changes_invalidate_the_slot_and_never_expose_another_block() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let (mut socket, mut segment_socket, mut random) =
        (Socket::to(&cluster), Socket::to(&cluster), Rng::fresh());
    let (segment, slots) = segment_socket.segment();
    cluster.write_local("more", "more");
    let mut slot = 0;
    for length in [50_001, 3_000_321] {
        for change in [
            &["-appendToFile", "more"][..],
            &["-truncate", "-w", "1000"],
            &["-rm", "-skipTrash"],
        ] {
            slot += 1;
            let (name, content) = (format!("f{slot}"), random.bytes(length));
            let (block, at) = (put(&cluster, &name, &content), slot as u64 * SLOT_BYTES);
            slots.write_all_at(&VALID, at).unwrap();
            let [data, checksums] = socket.open(&block, Some((segment, slot))).unwrap();
            assert_eq!(content_of(&slots)[at as usize..][..8], VALID);
            cluster.dfs(&[change, &[&format!("/{name}")]].concat()).ok();
            eventually("the slot is invalidated", || {
                let is_invalid = content_of(&slots)[at as usize..][..8] == [0; 8];
                is_invalid.then_some(()).ok_or(format!("{change:?}"))
            });
            if change == ["-rm", "-skipTrash"] {
                put(&cluster, &format!("next{slot}"), &random.bytes(length));
                assert!(content_of(&data) == content);
            } else {
                assert_eq!(
                    checksums.metadata().unwrap().len(),
                    CHECKSUM_HEADER_BYTES,
                    "{change:?}"
                );
            }
        }
    }
}

#[test]
fn reader_without_shared_memory_never_sees_stale_data() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let (mut socket, content) = (Socket::to(&cluster), Rng::fresh().bytes(50_001));
    let block = put(&cluster, "f", &content);
    let [data, checksums] = socket.open(&block, None).unwrap();
    let [closed_data, closed_checksums] = socket.open(&block, None).unwrap();
    drop(closed_checksums);
    eventually("the closed replica's memory is freed", || {
        let length = closed_data.metadata().unwrap().len();
        (length == 0).then_some(()).ok_or(format!("{length} bytes"))
    });
    assert!(content_of(&data) == content);
    cluster.dfs(&["-truncate", "-w", "1000", "/f"]).ok();
    assert!(content_of(&data).is_empty());
    assert_eq!(checksums.metadata().unwrap().len(), CHECKSUM_HEADER_BYTES);
}
