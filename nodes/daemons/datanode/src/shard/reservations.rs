//! Remembers what each block's writer has reserved, so that its next stream can take that over.

use crate::common::streams::{Lease, Owner, Stream};
use hadal_types::{BlockId, Tick};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// What a writer needs to exist on this node.
pub(crate) struct Reservation {
    pub(crate) stream: Rc<Stream>,
    pub(crate) window_bytes: usize,
    pub(crate) _window: Lease,
}

struct Entry {
    latest: Weak<Reservation>,
    /// Holds the reservation between two pipelines, until the given time.
    kept: Option<(Tick, Rc<Reservation>)>,
}

/// The reservations of a shard's writers.
#[derive(Default)]
pub(crate) struct Reservations(BTreeMap<BlockId, Entry>);

impl Reservations {
    /// Releases what no writer has come back for.
    pub(crate) fn expire(&mut self, now: Tick) {
        self.0.retain(|_, entry| {
            entry.kept.take_if(|(until, _)| *until <= now);
            entry.latest.strong_count() > 0
        });
    }

    /// Returns the reservation of the block's previous stream, if a new one can use it.
    pub(crate) fn take_over(
        &mut self,
        id: BlockId,
        owner: &Owner,
        bytes: usize,
    ) -> Option<Rc<Reservation>> {
        let entry = self.0.get_mut(&id)?;
        let kept = entry.kept.take();
        // The previous stream may not have noticed the failure yet. It is about to be fenced, so
        // its next frame ends it. Any further stream must pay for itself.
        let is_free = entry.latest.strong_count() <= 1 + usize::from(kept.is_some());
        let latest = entry.latest.upgrade()?;
        drop(kept);
        (is_free && *latest.stream.user() == owner.user && latest.window_bytes >= bytes)
            .then_some(latest)
    }

    pub(crate) fn insert(&mut self, id: BlockId, reservation: &Rc<Reservation>) {
        let latest = Rc::downgrade(reservation);
        self.0.insert(id, Entry { latest, kept: None });
    }

    /// Holds a reservation without a stream, unless a later stream has made its own.
    pub(crate) fn keep(&mut self, id: BlockId, reservation: Rc<Reservation>, until: Tick) {
        if let Some(entry) = self.0.get_mut(&id)
            && entry.latest.as_ptr() == Rc::as_ptr(&reservation)
        {
            entry.kept = Some((until, reservation));
        }
    }
}
