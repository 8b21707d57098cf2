//! Operations used by writers: allocating blocks, updating pipelines and closing files.

use super::locations::unlocated;
use super::{refused, reused_call_id};
use crate::context::Context;
use crate::inode::FileRef;
use crate::namesystem::Namesystem;
use crate::permission::Intent;
use alloc::format;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use hadal_blocks::{PIPELINE_MAX, PlacementRequest};
use hadal_proto::client::{BlockToken, LocatedBlock, ReplicaTarget, Request, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::{Block, BlockId, BlockState, DatanodeUuid, GenerationStamp, InodeId};

/// The properties of an open file that write operations need.
#[derive(Clone, Copy)]
struct OpenFile {
    inode: InodeId,
    replication: u16,
    block_size: u64,
    blocks: usize,
    length: u64,
    last: Option<Block>,
    penultimate: Option<Block>,
}

/// A writer's placement preferences for its next block.
#[derive(Clone, Copy, Default)]
pub(super) struct Preferences<'a> {
    pub(super) exclude: &'a [DatanodeUuid],
    pub(super) favored: &'a [SocketAddr],
    pub(super) writer_host: Option<IpAddr>,
}

impl Preferences<'_> {
    fn near(writer_host: Option<IpAddr>) -> Self {
        Self {
            writer_host,
            ..Self::default()
        }
    }
}

impl OpenFile {
    fn of(inode: InodeId, file: FileRef<'_>) -> Self {
        Self {
            inode,
            replication: file.replication,
            block_size: file.block_size,
            blocks: file.blocks.len(),
            length: file.blocks.length(),
            last: file.blocks.last(),
            penultimate: file.blocks.penultimate(),
        }
    }
}

impl Namesystem {
    /// Identifies the file that a writer's call refers to. Uses the inode ID, so that a concurrent
    /// rename has no effect, and falls back to the path if the ID is 0.
    fn resolve_file(
        &self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
    ) -> Result<InodeId, Fault> {
        if inode != InodeId::default() {
            return Ok(inode);
        }
        let checker = self.checker(context.caller);
        Ok(checker.resolve(path, Intent::Write)?.require()?.id)
    }

    /// Identifies the file that a call refers to. If the call has neither a path nor an inode ID,
    /// looks up the file by the block being written.
    pub(super) fn file_by_block(
        &self,
        path: &str,
        inode: InodeId,
        block: Block,
    ) -> Result<InodeId, Fault> {
        if inode != InodeId::default() || !path.is_empty() {
            return Ok(inode);
        }
        let Some(stored) = self.blocks.stored(block.id) else {
            let fault = Fault::new(FaultClass::NotFound, format!("{block} does not exist."));
            return Err(fault.thrown_as(JavaException::Io));
        };
        if stored.state == BlockState::Complete {
            return Err(block_is_complete(block));
        }
        Ok(stored.inode)
    }

    /// Checks that the file is open and that the caller holds its lease.
    fn check_lease(
        &self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
    ) -> Result<OpenFile, Fault> {
        let inode = self.resolve_file(context, path, inode)?;
        let expired = |reason: &str| {
            Fault::new(
                FaultClass::LeaseExpired,
                format!(
                    "{reason}: {path} (inode {inode}) Holder {}",
                    context.client()
                ),
            )
        };
        let tree = &self.state.tree;
        let Some(entry) = tree.get(inode).filter(|_| !tree.is_detached(inode)) else {
            return Err(Fault::new(
                FaultClass::NotFound,
                format!(
                    "File does not exist: {path} (inode {inode}) Holder {} does not have any open files.",
                    context.client()
                ),
            ));
        };
        let Some(file) = entry.inode.file() else {
            return Err(expired("INode is not a regular file"));
        };
        if !file.is_open {
            return Err(expired("File is not open for writing"));
        }
        let holder = self
            .state
            .leases
            .holder(inode)
            .expect("an open file has a lease holder");
        if holder != context.client() {
            return Err(expired(&format!(
                "Client (={}) is not the lease owner (={holder})",
                context.client()
            )));
        }
        Ok(OpenFile::of(inode, file))
    }

    /// Like [`Self::check_lease`], but uses the HDFS error message for calls that specify a block.
    fn check_block_lease(
        &self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        block: Block,
    ) -> Result<OpenFile, Fault> {
        self.check_lease(context, path, inode).map_err(|mut fault| {
            if fault.class == FaultClass::LeaseExpired {
                let client = context.client();
                fault.message =
                    format!("Lease mismatch: {block} is accessed by a non lease holder {client}");
            } else if fault.class == FaultClass::NotFound && path.is_empty() {
                fault.message = format!(
                    "The file {block} belonged to does not exist or it is not under construction."
                );
                return fault.thrown_as(JavaException::Io);
            }
            fault
        })
    }

    fn is_complete(&self, block: Option<Block>) -> bool {
        block.is_none_or(|block| self.blocks.is_complete(block.id))
    }

    /// Validates the length and generation stamp that a client reports for its last block against
    /// the recorded values.
    fn check_reported_block(
        &self,
        path: &str,
        open: &OpenFile,
        reported: Block,
        recorded: Block,
    ) -> Result<(), Fault> {
        if reported.generation_stamp != recorded.generation_stamp {
            return Err(refused(format!(
                "Commit block with mismatching GS. NN has {recorded}, client submits {reported} for {path}"
            )));
        }
        // A COMPLETE block cannot grow, even if the tree has not recorded its length yet.
        let max_length = match self.blocks.stored(recorded.id) {
            Some(stored) if stored.state == BlockState::Complete => stored.block.length,
            _ => open.block_size,
        };
        if reported.length < recorded.length || reported.length > max_length {
            return Err(refused(format!(
                "Commit or complete block {reported} of {path}: its length must be between the recorded {} and {max_length}",
                recorded.length
            )));
        }
        Ok(())
    }

    pub(super) fn add_block(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        previous: Option<Block>,
        preferences: Preferences<'_>,
    ) -> Result<Response, Fault> {
        let open = self.check_lease(context, path, inode)?;
        let previous = previous.map(|block| self.translate_kept_stamp(context, open.inode, block));
        let previous = previous.transpose()?;
        // If an append did not reopen the last block, Hadoop clients omit the previous block from
        // their next AddBlock call.
        let is_closed = |last: &Block| self.blocks.is_complete(last.id);
        let previous = previous.or_else(|| open.last.filter(is_closed));
        let same_block = |a: Option<Block>, b: Option<Block>| a.map(|a| a.id) == b.map(|b| b.id);
        if !same_block(previous, open.last) {
            // The client may be repeating its last request with a new call ID. In that case, the
            // block already exists and is still empty.
            if let Some(last) = open.last
                && last.length == 0
                && same_block(previous, open.penultimate)
            {
                let block = self.locate_last(context, open, last, preferences)?;
                return Ok(Response::LocatedBlock { block: Some(block) });
            }
            return Err(refused(format!(
                "Cannot allocate block in {path}: passed 'previous' block {} does not match actual last block in file {}",
                display_block(previous),
                display_block(open.last)
            )));
        }
        if let (Some(previous), Some(last)) = (previous, open.last) {
            self.check_reported_block(path, &open, previous, last)?;
        }
        if !self.is_complete(open.penultimate) {
            return Err(Fault::new(
                FaultClass::NotReplicatedYet,
                format!("Not replicated yet: {path}"),
            ));
        }
        let block = self.allocate(context, path, &open, previous, preferences)?;
        Ok(Response::LocatedBlock { block: Some(block) })
    }

    /// Adds a block to an open file and chooses its pipeline.
    fn allocate(
        &mut self,
        context: Context<'_>,
        path: &str,
        open: &OpenFile,
        previous: Option<Block>,
        preferences: Preferences<'_>,
    ) -> Result<LocatedBlock, Fault> {
        if open.blocks >= self.config.max_blocks_per_file {
            return Err(refused(format!(
                "File has reached the limit on maximum number of blocks (dfs.namenode.fs-limits.max-blocks-per-file): {} >= {}",
                open.blocks, self.config.max_blocks_per_file
            )));
        }
        let targets = self.choose_pipeline(path, open, preferences)?;
        // Committing the previous block releases the space that it did not use.
        let committed =
            previous.filter(|_| !self.state.tree.counters.is_between_blocks(open.inode));
        let unused = committed.map_or(0, |it| open.block_size.saturating_sub(it.length));
        self.check_file_growth(open.inode, open.block_size, unused)?;
        let block = Block {
            id: self.next_block(),
            generation_stamp: self.state.counters.generation_stamp.next(),
            length: 0,
        };
        self.edit(
            context,
            EditOp::AddBlock {
                inode: open.inode,
                block: block.id,
                generation_stamp: block.generation_stamp,
                previous,
                pipeline: self.blocks.pipeline_members(&targets),
            },
        );
        let recorded_length = open.last.map_or(0, |last| last.length);
        let added = previous.map_or(0, |previous| previous.length);
        Ok(located(
            block,
            open.length - recorded_length + added,
            targets,
        ))
    }

    /// Adds the first block of a file that this call just created. The edit carries no call ID,
    /// because the retry cache already records the new file as the call's outcome. A retry can look
    /// up the block in that file. If no DataNode is available, the file is still created, and the
    /// writer gets the error when it calls AddBlock.
    pub(super) fn add_first_block(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        writer_host: Option<IpAddr>,
    ) -> Option<LocatedBlock> {
        let open = self.open_file(inode)?;
        let uncached_context = context.without_call();
        self.allocate(
            uncached_context,
            path,
            &open,
            None,
            Preferences::near(writer_host),
        )
        .ok()
    }

    /// Returns the first block for the response to a retried create. A client that never got the
    /// response has not written anything or requested another block, so the file must have exactly
    /// one block, which must be empty. Otherwise, another client has taken over the file.
    ///
    /// If no DataNode is available, the block is returned without locations, because the writer
    /// needs to know the block in order to abandon it.
    pub(super) fn first_block_for_retry(
        &mut self,
        context: Context<'_>,
        inode: InodeId,
        request: &Request,
    ) -> Option<LocatedBlock> {
        let Request::Create {
            first_block: true,
            writer_host,
            ..
        } = request
        else {
            return None;
        };
        if self.state.leases.holder(inode) != Some(context.client()) {
            return None;
        }
        let open = self.open_file(inode)?;
        let first = open
            .last
            .filter(|last| open.blocks == 1 && last.length == 0)?;
        let placed = self.locate_last(context, open, first, Preferences::near(*writer_host));
        Some(placed.unwrap_or_else(|_| located(first, open.length - first.length, Vec::new())))
    }

    /// Looks up a file without checking its lease.
    fn open_file(&self, inode: InodeId) -> Option<OpenFile> {
        let entry = self.state.tree.get(inode)?;
        let file = entry.inode.file()?;
        Some(OpenFile::of(inode, file))
    }

    fn choose_pipeline(
        &mut self,
        path: &str,
        open: &OpenFile,
        preferences: Preferences<'_>,
    ) -> Result<Vec<ReplicaTarget>, Fault> {
        self.blocks
            .choose_targets(&PlacementRequest {
                count: usize::from(open.replication),
                block_size: open.block_size,
                writer_host: preferences.writer_host,
                existing: &[],
                exclude: preferences.exclude,
                favored: preferences.favored,
                policy: self
                    .state
                    .tree
                    .storage_policy(open.inode)
                    .unwrap_or_default(),
                existing_types: &[],
            })
            .map_err(|error| {
                let class = if error.is_transient() {
                    FaultClass::Retry
                } else {
                    FaultClass::NoDatanodes
                };
                Fault::new(class, format!("File {path} {error}"))
            })
    }

    /// Returns a file's last block and its pipeline when the writer repeats a request for that
    /// block. Chooses new DataNodes if no pipeline member is usable.
    fn locate_last(
        &mut self,
        context: Context<'_>,
        open: OpenFile,
        last: Block,
        preferences: Preferences<'_>,
    ) -> Result<LocatedBlock, Fault> {
        let mut targets = self.blocks.usable_pipeline(last.id);
        if targets.is_empty() {
            // Choosing a new pipeline writes an edit, which safe mode forbids. Check here, because
            // retried calls skip the usual safe mode check.
            let path = self.state.tree.path_of(open.inode);
            if self.blocks.in_safe_mode() {
                return Err(self.safe_mode_fault(&format!("Cannot add block to {path}")));
            }
            targets = self.choose_pipeline(&path, &open, preferences)?;
            // Keep the old pipeline members too. This call may be a delayed duplicate, in which
            // case the writer is still using the original pipeline.
            let mut pipeline = self.blocks.pipeline_members(&targets);
            pipeline.extend_from_slice(&self.state.leases.pipeline(open.inode));
            pipeline.truncate(PIPELINE_MAX);
            let op = EditOp::UpdatePipeline {
                inode: open.inode,
                block: last,
                pipeline,
            };
            self.internal_edit(context.wall_ms, op);
        }
        Ok(located(last, open.length - last.length, targets))
    }

    /// Builds the response to a retried AddBlock.
    pub(super) fn respond_to_add_block_retry(
        &mut self,
        context: Context<'_>,
        inode: InodeId,
        block: BlockId,
        request: &Request,
    ) -> Result<Response, Fault> {
        let Request::AddBlock {
            path,
            exclude,
            favored,
            writer_host,
            ..
        } = request
        else {
            return Err(reused_call_id(request));
        };
        let open = self.check_lease(context, path, inode)?;
        let Some(last) = open.last.filter(|last| last.id == block) else {
            return Err(Fault::new(
                FaultClass::NotFound,
                format!(
                    "{block}, which this call originally allocated, is no longer the last block of {path} (inode {inode})"
                ),
            ));
        };
        let preferences = Preferences {
            exclude,
            favored,
            writer_host: *writer_host,
        };
        let block = self.locate_last(context, open, last, preferences)?;
        Ok(Response::LocatedBlock { block: Some(block) })
    }

    pub(super) fn abandon_block(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        block: Block,
    ) -> Result<Response, Fault> {
        let open = self.check_lease(context, path, inode)?;
        // Any block other than the last has either been abandoned already or is in use. Either way,
        // there is nothing to do.
        if open.last.is_some_and(|last| last.id == block.id) {
            // After an append, the last block may have been completed by an earlier writer, so it
            // must not be abandoned.
            if self.blocks.is_complete(block.id) {
                return Err(block_is_complete(block));
            }
            let has_data = open.last.is_some_and(|last| last.length > 0);
            if has_data
                && self
                    .state
                    .tree
                    .is_block_in_snapshot(open.inode, open.blocks - 1, block)
            {
                return Err(refused(format!(
                    "Cannot abandon {block} of {path}, because a snapshot contains its data"
                )));
            }
            self.edit(
                context,
                EditOp::AbandonBlock {
                    inode: open.inode,
                    block: block.id,
                },
            );
        }
        Ok(Response::Done)
    }

    pub(super) fn complete(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        last: Option<Block>,
    ) -> Result<Response, Fault> {
        let open = match self.check_lease(context, path, inode) {
            Ok(open) => open,
            // A deleted file that is still in a snapshot may be closed too, but is `NotFound`.
            Err(fault)
                if fault.class == FaultClass::LeaseExpired
                    && self.was_completed(context, path, inode, last) =>
            {
                return Ok(Response::Flag { value: true });
            }
            Err(fault) => return Err(fault),
        };
        let last = last.map(|block| self.translate_kept_stamp(context, open.inode, block));
        let mut last = last.transpose()?;
        match (last, open.last) {
            (Some(reported), Some(recorded)) if reported.id == recorded.id => {
                self.check_reported_block(path, &open, reported, recorded)?;
                let txid = self.applied();
                self.blocks.committed(txid, reported);
            }
            (None, _) => {}
            // The writer abandoned the reported block, and the previous block is complete.
            (Some(reported), recorded)
                if self.blocks.stored(reported.id).is_none()
                    && recorded.is_some()
                    && self.is_complete(recorded) =>
            {
                last = None;
            }
            (Some(reported), recorded) => {
                return Err(refused(format!(
                    "Cannot complete {path}: the client reported {reported}, but the last block is {}",
                    display_block(recorded)
                )));
            }
        }
        // The file stays open until the last two blocks are minimally replicated, and the client
        // keeps retrying. `AddBlock` has already checked the earlier blocks.
        if !self.is_complete(open.penultimate) || !self.is_complete(open.last) {
            return Ok(Response::Flag { value: false });
        }
        let last = last.or_else(|| {
            let stored = self.blocks.stored(open.last?.id)?;
            Some(stored.block)
        });
        self.edit(
            context,
            EditOp::Close {
                inode: open.inode,
                last,
            },
        );
        Ok(Response::Flag { value: true })
    }

    /// Returns whether this `complete` call is a retry of the one that closed the file.
    fn was_completed(
        &self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        last: Option<Block>,
    ) -> bool {
        let Ok(inode) = self.resolve_file(context, path, inode) else {
            return false;
        };
        let file = self
            .state
            .tree
            .get(inode)
            .and_then(|entry| entry.inode.file());
        let Some(file) = file.filter(|file| !file.is_open) else {
            return false;
        };
        match (last, file.blocks.last()) {
            (Some(reported), Some(recorded)) if reported.id == recorded.id => {
                reported.generation_stamp == recorded.generation_stamp
            }
            (reported, recorded) => reported.is_none() && recorded.is_none(),
        }
    }

    pub(super) fn fsync(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        last_block_length: Option<u64>,
    ) -> Result<Response, Fault> {
        let open = self.check_lease(context, path, inode)?;
        if let Some(last) = open.last
            && let Some(length) = last_block_length
            && length > last.length
        {
            let block = Block { length, ..last };
            self.check_reported_block(path, &open, block, last)?;
            self.edit(
                context,
                EditOp::UpdateLength {
                    inode: open.inode,
                    block,
                },
            );
        }
        Ok(Response::Done)
    }

    /// Checks that a block may get a new pipeline. It must be the last block of an open file and
    /// must not be COMPLETE. The last block can be COMPLETE if it was already full when the file
    /// was reopened for append.
    fn check_open_block(&self, path: &str, open: &OpenFile, block: Block) -> Result<Block, Fault> {
        match open.last {
            Some(last) if last.id == block.id && self.blocks.is_complete(last.id) => {
                Err(block_is_complete(block))
            }
            Some(last) if last.id == block.id => Ok(last),
            last => Err(refused(format!(
                "{block} is not under construction in {path}, whose last block is {}",
                display_block(last)
            ))),
        }
    }

    pub(super) fn update_block_for_pipeline(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        block: Block,
    ) -> Result<Response, Fault> {
        let open = self.check_block_lease(context, path, inode, block)?;
        let last = self.check_open_block(path, &open, block)?;
        let generation_stamp = self.state.counters.generation_stamp.next();
        self.edit(context, EditOp::AllocateStamp { generation_stamp });
        Ok(self.new_stamp(last, generation_stamp))
    }

    fn new_stamp(&self, last: Block, generation_stamp: GenerationStamp) -> Response {
        let located = self
            .blocks
            .locate(last.id, None)
            .filter(|_| last.length == 0);
        Response::NewStamp {
            generation_stamp,
            token: BlockToken::default(),
            creates_on: located.map_or_else(Vec::new, |located| located.locations),
        }
    }

    /// Builds the response to a retried request for a new generation stamp.
    pub(super) fn respond_to_new_stamp_retry(
        &self,
        context: Context<'_>,
        generation_stamp: GenerationStamp,
        request: &Request,
    ) -> Result<Response, Fault> {
        let Request::UpdateBlockForPipeline { path, inode, block } = request else {
            return Err(reused_call_id(request));
        };
        let inode = self.file_by_block(path, *inode, *block)?;
        let open = self.check_lease(context, path, inode)?;
        let last = self.check_open_block(path, &open, *block)?;
        Ok(self.new_stamp(last, generation_stamp))
    }

    pub(super) fn update_pipeline(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        old: Block,
        new: Block,
        nodes: &[ReplicaTarget],
    ) -> Result<Response, Fault> {
        let open = self.check_block_lease(context, path, inode, old)?;
        let last = self.check_open_block(path, &open, old)?;
        let latest_stamp = self.state.counters.generation_stamp;
        if new.id != old.id
            || new.generation_stamp <= last.generation_stamp
            || new.generation_stamp > latest_stamp
            || new.length < last.length
            || new.length > open.block_size
        {
            return Err(refused(format!(
                "Update {last} of {path} to {new}: the generation stamp must be newer and already issued (at most {latest_stamp}), and the length must be between {} and the block size {}",
                last.length, open.block_size
            )));
        }
        let mut pipeline = self.blocks.pipeline_members(nodes);
        if pipeline.is_empty() {
            // Without a pipeline, the block would stop counting toward quotas at its full size.
            pipeline = self.state.leases.pipeline(open.inode).to_vec();
        }
        self.edit(
            context,
            EditOp::UpdatePipeline {
                inode: open.inode,
                block: new,
                pipeline,
            },
        );
        Ok(Response::Done)
    }

    pub(super) fn get_additional_datanode(
        &mut self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        block: Block,
        (existing, exclude): (&[ReplicaTarget], &[DatanodeUuid]),
        count: u8,
    ) -> Result<Response, Fault> {
        let open = self.check_lease(context, path, inode)?;
        let last = self.check_open_block(path, &open, block)?;
        let offset = open.length - last.length;
        let recorded: Vec<_> = existing.iter().map(|n| (n.datanode, n.storage)).collect();
        let known = self.blocks.targets_of(&recorded);
        if count == 0 {
            let block = located(last, offset, known);
            return Ok(Response::LocatedBlock { block: Some(block) });
        }
        let existing_types: Vec<_> = known.iter().map(|target| target.storage_type).collect();
        let existing_ids: Vec<_> = existing.iter().map(|target| target.datanode).collect();
        let added = self
            .blocks
            .choose_targets(&PlacementRequest {
                count: usize::from(count),
                block_size: open.block_size,
                writer_host: None,
                existing: &existing_ids,
                existing_types: &existing_types,
                policy: self
                    .state
                    .tree
                    .storage_policy(open.inode)
                    .unwrap_or_default(),
                favored: &[],
                exclude,
            })
            // Failing to find more DataNodes is not an error. The writer decides whether the
            // remaining ones are enough
            // (`dfs.client.block.write.replace-datanode-on-failure.min-replication`).
            .unwrap_or_default();
        let block = located(last, offset, [existing, &added].concat());
        Ok(Response::LocatedBlock { block: Some(block) })
    }
}

fn block_is_complete(block: Block) -> Fault {
    refused(format!(
        "Unexpected BlockUCState: {block} is COMPLETE but not UNDER_CONSTRUCTION"
    ))
}

fn located(block: Block, offset: u64, locations: Vec<ReplicaTarget>) -> LocatedBlock {
    LocatedBlock {
        offset,
        locations,
        under_construction: true,
        ..unlocated(block)
    }
}

fn display_block(block: Option<Block>) -> alloc::string::String {
    block.map_or_else(|| "null".into(), |block| format!("{block}"))
}
