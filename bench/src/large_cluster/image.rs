//! Generates the image that the cluster starts from.

use super::disks::{Disks, storage_uuid};
use super::layout::{Area, EC_POLICY, FILES_PER_DIR, Layout, directory_name, group_of};
use crate::fake_datanode::report_header;
use crate::image::{Builder, NOW, block_of, file_name, save_with_locations};
use crate::large_namespace::write_image;
use crate::restart::call;
use anyhow::Result;
use hadal_namesystem::Namesystem;
use hadal_proto::datanode::Request;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{Fingerprint, Verification};
use hadal_proto::quota::Quota;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{InodeId, NamespaceInfo};
use std::path::Path;

/// Where the clients create their files.
pub(super) const WORK: &str = "/work";

/// Writes an image to `directory` as a NameNode would after all disks have reported.
pub(super) fn write(directory: &Path, disks: &Disks) -> Result<()> {
    let mut namesystem = build(disks.layout, &disks.info);
    namesystem.start(NOW);
    for node in 0..disks.layout.datanodes {
        let registration = disks.registration(node, 1);
        let name = registration.name.clone();
        call(&mut namesystem, &name, Request::Register { registration })?;
        for storage in disks.working(node) {
            let header = report_header(node, storage_uuid(storage), 1);
            for part in disks.replica_set(storage).parts(&header) {
                call(&mut namesystem, &name, part)?;
            }
        }
    }
    write_image(
        directory,
        &disks.info,
        &namesystem,
        save_with_locations(&namesystem)?,
    )
}

fn build(layout: Layout, info: &NamespaceInfo) -> Namesystem {
    let mut builder = Builder::new(info.clone());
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
