//! The contents of each section. An optional section that is absent reads as empty, and iterators
//! end after their first error.

use std::collections::HashMap;
use std::mem;

use super::messages::Messages;
use super::proto::{self, DiffEntry, Inode, InodeFile};
use super::{Image, StringTable};
use crate::Result;

/// The `SNAPSHOT` section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshots {
    /// The ID of the next snapshot.
    pub counter: u32,
    /// The inode IDs of the directories that allow snapshots.
    pub snapshottable_dirs: Vec<u64>,
    /// Each has a root, which is a directory.
    pub snapshots: Vec<proto::Snapshot>,
}

/// The history of one inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InodeDiffs {
    /// An ID from the `INODE` section.
    pub inode_id: u64,
    /// Newest first.
    pub diffs: Diffs,
}

/// The diffs of a file or a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Diffs {
    File(Vec<proto::FileDiff>),
    Directory(Vec<DirectoryDiff>),
}

/// The changes to a directory after a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryDiff {
    /// The old attributes and the deleted children.
    pub diff: proto::DirectoryDiff,
    /// The names of the new children.
    pub created: Vec<Vec<u8>>,
}

/// The `CACHE_MANAGER` section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Cache {
    pub pools: Vec<proto::CachePool>,
    pub directives: Vec<proto::CacheDirective>,
}

impl Image {
    /// Reads the counters of the namespace.
    pub fn name_system(&self) -> Result<proto::NameSystemSection> {
        self.read_section("NS_INFO", |messages| messages.read())
    }

    /// Reads the names of users, groups and extended attributes.
    pub fn string_table(&self) -> Result<StringTable> {
        self.read_section("STRING_TABLE", |messages| {
            let proto::StringTableSection {
                num_entry,
                mask_bits,
            } = messages.read()?;
            if mask_bits > StringTable::MAX_MASK_BITS {
                return Err(messages.damaged(format!("{mask_bits} mask bits are too many")));
            }
            let mut entries = HashMap::new();
            for _ in 0..num_entry {
                let proto::StringTableEntry { id, text } = messages.read()?;
                if entries.insert(id, text).is_some() {
                    return Err(messages.damaged(format!("string {id} is defined twice")));
                }
            }
            Ok(StringTable { mask_bits, entries })
        })
    }

    /// Streams the inodes, in no particular order.
    pub fn inodes(&self) -> Result<Inodes<'_>> {
        let mut messages = Messages::open(self, "INODE")?;
        let header: proto::InodeSection = messages.read()?;
        Ok(Inodes {
            messages,
            header,
            remaining: header.num_inodes,
            inode: Inode::default(),
        })
    }

    /// Streams the children of each directory that has any.
    pub fn directories(&self) -> Result<impl Iterator<Item = Result<proto::DirEntry>>> {
        Ok(Messages::open(self, "INODE_DIR")?.entries(Messages::read::<proto::DirEntry>))
    }

    /// Reads the references, which directories and diffs identify by index.
    pub fn references(&self) -> Result<Vec<proto::InodeReference>> {
        Messages::open(self, "INODE_REFERENCE")?
            .entries(Messages::read::<proto::InodeReference>)
            .collect()
    }

    /// Reads the list of open files.
    pub fn files_under_construction(&self) -> Result<Vec<proto::FileUnderConstructionEntry>> {
        Messages::open(self, "FILES_UNDERCONSTRUCTION")?
            .entries(Messages::read::<proto::FileUnderConstructionEntry>)
            .collect()
    }

    /// Reads the list of snapshots.
    pub fn snapshots(&self) -> Result<Snapshots> {
        self.read_section("SNAPSHOT", |messages| {
            let header: proto::SnapshotSection = messages.header()?;
            let snapshots: Vec<proto::Snapshot> = messages.read_many(header.num_snapshots)?;
            for proto::Snapshot { snapshot_id, root } in &snapshots {
                if root.as_ref().is_none_or(|root| root.directory.is_none()) {
                    return Err(messages.damaged(format!("snapshot {snapshot_id} has no root")));
                }
            }
            Ok(Snapshots {
                counter: header.snapshot_counter,
                snapshottable_dirs: header.snapshottable_dir,
                snapshots,
            })
        })
    }

    /// Streams the history of each inode that changed after a snapshot.
    pub fn snapshot_diffs(&self) -> Result<impl Iterator<Item = Result<InodeDiffs>>> {
        Ok(Messages::open(self, "SNAPSHOT_DIFF")?.entries(read_inode_diffs))
    }

    /// Reads the erasure coding policies. Hadoop 2 has none.
    pub fn erasure_coding_policies(&self) -> Result<Vec<proto::ErasureCodingPolicy>> {
        self.read_section("ERASURE_CODING", |messages| {
            Ok(messages.header::<proto::ErasureCodingSection>()?.policies)
        })
    }

    /// Reads how many delegation tokens and keys there are.
    pub fn secret_manager(&self) -> Result<proto::SecretManagerSection> {
        Messages::open(self, "SECRET_MANAGER")?.header()
    }

    /// Reads the cache pools and directives.
    pub fn cache(&self) -> Result<Cache> {
        self.read_section("CACHE_MANAGER", |messages| {
            let header: proto::CacheManagerSection = messages.header()?;
            let pools = messages.read_many(header.num_pools)?;
            Ok(Cache {
                pools,
                directives: messages.read_many(header.num_directives)?,
            })
        })
    }

    /// Decodes every known section and discards the contents.
    pub fn check_encoding(&self) -> Result<()> {
        self.name_system()?;
        self.string_table()?;
        let mut inodes = self.inodes()?;
        while inodes.next_inode()?.is_some() {}
        self.directories()?.try_for_each(|entry| entry.map(drop))?;
        self.references()?;
        self.files_under_construction()?;
        self.snapshots()?;
        self.snapshot_diffs()?
            .try_for_each(|diffs| diffs.map(drop))?;
        self.erasure_coding_policies()?;
        self.secret_manager()?;
        self.cache().map(drop)
    }

    fn read_section<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(&mut Messages<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut messages = Messages::open(self, name)?;
        let contents = read(&mut messages)?;
        messages.expect_end()?;
        Ok(contents)
    }
}

fn read_inode_diffs(messages: &mut Messages<'_>) -> Result<InodeDiffs> {
    let DiffEntry {
        kind,
        inode_id,
        num_of_diff,
    } = messages.read()?;
    let diffs = match kind {
        DiffEntry::FILE => Diffs::File(messages.read_many(num_of_diff)?),
        DiffEntry::DIRECTORY => {
            let diffs = (0..num_of_diff).map(|_| read_directory_diff(messages));
            Diffs::Directory(diffs.collect::<Result<_>>()?)
        }
        _ => return Err(messages.damaged(format!("inode {inode_id} has diffs of type {kind}"))),
    };
    Ok(InodeDiffs { inode_id, diffs })
}

fn read_directory_diff(messages: &mut Messages<'_>) -> Result<DirectoryDiff> {
    let diff: proto::DirectoryDiff = messages.read()?;
    let created: Vec<proto::CreatedListEntry> = messages.read_many(diff.created_list_size)?;
    Ok(DirectoryDiff {
        diff,
        created: created.into_iter().map(|entry| entry.name).collect(),
    })
}

/// A cursor over the `INODE` section. It reuses one [`Inode`], so that most need no allocation.
pub struct Inodes<'a> {
    messages: Messages<'a>,
    header: proto::InodeSection,
    remaining: u64,
    inode: Inode,
}

impl Inodes<'_> {
    /// Returns the header. Its count is unverified until the end, so do not allocate by it.
    pub fn header(&self) -> proto::InodeSection {
        self.header
    }

    /// Decodes the next inode, or returns `None` after the last one.
    pub fn next_inode(&mut self) -> Result<Option<&Inode>> {
        if self.remaining == 0 {
            self.messages.expect_end()?;
            return Ok(None);
        }
        self.remaining -= 1;

        let inode = &mut self.inode;
        let mut name = mem::take(&mut inode.name);
        let mut blocks = inode
            .file
            .take()
            .map(|file| file.blocks)
            .unwrap_or_default();
        name.clear();
        blocks.clear();
        *inode = Inode {
            name,
            file: Some(InodeFile {
                blocks,
                ..InodeFile::default()
            }),
            ..Inode::default()
        };
        self.messages.merge(inode)?;
        // Every real file has a block size, so this one was only there to lend its buffer.
        inode.file.take_if(|file| *file == InodeFile::default());

        match (inode.kind, &inode.file, &inode.directory, &inode.symlink) {
            (Inode::FILE, Some(_), None, None)
            | (Inode::DIRECTORY, None, Some(_), None)
            | (Inode::SYMLINK, None, None, Some(_)) => Ok(Some(&*inode)),
            (kind, ..) => {
                let problem = format!("inode {} does not match its type, {kind}", inode.id);
                Err(self.messages.damaged(problem))
            }
        }
    }
}
