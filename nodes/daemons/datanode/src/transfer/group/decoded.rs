//! Reads a member that is not stored on this shard, by relaying it from its holder or decoding it.

use super::chunker::Chunker;
use super::lockstep::{Lockstep, STEP_BYTES};
use super::{locate, retry};
use crate::common::streams::{Lease, Stream};
use crate::shard::Shard;
use hadal_blockpool::group::{Goal, Plan};
use hadal_blockpool::stream_budget::{Rank, SMALL_PART_BYTES};
use hadal_env::Env;
use hadal_proto::Fault;
use hadal_proto::erasure::{BlockGroup, Fingerprint, LocatedGroup, Verification};
use hadal_proto::transfer::{ReadPurpose, ReadReply};
use hadal_types::{Block, ReplicaState, WriterCrc};
use std::rc::Rc;
use store_replica::{CreateSpec, ReadPart};

/// How long to wait for a source's response, and for each step, while there are other sources.
const QUICK_OPEN_MS: u64 = 1_000;
const QUICK_STEP_MS: u64 = 3_000;
/// What a source holds besides its receive window: a frame and a step.
const SOURCE_BYTES: u64 = (1 << 20) + STEP_BYTES;

/// Returns whether this shard lacks a block that might be a data block of a converted group.
/// Clients decode striped groups themselves.
pub(crate) fn may_be_converted<E: Env>(shard: &Shard<E>, block: Block) -> bool {
    let replica = shard.store().ok().and_then(|store| store.get(block.id));
    !block.id.is_grouped()
        && replica.is_none_or(|it| {
            it.state == ReplicaState::Temporary
                || it.block.generation_stamp < block.generation_stamp
        })
}

async fn locate_converted<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
) -> Option<(LocatedGroup, Verification)> {
    if !may_be_converted(shard, block) {
        return None;
    }
    // Without a NameNode, the client is told about the missing replica and tries another DataNode.
    locate(shard, block.id).await.ok()?
}

/// Returns the length of a block that this shard lacks, if it is known to be in a converted group.
pub(crate) async fn converted_length<E: Env>(shard: &Rc<Shard<E>>, block: Block) -> Option<u64> {
    let group = locate_converted(shard, block).await?.0.group;
    Some(group.member(index_of(&group, block)?).length)
}

/// Returns the index of `block`, unless the group has an older version of it.
fn index_of(group: &BlockGroup, block: Block) -> Option<u8> {
    let index = group.index_of(block.id)?;
    (group.member(index).generation_stamp >= block.generation_stamp).then_some(index)
}

/// A read of any member of a group, widened to whole chunks. Its faults are never `Corrupt`,
/// because a client would blame a replica on this DataNode.
pub(crate) struct DecodedRead<E: Env> {
    shard: Rc<Shard<E>>,
    stream: Rc<Stream>,
    /// The largest part, if the caller is short of memory.
    pub(crate) part_max: Option<usize>,
    plan: Plan,
    index: u8,
    recorded: Option<Fingerprint>,
    /// Describes the range that will be read.
    pub(crate) reply: ReadReply,
    /// The offset of the next step.
    position: u64,
    reads: Option<(Lockstep<E>, Lease)>,
    chunker: Chunker,
    /// The position at which the read last ran out of sources and gave them all another chance.
    retried_at: Option<u64>,
}

impl<E: Env> DecodedRead<E> {
    /// Returns `None` if the block is not in a complete group. The caller must check the token.
    pub(crate) async fn open(
        shard: &Rc<Shard<E>>,
        stream: &Rc<Stream>,
        block: Block,
        offset: u64,
        length: u64,
    ) -> Result<Option<Self>, Fault> {
        let Some(group) = locate(shard, block.id).await? else {
            return Ok(None);
        };
        Box::pin(Self::open_in(
            shard, stream, group, block, offset, length, None,
        ))
        .await
    }

    /// Like [`Self::open`], but only for a block that this shard lacks and that is known to be in a
    /// converted group. `chunk` overrides the number of bytes per checksum.
    pub(crate) async fn open_converted(
        shard: &Rc<Shard<E>>,
        stream: &Rc<Stream>,
        block: Block,
        offset: u64,
        length: u64,
        chunk: Option<u32>,
    ) -> Result<Option<Box<Self>>, Fault> {
        let Some(group) = locate_converted(shard, block).await else {
            return Ok(None);
        };
        let read = Self::open_in(shard, stream, group, block, offset, length, chunk).await?;
        Ok(read.map(Box::new))
    }

    async fn open_in(
        shard: &Rc<Shard<E>>,
        stream: &Rc<Stream>,
        (located, verification): (LocatedGroup, Verification),
        block: Block,
        offset: u64,
        length: u64,
        chunk: Option<u32>,
    ) -> Result<Option<Self>, Fault> {
        let Some(index) = index_of(&located.group, block) else {
            return Ok(None);
        };
        let (recorded, visible) = (verification.of(index), located.group.member(index).length);
        let chunk = chunk
            .or(recorded.map(|it| it.bytes_per_checksum))
            .filter(|chunk| *chunk > 0)
            .unwrap_or(CreateSpec::default().bytes_per_checksum);
        let reply = ReadReply::covering(offset, length, visible, chunk, None);
        let is_empty = length == 0 || offset >= visible;
        let position = if is_empty { reply.end } else { reply.start };
        let mut read = Self {
            shard: Rc::clone(shard),
            stream: Rc::clone(stream),
            part_max: None,
            plan: Plan::new(located, verification, Goal::Read(index)),
            index,
            recorded,
            position,
            reads: None,
            chunker: Chunker::new(chunk, position..reply.end),
            reply,
            retried_at: None,
        };
        read.avoid_silent_peers();
        // Connect now, because Hadoop's protocol cannot report an error after the response.
        let (reads, lease) = read.connect().await?;
        let model = recorded.unwrap_or_else(|| reads.fingerprints()[0]);
        read.reply.writer_crc = model.writer_crc;
        read.reads = Some((reads, lease));
        Ok(Some(read))
    }

    /// Returns the member with its current generation stamp and full length.
    pub(crate) fn block(&self) -> Block {
        self.plan.located().group.member(self.index)
    }

    pub(crate) fn bytes_per_checksum(&self) -> u32 {
        self.reply.bytes_per_checksum
    }

    pub(crate) fn writer_crc(&self) -> Option<WriterCrc> {
        self.reply.writer_crc
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.chunker.remaining.is_empty()
    }

    /// Closes the sources and frees their memory, until the next part is wanted.
    pub(crate) fn rest(&mut self) {
        self.reads = None;
    }

    /// Returns the next part, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<ReadPart>, Fault> {
        while !self.is_finished() {
            let Some(part) = Box::pin(self.step()).await? else {
                continue;
            };
            let block = self.block();
            if let Some(crc) = self.chunker.running.crc(block.length)
                && self.recorded.is_some_and(|it| it.crc != crc)
            {
                return Err(retry(format!("{block} does not match its fingerprint")));
            }
            return Ok(Some(part));
        }
        Ok(None)
    }

    /// Returns `None` if the step has to be repeated with other sources.
    async fn step(&mut self) -> Result<Option<ReadPart>, Fault> {
        let (mut reads, lease) = match self.reads.take() {
            Some(reads) => reads,
            None => self.connect().await?,
        };
        let (shard, timeout_ms) = (&self.shard, self.timeout_ms(QUICK_STEP_MS));
        shard.common.handle_client(shard.env.now());
        reads.step_bytes = self.part_max.map_or(STEP_BYTES, |it| it as u64);
        let Some((range, inputs)) = reads.read(shard, &mut self.plan, timeout_ms).await else {
            return Ok(None);
        };
        let data = reads.pass.step(range.clone(), inputs).remove(&self.index);
        if !self.plan.accept_step(&reads.pass) {
            return Ok(None);
        }
        self.position = range.end;
        self.reads = (range.end < self.reply.end).then_some((reads, lease));
        let data = data.expect("a pass computes the wanted member");
        Ok(self.chunker.push(data))
    }

    fn avoid_silent_peers(&mut self) {
        let (silent, now) = (self.shard.silent_peers.borrow(), self.shard.env.now());
        for source in 0..self.plan.located().members.len() {
            if silent.contains(now, self.plan.located().members[source].target.datanode) {
                self.plan.handle_unavailable(source);
            }
        }
    }

    fn timeout_ms(&self, quick_ms: u64) -> u64 {
        // Leave time to wait for both the holder and the others before the client gives up.
        let longest_ms = self.shard.work_timeout_ms().div_ceil(2);
        match self.retried_at {
            Some(_) => longest_ms,
            None => longest_ms.min(quick_ms),
        }
    }

    /// Opens enough sources to continue at the current position.
    async fn connect(&mut self) -> Result<(Lockstep<E>, Lease), Fault> {
        loop {
            let Ok(pass) = self.plan.next_pass() else {
                if self.retried_at.replace(self.position) == Some(self.position) {
                    return Err(self.undecodable());
                }
                // Some of the sources may only have been slow.
                self.plan.retry_unavailable();
                continue;
            };
            let (range, timeout_ms) = (
                self.position..self.reply.end,
                self.timeout_ms(QUICK_OPEN_MS),
            );
            let (shard, stream) = (&*self.shard, &self.stream);
            let length = range.end.saturating_sub(range.start) + SMALL_PART_BYTES as u64;
            let each = length.min(SOURCE_BYTES + shard.config.stream_window as u64) as usize;
            let lease = stream.reserve(Rank::Decode, pass.sources().count() * each);
            let lease = shard.within(shard.work_timeout_ms(), lease).await;
            let lease = lease.ok_or_else(|| shard.busy(self.block()))?;
            let (plan, purpose, user) =
                (&mut self.plan, ReadPurpose::Decode, Some(&**stream.user()));
            let opened = Lockstep::open(shard, plan, pass, range, purpose, user, timeout_ms).await;
            if let Some(reads) = opened {
                return Ok((reads, lease));
            }
        }
    }

    fn undecodable(&self) -> Fault {
        let (block, group) = (self.block(), &self.plan.located().group);
        let (readable, needed) = (self.plan.readable_members(), group.needed());
        let problem = if readable < needed {
            format!("only {readable} of the {needed} required blocks are readable")
        } else {
            "the remaining blocks contradict each other".into()
        };
        retry(format!(
            "cannot decode {block} from its {} group {}: {problem}; run fsck on the file",
            group.policy, group.block.id
        ))
    }
}
