//! [`Holders`], a cache of the lease holder IDs of recent callers.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::ClientId;

/// Number of clients the cache can hold.
const SLOTS: usize = 1_024;

/// Caches the result of [`Caller::holder`](crate::Caller::holder) for recent clients, to
/// avoid computing a digest on every call.
#[derive(Default)]
pub(crate) struct Holders(Vec<Option<CachedHolder>>);

struct CachedHolder {
    user: String,
    raw_client_id: ClientId,
    holder: ClientId,
}

fn slot(raw_client_id: ClientId) -> usize {
    // Clients normally choose their IDs at random. Non-random IDs only cause more cache misses.
    raw_client_id.0 as usize % SLOTS
}

impl Holders {
    /// Returns the cached holder ID, if any.
    pub(crate) fn get(&self, user: &str, raw_client_id: ClientId) -> Option<ClientId> {
        let cached = self.0.get(slot(raw_client_id))?.as_ref()?;
        (cached.raw_client_id == raw_client_id && cached.user == user).then_some(cached.holder)
    }

    /// Caches a holder ID, evicting the previous entry in its slot.
    pub(crate) fn keep(&mut self, user: &str, raw_client_id: ClientId, holder: ClientId) {
        if self.0.is_empty() {
            self.0.resize_with(SLOTS, || None);
        }
        self.0[slot(raw_client_id)] = Some(CachedHolder {
            user: user.into(),
            raw_client_id,
            holder,
        });
    }
}
