//! The model of conditional changes: every state of an object has at most one successor.

use crate::report::Invariant;
use crate::world::Handle;
use hadal_proto::object::FileVersion;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The prefix of the keys that are created once and never deleted, as in a table's commit log.
pub(super) const LOG: &str = "log-";

/// A key, and its version if it exists.
type ObjectState = (String, Option<u64>);

struct Change {
    /// The state that the condition requires.
    from: ObjectState,
    /// Whether the change took effect. Without a response, that is unknown until a client sees it.
    has_won: Option<bool>,
}

pub(super) struct Ledger {
    world: Handle,
    changes: RefCell<Vec<Change>>,
    /// The change that ended each state, and when that became known.
    successors: RefCell<BTreeMap<ObjectState, (usize, Duration)>>,
}

fn state(key: &str, version: Option<FileVersion>) -> ObjectState {
    (key.into(), version.map(|it| it.value))
}

impl Ledger {
    pub(super) fn new(world: Handle) -> Self {
        Self {
            world,
            changes: RefCell::default(),
            successors: RefCell::default(),
        }
    }

    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.changes
            .borrow()
            .iter()
            .map(|it| it.from.0.clone())
            .collect()
    }

    /// Registers an attempt to change an object, and returns its number.
    pub(super) fn begin(&self, key: &str, version: Option<FileVersion>) -> usize {
        let mut changes = self.changes.borrow_mut();
        changes.push(Change {
            from: state(key, version),
            has_won: None,
        });
        changes.len() - 1
    }

    pub(super) fn decide(&self, number: usize, has_won: bool) {
        let change = &mut self.changes.borrow_mut()[number];
        let from = &change.from;
        if change.has_won.replace(has_won) == Some(!has_won) {
            self.violate(format!(
                "change {number} of {from:?} was refused, but took effect"
            ));
        }
        // Other keys can be absent more than once.
        if has_won && (from.1.is_some() || from.0.starts_with(LOG)) {
            let mut successors = self.successors.borrow_mut();
            let (first, _) = *successors
                .entry(from.clone())
                .or_insert((number, self.world.now()));
            if first != number {
                self.violate(format!(
                    "changes {first} and {number} both replaced {from:?}"
                ));
            }
        }
    }

    /// Returns whether a state was known to be over before `time`.
    pub(super) fn ended_before(
        &self,
        key: &str,
        version: Option<FileVersion>,
        time: Duration,
    ) -> bool {
        let successors = self.successors.borrow();
        successors
            .get(&state(key, version))
            .is_some_and(|it| it.1 < time)
    }

    pub(super) fn violate(&self, message: String) {
        self.world.violate(Invariant::P17, message);
    }
}
