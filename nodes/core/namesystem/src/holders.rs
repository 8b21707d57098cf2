//! [`Holders`], a cache of the lease holder IDs of recent callers.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::ClientId;

/// Number of clients the cache can hold.
const SLOTS: usize = 1_024;

/// Caches the result of [`Caller::holder`](crate::caller::Caller::holder) for recent clients, to
/// avoid computing a digest on every call.
#[derive(Default)]
pub(crate) struct Holders(Vec<Option<CachedHolder>>);

struct CachedHolder {
    user: String,
    own_id: ClientId,
    holder: ClientId,
}

fn slot(own_id: ClientId) -> usize {
    // Clients normally choose their IDs at random. Non-random IDs only cause more cache misses.
    own_id.0 as usize % SLOTS
}

impl Holders {
    /// Returns the cached holder ID, if any.
    pub(crate) fn get(&self, user: &str, own_id: ClientId) -> Option<ClientId> {
        let known = self.0.get(slot(own_id))?.as_ref()?;
        (known.own_id == own_id && known.user == user).then_some(known.holder)
    }

    /// Caches a holder ID, evicting the previous entry in its slot.
    pub(crate) fn keep(&mut self, user: &str, own_id: ClientId, holder: ClientId) {
        if self.0.is_empty() {
            self.0.resize_with(SLOTS, || None);
        }
        self.0[slot(own_id)] = Some(CachedHolder {
            user: user.into(),
            own_id,
            holder,
        });
    }
}
