//! concat (HDFS's `FSDirConcatOp`): moves blocks from one file to another. No byte is copied.

use super::invalid;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::path::{Resolved, resolve_inode_path};
use crate::permission::{Access, READ, WRITE};
use crate::tree::{Entry, Tree};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, parse_inode_path};
use hadal_types::InodeId;

impl Namesystem {
    pub(super) fn concat(
        &mut self,
        context: Context<'_>,
        target: &str,
        sources: &[String],
    ) -> Result<Response, Fault> {
        let op = self.check_concat(context, target, sources)?;
        self.edit(context, op);
        Ok(Response::Done)
    }

    fn check_concat(
        &self,
        context: Context<'_>,
        target: &str,
        sources: &[String],
    ) -> Result<EditOp, Fault> {
        if target.is_empty() {
            return Err(invalid("Target file name is empty".to_string()));
        }
        if sources.is_empty() {
            return Err(invalid("No sources given".to_string()));
        }
        // No source is empty.
        if sources.len() > self.config.max_blocks_per_file {
            return Err(invalid(format!(
                "concat: {} sources are over the limit on maximum number of blocks \
                 (dfs.namenode.fs-limits.max-blocks-per-file): {}",
                sources.len(),
                self.config.max_blocks_per_file
            )));
        }
        let tree = &self.state.tree;
        let checker = self.checker(context.caller);
        let resolved = Resolved::new(tree, target)?;
        checker.check(
            &resolved,
            Access {
                target: WRITE,
                ..Access::default()
            },
        )?;
        let joined = resolved.require_file()?;
        let into = joined.inode.file().expect("required to be a file");
        if into.is_open {
            return Err(invalid(format!(
                "concat: target file {target} is open for write"
            )));
        }
        let mut blocks = into.blocks.len();
        let mut seen = BTreeSet::new();
        let mut inodes = Vec::with_capacity(sources.len());
        for source in sources {
            let (inode, count) = self.check_source(context, source, &resolved)?;
            if !seen.insert(inode) {
                return Err(invalid(
                    "concat: at least two of the source files are the same".to_string(),
                ));
            }
            blocks += count;
            inodes.push(inode);
        }
        if blocks > self.config.max_blocks_per_file {
            return Err(invalid(format!(
                "concat: {target} would have {blocks} blocks, over the limit on maximum number of blocks \
                 (dfs.namenode.fs-limits.max-blocks-per-file): {}",
                self.config.max_blocks_per_file
            )));
        }
        Ok(EditOp::Concat {
            target: joined.id,
            sources: inodes,
        })
    }

    /// Checks one of the files that are joined to the file at `resolved`. Returns its inode and how many blocks it has.
    fn check_source(
        &self,
        context: Context<'_>,
        source: &str,
        resolved: &Resolved<'_, '_>,
    ) -> Result<(InodeId, usize), Fault> {
        let (tree, checker) = (&self.state.tree, self.checker(context.caller));
        let (joined, target) = (resolved.last(), resolved.path);
        let directory = resolved.parent().expect("a file is in a directory");
        let Some(entry) = file_beside(tree, resolved, source) else {
            // The call fails, so there is time to find out why.
            let mut path = source.to_string();
            resolve_inode_path(tree, &mut path)?;
            let elsewhere = Resolved::new(tree, &path)?;
            let access = Access {
                parent: WRITE,
                target: READ,
                ..Access::default()
            };
            checker.check(&elsewhere, access)?;
            elsewhere.require_file()?;
            return Err(invalid(format!(
                "Source file {source} is not in the same directory with the target {target}"
            )));
        };
        // The source's bytes become readable under another name, and its own name disappears. The way to the directory was
        // checked with the target.
        if !checker.exempt() {
            checker.sticky(directory, entry)?;
            checker.need(directory, WRITE)?;
            checker.need(entry, READ)?;
        }
        let file = entry.inode.file().expect("required to be a file");
        if entry.id == joined.id {
            return Err(invalid(format!(
                "concat: the src file {source} is the same with the target file {target}"
            )));
        }
        if file.is_open {
            return Err(invalid(format!(
                "concat: source file {source} is open for write"
            )));
        }
        if file.blocks.len() == 0 {
            return Err(invalid(format!("concat: source file {source} is empty")));
        }
        let into = joined.inode.file().expect("required to be a file");
        let (theirs, ours) = (file.block_size, into.block_size);
        if theirs > ours {
            return Err(invalid(format!(
                "concat: source file {source} has preferred block size {theirs} which is greater than the target \
                 file's preferred block size {ours}"
            )));
        }
        Ok((entry.id, file.blocks.len()))
    }
}

/// The file at `source`, if it is in the directory of `target`. This compares the paths: to follow thousands of deep ones
/// would take too long.
fn file_beside<'t>(tree: &'t Tree, target: &Resolved<'_, '_>, source: &str) -> Option<Entry<'t>> {
    let directory = target.parent()?;
    let (start, below) = parse_inode_path(source).unwrap_or((InodeId::ROOT, source));
    let entry = match below.rsplit_once('/') {
        None => tree.get(start)?,
        Some((between, name)) => {
            let levels = between.bytes().filter(|byte| *byte == b'/').count();
            let depth = target.components.len().checked_sub(1 + levels)?;
            let (above, _) = target.path.rsplit_once('/')?;
            if target.entries[depth].id != start || !above.ends_with(between) {
                return None;
            }
            tree.child(directory.inode, name)?
        }
    };
    (entry.inode.parent() == directory.id.0 && !entry.inode.is_dir()).then_some(entry)
}
