//! Remembers which DataNodes failed to copy a block, so that the next attempt uses others.

use crate::partition::Partition;
use crate::view::{Effect, View};
use alloc::vec::Vec;
use smallvec::SmallVec;

/// Most sources, and most targets, remembered per block. Beyond that the oldest is forgotten.
const REMEMBERED_MAX: usize = 16;

/// Failed copies of one block, kept until it needs no more copies.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailedCopies {
    /// DataNodes whose copies failed or did not arrive in time, the oldest failure first. A corrupt replica that nobody has
    /// read yet looks as good as the others until it is the source of a copy.
    sources: SmallVec<[u32; 2]>,
    /// DataNodes that refused the copy or could not be reached.
    targets: SmallVec<[u32; 2]>,
}

fn note(list: &mut SmallVec<[u32; 2]>, node: u32) {
    list.retain(|other| *other != node);
    if list.len() == REMEMBERED_MAX {
        list.remove(0);
    }
    list.push(node);
}

impl FailedCopies {
    pub(crate) fn note_source(&mut self, node: u32) {
        note(&mut self.sources, node);
    }

    fn note_target(&mut self, node: u32) {
        note(&mut self.targets, node);
    }

    /// The sources that have not failed; if all have, the one whose failure is oldest.
    pub(crate) fn best(&self, sources: &[u32]) -> Vec<u32> {
        let age = |node: &u32| self.sources.iter().position(|other| other == node);
        let fresh: Vec<u32> = sources
            .iter()
            .copied()
            .filter(|node| age(node).is_none())
            .collect();
        if fresh.is_empty() {
            sources
                .iter()
                .copied()
                .min_by_key(age)
                .into_iter()
                .collect()
        } else {
            fresh
        }
    }

    /// DataNodes that should get no copy while there are others.
    pub(crate) fn targets(&self) -> &[u32] {
        &self.targets
    }
}

impl Partition {
    /// DataNode `source` could not make the copies it was told to make, because of `target` or, without one, because of its own
    /// replica. The block is queued again. Reports of anybody but the current source are ignored.
    pub(crate) fn copy_failed(
        &mut self,
        key: u64,
        source: u32,
        target: Option<u32>,
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        let pending = self.pending.get(&key);
        if pending.is_none_or(|pending| pending.source != Some(source)) {
            return;
        }
        let failed = self.failed.entry(key).or_default();
        match target {
            Some(target) => failed.note_target(target),
            None => failed.note_source(source),
        }
        self.drop_pending(key, out);
        if view.populated {
            self.evaluate(key, view, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_that_failed_come_last_in_turn() {
        let mut failed = FailedCopies::default();
        assert_eq!(failed.best(&[1, 2, 3]), [1, 2, 3]);
        failed.note_source(2);
        assert_eq!(failed.best(&[1, 2, 3]), [1, 3]);
        failed.note_source(1);
        failed.note_source(3);
        assert_eq!(failed.best(&[1, 2, 3]), [2]);
        failed.note_source(2);
        assert_eq!(failed.best(&[1, 2, 3]), [1]);
        assert_eq!(failed.best(&[]), []);
        for node in 0..100 {
            failed.note_source(node);
        }
        assert_eq!(failed.sources.len(), REMEMBERED_MAX);
    }
}
