//! Limits the memory that saving an image takes.
//!
//! While a view exists, each edit copies the page of inodes that it changes. Most workloads touch
//! few pages, but changes all over the namespace could double the tree.

use crate::node::Node;
use hadal_env::Env;
use hadal_types::Tick;
use std::cell::Cell;

/// The interval between measurements.
const MEASURE_MS: u64 = 50;
/// The smallest margin, in bytes.
const MARGIN_MIN: u64 = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pressure {
    Low,
    Growing,
    Exhausted,
}

/// Watches the process's memory during one save. Its verdicts are final.
pub(super) struct MemoryWatch<'a, E: Env> {
    node: &'a Node<E>,
    resident_at_start: Option<u64>,
    /// The growth that is harmless, and also the memory that must stay available, in bytes.
    margin: u64,
    next_measurement: Cell<Tick>,
    pressure: Cell<Pressure>,
}

impl<'a, E: Env> MemoryWatch<'a, E> {
    pub(super) fn start(node: &'a Node<E>, image_bytes: u64) -> Self {
        Self {
            node,
            resident_at_start: (node.config.memory)().map(|it| it.resident),
            margin: (image_bytes / 8).max(MARGIN_MIN),
            next_measurement: Cell::new(node.env.now()),
            pressure: Cell::new(Pressure::Low),
        }
    }

    /// Returns whether the save should finish as fast as it can.
    pub(super) fn is_growing(&self) -> bool {
        self.pressure() >= Pressure::Growing
    }

    /// Returns whether the save should give up its view.
    pub(super) fn is_exhausted(&self) -> bool {
        self.pressure() == Pressure::Exhausted
    }

    fn pressure(&self) -> Pressure {
        let now = self.node.env.now();
        if now >= self.next_measurement.get()
            && let Some((start, memory)) = self.resident_at_start.zip((self.node.config.memory)())
        {
            self.next_measurement.set(now.after_ms(MEASURE_MS));
            let growth = memory.resident.saturating_sub(start);
            let is_scarce = memory.available < self.margin;
            // A host that is always short of memory must still get checkpoints that cost little.
            let pressure = if is_scarce && growth > memory.available {
                Pressure::Exhausted
            } else if is_scarce || growth > self.margin {
                Pressure::Growing
            } else {
                Pressure::Low
            };
            self.pressure.set(self.pressure.get().max(pressure));
        }
        self.pressure.get()
    }
}
