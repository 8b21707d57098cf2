//! Tests short-circuit reads for Hadoop clients, which receive a replica's files over a Unix
//! socket.

use bytes::BytesMut;
use hadal_hadoop::hdfs::LocatedBlockProto;
use hadal_hadoop::transfer::short_circuit::{
    BLOCK_FORMAT_VERSION, OpRequestShortCircuitAccessProto, SLOT_BYTES, ShortCircuitShmIdProto,
    ShortCircuitShmResponseProto, ShortCircuitShmSlotProto,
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

    /// Requests a block's data file and checksum file, as Hadoop's client does.
    fn open(
        &mut self,
        block: &LocatedBlockProto,
        slot: Option<(ShortCircuitShmIdProto, i32)>,
    ) -> Result<[File; 2], Status> {
        self.request(block, slot, Some(true))
    }

    fn open_as_libhdfs3(&mut self, block: &LocatedBlockProto) -> Result<[File; 2], Status> {
        self.request(block, None, None)
    }

    fn request(
        &mut self,
        block: &LocatedBlockProto,
        slot: Option<(ShortCircuitShmIdProto, i32)>,
        supports_receipt_verification: Option<bool>,
    ) -> Result<[File; 2], Status> {
        let request = OpRequestShortCircuitAccessProto {
            header: BaseHeaderProto {
                block: block.b.clone(),
                token: Some(block.block_token.clone()),
            },
            max_version: BLOCK_FORMAT_VERSION,
            slot_id: slot.map(|(shm_id, slot_idx)| ShortCircuitShmSlotProto { shm_id, slot_idx }),
            supports_receipt_verification,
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

#[track_caller]
fn assert_holds([data, checksums]: &[File; 2], content: &[u8]) {
    assert!(content_of(data) == content, "wrong data");
    // Version 1, CRC32C, 4096 bytes per checksum.
    let header = [0, 1, 2, 0, 0, 0x10, 0];
    let expected = [&header[..], &DataChecksum::crc32c(4096).compute(content)].concat();
    assert!(content_of(checksums) == expected, "wrong checksums");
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
        let files = socket.open(&block, slot).unwrap();
        assert_holds(&files, &content);
        for file in files {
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
            let files = socket.open(&block, Some((segment, slot))).unwrap();
            assert_eq!(content_of(&slots)[at as usize..][..8], VALID);
            cluster.dfs(&[change, &[&format!("/{name}")]].concat()).ok();
            eventually("the slot is invalidated", || {
                let is_invalid = content_of(&slots)[at as usize..][..8] == [0; 8];
                is_invalid.then_some(()).ok_or(format!("{change:?}"))
            });
            if change == ["-rm", "-skipTrash"] {
                put(&cluster, &format!("next{slot}"), &random.bytes(length));
                assert_holds(&files, &content);
            } else {
                // A stream in progress finds data and checksums that match.
                let found = content_of(&files[0]);
                assert!(found.starts_with(&content[..1000]));
                assert_holds(&files, &found);
            }
        }
    }
}

#[test]
fn cached_descriptors_follow_changes_across_restarts() {
    let _turn = take_turn();
    let (cluster, mut random) = (TestCluster::start(1), Rng::fresh());
    let mut content = random.bytes(2_000_321);
    let block = put(&cluster, "f", &content);
    let mut socket = Socket::to(&cluster);
    let held = [socket.open(&block, None), socket.open_as_libhdfs3(&block)].map(Result::unwrap);
    for step in ["append", "stop", "truncate", "append", "kill", "append"] {
        match step {
            "append" => {
                let more = random.bytes(300_001);
                cluster.write_local("more", &more);
                cluster.dfs(&["-appendToFile", "more", "/f"]).ok();
                content.extend(more);
            }
            "truncate" => {
                cluster.dfs(&["-truncate", "-w", "1000", "/f"]).ok();
                content.truncate(1000);
            }
            "stop" => {
                cluster.dev(&["stop", "dn1"]).ok();
                cluster.start_datanode("dn1");
            }
            _ => {
                cluster.kill_node("dn1");
                cluster.start_datanode("dn1");
            }
        }
        println!("after {step}");
        for files in &held {
            assert_holds(files, &content);
        }
    }
}

#[test]
fn copy_of_a_small_replica_needs_shared_memory_and_outlives_the_datanode() {
    let _turn = take_turn();
    let (cluster, content) = (TestCluster::start(1), Rng::fresh().bytes(50_001));
    let block = put(&cluster, "f", &content);
    let (mut socket, mut segment_socket) = (Socket::to(&cluster), Socket::to(&cluster));
    for refused in [socket.open(&block, None), socket.open_as_libhdfs3(&block)] {
        assert_eq!(refused.unwrap_err(), Status::ErrorUnsupported);
    }
    let files = socket
        .open(&block, Some((segment_socket.segment().0, 0)))
        .unwrap();
    cluster.dev(&["stop", "dn1"]).ok();
    assert_holds(&files, &content);
}
