//! The queue of events for the driver. It needs no limit of its own, because the driver empties it
//! after every report and every timeout.

use crate::api::BlockEvent;
use alloc::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Events(VecDeque<BlockEvent>);

impl Events {
    pub(crate) fn push(&mut self, event: BlockEvent) {
        self.0.push_back(event);
    }

    pub(crate) fn pop(&mut self) -> Option<BlockEvent> {
        self.0.pop_front()
    }
}
