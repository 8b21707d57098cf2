//! What the fake DataNodes' disks hold, at four bytes per replica. This is the ground truth: an
//! event is over when the disks are in order, whatever the NameNode's counters say.

use super::layout::{DISKS, Layout, REPLICATION};
use crate::fake_datanode::{self, ReplicaSet};
use crate::image::BLOCK_BYTES;
use hadal_proto::datanode::{
    BlockReport, DigestRequest, DigestRound, OpenReplica, Registration, Request, StorageReport,
};
use hadal_proto::storage::StorageType;
use hadal_types::{Block, BlockId, Digest, DigestKey, NamespaceInfo, ReplicaState, StorageUuid};
use std::collections::HashMap;
use std::ops::Range;

#[derive(Clone, Default)]
struct Disk {
    /// The numbers of the finalized replicas, in order.
    finalized: Vec<u32>,
    open: Vec<Block>,
    digest: Digest,
    used: u64,
    has_failed: bool,
    /// Whether the replicas do not count, because the disk has failed or its node is down or leaving.
    is_withdrawn: bool,
}

/// How far the layout's blocks are from having the right number of replicas.
pub(super) struct Redundancy {
    /// Each block's replicas, less the number that it should have.
    balance: Vec<i8>,
    pub(super) lacking: usize,
    pub(super) excess: usize,
}

impl Redundancy {
    fn add(&mut self, number: usize, replicas: i8) {
        let Some(balance) = self.balance.get_mut(number) else {
            return;
        };
        let above_zero = |value: i8| usize::try_from(value).unwrap_or(0);
        let (old, new) = (*balance, *balance + replicas);
        self.lacking = self.lacking + above_zero(-new) - above_zero(-old);
        self.excess = self.excess + above_zero(new) - above_zero(old);
        *balance = new;
    }
}

pub(super) struct Disks {
    pub(super) layout: Layout,
    pub(super) info: NamespaceInfo,
    pub(super) redundancy: Redundancy,
    pub(super) are_ssds_full: bool,
    key: DigestKey,
    disks: Vec<Disk>,
    /// The blocks that clients have written. Their numbers follow those of the layout.
    written: Vec<Block>,
    numbers: HashMap<BlockId, usize>,
}

pub(super) fn storage_uuid(storage: usize) -> StorageUuid {
    StorageUuid(storage as u128 + 1)
}

pub(super) fn storage_of(uuid: StorageUuid) -> usize {
    uuid.0 as usize - 1
}

pub(super) fn storages_of(nodes: Range<usize>) -> Range<usize> {
    nodes.start * DISKS..nodes.end * DISKS
}

impl Disks {
    pub(super) fn new(layout: Layout, info: NamespaceInfo) -> Self {
        let key = DigestKey::new(&info);
        let mut disks = vec![Disk::default(); layout.datanodes * DISKS];
        layout.place_all(|number, storage| {
            let finalized = &mut disks[storage].finalized;
            make_room(finalized);
            finalized.push(number as u32);
        });
        for disk in &mut disks {
            for block in disk.finalized.iter().map(|it| layout.block(*it as usize)) {
                disk.digest.add(key.hash(&block));
                disk.used += block.length;
            }
        }
        let redundancy = Redundancy {
            balance: vec![0; layout.blocks],
            lacking: 0,
            excess: 0,
        };
        Self {
            layout,
            info,
            redundancy,
            are_ssds_full: false,
            key,
            disks,
            written: Vec::new(),
            numbers: HashMap::new(),
        }
    }

    /// Adds empty disks until there are enough for this many nodes.
    pub(super) fn grow(&mut self, nodes: usize) {
        self.disks.resize_with(nodes * DISKS, Disk::default);
    }

    fn block(&self, number: usize) -> Block {
        match number.checked_sub(self.layout.blocks) {
            None => self.layout.block(number),
            Some(at) => self.written[at],
        }
    }

    fn number(&self, id: BlockId) -> Option<usize> {
        self.layout
            .number(id)
            .or_else(|| self.numbers.get(&id).copied())
    }

    pub(super) fn lacks_replicas(&self, id: BlockId) -> bool {
        self.layout
            .number(id)
            .is_some_and(|it| self.redundancy.balance[it] < 0)
    }

    /// Returns a node's disks, except for the failed ones.
    pub(super) fn working(&self, node: usize) -> impl Iterator<Item = usize> {
        storages_of(node..node + 1).filter(|it| !self.disks[*it].has_failed)
    }

    /// Returns the storage on which a node has a finalized or open replica.
    pub(super) fn find(&self, node: usize, id: BlockId) -> Option<usize> {
        let number = self.number(id);
        self.working(node).find(|storage| {
            let Disk {
                finalized, open, ..
            } = &self.disks[*storage];
            number.is_some_and(|it| finalized.binary_search(&(it as u32)).is_ok())
                || open.iter().any(|it| it.id == id)
        })
    }

    pub(super) fn open(&mut self, storage: usize, block: Block) {
        self.disks[storage].open.push(block);
    }

    /// Stores a finalized replica, which replaces an open one.
    pub(super) fn finalize(&mut self, storage: usize, block: Block) {
        let number = self.number(block.id).unwrap_or_else(|| {
            let number = self.layout.blocks + self.written.len();
            self.written.push(block);
            self.numbers.insert(block.id, number);
            number
        });
        let disk = &mut self.disks[storage];
        disk.open.retain(|it| it.id != block.id);
        if let Err(at) = disk.finalized.binary_search(&(number as u32)) {
            make_room(&mut disk.finalized);
            disk.finalized.insert(at, number as u32);
            disk.digest.add(self.key.hash(&block));
            disk.used += block.length;
            self.redundancy.add(number, i8::from(!disk.is_withdrawn));
        }
    }

    pub(super) fn remove(&mut self, storage: usize, id: BlockId) {
        self.disks[storage].open.retain(|it| it.id != id);
        let Some(number) = self.number(id) else {
            return;
        };
        let block = self.block(number);
        let disk = &mut self.disks[storage];
        if let Ok(at) = disk.finalized.binary_search(&(number as u32)) {
            disk.finalized.remove(at);
            disk.digest.subtract(self.key.hash(&block));
            disk.used -= block.length;
            self.redundancy.add(number, -i8::from(!disk.is_withdrawn));
        }
    }

    /// Stops or resumes counting the replicas on these storages.
    pub(super) fn set_withdrawn(&mut self, storages: Range<usize>, is_withdrawn: bool) {
        let disks = self.disks[storages].iter_mut();
        for disk in disks.filter(|it| it.is_withdrawn != is_withdrawn) {
            let change = i8::from(disk.is_withdrawn) - i8::from(is_withdrawn);
            disk.is_withdrawn = is_withdrawn;
            for number in &disk.finalized {
                self.redundancy.add(*number as usize, change);
            }
        }
    }

    pub(super) fn fail(&mut self, storage: usize) {
        self.set_withdrawn(storage..storage + 1, true);
        self.disks[storage].has_failed = true;
    }

    /// Returns whether a node may receive new replicas.
    pub(super) fn is_in_service(&self, node: usize) -> bool {
        self.working(node).any(|it| !self.disks[it].is_withdrawn)
    }

    /// Records that these replicated blocks should no longer have any replicas.
    pub(super) fn expect_deletion(&mut self, blocks: Range<usize>) {
        blocks.for_each(|number| self.redundancy.add(number, REPLICATION as i8));
    }

    pub(super) fn replicas(&self, storage: usize) -> usize {
        self.disks[storage].finalized.len()
    }

    fn blocks(&self, storage: usize) -> impl Iterator<Item = Block> {
        let numbers = self.disks[storage].finalized.iter();
        numbers.map(|it| self.block(*it as usize))
    }

    pub(super) fn round(&self, storage: usize, ask: Option<&DigestRequest>) -> DigestRound {
        match ask {
            None => DigestRound::Root {
                replicas: self.replicas(storage) as u64,
                digest: self.disks[storage].digest,
            },
            Some(ask) => ReplicaSet::one_round(&self.info, self.blocks(storage), ask),
        }
    }

    pub(super) fn full_report(&self, storage: usize, header: &BlockReport) -> Vec<Request> {
        ReplicaSet::one_report(&self.info, self.blocks(storage).collect(), header)
    }

    pub(super) fn open_replicas(&self, storage: usize) -> Vec<OpenReplica> {
        let open = self.disks[storage].open.iter();
        open.map(|&block| OpenReplica {
            block,
            state: ReplicaState::Rbw,
        })
        .collect()
    }

    /// Reports a node's disks, which start out less than half full.
    pub(super) fn usage(&self, node: usize) -> Vec<StorageReport> {
        let mean = self.layout.blocks * REPLICATION / self.layout.datanodes / (DISKS - 1);
        let report = |storage: usize| {
            let (disk, is_ssd) = (&self.disks[storage], storage.is_multiple_of(DISKS));
            let capacity = if is_ssd && self.are_ssds_full {
                disk.used
            } else {
                (2 * mean as u64 + 50) * BLOCK_BYTES
            };
            StorageReport {
                storage: storage_uuid(storage),
                failed: disk.has_failed,
                capacity,
                used: disk.used,
                remaining: capacity.saturating_sub(disk.used),
                pool_used: disk.used,
                blocks: disk.finalized.len() as u64,
                storage_type: if is_ssd {
                    StorageType::Ssd
                } else {
                    StorageType::Disk
                },
                ..StorageReport::default()
            }
        };
        storages_of(node..node + 1).map(report).collect()
    }

    /// Every node has its own loopback address, so all can use the same `port`.
    pub(super) fn registration(&self, node: usize, port: u16) -> Registration {
        let [high, low] = (node as u16).to_be_bytes();
        Registration {
            address: ([127, 1, high, low], port).into(),
            rack: self.layout.rack_name(node),
            ..fake_datanode::registration(node, &self.info, self.usage(node))
        }
    }
}

/// Grows a list by an eighth. Doubling would waste hundreds of megabytes.
fn make_room(numbers: &mut Vec<u32>) {
    if numbers.len() == numbers.capacity() {
        numbers.reserve_exact(numbers.len() / 8 + 64);
    }
}
