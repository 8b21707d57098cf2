//! File status as reported to clients.

use crate::tree::{Entry, Tree};
use alloc::string::String;
use hadal_proto::client::FileStatus;
use hadal_types::InodeId;

pub(crate) fn file_status(tree: &Tree, entry: Entry<'_>) -> FileStatus {
    let inode = entry.inode;
    let (owner, group) = tree.owner(inode);
    let file = inode.file();
    FileStatus {
        name: String::from(entry.name()),
        inode: entry.id,
        is_dir: inode.is_dir(),
        length: file.map_or(0, |file| file.blocks.length()),
        replication: file.map_or(0, |file| file.replication),
        block_size: file.map_or(0, |file| file.block_size),
        modified_ms: inode.modified_ms(),
        accessed_ms: inode.accessed_ms(),
        permission: inode.permission(),
        owner: String::from(owner),
        group: String::from(group),
        children: inode.child_count() as u64,
        under_construction: file.is_some_and(|file| file.is_open),
        locations: None,
    }
}

/// Builds the status of a virtual directory: `/.snapshot`, `/.reserved`, or an entry in
/// `/.reserved`.
pub(crate) fn reserved_status(name: &str, permission: u16, group: &str) -> FileStatus {
    FileStatus {
        name: name.into(),
        // HDFS reports an inode ID of -1 for these directories.
        inode: InodeId(u64::MAX),
        is_dir: true,
        length: 0,
        replication: 0,
        block_size: 0,
        modified_ms: 0,
        accessed_ms: 0,
        permission,
        owner: String::new(),
        group: group.into(),
        children: 0,
        under_construction: false,
        locations: None,
    }
}
