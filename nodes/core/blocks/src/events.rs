//! The bounded queue of events for the driver.

use crate::api::BlockEvent;
use alloc::collections::VecDeque;

/// Maximum number of events queued for the driver. The oldest are dropped first.
const EVENTS_MAX: usize = 8_192;

#[derive(Debug, Default)]
pub(crate) struct Events(VecDeque<BlockEvent>);

impl Events {
    pub(crate) fn push(&mut self, event: BlockEvent) {
        if self.0.len() >= EVENTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(event);
    }

    pub(crate) fn pop(&mut self) -> Option<BlockEvent> {
        self.0.pop_front()
    }
}
