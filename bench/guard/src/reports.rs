//! Full and incremental block reports.

use crate::image::{FILES, block_of};
use crate::namenode::{EPOCH, Namenode, VERSION};
use crate::{UNCACHEABLE_BYTES, measure};
use bytes::Bytes;
use hadal_proto::client::LocatedBlock;
use hadal_proto::datanode::{
    BlockReport, ChangeKind, IncrementalReport, Newest, Registration, ReplicaChange, ReportEntries,
    Request, Response, StorageReport,
};
use hadal_proto::encode;
use hadal_types::{
    DatanodeUuid, Epoch, FormatRange, NamespaceInfo, Principal, Role, StorageUuid, mix,
};
use std::hint::black_box;

const DATANODES: usize = 15;
/// Storage `n` belongs to DataNode `n % DATANODES`.
const STORAGES: usize = 2 * DATANODES;
const REPLICAS: usize = 3 * FILES;

type Call = (Principal, Bytes);

fn node_uuid(storage: usize) -> DatanodeUuid {
    DatanodeUuid(1 + (storage % DATANODES) as u128)
}

fn storage_uuid(storage: usize) -> StorageUuid {
    StorageUuid(1 + storage as u128)
}

fn node_name(node: DatanodeUuid) -> String {
    format!("dn{}", node.0)
}

fn call(node: DatanodeUuid, request: &Request) -> Call {
    let peer = Principal {
        role: Role::Datanode,
        name: node_name(node),
    };
    (peer, encode(request, VERSION))
}

fn registration(node: usize) -> Call {
    let storage = |storage| StorageReport {
        storage: storage_uuid(storage),
        capacity: 1 << 50,
        remaining: 1 << 50,
        ..StorageReport::default()
    };
    let uuid = node_uuid(node);
    let registration = Registration {
        uuid,
        name: node_name(uuid),
        address: ([10, 0, 0, 1 + node as u8], 9866).into(),
        http_address: Default::default(),
        host_name: String::new(),
        shards: 1,
        rack: format!("/rack{}", node % 3),
        formats: FormatRange::default(),
        info: NamespaceInfo::default(),
        software: String::new(),
        storages: vec![storage(node), storage(node + DATANODES)],
        newest: Newest::default(),
        registered_epoch: Epoch(0),
    };
    call(uuid, &Request::Register { registration })
}

fn full_report(storage: usize, report_id: u64, entries: &Bytes) -> Call {
    let report = BlockReport {
        uuid: node_uuid(storage),
        storage: storage_uuid(storage),
        report_id,
        part: 0,
        parts: 1,
        includes: 0,
        acknowledged: EPOCH,
        finalized: entries.clone(),
        open: Vec::new(),
    };
    call(report.uuid, &Request::BlockReport { report })
}

/// Returns each storage's replicas, as a report lists them.
fn place_replicas() -> Vec<Bytes> {
    let mut files: Vec<_> = (0..FILES).collect();
    files.sort_by_cached_key(|file| mix(block_of(*file).id));
    let mut storages = vec![Vec::new(); STORAGES];
    for file in files {
        for replica in file..file + 3 {
            ReportEntries::push(&mut storages[replica % STORAGES], &block_of(file));
        }
    }
    storages.into_iter().map(Bytes::from).collect()
}

fn send(namenode: &mut Namenode, calls: Vec<Call>) {
    for (peer, call) in calls {
        match namenode.datanode_call(&peer, call) {
            Response::Reported { commands, .. } if commands.is_empty() => {}
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn assert_replicated(namenode: &Namenode, blocks: usize) {
    let stats = namenode.namesystem.blocks().stats();
    assert_eq!((stats.safe, stats.under_replicated), (blocks as u64, 0));
}

pub(crate) fn full(namenode: &mut Namenode) {
    for (peer, call) in (0..DATANODES).map(registration) {
        namenode.datanode_call(&peer, call);
    }
    let storages = place_replicas();
    let mut report_id = 0;
    let mut round = |name, reports, planted: &dyn Fn()| {
        let mut calls = Vec::new();
        for (storage, entries) in storages.iter().enumerate().cycle().take(reports) {
            report_id += 1;
            calls.push(full_report(storage, report_id, entries));
        }
        namenode.merged_replicas = 0;
        measure(name, REPLICAS, "replica", || {
            send(namenode, calls);
            planted();
        });
        // A report that is mistaken for a retry is acknowledged without being merged.
        assert!(namenode.merged_replicas >= REPLICAS as u64);
        assert_replicated(namenode, FILES);
    };
    round("first-report", STORAGES, &|| {});
    round("repeated-report", STORAGES, &|| {});

    // `.ci/guard` checks that it would reject these two in place of `repeated-report`.
    round("planted-work", STORAGES + STORAGES / 10, &|| {});
    let memory = black_box(vec![1u8; UNCACHEABLE_BYTES]);
    round("planted-miss", STORAGES, &|| {
        for replica in 0..REPLICAS {
            black_box(memory[replica * 64 % UNCACHEABLE_BYTES]);
        }
    });
}

/// Reports each new replica in a call of its own.
pub(crate) fn incremental(namenode: &mut Namenode, blocks: &[LocatedBlock]) {
    let (mut calls, mut sequences) = (Vec::new(), [0; 1 + DATANODES]);
    for located in blocks {
        for target in &located.locations {
            let sequence = &mut sequences[target.datanode.0 as usize];
            *sequence += 1;
            let change = ReplicaChange {
                storage: target.storage,
                block: located.block,
                kind: ChangeKind::Received,
                delete_hint: DatanodeUuid(0),
            };
            let report = IncrementalReport {
                uuid: target.datanode,
                sequence: *sequence,
                changes: vec![change],
            };
            calls.push(call(report.uuid, &Request::IncrementalReport { report }));
        }
    }
    measure("incremental-report", calls.len(), "replica", || {
        send(namenode, calls)
    });
}
