//! The cluster's racks, disks, files and initial replicas, all computed from its size.

use crate::image::{block_of, file_name};
use anyhow::{Result, ensure};
use hadal_proto::erasure::{BlockGroup, EcPolicy};
use hadal_types::{Block, BlockId, Random};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The disks in each DataNode. The first one is an SSD.
pub(super) const DISKS: usize = 12;
pub(super) const REPLICATION: usize = 3;
/// The availability zones. Racks are dealt out to them in turn.
pub(super) const ZONES: usize = 3;
pub(super) const FILES_PER_DIR: usize = 100;
/// RS-6-3.
pub(super) const EC_POLICY: EcPolicy = EcPolicy::SYSTEM[0];
const GROUP_WIDTH: usize = EC_POLICY.width() as usize;
const RACK_NODES: usize = 20;
/// A small cluster has smaller racks, so that a group can still be spread out after losing some.
const RACKS_MIN: usize = 12;

/// The top-level directories. Each holds a range of the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Area {
    /// Has a quota and a snapshot. The clients read these files.
    Warehouse,
    /// Has the ONE_SSD policy.
    Hot,
    /// Is told to move to the SSDs when they are full.
    Logs,
    /// Has a quota, and is deleted.
    Scratch,
    /// Each file is one striped group.
    Striped,
}

impl Area {
    pub(super) const ALL: [Self; 5] = [
        Self::Warehouse,
        Self::Hot,
        Self::Logs,
        Self::Scratch,
        Self::Striped,
    ];

    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::Warehouse => "/warehouse",
            Self::Hot => "/hot",
            Self::Logs => "/logs",
            Self::Scratch => "/scratch",
            Self::Striped => "/striped",
        }
    }
}

/// The size of a cluster.
///
/// Blocks are numbered from zero. Replicated block `n` is the only block of file `n`, and the
/// members of the striped groups follow. Disk `d` of DataNode `n` is storage `n * DISKS + d`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) datanodes: usize,
    /// The number of blocks, counting each member of a striped group.
    pub(super) blocks: usize,
}

impl Layout {
    pub(super) fn new(datanodes: usize, blocks: usize) -> Result<Self> {
        let layout = Self { datanodes, blocks };
        ensure!(
            (2 * RACKS_MIN..=50_000).contains(&datanodes)
                && datanodes.is_multiple_of(layout.rack_nodes()),
            "--datanodes {datanodes} does not fill whole racks: use a multiple of 12 from 24 to 240, or of 20 up to 50000"
        );
        ensure!(
            (100 * datanodes..1 << 31).contains(&blocks),
            "--blocks {blocks}: use at least 100 per DataNode, and at most two billion"
        );
        Ok(layout)
    }

    pub(super) fn rack_nodes(self) -> usize {
        RACK_NODES.min(self.datanodes / RACKS_MIN)
    }

    pub(super) fn racks(self) -> usize {
        self.datanodes / self.rack_nodes()
    }

    pub(super) fn zone_of(self, node: usize) -> usize {
        node / self.rack_nodes() % ZONES
    }

    pub(super) fn rack_name(self, node: usize) -> String {
        format!(
            "/zone{}/rack{}",
            self.zone_of(node),
            node / self.rack_nodes()
        )
    }

    pub(super) fn nodes_of(self, racks: Range<usize>) -> Range<usize> {
        racks.start * self.rack_nodes()..racks.end * self.rack_nodes()
    }

    /// A twentieth of the blocks are members of groups.
    fn groups(self) -> usize {
        self.blocks / 20 / GROUP_WIDTH
    }

    pub(super) fn replicated(self) -> usize {
        self.blocks - self.groups() * GROUP_WIDTH
    }

    pub(super) fn files(self, area: Area) -> Range<usize> {
        let at = |percent: usize| self.replicated() * percent / 100;
        match area {
            Area::Warehouse => 0..at(75),
            Area::Hot => at(75)..at(80),
            Area::Logs => at(80)..at(90),
            Area::Scratch => at(90)..at(100),
            Area::Striped => at(100)..at(100) + self.groups(),
        }
    }

    pub(super) fn block(self, number: usize) -> Block {
        match number.checked_sub(self.replicated()) {
            None => block_of(number as u64),
            Some(member) => group_of(self.replicated() + member / GROUP_WIDTH)
                .member((member % GROUP_WIDTH) as u8),
        }
    }

    /// The inverse of [`Self::block`]. Returns `None` for a block that a client wrote later.
    pub(super) fn number(self, id: BlockId) -> Option<usize> {
        let file = id.serial().0.checked_sub(block_of(0).id.0)? as usize;
        match id.split() {
            None => (file < self.replicated()).then_some(file),
            Some((_, index)) => {
                let group = file.checked_sub(self.replicated())?;
                (group < self.groups())
                    .then(|| self.replicated() + group * GROUP_WIDTH + usize::from(index))
            }
        }
    }

    /// Calls `place` with the block number and the storage of every replica, in block order. The
    /// placement is random, and satisfies the zone, rack and storage policies.
    pub(super) fn place_all(self, mut place: impl FnMut(usize, usize)) {
        let mut random = Random::new(1);
        let (racks, size, hot) = (self.racks(), self.rack_nodes(), self.files(Area::Hot));
        let mut zones: [Vec<usize>; ZONES] =
            std::array::from_fn(|zone| (zone..racks).step_by(ZONES).collect());
        let storage_in = |random: &mut Random, rack: usize, is_ssd: bool| {
            let disk = if is_ssd {
                0
            } else {
                1 + random.below(DISKS - 1)
            };
            (rack * size + random.below(size)) * DISKS + disk
        };
        for number in 0..self.replicated() {
            for replica in 0..REPLICATION {
                let zone = &zones[(number + replica) % ZONES];
                let rack = zone[random.below(zone.len())];
                let is_ssd = replica == 0 && hot.contains(&number);
                place(number, storage_in(&mut random, rack, is_ssd));
            }
        }
        for group in (self.replicated()..self.blocks).step_by(GROUP_WIDTH) {
            for zone in &mut zones {
                random.shuffle(zone);
            }
            for member in 0..GROUP_WIDTH {
                let rack = zones[member % ZONES][member / ZONES];
                place(group + member, storage_in(&mut random, rack, false));
            }
        }
    }
}

/// Returns the group of a file in [`Area::Striped`].
pub(super) fn group_of(file: usize) -> BlockGroup {
    let block = block_of(file as u64);
    let (id, length) = (
        block.id.to_group(),
        block.length * u64::from(EC_POLICY.data()),
    );
    BlockGroup::striped(
        Block {
            id,
            length,
            ..block
        },
        EC_POLICY,
    )
}

pub(super) fn directory_name(file: usize) -> String {
    crate::image::directory_name(file / FILES_PER_DIR)
}

pub(super) fn directory_path(area: Area, file: usize) -> String {
    format!("{}/{}", area.path(), directory_name(file))
}

pub(super) fn file_path(area: Area, file: usize) -> String {
    format!("{}/{}", directory_path(area, file), file_name(file))
}
