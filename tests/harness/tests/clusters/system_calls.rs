//! Counts the system calls of real DataNodes. Unlike times, the counts barely depend on the
//! machine. Also checks which calls the shards make.

use crate::console::{expect, metric};
use crate::kerberos::connection::Connection;
use bytes::BytesMut;
use hadal_client_core::CreateOptions;
use hadal_hadoop::hdfs::LocatedBlockProto;
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockConstructionStage, BlockOpResponseProto, ClientOperationHeaderProto,
    DataChecksum, OpReadBlockProto, OpWriteBlockProto, Operation, PacketHeaderProto,
    PipelineAckProto, Status, put_operation, put_packet_head, take_message,
};
use hadal_proto::client::{Request, Response};
use harness::{TestClient, TestCluster, eventually, report_skipped, take_turn};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

const DATANODES: [&str; 3] = ["dn1", "dn2", "dn3"];
/// A development cluster's short timers would add calls, and would give up on a node that is slow
/// because it is traced.
const SETTINGS: [(&str, &str); 6] = [
    ("HADAL_CLUSTER__CONNECTION_TIMEOUT", "30s"),
    ("HADAL_DATANODE__HEARTBEAT_INTERVAL", "3s"),
    ("HADAL_DATANODE__PEER_CHECK_INTERVAL", "0"),
    ("HADAL_DATANODE__STREAM_TIMEOUT", "60s"),
    ("HADAL_NAMENODE__STALE_INTERVAL", "300s"),
    ("HADAL_NAMENODE__DEAD_INTERVAL", "600s"),
];
const RECORD: [u8; 512] = [7; 512];
const CHECKSUM: DataChecksum = DataChecksum::crc32c(512);
const BATCHES: usize = 250;
/// Few enough that many batches fit between two timers. A single flush would not do, because a
/// node's last calls for it may come after the acknowledgment.
const FLUSHES_PER_BATCH: usize = 4;

/// A DataNode that runs under `strace`.
struct Traced {
    strace: Child,
    trace: PathBuf,
    /// The length of the trace at the end of each batch.
    ends: Vec<usize>,
}

impl Traced {
    /// Restarts the node as a child of `strace`, because attaching to it may need privileges.
    fn restart(cluster: &TestCluster, id: &str, options: &[&str]) -> Self {
        cluster.dev(&["stop", id]).ok();
        let [trace, log] = ["trace", "log"].map(|kind| cluster.local(&format!("{id}.{kind}")));
        let strace = Command::new("strace")
            .args(options)
            .args(["-f", "-o"])
            .arg(&trace)
            .arg(harness::hadal())
            .args(["datanode", "--id", id, "--config"])
            .arg(cluster.config_file(id))
            .env_clear()
            .envs(std::env::vars().filter(|(name, _)| !name.starts_with("HADAL_")))
            .envs(SETTINGS)
            .env("HADAL_DISK__BACKEND", "io_uring")
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let traced = Self {
            strace,
            trace,
            ends: Vec::new(),
        };
        eventually("the DataNode has registered", || {
            let log = fs::read_to_string(&log).unwrap();
            log.contains("registered with NameNode")
                .then_some(())
                .ok_or(log)
        });
        traced
    }

    fn end_batch(&mut self) {
        // `strace` writes each call's name before the call runs.
        self.ends
            .push(self.trace.metadata().unwrap().len() as usize);
    }

    /// Returns how often the node makes each call per flush.
    fn calls_per_flush(&self) -> BTreeMap<String, f64> {
        let trace = fs::read_to_string(&self.trace).unwrap();
        let mut batches: Vec<_> = self
            .ends
            .windows(2)
            .map(|ends| &trace[ends[0]..ends[1]])
            .collect();
        batches.sort_by_cached_key(|batch| calls(batch).count());
        // On a slow machine, timers and heartbeats add calls to most batches. The very cheapest
        // ones were lucky with their scheduling, so take the lower quartile.
        let mut counts = BTreeMap::new();
        for name in calls(batches[batches.len() / 4]) {
            *counts.entry(name.into()).or_default() += 1.0 / FLUSHES_PER_BATCH as f64;
        }
        assert!(!counts.is_empty(), "found no calls in the trace");
        counts
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        // The cluster kills the DataNode itself.
        drop(self.strace.kill());
        drop(self.strace.wait());
    }
}

/// Returns the names of the calls that begin in part of a trace, from lines like `PID name(...`.
fn calls(trace: &str) -> impl Iterator<Item = &str> {
    trace.lines().filter_map(|line| {
        let (thread, name) = line.split_once('(')?.0.split_once(' ')?;
        let name = name.trim_start();
        let is_name = name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_');
        (is_name && thread.parse::<u32>().is_ok()).then_some(name)
    })
}

/// Writes a block as Hadoop's client does.
struct Pipeline {
    connection: Connection,
    seqno: i64,
}

impl Pipeline {
    fn open(block: &LocatedBlockProto) -> Result<Self, String> {
        let request = OpWriteBlockProto {
            header: ClientOperationHeaderProto {
                base_header: BaseHeaderProto {
                    block: block.b.clone(),
                    token: Some(block.block_token.clone()),
                },
                client_name: "DFSClient_test".into(),
            },
            targets: block.locs[1..].to_vec(),
            target_storage_ids: block.storage_ids[1..].to_vec(),
            stage: BlockConstructionStage::PipelineSetupCreate.into(),
            pipeline_size: block.locs.len() as u32,
            requested_checksum: CHECKSUM.to_proto(),
            ..OpWriteBlockProto::default()
        };
        let mut bytes = BytesMut::new();
        put_operation(&mut bytes, &Operation::WriteBlock(Box::new(request)));
        let mut connection = Connection::open(block.locs[0].id.xfer_port as u16);
        connection.send(&bytes);
        let response: BlockOpResponseProto = connection
            .receive(|input| take_message(input, "response").unwrap())
            .unwrap();
        match response.status() {
            Status::Success => Ok(Self {
                connection,
                seqno: 0,
            }),
            _ => Err(format!("{response:?}")),
        }
    }

    /// Sends a record, and waits until all three DataNodes have acknowledged it.
    fn hflush(&mut self) {
        let header = PacketHeaderProto {
            offset_in_block: self.seqno * RECORD.len() as i64,
            seqno: self.seqno,
            data_len: RECORD.len() as i32,
            ..PacketHeaderProto::default()
        };
        let mut packet = BytesMut::new();
        put_packet_head(&mut packet, &header, &CHECKSUM.compute(&RECORD));
        packet.extend_from_slice(&RECORD);
        self.connection.send(&packet);
        let ack = self
            .connection
            .receive(|input| take_message(input, "ack").unwrap());
        assert_eq!(ack, Ok(PipelineAckProto::new(self.seqno, DATANODES.len())));
        self.seqno += 1;
    }
}

/// A DataNode with several volumes hands its writes to the disk's lane.
#[test]
fn hflush_costs_three_datanodes_at_most_28_system_calls() {
    check_hflush(2, 28.0);
}

/// Only a DataNode with a single volume writes through the shard's ring.
#[test]
fn hflush_costs_three_single_volume_datanodes_at_most_24_system_calls() {
    check_hflush(1, 24.0);
}

fn can_trace() -> bool {
    let probe = Command::new("strace").arg("true").output();
    let can_trace = probe.is_ok_and(|it| it.status.success());
    if !can_trace {
        report_skipped("strace is not installed, or ptrace is forbidden");
    }
    can_trace
}

fn check_hflush(volumes: usize, calls_max: f64) {
    if !can_trace() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::unstarted(1, 1, 3, &SETTINGS, &["--shards", "2"]);
    cluster.up().ok();
    let metrics = expect(&cluster, "dn1", "/metrics", 200, "hadal_disk_backend_info");
    if metrics.contains(r#"hadal_disk_backend_info{backend="threads"} 1"#) {
        return report_skipped("io_uring is unavailable");
    }
    for id in DATANODES {
        let dirs = format!("{:?}", &cluster.volumes(id)[..volumes]);
        cluster.configure(id, &[("dirs", &dirs)]);
    }
    let mut nodes = DATANODES.map(|id| Traced::restart(&cluster, id, &["-e", "raw=all"]));

    let client = TestClient::new(&cluster);
    let (dfs, mut attempts) = (client.dfs(), 0);
    let (_file, mut pipeline) = eventually("a pipeline has all the DataNodes", || {
        attempts += 1;
        let path = format!("/log{attempts}");
        let file = client
            .block_on(dfs.create(&path, &CreateOptions::default()))
            .unwrap();
        let pool = client.block_on(dfs.locations(&path, 0, 1)).unwrap().pool;
        let request = Request::AddBlock {
            path,
            inode: file.written_file().inode,
            previous: None,
            exclude: Vec::new(),
            favored: Vec::new(),
            writer_host: None,
            avoids_writer: false,
        };
        let block = match client.block_on(dfs.call(request)) {
            Ok(Response::LocatedBlock { block: Some(block) }) => {
                LocatedBlockProto::new(&pool, &block)
            }
            other => return Err(format!("{other:?}")),
        };
        if block.locs.len() < DATANODES.len() {
            return Err(format!("{:?}", block.locs));
        }
        Ok((file, Pipeline::open(&block)?))
    });

    for _ in 0..=BATCHES {
        for _ in 0..FLUSHES_PER_BATCH {
            pipeline.hflush();
        }
        nodes.iter_mut().for_each(Traced::end_batch);
    }
    let counts = nodes.each_ref().map(Traced::calls_per_flush);
    let total: f64 = counts.iter().flat_map(BTreeMap::values).sum();
    let by_node = counts.map(|it| format!("{it:?}")).join("\n");
    println!("{total} system calls per hflush. By DataNode:\n{by_node}");
    assert!(total <= calls_max, "an hflush costs {total} system calls");

    // An hflush need not reach the disk, but a closed file does.
    let written = |route: &str| -> f64 {
        let series = format!(r#"hadal_disk_route_written_bytes_total{{route="{route}"}}"#);
        let by_node = DATANODES.map(|id| metric(&cluster, id, &series));
        by_node.iter().sum()
    };
    let on_io_uring = || written("ring") + written("lane");
    let (content, before) = (vec![7u8; 8 << 20], [on_io_uring(), written("threads")]);
    cluster.write_local("bulk", &content);
    cluster.dfs(&["-put", "bulk", "/bulk"]).ok();
    assert!(on_io_uring() - before[0] >= content.len() as f64);
    // With several volumes, a write that a busy machine is slow to start moves to a thread.
    let moved_bytes_max = if volumes > 1 { content.len() } else { 0 };
    assert!(written("threads") - before[1] <= moved_bytes_max as f64);
}

/// Reads a whole block as Hadoop's client does.
fn read_block(block: &LocatedBlockProto, length: usize) {
    let request = OpReadBlockProto {
        header: ClientOperationHeaderProto {
            base_header: BaseHeaderProto {
                block: block.b.clone(),
                token: Some(block.block_token.clone()),
            },
            client_name: "DFSClient_test".into(),
        },
        len: length as u64,
        ..OpReadBlockProto::default()
    };
    let mut bytes = BytesMut::new();
    put_operation(&mut bytes, &Operation::ReadBlock(Box::new(request)));
    let mut connection = Connection::open(block.locs[0].id.xfer_port as u16);
    connection.send(&bytes);
    let received = connection.receive(|input| (input.len() > length).then_some(()));
    received.unwrap();
}

/// `nodes/docs/architecture/threads.md` explains why these calls cannot wait for a device.
#[test]
fn shards_make_only_harmless_calls_on_the_files_of_a_volume() {
    const HARMLESS: [(&str, &str); 7] = [
        ("openat2", "RESOLVE_CACHED"),
        ("fstat", ""),
        ("newfstatat", "AT_EMPTY_PATH"),
        ("mmap", "PROT_NONE"),
        ("fadvise64", "POSIX_FADV_RANDOM"),
        ("fcntl", ""),
        ("flock", "LOCK_UN"),
    ];
    if !can_trace() {
        return;
    }
    let _turn = take_turn();
    let cluster = TestCluster::unstarted(1, 1, 1, &SETTINGS, &["--shards", "2"]);
    cluster.up().ok();
    let metrics = expect(&cluster, "dn1", "/metrics", 200, "hadal_disk_backend_info");
    if metrics.contains(r#"hadal_disk_backend_info{backend="threads"} 1"#) {
        return report_skipped("io_uring is unavailable");
    }
    let node = Traced::restart(&cluster, "dn1", &["-y", "-s", "0"]);
    let started = node.trace.metadata().unwrap().len() as usize;
    let client = TestClient::new(&cluster);
    for (name, length) in [("small", 100), ("large", 3 << 20)] {
        let path = format!("/{name}");
        cluster.write_local(name, vec![7; length]);
        cluster.dfs(&["-put", name, &path]).ok();
        let located = client
            .block_on(client.dfs().locations(&path, 0, 1))
            .unwrap();
        // The first reads bypass or fill the page cache.
        for _ in 0..3 {
            read_block(
                &LocatedBlockProto::new(&located.pool, &located.blocks[0]),
                length,
            );
        }
        cluster.dfs(&["-appendToFile", name, &path]).ok();
        cluster.dfs(&["-truncate", "-w", "50", &path]).ok();
        cluster.dfs(&["-rm", "-skipTrash", &path]).ok();
    }

    let trace = fs::read_to_string(&node.trace).unwrap();
    let lines = trace[started..].lines().skip(1);
    let lines = lines.filter_map(|line| Some((line.split_once(' ')?.0, calls(line).next()?, line)));
    let sockets = lines.clone().filter(|(_, name, _)| *name == "recvmmsg");
    let shards: BTreeSet<&str> = sockets.map(|(thread, ..)| thread).collect();
    assert!(!shards.is_empty(), "found no shard in the trace");
    let volumes = cluster.volumes("dn1");
    let is_on_volume = |line: &str| volumes.iter().any(|it| line.contains(it.to_str().unwrap()));
    let mut elsewhere = BTreeSet::new();
    for (thread, name, line) in lines.filter(|(.., line)| is_on_volume(line)) {
        if shards.contains(thread) {
            // `strace` prints the arguments that a call fills in, and those after them, at its end.
            let is_cut = name == "newfstatat" && line.contains("unfinished");
            let is_harmless = |it: &(&str, &str)| it.0 == name && (is_cut || line.contains(it.1));
            assert!(HARMLESS.iter().any(is_harmless), "a shard called {line}");
        } else {
            elsewhere.insert(name);
        }
    }
    assert!(elsewhere.contains("sendfile"), "{elsewhere:?}");
}
