//! The frames that each incoming stream has forwarded but not yet stored.
//!
//! The next node may already show these frames to readers. A replica that lacks them is left out of
//! block recovery, which therefore lets a stream store them before it stops that stream.

use hadal_blockpool::FrameQueue;
use hadal_env::Notify;
use hadal_quic::Frame;
use hadal_types::BlockId;
use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The backlog of each block's newest stream on a shard.
#[derive(Default)]
pub(crate) struct Backlogs(RefCell<BTreeMap<BlockId, Rc<Backlog>>>);

impl Backlogs {
    /// Starts the backlog of a replica that has `length` bytes.
    pub(crate) fn open(&self, id: BlockId, length: u64) -> Rc<Backlog> {
        let backlog = Rc::new(Backlog {
            queue: RefCell::new(FrameQueue::new(length)),
            changed: Notify::new(),
        });
        self.0.borrow_mut().insert(id, Rc::clone(&backlog));
        backlog
    }

    /// Returns whether an internal block of a group is being written.
    pub(crate) fn has_internal_block(&self) -> bool {
        self.0.borrow().keys().any(|id| id.is_grouped())
    }

    /// Discards the backlog of a stream that has ended.
    pub(crate) fn close(&self, id: BlockId, backlog: &Rc<Backlog>) {
        backlog.update(FrameQueue::clear);
        let mut backlogs = self.0.borrow_mut();
        if backlogs.get(&id).is_some_and(|it| Rc::ptr_eq(it, backlog)) {
            backlogs.remove(&id);
        }
    }

    /// Waits until the block's stream, if any, has stored all that it forwarded. It forwards nothing
    /// more until the result is dropped.
    pub(crate) async fn drain(&self, id: BlockId) -> Option<Paused> {
        let paused = Paused(Rc::clone(self.0.borrow().get(&id)?));
        paused.0.update(FrameQueue::pause);
        paused.0.until(FrameQueue::is_idle).await;
        Some(paused)
    }
}

/// A queue that tasks can wait on.
pub(crate) struct Backlog {
    queue: RefCell<FrameQueue<Frame>>,
    changed: Notify,
}

impl Backlog {
    pub(crate) fn queue(&self) -> Ref<'_, FrameQueue<Frame>> {
        self.queue.borrow()
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut FrameQueue<Frame>) -> T) -> T {
        let result = change(&mut self.queue.borrow_mut());
        self.changed.notify();
        result
    }

    pub(crate) async fn until(&self, condition: impl Fn(&FrameQueue<Frame>) -> bool) {
        self.changed.until(|| condition(&self.queue())).await;
    }
}

/// See [`Backlogs::drain`].
pub(crate) struct Paused(Rc<Backlog>);

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.update(FrameQueue::resume);
    }
}
