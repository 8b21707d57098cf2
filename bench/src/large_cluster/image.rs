//! Generates the image that the cluster starts from.

use super::disks::{Disks, storage_uuid};
use super::layout::{Area, EC_POLICY, FILES_PER_DIR, Layout, directory_name, group_of};
use crate::fake_datanode::{node_name, report_header};
use crate::image::{Builder, NOW, block_of, file_name, save_with_locations};
use crate::large_namespace::write_image;
use crate::restart::call;
use anyhow::Result;
use hadal_namesystem::{Namesystem, NamesystemConfig};
use hadal_proto::datanode::Request;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{Fingerprint, Verification};
use hadal_proto::quota::Quota;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{FormatVersion, InodeId};
use std::path::Path;
use std::sync::mpsc::sync_channel;

/// Where the clients create their files.
pub(super) const WORK: &str = "/work";
/// The number of DataNodes whose reports may wait to be processed.
const NODES_AHEAD: usize = 4;

/// Writes an image to `directory` as a NameNode would after all disks have reported.
pub(super) fn write(directory: &Path, disks: &Disks, format_version: FormatVersion) -> Result<()> {
    let config = NamesystemConfig {
        info: disks.info.clone(),
        format_version,
        ..NamesystemConfig::default()
    };
    let mut namesystem = build(disks.layout, config);
    namesystem.start(NOW);
    std::thread::scope(|scope| {
        // Another core sorts and encodes the reports.
        let (tx, rx) = sync_channel(NODES_AHEAD);
        scope.spawn(move || {
            (0..disks.layout.datanodes).try_for_each(|node| tx.send(requests(disks, node)))
        });
        for (node, requests) in rx.into_iter().enumerate() {
            for request in requests {
                call(&mut namesystem, &node_name(node), request)?;
            }
        }
        anyhow::Ok(())
    })?;
    write_image(
        directory,
        &disks.info,
        &namesystem,
        save_with_locations(&namesystem)?,
    )
}

/// Returns a node's registration and full reports.
fn requests(disks: &Disks, node: usize) -> Vec<Request> {
    let registration = disks.registration(node, 1);
    let mut requests = vec![Request::Register { registration }];
    for storage in disks.working(node) {
        let header = report_header(node, storage_uuid(storage), 1);
        requests.extend(disks.full_report(storage, &header));
    }
    requests
}

fn build(layout: Layout, config: NamesystemConfig) -> Namesystem {
    let mut builder = Builder::new(config);
    let quota = |inode| {
        let quota = Quota {
            names: Some(1 << 40),
            space: Some(1 << 62),
            types: Vec::new(),
        };
        EditOp::SetQuota { inode, quota }
    };
    let inode = builder.directory(InodeId::ROOT, WORK[1..].into());
    builder.apply(EditOp::SetPermission {
        inode,
        permission: 0o777,
    });
    builder.apply(quota(inode));
    for area in Area::ALL {
        let inode = builder.directory(InodeId::ROOT, area.path()[1..].into());
        match area {
            Area::Warehouse | Area::Scratch => builder.apply(quota(inode)),
            Area::Hot => builder.apply(EditOp::SetStoragePolicy {
                inode,
                policy: Some(StoragePolicy::OneSsd),
            }),
            Area::Logs | Area::Striped => {}
        }
        let mut parent = inode;
        for file in layout.files(area) {
            if parent == inode || file.is_multiple_of(FILES_PER_DIR) {
                parent = builder.directory(inode, directory_name(file));
            }
            if area != Area::Striped {
                builder.file(parent, file_name(file), block_of(file as u64), None);
                continue;
            }
            let group = group_of(file).block;
            builder.file(parent, file_name(file), group, Some(EC_POLICY));
            let fingerprint = Fingerprint {
                crc: 0,
                bytes_per_checksum: 512,
                writer_crc: None,
            };
            let fingerprints = vec![Some(fingerprint); EC_POLICY.width().into()];
            builder.apply(EditOp::RecordVerification {
                group,
                verification: Verification { fingerprints },
            });
        }
        if area == Area::Warehouse {
            builder.apply(EditOp::SetSnapshottable {
                inode,
                allowed: true,
            });
            builder.apply(EditOp::CreateSnapshot {
                inode,
                name: "yesterday".into(),
            });
        }
    }
    builder.namesystem
}
