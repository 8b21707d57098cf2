//! The fake DataNodes. A real DataNode's [`Actor`] and [`OfferService`] decide what they send and
//! which NameNode they obey. This module has no sockets, and carries out commands on [`Disks`].

use super::disks::{Disks, storage_of, storage_uuid, storages_of};
use super::layout::{DISKS, ZONES};
use crate::fake_datanode::{digest_request, report_header, uuid_of};
use crate::image::BLOCK_BYTES;
use hadal_blockpool::{Actor, ActorConfig, ActorOutput, Admission, OfferService};
use hadal_env::uptime;
use hadal_proto::Fault;
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{
    Action, BlockReport, ChangeKind, Claim, Command, Heartbeat, IncrementalReport, RecoveryWork,
    Registration, ReplicaChange, Request, Response,
};
use hadal_proto::erasure::{GroupOutcome, GroupWork};
use hadal_types::{Block, DatanodeUuid, Epoch, Tick};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A node's state for one NameNode.
struct Link {
    actor: Actor,
    /// The results of commands, which the actor does not track.
    results: VecDeque<Request>,
    wake: Rc<Notify>,
}

struct Node {
    offer: OfferService,
    /// One for each NameNode, or none while the node is down.
    links: Vec<Link>,
}

/// The requests for one output of an actor, to be sent in order.
pub(super) struct Exchange {
    /// `None` for the result of a command.
    output: Option<ActorOutput>,
    pub(super) requests: Vec<Request>,
}

/// The work that the nodes have done since the counts were last reset.
#[derive(Default)]
pub(super) struct Work {
    /// When a node was first told to repair a block.
    pub(super) first_repair: Option<Instant>,
    /// The number of repaired replicas that each node received.
    pub(super) repairs: Vec<u32>,
    /// Copies of blocks that had enough replicas.
    pub(super) moves: usize,
    /// The replicas in full reports.
    pub(super) reported: usize,
    /// When a client was last told to write to each zone.
    pub(super) last_chosen: [Option<Instant>; ZONES],
    /// The longest time that a client needed for an operation, which may be several calls.
    pub(super) longest_operation: Duration,
}

pub(super) struct Fleet {
    pub(super) disks: Disks,
    pub(super) work: Work,
    /// Makes the nodes lose their orders to delete, as if they had restarted.
    pub(super) ignores_deletions: bool,
    /// The zone whose nodes are cut off. They keep their replicas.
    pub(super) silent_zone: Option<usize>,
    config: ActorConfig,
    port: u16,
    nodes: Vec<Node>,
    /// The copies and reconstructions in progress, each with its node and its NameNode.
    copies: Vec<(usize, usize, Action)>,
}

impl Fleet {
    pub(super) fn new(disks: Disks, config: ActorConfig, port: u16) -> Self {
        Self {
            disks,
            work: Work::default(),
            ignores_deletions: false,
            silent_zone: None,
            config,
            port,
            nodes: Vec::new(),
            copies: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        !self.nodes[node].links.is_empty()
    }

    pub(super) fn is_silent(&self, node: usize) -> bool {
        self.silent_zone == Some(self.disks.layout.zone_of(node))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.len()).filter(|node| self.is_up(*node))
    }

    /// Returns whether all running nodes have delivered their block reports to a NameNode.
    pub(super) fn has_reported(&self, namenode: usize) -> bool {
        self.running()
            .all(|it| self.nodes[it].links[namenode].actor.has_reported())
    }

    /// Starts nodes, which may be new.
    pub(super) fn start(&mut self, nodes: Range<usize>, namenodes: usize) {
        let count = self.len().max(nodes.end);
        self.disks.grow(count);
        self.disks.set_withdrawn(storages_of(nodes.clone()), false);
        self.nodes.resize_with(count, || Node {
            offer: OfferService::default(),
            links: Vec::new(),
        });
        for node in nodes {
            let link = |namenode| {
                let storages = self.disks.working(node).map(storage_uuid).collect();
                let seed = (node * namenodes + namenode) as u64;
                Link {
                    actor: Actor::new(self.config.clone(), storages, seed),
                    results: VecDeque::new(),
                    wake: Rc::default(),
                }
            };
            let offer = OfferService::new(None, self.nodes[node].offer.newest().epoch);
            self.nodes[node] = Node {
                offer,
                links: (0..namenodes).map(link).collect(),
            };
        }
    }

    pub(super) fn stop(&mut self, nodes: Range<usize>) {
        self.disks.set_withdrawn(storages_of(nodes.clone()), true);
        self.copies.retain(|(node, ..)| !nodes.contains(node));
        self.nodes[nodes].iter_mut().for_each(|it| it.links.clear());
    }

    pub(super) fn fail_disk(&mut self, storage: usize) {
        self.disks.fail(storage);
        let working: Vec<_> = self
            .disks
            .working(storage / DISKS)
            .map(storage_uuid)
            .collect();
        self.tell_all(storage / DISKS, |actor, now| {
            actor.set_storages(working.clone());
            actor.heartbeat_now(now);
        });
    }

    pub(super) fn wake(&self, node: usize, namenode: usize) -> Rc<Notify> {
        Rc::clone(&self.nodes[node].links[namenode].wake)
    }

    pub(super) fn tell(
        &mut self,
        node: usize,
        namenode: usize,
        event: impl FnOnce(&mut Actor, Tick),
    ) {
        let link = &mut self.nodes[node].links[namenode];
        event(&mut link.actor, uptime());
        link.wake.notify_one();
    }

    fn tell_all(&mut self, node: usize, event: impl Fn(&mut Actor, Tick)) {
        for namenode in 0..self.nodes[node].links.len() {
            self.tell(node, namenode, &event);
        }
    }

    /// Changes a replica and reports the change. Returns `false` if the disk or its node is down.
    pub(super) fn change(
        &mut self,
        storage: usize,
        block: Block,
        kind: ChangeKind,
        replaces: Option<DatanodeUuid>,
    ) -> bool {
        let node = storage / DISKS;
        if !self.is_up(node) || self.disks.working(node).all(|it| it != storage) {
            return false;
        }
        match kind {
            ChangeKind::Receiving => self.disks.open(storage, block),
            ChangeKind::Received => self.disks.finalize(storage, block),
            ChangeKind::Deleted => self.disks.remove(storage, block.id),
        }
        let delete_hint = replaces.unwrap_or_default();
        let change = ReplicaChange {
            storage: storage_uuid(storage),
            block,
            kind,
            delete_hint,
        };
        self.tell_all(node, |actor, now| actor.push_change(now, change.clone()));
        true
    }

    /// Stores a copy, unless the target is down or has the block already.
    pub(super) fn receive(
        &mut self,
        target: &ReplicaTarget,
        block: Block,
        replaces: Option<DatanodeUuid>,
    ) -> bool {
        let (storage, is_repair) = (
            storage_of(target.storage),
            self.disks.lacks_replicas(block.id),
        );
        let is_stored = self.disks.find(storage / DISKS, block.id).is_none()
            && self.change(storage, block, ChangeKind::Received, replaces);
        if is_stored && is_repair {
            self.work.repairs.resize(self.nodes.len(), 0);
            self.work.repairs[storage / DISKS] += 1;
        } else if is_stored {
            self.work.moves += 1;
        }
        is_stored
    }

    pub(super) fn registration(&self, node: usize) -> Registration {
        Registration {
            newest: self.nodes[node].offer.newest(),
            registered_epoch: self.registered_epoch(node),
            ..self.disks.registration(node, self.port)
        }
    }

    fn registered_epoch(&self, node: usize) -> Epoch {
        let Node { offer, links } = &self.nodes[node];
        let active = offer.active().filter(|it| links[*it].actor.is_registered());
        active.map_or(Epoch(0), |_| offer.acknowledged())
    }

    pub(super) fn poll_timeout(&self, node: usize, namenode: usize) -> Option<Tick> {
        self.nodes[node].links[namenode].actor.poll_timeout()
    }

    /// Returns what a node sends to a NameNode next.
    pub(super) fn poll_output(&mut self, node: usize, namenode: usize) -> Option<Exchange> {
        let link = &mut self.nodes[node].links[namenode];
        let mut output = link.actor.poll_output(uptime());
        let requests = match &mut output {
            Some(output) => self.requests(node, output),
            None => vec![link.results.pop_front()?],
        };
        Some(Exchange { output, requests })
    }

    fn requests(&self, node: usize, output: &mut ActorOutput) -> Vec<Request> {
        let (uuid, offer) = (uuid_of(node), &self.nodes[node].offer);
        let acknowledged = offer.acknowledged();
        let header = |storage, report_id, includes| BlockReport {
            includes,
            acknowledged,
            open: self.disks.open_replicas(storage_of(storage)),
            ..report_header(node, storage, report_id)
        };
        vec![match *output {
            ActorOutput::SendVersionRequest => Request::VersionRequest,
            ActorOutput::SendRegister => Request::Register {
                registration: self.registration(node),
            },
            ActorOutput::SendHeartbeat {
                ref mut wants_report,
            } => Request::Heartbeat {
                heartbeat: Heartbeat {
                    uuid,
                    storages: self.disks.usage(node),
                    failed_volumes: (DISKS - self.disks.working(node).count()) as u32,
                    acknowledged,
                    wants_report: std::mem::take(wants_report),
                    executed: offer.executed(acknowledged),
                    newest: offer.newest(),
                    registered_epoch: self.registered_epoch(node),
                    ..Heartbeat::default()
                },
            },
            ActorOutput::SendIncremental {
                sequence,
                ref mut changes,
            } => Request::IncrementalReport {
                report: IncrementalReport {
                    uuid,
                    sequence,
                    changes: std::mem::take(changes),
                },
            },
            ActorOutput::SendReport {
                storage,
                report_id,
                includes,
            } => {
                return self
                    .disks
                    .full_report(storage_of(storage), &header(storage, report_id, includes));
            }
            ActorOutput::SendDigest {
                storage,
                report_id,
                includes,
                ref ask,
            } => {
                let round = self.disks.round(storage_of(storage), ask.as_ref());
                digest_request(header(storage, report_id, includes), round)
            }
            ActorOutput::SendTransferFailed { block, target } => Request::TransferFailed {
                uuid,
                block,
                target,
            },
            ActorOutput::SendBadBlocks { .. } | ActorOutput::SendErrorReport { .. } => {
                unreachable!("fake DataNodes queue no such reports")
            }
        }]
    }

    /// Handles the response to the last request of an exchange, or the fault that ended it.
    pub(super) fn handle_response(
        &mut self,
        node: usize,
        namenode: usize,
        exchange: Exchange,
        response: Result<Response, Fault>,
    ) {
        let (actor, now) = (&mut self.nodes[node].links[namenode].actor, uptime());
        let Some(output) = exchange.output else {
            return;
        };
        match (output, response) {
            (ActorOutput::SendTransferFailed { .. }, _) => actor.handle_transfer_failed(now, None),
            (
                ActorOutput::SendReport { storage, .. } | ActorOutput::SendDigest { storage, .. },
                Err(fault),
            ) => actor.handle_report_failed(now, storage, Some(&fault)),
            (_, Err(fault)) => actor.handle_fault(now, &fault),
            (ActorOutput::SendReport { storage, .. }, Ok(_)) => {
                actor.handle_report_done(now, storage);
                self.work.reported += self.disks.replicas(storage_of(storage));
            }
            (ActorOutput::SendDigest { storage, .. }, Ok(Response::Digest { claim, ask, .. })) => {
                actor.handle_digest(now, storage, ask);
                self.obey(node, namenode, &claim, Vec::new());
            }
            (_, Ok(Response::Version { claim, .. })) => {
                actor.handle_version(now);
                self.obey(node, namenode, &claim, Vec::new());
            }
            (_, Ok(Response::Registered { .. })) => actor.handle_registered(now),
            (
                _,
                Ok(Response::Heartbeat {
                    claim,
                    commands,
                    report_slot,
                    early_gap_ms,
                    ..
                }),
            ) => {
                actor.set_early_gap(early_gap_ms);
                actor.handle_heartbeat(report_slot);
                self.obey(node, namenode, &claim, commands);
            }
            (
                _,
                Ok(Response::Reported {
                    sequence,
                    claim,
                    commands,
                }),
            ) => {
                actor.handle_incremental(sequence);
                self.obey(node, namenode, &claim, commands);
            }
            (output, Ok(response)) => panic!("unexpected response to {output:?}: {response:?}"),
        }
    }

    fn obey(&mut self, node: usize, namenode: usize, claim: &Claim, commands: Vec<Command>) {
        let offer = &mut self.nodes[node].offer;
        offer.handle_claim(namenode, claim);
        offer.handle_persisted(offer.acknowledged());
        for command in commands {
            if self.nodes[node].offer.admit(namenode, &command) != Admission::Run {
                continue;
            }
            let lacks = |block: Block| self.disks.lacks_replicas(block.id);
            let is_repair = match &command.action {
                Action::Transfer { work } => work.iter().any(|it| lacks(it.block)),
                Action::ProcessGroup { work } => {
                    work.sources.group.members().any(|(_, it)| lacks(it))
                }
                _ => false,
            };
            if is_repair {
                self.work.first_repair.get_or_insert_with(Instant::now);
            }
            match command.action {
                Action::Register => self.tell(node, namenode, Actor::handle_register_command),
                Action::ReportNow => self.tell(node, namenode, Actor::report_now),
                Action::Invalidate { blocks } if !self.ignores_deletions => {
                    blocks.into_iter().for_each(|it| self.delete(node, it))
                }
                Action::RecoverBlock { work } => {
                    for work in work {
                        let result = self.recover(work);
                        self.nodes[node].links[namenode].results.push_back(result);
                    }
                }
                action @ (Action::Transfer { .. } | Action::ProcessGroup { .. }) => {
                    self.copies.push((node, namenode, action))
                }
                // The other commands have no effect on a node without data.
                _ => {}
            }
        }
    }

    fn delete(&mut self, node: usize, block: Block) {
        if let Some(storage) = self.disks.find(node, block.id) {
            self.change(storage, block, ChangeKind::Deleted, None);
        }
    }

    fn recover(&mut self, work: RecoveryWork) -> Request {
        let block = Block {
            id: work.block.id,
            generation_stamp: work.recovery_id,
            length: BLOCK_BYTES >> 10,
        };
        let mut nodes = work.locations;
        nodes.retain(|it| self.change(storage_of(it.storage), block, ChangeKind::Received, None));
        Request::CommitBlockSynchronization {
            block: block.id,
            recovery_id: work.recovery_id,
            length: block.length,
            nodes,
            delete: false,
            rotted_bytes: 0,
            members: Vec::new(),
        }
    }

    /// Completes all copies that are in progress.
    pub(super) fn finish_copies(&mut self) {
        for (node, namenode, action) in std::mem::take(&mut self.copies) {
            match action {
                Action::Transfer { work } => {
                    for work in work {
                        let copied = self.transfer(node, work.block, &work.targets);
                        self.tell(node, namenode, |actor, now| match copied {
                            Ok(()) => actor.handle_copied(now),
                            Err(culprit) => actor.push_failed_copy(work.block, culprit),
                        });
                    }
                }
                Action::ProcessGroup { work } => {
                    let result = self.rebuild(node, *work);
                    self.nodes[node].links[namenode].results.push_back(result);
                    self.tell(node, namenode, Actor::handle_copied);
                }
                _ => unreachable!("only copies are queued"),
            }
        }
    }

    /// On failure, returns the target that was at fault, or zero for the source.
    fn transfer(
        &mut self,
        node: usize,
        block: Block,
        targets: &[ReplicaTarget],
    ) -> Result<(), DatanodeUuid> {
        let source = self.disks.find(node, block.id).ok_or(DatanodeUuid(0))?;
        for target in targets {
            if target.datanode == uuid_of(node) {
                self.disks.remove(source, block.id);
                self.change(
                    storage_of(target.storage),
                    block,
                    ChangeKind::Received,
                    None,
                );
                self.work.moves += 1;
            } else if !self.receive(target, block, None) {
                return Err(target.datanode);
            }
        }
        Ok(())
    }

    fn rebuild(&mut self, node: usize, work: GroupWork) -> Request {
        let group = &work.sources.group;
        let failed = work
            .targets
            .iter()
            .find(|it| !self.receive(&it.target, group.member(it.index), None));
        let outcome = match failed {
            Some(member) => GroupOutcome::Failed {
                culprit: Some(member.target.datanode),
            },
            None if work.targets.is_empty() => GroupOutcome::Checked {
                verification: work.verification,
            },
            None => GroupOutcome::Rebuilt,
        };
        Request::GroupProcessed {
            uuid: uuid_of(node),
            group: group.block.id,
            attempt: work.attempt,
            outcome,
            corrupt: Vec::new(),
        }
    }
}
