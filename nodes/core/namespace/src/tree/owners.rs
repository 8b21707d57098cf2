//! Interned owner and group names.

use super::footprint::of_record;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// The table of (owner, group) pairs. Pairs are never removed. The table stays small anyway,
/// because there is roughly one pair per user.
#[derive(Clone, Default)]
pub(crate) struct Owners {
    pairs: Vec<(String, String)>,
    index: BTreeMap<String, BTreeMap<String, u32>>,
    pub(super) footprint: u64,
}

impl Owners {
    /// Returns the number assigned to a pair, if it is in the table.
    pub(crate) fn find(&self, owner: &str, group: &str) -> Option<u32> {
        self.index.get(owner)?.get(group).copied()
    }

    /// Adds a new pair and returns its number.
    pub(crate) fn add(&mut self, owner: &str, group: &str) -> u32 {
        let number = u32::try_from(self.pairs.len()).expect("there are fewer than 2^32 owners");
        self.footprint += of_record(owner.len() + group.len());
        self.pairs.push((String::from(owner), String::from(group)));
        self.index
            .entry(String::from(owner))
            .or_default()
            .insert(String::from(group), number);
        number
    }

    /// Returns the owner and group with the given number.
    pub(crate) fn get(&self, number: u32) -> Option<(&str, &str)> {
        let (owner, group) = self.pairs.get(number as usize)?;
        Some((owner, group))
    }

    /// Returns all pairs, ordered by number.
    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.pairs
    }
}
