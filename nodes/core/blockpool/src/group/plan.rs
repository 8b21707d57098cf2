//! Chooses sources, and validates the results computed from them.

use super::pass::Pass;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::erasure::{Fingerprint, GroupHealth, GroupOutcome, LocatedGroup, Verification};
use hadal_types::Planted;

/// How many choices of parity may fail verification before the plan gives up. The built-in policies
/// have at most six.
const REJECTED_MAX: usize = 20;
/// The maximum number of parity replicas to choose from.
const CANDIDATES_MAX: usize = 16;

/// Why a group is being read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Goal {
    /// To store the members with these indices.
    Rebuild(Vec<u8>),
    /// To compare every parity replica with the data.
    Check,
    /// To serve the member with this index to a client.
    Read(u8),
}

/// What is known about a group's replicas while working toward a [`Goal`]. A *source* is a position
/// in [`LocatedGroup::members`].
#[derive(Debug)]
pub struct Plan {
    located: LocatedGroup,
    verification: Verification,
    goal: Goal,
    unavailable: BTreeSet<usize>,
    corrupt: BTreeSet<usize>,
    /// The bases whose results failed verification.
    rejected: Vec<Vec<usize>>,
}

impl Plan {
    /// Creates a plan that considers every listed replica available.
    #[must_use]
    pub fn new(mut located: LocatedGroup, verification: Verification, goal: Goal) -> Self {
        let (group, policy) = (&located.group, located.group.policy);
        // A client gets bytes before the whole block can be verified. It gets them from unchecked
        // parity only if it could have decoded that parity itself.
        let uses_unchecked = !matches!(goal, Goal::Read(_))
            || (group.is_striped() && located.health != GroupHealth::Inconsistent);
        located.members.retain(|it| {
            let is_trusted = it.index < policy.data() || verification.of(it.index).is_some();
            it.index < policy.width() && (is_trusted || uses_unchecked)
        });
        Self {
            located,
            verification,
            goal,
            unavailable: BTreeSet::new(),
            corrupt: BTreeSet::new(),
            rejected: Vec::new(),
        }
    }

    /// The group and the replicas that sources refer to.
    #[must_use]
    pub fn located(&self) -> &LocatedGroup {
        &self.located
    }

    /// Records that a source could not be read.
    pub fn handle_unavailable(&mut self, source: usize) {
        self.unavailable.insert(source);
    }

    /// Records that a source does not match its checksums.
    pub fn handle_corrupt(&mut self, source: usize) {
        self.corrupt.insert(source);
    }

    /// Gives the unavailable sources another chance.
    pub fn retry_unavailable(&mut self) {
        self.unavailable.clear();
    }

    /// Returns the replicas that have been proven wrong.
    #[must_use]
    pub fn corrupt(&self) -> Vec<BadReplica> {
        let members = self.corrupt.iter().map(|it| &self.located.members[*it]);
        members
            .map(|member| BadReplica {
                block: self.located.group.member(member.index),
                datanode: member.target.datanode,
                storage: member.target.storage,
            })
            .collect()
    }

    /// Returns how many different members may still be readable.
    #[must_use]
    pub fn readable_members(&self) -> usize {
        let members = self.located.group.members();
        members.filter(|it| self.source_of(it.0).is_some()).count()
    }

    fn index(&self, source: usize) -> u8 {
        self.located.members[source].index
    }

    fn is_parity(&self, index: u8) -> bool {
        index >= self.located.group.policy.data()
    }

    fn is_recorded(&self, index: u8) -> bool {
        self.verification.of(index).is_some()
    }

    fn contradicts(&self, index: u8, crc: u32) -> bool {
        self.verification.of(index).is_some_and(|it| it.crc != crc)
    }

    fn usable(&self) -> impl Iterator<Item = usize> {
        (0..self.located.members.len())
            .filter(|it| !self.unavailable.contains(it) && !self.corrupt.contains(it))
    }

    fn source_of(&self, index: u8) -> Option<usize> {
        self.usable().find(|source| self.index(*source) == index)
    }

    fn wanted(&self) -> &[u8] {
        match &self.goal {
            Goal::Rebuild(indices) => indices,
            Goal::Check => &[],
            Goal::Read(index) => core::slice::from_ref(index),
        }
    }

    /// Returns whether the wanted members are correct only if this data block is.
    fn depends_on(&self, index: u8) -> bool {
        let mut wanted = self.wanted().iter();
        wanted.any(|it| *it == index || self.is_parity(*it))
    }

    /// Returns whether decoding these data blocks is acceptable only if k + 1 members agree.
    fn needs_witness(&self, decoded: &[u8]) -> bool {
        if matches!(self.goal, Goal::Read(_)) {
            return !decoded.is_empty() && !self.rejected.is_empty();
        }
        let mut decoded = decoded.iter();
        decoded.any(|it| self.depends_on(*it) && !self.is_recorded(*it))
            && !Planted::TrustRebuiltBlocks.is_on()
    }

    fn failure(&self) -> GroupOutcome {
        let source = self.unavailable.first();
        GroupOutcome::Failed {
            culprit: source.map(|it| self.located.members[*it].target.datanode),
        }
    }

    /// Returns the next pass to run.
    ///
    /// # Errors
    /// Returns the final outcome if nothing is left to try.
    pub fn next_pass(&self) -> Result<Pass, GroupOutcome> {
        let (group, wanted) = (&self.located.group, self.wanted());
        let is_member = |index: &u8| group.members().any(|it| it.0 == *index);
        if !wanted.iter().all(is_member) {
            return Err(self.failure());
        }
        let (mut basis, mut missing) = (Vec::new(), Vec::new());
        for (index, _) in group.members().filter(|it| !self.is_parity(it.0)) {
            match self.source_of(index) {
                Some(source) => basis.push(source),
                None => missing.push(index),
            }
        }
        let mut witnesses: Vec<usize> = self.usable().collect();
        witnesses.retain(|it| self.is_parity(self.index(*it)));
        witnesses.sort_by_key(|it| !self.is_recorded(self.index(*it)));
        if self.goal == Goal::Check {
            if !missing.is_empty() {
                return Err(self.failure());
            }
        } else if missing.iter().any(|it| self.depends_on(*it)) {
            basis = self.complete_basis(&basis, &witnesses, missing.len())?;
            witnesses.retain(|it| !basis.contains(it));
            // Fingerprints suffice for a rebuild. After a mismatch, however, it takes witnesses to
            // tell which parity is wrong.
            if matches!(self.goal, Goal::Rebuild(_))
                && self.rejected.is_empty()
                && !self.needs_witness(&missing)
            {
                witnesses.clear();
                missing.retain(|it| self.depends_on(*it));
            }
        } else {
            basis.retain(|it| self.depends_on(self.index(*it)));
            witnesses.clear();
            missing.clear();
        }
        let needs_witness = self.needs_witness(&missing);
        Pass::new(&self.located, &basis, &witnesses, missing, wanted)
            .filter(|pass| !needs_witness || pass.independent_witnesses().next().is_some())
            .ok_or_else(|| self.failure())
    }

    /// Adds `count` different parity blocks to `data`, in a way that has not been rejected.
    fn complete_basis(
        &self,
        data: &[usize],
        parity: &[usize],
        count: usize,
    ) -> Result<Vec<usize>, GroupOutcome> {
        let candidates = parity.len().min(CANDIDATES_MAX);
        for subset in (0..1u32 << candidates).filter(|it| it.count_ones() as usize == count) {
            let chosen = (0..candidates).filter(|bit| (subset >> bit) & 1 == 1);
            let mut basis = data.to_vec();
            basis.extend(chosen.map(|bit| parity[bit]));
            let indices: BTreeSet<u8> = basis.iter().map(|it| self.index(*it)).collect();
            if indices.len() < basis.len() || self.rejected.contains(&basis) {
                continue;
            }
            if self.rejected.len() >= REJECTED_MAX {
                return Err(self.failure());
            }
            return Ok(basis);
        }
        let has_tried_all =
            candidates == parity.len() && self.usable().count() == self.located.members.len();
        Err(if has_tried_all && !self.rejected.is_empty() {
            GroupOutcome::Inconsistent
        } else {
            self.failure()
        })
    }

    fn reject(&mut self, pass: &Pass) {
        let basis = pass.basis.iter().map(|it| it.source);
        self.rejected.push(basis.collect());
    }

    /// Decides whether the result of the latest step may be sent to a client. If it may not, the
    /// read continues with the next pass.
    pub fn accept_step(&mut self, pass: &Pass) -> bool {
        let is_accepted = pass.is_confirmed() || pass.independent_witnesses().next().is_none();
        if !is_accepted {
            self.reject(pass);
        }
        is_accepted
    }

    /// Evaluates a pass that has covered the whole group, given the fingerprint of each source in
    /// order and the CRC of each output by index. Returns `None` if another pass is needed. The
    /// outputs may be finalized only if the outcome is `Rebuilt`.
    pub fn conclude(
        &mut self,
        pass: &Pass,
        read: &[Fingerprint],
        computed: &BTreeMap<u8, u32>,
    ) -> Option<GroupOutcome> {
        assert_eq!(read.len(), pass.inputs().count());
        assert!(computed.keys().eq(pass.outputs()));
        let is_check = self.goal == Goal::Check;
        if !is_check && Planted::TrustRebuiltBlocks.is_on() {
            return Some(GroupOutcome::Rebuilt);
        }
        for (input, found) in pass.inputs().zip(read) {
            if self.contradicts(input.index, found.crc) {
                self.corrupt.insert(input.source);
            }
        }
        if pass.sources().any(|it| self.corrupt.contains(&it)) {
            return None;
        }
        let is_wrong = |index: &u8| self.contradicts(*index, computed[index]);
        let is_unconfirmed = self.needs_witness(&pass.decoded) && !pass.is_confirmed();
        if is_unconfirmed || pass.decoded.iter().any(is_wrong) {
            self.reject(pass);
            return None;
        }
        if pass.outputs().iter().any(is_wrong) {
            // The data does not produce the recorded parity. Other sources would not change that.
            return Some(self.failure());
        }
        let knows_data = pass.is_confirmed() || pass.decoded.iter().all(|it| self.is_recorded(*it));
        let skips_comparison = is_check && Planted::SkipParityCheck.is_on();
        if knows_data && !skips_comparison {
            let wrong = pass.witnesses.iter().filter(|it| !it.agrees);
            self.corrupt.extend(wrong.map(|it| it.source));
        }
        Some(if is_check {
            self.checked(pass, read)
        } else {
            GroupOutcome::Rebuilt
        })
    }

    fn checked(&self, pass: &Pass, read: &[Fingerprint]) -> GroupOutcome {
        // A fingerprint would also vouch for a parity replica that could not be read.
        let mut unavailable = self.unavailable.iter();
        if unavailable.any(|it| self.is_parity(self.index(*it))) {
            return self.failure();
        }
        let mut fingerprints = vec![None; usize::from(self.located.group.policy.width())];
        for (input, found) in pass.inputs().zip(read) {
            if !self.corrupt.contains(&input.source) {
                fingerprints[usize::from(input.index)] = Some(*found);
            }
        }
        let verification = Verification { fingerprints };
        GroupOutcome::Checked { verification }
    }
}
