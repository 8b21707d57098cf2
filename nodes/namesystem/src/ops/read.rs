//! Reads.

use crate::ancestors::Whereabouts;
use crate::caller::Caller;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::path::{Resolved, missing};
use crate::permission::{Access, EXECUTE, READ};
use crate::status::file_status;
use crate::walk::{Rights, Walker};
use crate::walks::Progress;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::Fault;
use hadal_proto::client::{
    BadReplica, BlockToken, LOCATED_BLOCKS_MAX, LocatedBlock, LocatedBlocks, OpenFile, Response,
    ServerDefaults,
};
use hadal_types::{Block, BlockId, InodeId};

/// Most open files per page.
const OPEN_FILES_PAGE: usize = 1000;
/// Bytes of paths after which a page ends, so that the answer fits a frame.
const OPEN_FILES_BYTES: usize = 1 << 20;
/// Most replicas that a client can call corrupt in one call. Those of files in deep directories count several times.
const SUSPECTS_MAX: u64 = 1000;
/// A page of a listing ends after as many blocks as this number of the largest files have. Each block counts for a length.
const LARGEST_FILES_PAGE: usize = 25;
/// Files with missing blocks per page (HDFS: 100).
const CORRUPT_FILES_PAGE: usize = 100;

/// Which open files to list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenFiles {
    All,
    /// Those with a block that delays a decommission.
    BlockingDecommission,
}

impl Namesystem {
    pub(super) fn get_file_info(&self, caller: &Caller, path: &str) -> Result<Response, Fault> {
        let tree = &self.state.tree;
        let resolved = Resolved::new(tree, path)?;
        self.checker(caller).traverse(&resolved)?;
        Ok(Response::FileInfo {
            status: resolved.target().map(|entry| file_status(tree, entry)),
        })
    }

    pub(super) fn get_listing(
        &self,
        caller: &Caller,
        path: &str,
        start_after: &str,
        limit: u32,
    ) -> Result<Response, Fault> {
        let tree = &self.state.tree;
        let resolved = Resolved::new(tree, path)?;
        let checker = self.checker(caller);
        checker.traverse(&resolved)?;
        let entry = resolved.require()?;
        if !entry.inode.is_dir() {
            return Ok(Response::Listing {
                entries: alloc::vec![file_status(tree, entry)],
                remaining: 0,
            });
        }
        checker.check(
            &resolved,
            Access {
                target: READ | EXECUTE,
                ..Access::default()
            },
        )?;
        let most = self.config.listing_limit;
        let limit = if limit == 0 { most } else { limit.min(most) } as usize;
        let (left, entries) = tree.children_after(entry.inode, start_after);
        let blocks_max = self.config.max_blocks_per_file;
        let blocks_max = blocks_max.saturating_mul(LARGEST_FILES_PAGE);
        let (mut page, mut blocks) = (Vec::with_capacity(limit.min(left)), 0);
        for entry in entries.take(limit) {
            page.push(file_status(tree, entry));
            blocks += entry.inode.file().map_or(0, |file| file.blocks.len());
            if blocks >= blocks_max {
                break;
            }
        }
        Ok(Response::Listing {
            remaining: (left - page.len()) as u64,
            entries: page,
        })
    }

    /// Counts what is below a path. The caller must be allowed to list every directory there.
    pub(super) fn get_content_summary(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<Progress, Fault> {
        let checker = self.checker(caller);
        let resolved = Resolved::new(&self.state.tree, path)?;
        checker.traverse(&resolved)?;
        let rights = Rights {
            access: READ | EXECUTE,
            ignore_empty: false,
        };
        let rights = (!checker.exempt()).then_some(rights);
        let mut walker = Walker::new(resolved.require()?.id, rights);
        if !walker.run(&checker, &mut { self.config.inodes_at_once })? {
            return Ok(Progress::Unfinished(walker));
        }
        let summary = walker.into_summary();
        Ok(Progress::Done(Response::ContentSummary { summary }))
    }

    pub(super) fn get_block_locations(
        &mut self,
        caller: &Caller,
        path: &str,
        offset: u64,
        length: u64,
        reader_host: Option<IpAddr>,
    ) -> Result<Response, Fault> {
        let Self {
            state,
            blocks,
            config,
            ..
        } = self;
        let tree = &state.tree;
        let resolved = Resolved::new(tree, path)?;
        crate::permission::Checker {
            tree,
            caller,
            enabled: config.permissions_enabled,
        }
        .check(
            &resolved,
            Access {
                target: READ,
                ..Access::default()
            },
        )?;
        let entry = resolved.require_file()?;
        let file = entry.inode.file().expect("required just now");
        let end = offset.saturating_add(length);
        let last = file.blocks.len().saturating_sub(1);
        let mut start = 0u64;
        let mut located = Vec::new();
        for (at, block) in file.blocks.iter().enumerate() {
            let next = start + block.length;
            // Every range includes the open block: it may be longer than recorded. A client that opens the file asks
            // the DataNodes for its length.
            let open = file.is_open && at == last;
            if open || (start < end && next > offset) {
                let mut found = blocks
                    .locate(block.id, reader_host)
                    .or_else(|| blocks.locate_removed(block.id))
                    .unwrap_or_else(|| unlocated(block));
                // If this tree is the committed one, the block manager may be ahead of it.
                found.block = block;
                found.offset = start;
                found.under_construction = open;
                located.push(found);
                if located.len() == LOCATED_BLOCKS_MAX {
                    break;
                }
            } else if start >= end && !file.is_open {
                break;
            }
            start = next;
        }
        Ok(Response::Locations {
            locations: LocatedBlocks {
                pool: config.info.block_pool_id.clone(),
                inode: entry.id,
                file_length: file.blocks.length(),
                under_construction: file.is_open,
                blocks: located,
            },
        })
    }

    pub(super) fn is_file_closed(&self, caller: &Caller, path: &str) -> Result<Response, Fault> {
        let resolved = Resolved::new(&self.state.tree, path)?;
        self.checker(caller).traverse(&resolved)?;
        let entry = resolved.require_file()?;
        Ok(Response::Flag {
            value: !entry.inode.file().is_some_and(|file| file.is_open),
        })
    }

    pub(super) fn list_open_files(
        &self,
        caller: &Caller,
        after: InodeId,
        path: &str,
        which: OpenFiles,
    ) -> Result<Response, Fault> {
        self.checker(caller).superuser()?;
        let top = self.filter(path)?;
        let tree = &self.state.tree;
        let open = self
            .state
            .leases
            .open_from(InodeId(after.0.saturating_add(1)));
        let (mut files, mut bytes) = (Vec::new(), 0);
        let mut budget = self.config.inodes_at_once;
        for (inode, holder) in open {
            if which == OpenFiles::BlockingDecommission {
                let blocks = tree.get(inode).and_then(|entry| entry.inode.file());
                budget = budget.saturating_sub(blocks.map_or(0, |file| file.blocks.len() as u64));
            }
            budget = budget.saturating_sub(tree.cost_with_ancestors(inode));
            if self.may_be_within(inode, top)
                && (which == OpenFiles::All || self.blocks_decommission(inode))
            {
                let path = tree.path_of(inode);
                bytes += path.len();
                files.push(OpenFile {
                    inode,
                    path,
                    holder,
                });
            }
            if budget == 0 || files.len() == OPEN_FILES_PAGE || bytes > OPEN_FILES_BYTES {
                let next = Some(inode);
                return Ok(Response::OpenFiles { files, next });
            }
        }
        let next = None;
        Ok(Response::OpenFiles { files, next })
    }

    /// Whether a DataNode cannot be decommissioned yet because of a block of this file.
    fn blocks_decommission(&self, inode: InodeId) -> bool {
        let file = self
            .state
            .tree
            .get(inode)
            .and_then(|entry| entry.inode.file());
        file.is_some_and(|file| {
            let mut blocks = file.blocks.iter();
            blocks.any(|block| self.blocks.holds_decommission_up(block.id))
        })
    }

    pub(super) fn list_corrupt_file_blocks(
        &self,
        caller: &Caller,
        path: &str,
        cookie: u64,
    ) -> Result<Response, Fault> {
        self.checker(caller).superuser()?;
        let top = self.filter(path)?;
        let tree = &self.state.tree;
        let after = (cookie != 0).then_some(BlockId(cookie));
        let budget = usize::try_from(self.config.inodes_at_once).unwrap_or(usize::MAX);
        let (missing, next) = self.blocks.missing(after, CORRUPT_FILES_PAGE, budget);
        // The same cookie again says that there are no more.
        let cookie = next.map_or(cookie, |next| next.0);
        let paths: Vec<String> = missing
            .iter()
            .filter(|stored| self.may_be_within(stored.inode, top))
            .map(|stored| tree.path_of(stored.inode))
            .collect();
        Ok(Response::CorruptFiles { paths, cookie })
    }

    /// Has DataNodes check replicas that a client found corrupt. For each they read the whole replica, so this is only for
    /// users who may read the file themselves.
    pub(super) fn suspect_blocks(
        &mut self,
        context: Context<'_>,
        mut blocks: Vec<BadReplica>,
    ) -> Response {
        let checker = self.checker(context.caller);
        let mut budget = SUSPECTS_MAX;
        blocks.retain(|bad| {
            if budget == 0 {
                return false;
            }
            let file = self.blocks.stored(bad.block.id).map(|stored| stored.inode);
            let cost = file.map_or(1, |file| checker.tree.cost_with_ancestors(file));
            budget = budget.saturating_sub(cost);
            file.is_some_and(|file| checker.may_read(file))
        });
        self.blocks.suspect_blocks(context.now, &blocks);
        Response::Done
    }

    /// Whether a file belongs in a list of those below `top`. If it is too deep to tell, the operator had better see it.
    fn may_be_within(&self, file: InodeId, top: InodeId) -> bool {
        self.state.tree.whereabouts(file, top) != Whereabouts::Outside
    }

    fn filter(&self, path: &str) -> Result<InodeId, Fault> {
        if path.is_empty() {
            return Ok(InodeId::ROOT);
        }
        let resolved = Resolved::new(&self.state.tree, path)?;
        match resolved.target() {
            Some(entry) => Ok(entry.id),
            None => Err(missing(path)),
        }
    }

    pub(super) fn server_defaults(&self) -> Response {
        let config = &self.config;
        Response::Defaults {
            defaults: ServerDefaults {
                block_size: config.block_size,
                bytes_per_checksum: config.bytes_per_checksum,
                packet_size: config.packet_size,
                replication: config.replication,
                pool: config.info.block_pool_id.clone(),
                lease_soft_limit_ms: config.lease_soft_limit_ms,
            },
        }
    }

    pub(super) fn fs_stats(&self) -> Response {
        Response::FsStats {
            stats: self.current_fs_stats(),
        }
    }
}

/// A block without any known replica.
pub(super) fn unlocated(block: Block) -> LocatedBlock {
    LocatedBlock {
        block,
        offset: 0,
        locations: Vec::new(),
        corrupt: false,
        under_construction: false,
        corrupt_replicas: 0,
        token: BlockToken::default(),
    }
}
