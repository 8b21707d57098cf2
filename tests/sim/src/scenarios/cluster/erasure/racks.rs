//! The racks of a run, and the rules for spreading a group over them.

use super::super::nodes::datanode_name;
use hadal_proto::erasure::BlockGroup;
use std::collections::BTreeSet;

/// The rack of each DataNode. In the uneven layouts, some policies fit only while no DataNode is
/// down, and others do not fit at all.
const LAYOUTS: [&[u8; 8]; 3] = [b"01201201", b"01201000", b"01010102"];

/// Returns the number of the rack layout that a seed uses.
pub fn layout_of(seed: u64) -> usize {
    (seed % LAYOUTS.len() as u64) as usize
}

/// Returns the rack of the DataNode with the given index.
pub fn rack_name(layout: usize, datanode: usize) -> String {
    let rack = char::from(LAYOUTS[layout][datanode]);
    match layout {
        // With one rack in each availability zone, the checks for racks also apply to zones.
        0 => format!("/zone{rack}/rack{rack}"),
        _ => format!("/rack{rack}"),
    }
}

/// Where a group's members are stored.
#[derive(Clone, Debug)]
pub(super) struct Spread {
    /// The index, the DataNode and the rack of each replica.
    replicas: Vec<(u8, usize, u8)>,
    needed: usize,
}

impl Spread {
    /// `holders` returns the names of the DataNodes that store the member with a given index.
    pub(super) fn new(seed: u64, group: &BlockGroup, holders: impl Fn(u8) -> Vec<String>) -> Self {
        let mut replicas = Vec::new();
        for (index, _) in group.members() {
            let names = holders(index);
            let nodes = LAYOUTS[layout_of(seed)].iter().enumerate();
            let nodes = nodes.filter(|(node, _)| names.contains(&datanode_name(*node)));
            replicas.extend(nodes.map(|(node, rack)| (index, node, *rack)));
        }
        Self {
            replicas,
            needed: group.needed(),
        }
    }

    pub(super) fn survives_any_rack(&self) -> bool {
        !self.replicas.is_empty()
            && self.replicas.iter().all(|(_, _, lost)| {
                let left = self.replicas.iter().filter(|(_, _, rack)| rack != lost);
                BTreeSet::from_iter(left.map(|(index, ..)| index)).len() >= self.needed
            })
    }

    /// Returns whether surviving the loss of a rack depends on one of a member's replicas.
    pub(super) fn needs_spare(&self, index: u8) -> bool {
        let mut own = self.replicas.iter().filter(|it| it.0 == index);
        self.survives_any_rack()
            && own.any(|replica| {
                let mut without = self.clone();
                without.replicas.retain(|it| it != replica);
                !without.survives_any_rack()
            })
    }

    pub(super) fn datanodes(&self) -> usize {
        BTreeSet::from_iter(self.replicas.iter().map(|(_, node, _)| node)).len()
    }
}
