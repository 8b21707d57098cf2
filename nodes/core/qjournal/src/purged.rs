//! Distinguishes edits that were purged from edits that are only out of reach.

use crate::majority;
use alloc::vec::Vec;
use hadal_proto::{Fault, FaultClass};
use hadal_types::TxId;

/// If the committed edit `from` was purged, returns the txid at which the journal now starts.
///
/// `faults` has every node's reason for not serving the edit. The retention settings allow edits
/// before `purgeable_below` to be purged.
#[must_use]
pub fn purged_until(from: TxId, faults: &[Fault], purgeable_below: TxId) -> Option<TxId> {
    let not_found = || faults.iter().filter(|it| it.class == FaultClass::NotFound);
    let starts = not_found().map(|fault| TxId(fault.value));
    let later_starts: Vec<TxId> = starts.filter(|start| *start > from).collect();
    let start = *later_starts.iter().min()?;
    // Any majority includes a node that once had the edit. However, that node may have lost its
    // disk rather than purged the edit, in which case a node that did not respond still has it.
    let is_conclusive = not_found().count() == faults.len() || start <= purgeable_below;
    (later_starts.len() >= majority(faults.len()) && is_conclusive).then_some(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_nodes_are_not_mistaken_for_a_purge() {
        for (starts, purgeable_below, expected) in [
            ([Some(20), Some(10), Some(20)], 0, Some(10)),
            ([Some(20), Some(10), None], 10, Some(10)),
            ([Some(20), Some(10), None], 9, None),
            ([Some(20), None, None], 30, None),
            ([Some(20), Some(1), None], 30, None),
            ([None, None, None], 30, None),
        ] {
            let faults = starts.map(|start| match start {
                Some(start) => Fault::new(FaultClass::NotFound, "not here").with_value(start),
                None => Fault::new(FaultClass::Retry, "not connected"),
            });
            let found = purged_until(TxId(5), &faults, TxId(purgeable_below));
            assert_eq!(found, expected.map(TxId), "{starts:?}");
        }
    }
}
