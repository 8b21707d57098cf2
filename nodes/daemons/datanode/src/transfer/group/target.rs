//! Stores a rebuilt member. The replica is TEMPORARY, and therefore invisible, until it is
//! finished.

use crate::error::fault_of;
use crate::shard::{Shard, VolumeDisk};
use crate::transfer::closing::finalize;
use crate::transfer::copy::{CopyFailure, await_ack, copy_header, read_fault, send_end, send_part};
use crate::transfer::downstream::{NextNode, open_downstream};
use crate::transfer::incoming::{keep_for_recovery, open_with_timeout};
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_env::{DiskHealth, Env};
use hadal_proto::Fault;
use hadal_proto::erasure::{Fingerprint, LocatedMember};
use hadal_proto::transfer::WriteBlock;
use hadal_types::Block;
use std::rc::Rc;
use store_replica::{ReadPart, ReplicaWriter};

enum Sink<E: Env> {
    Own(ReplicaWriter<VolumeDisk<E>>, Box<RunningCrc>),
    Remote(Box<NextNode<E>>),
}

/// A replica that is being rebuilt. It must be either finished or discarded.
pub(super) struct Target<'a, E: Env> {
    shard: &'a Rc<Shard<E>>,
    pub(super) member: &'a LocatedMember,
    header: WriteBlock,
    sink: Sink<E>,
}

impl<'a, E: Env> Target<'a, E> {
    /// Creates a replica of `block` with the same checksum settings as `model`.
    pub(super) async fn open(
        shard: &'a Rc<Shard<E>>,
        member: &'a LocatedMember,
        block: Block,
        model: Fingerprint,
    ) -> Result<Self, Fault> {
        let (target, chunk) = (&member.target, model.bytes_per_checksum);
        let mut header = copy_header(shard, block, target, chunk, model.writer_crc)?;
        let is_own = target.datanode == shard.identity()?.datanode
            && shard.check_block(&header.pool, block.id).is_ok();
        if !is_own {
            header.targets.push(target.clone());
        }
        let next = open_downstream(shard, &header).await;
        let sink = match next.map_err(|error| error.fault)? {
            Some(next) => Sink::Remote(Box::new(next)),
            None => {
                let opened = open_with_timeout(shard, &header).await;
                let writer = opened.map_err(|error| error.fault)?;
                Sink::Own(writer, Box::new(RunningCrc::new(chunk)))
            }
        };
        Ok(Self {
            shard,
            member,
            header,
            sink,
        })
    }

    pub(super) async fn write(&mut self, part: &ReadPart) -> Result<(), Fault> {
        let (shard, block) = (self.shard, self.header.block);
        match &mut self.sink {
            Sink::Own(writer, running) => {
                running.add(part.offset, part.data.len() as u64, &part.checksums);
                let data = std::slice::from_ref(&part.data);
                let write = writer.write(part.offset, data, &part.checksums);
                let written = shard.within(shard.work_timeout_ms(), write).await;
                written.ok_or_else(|| shard.busy(block))?.map_err(|error| {
                    shard.suspect_volumes();
                    fault_of(&error)
                })
            }
            Sink::Remote(next) => {
                let Err(failure) = send_part(shard, &mut next.sender, part.clone()).await else {
                    return Ok(());
                };
                let reason = read_fault(shard, &mut next.acks).await;
                Err(reason.unwrap_or(failure).into_fault())
            }
        }
    }

    /// Finalizes the replica durably.
    pub(super) async fn finish(self) -> Result<(), Fault> {
        let (shard, header) = (self.shard, self.header);
        match self.sink {
            Sink::Own(writer, running) => {
                let (owner, disk) = (Rc::clone(shard), shard.disk_of(header.block.id));
                let finalized =
                    async move { finalize(&owner, &header, writer, Some(running), true).await };
                let hang = disk.reaches(DiskHealth::WritesHang);
                let finalized = shard.detach_on(hang, finalized).await?;
                finalized.map_err(|error| error.fault)
            }
            Sink::Remote(mut next) => {
                let last = send_end(shard, &mut next.sender, header.expected_length).await;
                let last = last.map_err(CopyFailure::into_fault)?;
                let acked = await_ack(shard, &mut next.acks, &self.member.target, Some(last)).await;
                acked.map_err(CopyFailure::into_fault)
            }
        }
    }

    /// Removes the replica, and waits until that is done so that the next pass can create it again.
    pub(super) async fn discard(self) {
        match self.sink {
            Sink::Own(writer, _) => keep_for_recovery(self.shard, &self.header, writer).await,
            Sink::Remote(mut next) => {
                next.sender.reset(0);
                // The target reports the broken stream after it has removed the replica.
                read_fault(self.shard, &mut next.acks).await;
            }
        }
    }
}
