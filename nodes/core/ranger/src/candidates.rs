//! The rules that share a pattern. There can be thousands, because every rule with `isExcludes`
//! is filed under `*`, so long lists are indexed by access type, user and group.

use crate::policy::{Access, Item, Request};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use smallvec::SmallVec;

/// Up to this many rules are faster to try than to look up.
const UNINDEXED_MAX: usize = 4;

/// Ranks of rules, in ascending order.
type Ranks = SmallVec<[usize; 2]>;

#[derive(Default, Debug)]
struct Index {
    anyone: Ranks,
    users: BTreeMap<String, Ranks>,
    groups: BTreeMap<String, Ranks>,
}

impl Index {
    fn add(&mut self, rank: usize, item: &Item) {
        // Listing a role's members for each of its rules could take gigabytes.
        if item.members.has_everyone || item.has_owner || !item.roles.is_empty() {
            return self.anyone.push(rank);
        }
        for user in &item.members.users {
            self.users.entry(user.clone()).or_default().push(rank);
        }
        for group in &item.members.groups {
            self.groups.entry(group.clone()).or_default().push(rank);
        }
    }
}

#[derive(Default, Debug)]
pub(crate) struct Candidates {
    pub(crate) ranks: Ranks,
    /// Indexed by [`Access`].
    indexes: Option<Box<[Index; 3]>>,
}

impl Candidates {
    /// Builds the indexes once `ranks` is complete.
    pub(crate) fn index<'a>(&mut self, required_items: impl Fn(usize) -> Option<&'a [Item]>) {
        debug_assert!(self.ranks.is_sorted());
        self.ranks.dedup();
        if self.ranks.len() <= UNINDEXED_MAX {
            return;
        }
        self.indexes = Some(Box::new(Access::ALL.map(|access| {
            let mut index = Index::default();
            for &rank in &self.ranks {
                let Some(items) = required_items(rank) else {
                    index.anyone.push(rank);
                    continue;
                };
                for item in items.iter().filter(|it| it.accesses[access as usize]) {
                    index.add(rank, item);
                }
            }
            index
        })));
    }

    /// Calls `visit` with ascending lists that together hold every rule that applies.
    pub(crate) fn for_each_list(&self, request: &Request<'_>, mut visit: impl FnMut(&[usize])) {
        let Some(indexes) = &self.indexes else {
            return visit(&self.ranks);
        };
        let index = &indexes[request.access as usize];
        let groups = request.groups.iter().filter_map(|it| index.groups.get(it));
        for ranks in groups.chain(index.users.get(request.user)) {
            visit(ranks);
        }
        visit(&index.anyone);
    }
}
