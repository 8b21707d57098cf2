//! Frees large collections in steps. Dropping a tree of five million keys takes about 100 ms.

use super::Budget;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

/// Freeing this many items costs about as much as updating one block.
const BATCH: usize = 32;

/// Collections that are no longer needed. An owning iterator frees a tree's nodes as it advances.
#[derive(Default)]
pub(crate) struct Garbage(Vec<Box<dyn Iterator<Item = ()> + Send + Sync>>);

impl Garbage {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the first batch of `items`, and leaves the rest to [`Self::step`].
    pub(crate) fn add(
        &mut self,
        items: impl IntoIterator<Item: 'static, IntoIter: Send + Sync + 'static>,
    ) {
        let mut items = items.into_iter().map(drop);
        if items.nth(BATCH - 1).is_some() {
            self.0.push(Box::new(items));
        }
    }

    pub(crate) fn step(&mut self, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(items) = self.0.last_mut()
        {
            budget.spend(1);
            if items.nth(BATCH - 1).is_none() {
                self.0.pop();
            }
        }
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Garbage").field(&self.0.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::sync::Arc;

    #[test]
    fn each_step_frees_no_more_than_its_budget() {
        let (item, mut garbage) = (Arc::new(()), Garbage::default());
        garbage.add(alloc::vec![item.clone(); 25 * BATCH]);
        for batches in [24, 14, 4, 0] {
            assert_eq!(Arc::strong_count(&item) - 1, batches * BATCH);
            assert_eq!(garbage.is_empty(), batches == 0);
            garbage.step(&mut Budget::new(1, 10));
        }
    }
}
