//! Counts the namespace thread's work for monitoring.

use hadal_env::Clock;
use hadal_namesystem::Namesystem;
use hadal_proto::activity::NamenodeActivity;
use hadal_proto::admin::NamenodeStats;
use hadal_types::{HaState, Tick};
use std::cell::{Cell, RefCell, RefMut};

pub(crate) struct Activity {
    counters: RefCell<NamenodeActivity>,
    started: Tick,
    /// The newest inode ID and the number of inodes at the last observation, if this NameNode was
    /// active then.
    inodes: Cell<Option<(u64, u64)>>,
    /// The block visits and placement probes of the namespaces that were discarded.
    discarded: Cell<(u64, u64)>,
}

impl Activity {
    pub(crate) fn new(started: Tick) -> Self {
        Self {
            counters: RefCell::default(),
            started,
            inodes: Cell::new(None),
            discarded: Cell::default(),
        }
    }

    pub(crate) fn counters(&self) -> RefMut<'_, NamenodeActivity> {
        self.counters.borrow_mut()
    }

    /// Keeps the counts of a namespace that is reloaded, so that the totals never decrease.
    pub(crate) fn note_discarded(&self, namesystem: &Namesystem) {
        let blocks = namesystem.blocks();
        self.discarded.update(|(visits, probes)| {
            (
                visits + blocks.block_visits(),
                probes + blocks.placement_probes(),
            )
        });
    }

    pub(crate) fn add_discarded(&self, stats: &mut NamenodeStats) {
        let (visits, probes) = self.discarded.get();
        stats.block_visits += visits;
        stats.placement_probes += probes;
    }

    /// Counts what has changed since the previous turn of the event loop.
    pub(crate) fn observe(&self, clock: &impl Clock, namesystem: Option<&Namesystem>) {
        let active = namesystem.filter(|it| it.state() == HaState::Active);
        let inodes = active.map(|it| (it.newest_inode().0, it.inode_count()));
        let mut counters = self.counters();
        if let (Some((old_id, old_count)), Some((id, count))) =
            (self.inodes.replace(inodes), inodes)
        {
            // Inode IDs are consecutive, so no operation needs to keep a count of its own.
            let created = id.saturating_sub(old_id);
            counters.inodes_created += created;
            counters.inodes_deleted += (old_count + created).saturating_sub(count);
        }
        let Some(namesystem) = namesystem else { return };
        let uptime_ms = || clock.now().ms_since(self.started);
        counters.load_ms.get_or_insert_with(uptime_ms);
        if namesystem.has_caught_up() && !namesystem.in_safe_mode() {
            counters.safe_mode_ms.get_or_insert_with(uptime_ms);
        }
    }
}
