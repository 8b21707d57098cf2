//! Rebuilds members of a group, or checks its parity, on behalf of the active NameNode.

use super::chunker::Chunker;
use super::lockstep::Lockstep;
use super::target::Target;
use crate::common::permit;
use crate::shard::Shard;
use crate::shard::notice::Notice;
use futures_util::future::join_all;
use hadal_blockpool::WorkClass;
use hadal_blockpool::group::{Goal, Pass, Plan};
use hadal_env::{Env, pause};
use hadal_proto::Fault;
use hadal_proto::datanode::Request;
use hadal_proto::erasure::{GroupOutcome, GroupWork, LocatedMember};
use hadal_proto::transfer::ReadPurpose;
use hadal_types::BlockId;
use std::collections::BTreeMap;
use std::rc::Rc;
use store_replica::ReadPart;

/// How many times to send a result. If it never arrives, the work times out on the NameNode.
const REPORT_ATTEMPTS: usize = 10;
const REPORT_PAUSE_MS: u64 = 1_000;

/// Returns the block whose shard should do the work, so that it can store the first target itself.
pub(crate) fn home_of(work: &GroupWork) -> BlockId {
    let index = work.targets.first().map_or(0, |target| target.index);
    work.sources.group.member(index).id
}

/// Does the work and reports the outcome.
pub(crate) async fn process<E: Env>(shard: Rc<Shard<E>>, work: GroupWork) {
    let Ok(uuid) = shard.identity().map(|it| it.datanode) else {
        return;
    };
    let (goal, purpose, class) = if work.targets.is_empty() {
        (Goal::Check, ReadPurpose::Check, WorkClass::Scan)
    } else {
        let goal = Goal::Rebuild(work.targets.iter().map(|it| it.index).collect());
        (goal, ReadPurpose::Rebuild, WorkClass::Rereplication)
    };
    let mut worker = Worker {
        shard: &shard,
        work: &work,
        purpose,
        class,
        plan: Plan::new(work.sources.clone(), work.verification.clone(), goal),
        targets: Vec::new(),
    };
    let outcome = worker.run().await;
    if purpose == ReadPurpose::Rebuild {
        shard.activity.update(|it| {
            it.rebuilds += 1;
            it.failed_rebuilds += u64::from(outcome != GroupOutcome::Rebuilt);
        });
    }
    let (group, corrupt) = (work.sources.group.block.id, worker.plan.corrupt());
    for bad in &corrupt {
        tracing::warn!("the replica of {} in {} is corrupt", bad.block, bad.storage);
    }
    if outcome == GroupOutcome::Inconsistent {
        tracing::error!("cannot rebuild group {group}: no choice of parity passes verification");
    }
    let has_failed = matches!(outcome, GroupOutcome::Failed { .. });
    let request = Request::GroupProcessed {
        uuid,
        group,
        attempt: work.attempt,
        outcome,
        corrupt,
    };
    for _ in 0..REPORT_ATTEMPTS {
        let call = shard.notices.call_active(request.clone());
        if let Some(Ok(_)) = shard.within(shard.work_timeout_ms(), call).await {
            break;
        }
        pause(&shard.env, REPORT_PAUSE_MS).await;
    }
    if !has_failed {
        shard.notices.send(Notice::Copied);
    }
}

struct Worker<'a, E: Env> {
    shard: &'a Rc<Shard<E>>,
    work: &'a GroupWork,
    purpose: ReadPurpose,
    class: WorkClass,
    plan: Plan,
    /// The replicas that the current pass has created.
    targets: Vec<Target<'a, E>>,
}

impl<E: Env> Worker<'_, E> {
    async fn run(&mut self) -> GroupOutcome {
        let (shard, work) = (self.shard, self.work);
        // Checks have their own limit, so that an urgent rebuild does not queue behind them.
        let limit = match self.purpose {
            ReadPurpose::Check => &shard.common.parity_checks,
            _ => &shard.common.rebuilds,
        };
        let _permits = (permit(limit).await, permit(&shard.common.copies).await);
        loop {
            let pass = match self.plan.next_pass() {
                Ok(pass) => pass,
                Err(outcome) => return outcome,
            };
            let outcome = Box::pin(self.run_pass(pass)).await;
            if outcome == Some(GroupOutcome::Rebuilt) {
                break;
            }
            join_all(self.targets.drain(..).map(Target::discard)).await;
            if let Some(outcome) = outcome {
                return outcome;
            }
        }
        let finished = join_all(self.targets.drain(..).map(Target::finish)).await;
        for (member, result) in work.targets.iter().zip(finished) {
            if let Err(fault) = result {
                return target_failed(work, member, &fault);
            }
        }
        GroupOutcome::Rebuilt
    }

    /// Writes the targets without finishing them. Returns `None` if another pass is needed.
    async fn run_pass(&mut self, pass: Pass) -> Option<GroupOutcome> {
        let (shard, work, plan) = (self.shard, self.work, &mut self.plan);
        let group = &work.sources.group;
        // No member is longer than the parity.
        let range = 0..group.member(group.policy.data()).length;
        let timeout_ms = shard.config.stream_timeout_ms;
        let mut reads =
            Lockstep::<E>::open(shard, plan, pass, range, self.purpose, None, timeout_ms).await?;
        let siblings = reads.fingerprints();
        let model_of = |index: u8| {
            let recorded = work.verification.of(index);
            recorded
                .filter(|it| it.bytes_per_checksum > 0)
                .unwrap_or(siblings[0])
        };
        for member in &work.targets {
            let (block, model) = (group.member(member.index), model_of(member.index));
            match Target::open(shard, member, block, model).await {
                Ok(target) => self.targets.push(target),
                Err(fault) => return Some(target_failed(work, member, &fault)),
            }
        }
        let mut chunkers = BTreeMap::<u8, Chunker>::new();
        for &index in reads.pass.outputs() {
            let (chunk, length) = (
                model_of(index).bytes_per_checksum,
                group.member(index).length,
            );
            chunkers.insert(index, Chunker::new(chunk, 0..length));
        }
        let storage = work
            .targets
            .first()
            .map(|it| it.target.storage)
            .unwrap_or_default();
        while !reads.is_finished() {
            // A source may wait a long time for its turn. If it dies, the connection fails sooner.
            let (range, inputs) = reads.read(shard, plan, shard.send_timeout_ms() / 2).await?;
            let turn = shard.background_turn(self.class, storage, false).await;
            let outputs = reads.pass.step(range, inputs).into_iter();
            let parts: BTreeMap<u8, ReadPart> = outputs
                .filter_map(|(index, data)| Some((index, chunkers.get_mut(&index)?.push(data)?)))
                .collect();
            drop(turn);
            for target in &mut self.targets {
                if let Some(part) = parts.get(&target.member.index)
                    && let Err(fault) = target.write(part).await
                {
                    return Some(target_failed(work, target.member, &fault));
                }
            }
        }
        let computed = chunkers.into_iter().map(|(index, chunker)| {
            let crc = chunker.running.crc(group.member(index).length);
            (index, crc.expect("a pass computes whole members"))
        });
        plan.conclude(&reads.pass, &reads.fingerprints(), &computed.collect())
    }
}

fn target_failed(work: &GroupWork, member: &LocatedMember, fault: &Fault) -> GroupOutcome {
    let (block, target) = (work.sources.group.member(member.index), &member.target);
    tracing::warn!("cannot rebuild {block} on {}: {fault}", target.name);
    GroupOutcome::Failed {
        culprit: Some(target.datanode),
    }
}
