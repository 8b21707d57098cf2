//! Watches for full DataNodes on the active NameNode, and then finds the user who stores the most.

use super::Node;
use hadal_env::Env;
use hadal_namesystem::SpaceCensus;
use hadal_proto::sharing::{Holder, NodeShortage};
use hadal_types::{HaState, Tick};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;

/// How often to look at all volumes.
const REVIEW_INTERVAL_MS: u64 = 1_000;
/// The number of inodes and blocks that a census visits between pauses.
const STEP_BUDGET: u64 = 2_048;
const PAUSE_MS: u64 = 2;
/// The time between censuses, as a multiple of the time that the last one took.
const REST_FACTOR: u64 = 10;

#[derive(Default)]
pub(super) struct DiskWatch {
    worst: RefCell<Option<NodeShortage>>,
    holder: RefCell<Option<Holder>>,
    /// [`Tick::NEVER`] while a review is running.
    next_review: Cell<Tick>,
    /// [`Tick::NEVER`] while a census is running.
    next_census: Cell<Tick>,
}

impl DiskWatch {
    /// Returns the worst lack of space. It has no holder until the first census ends.
    pub(super) fn shortage(&self) -> Option<NodeShortage> {
        let mut worst = self.worst.borrow().clone()?;
        worst.shortage.holder.clone_from(&self.holder.borrow());
        Some(worst)
    }
}

/// Updates the shortage and starts a census, if they are due.
pub(super) fn review<E: Env>(node: &Rc<Node<E>>, now: Tick) {
    if now >= node.sharing.disks.next_review.get() {
        continue_review(node, now, 0, None);
    }
}

/// Runs one step of the review that began at `now`, and schedules the next.
fn continue_review<E: Env>(
    node: &Rc<Node<E>>,
    now: Tick,
    from: usize,
    mut worst: Option<NodeShortage>,
) {
    let watch = &node.sharing.disks;
    let slot = node.namesystem.borrow();
    let active = slot.as_ref().filter(|it| it.state() == HaState::Active);
    let block_size = node.config.namesystem.block_size;
    if let Some(next) =
        active.and_then(|it| it.blocks().find_disk_shortage(block_size, from, &mut worst))
    {
        watch.next_review.set(Tick::NEVER);
        let later = Rc::clone(node);
        node.env.spawn("namenode disk review", async move {
            later
                .env
                .sleep_until(later.env.now().after_ms(PAUSE_MS))
                .await;
            continue_review(&later, now, next, worst);
        });
        return;
    }
    watch.next_review.set(now.after_ms(REVIEW_INTERVAL_MS));
    watch.worst.replace(active.and(worst));
    if now < watch.next_census.get() {
        return;
    }
    if watch.worst.borrow().is_some() {
        watch.next_census.set(Tick::NEVER);
        node.env
            .spawn("namenode space census", find_holder(Rc::clone(node)));
    } else {
        watch.holder.replace(None);
    }
}

async fn find_holder<E: Env>(node: Rc<Node<E>>) {
    let (env, watch) = (&node.env, &node.sharing.disks);
    let (start, mut census) = (env.now(), SpaceCensus::default());
    let (holder, rest_ms) = loop {
        let step = match node.namesystem.borrow().as_ref() {
            Some(it) if it.state() == HaState::Active => it.count_space(&mut census, STEP_BUDGET),
            _ => break (None, 0),
        };
        if let Poll::Ready(holder) = step {
            break (holder, REST_FACTOR * env.now().ms_since(start));
        }
        env.sleep_until(env.now().after_ms(PAUSE_MS)).await;
    };
    watch.holder.replace(holder);
    watch.next_census.set(env.now().after_ms(rest_ms));
}
