//! [`Holders`]: who recent callers are.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::ClientId;

/// The number of clients remembered.
const SLOTS: usize = 1_024;

/// Remembers what [`Caller::holder`](crate::caller::Caller::holder) returned for recent clients, because it takes a digest to find
/// out.
#[derive(Default)]
pub(crate) struct Holders(Vec<Option<Known>>);

struct Known {
    user: String,
    own_id: ClientId,
    holder: ClientId,
}

fn slot(own_id: ClientId) -> usize {
    // Clients choose their ids at random. One that does not only loses the benefit.
    own_id.0 as usize % SLOTS
}

impl Holders {
    /// The holder, if it is known.
    pub(crate) fn get(&self, user: &str, own_id: ClientId) -> Option<ClientId> {
        let known = self.0.get(slot(own_id))?.as_ref()?;
        (known.own_id == own_id && known.user == user).then_some(known.holder)
    }

    /// Remembers a holder, in place of an older one.
    pub(crate) fn keep(&mut self, user: &str, own_id: ClientId, holder: ClientId) {
        if self.0.is_empty() {
            self.0.resize_with(SLOTS, || None);
        }
        self.0[slot(own_id)] = Some(Known {
            user: user.into(),
            own_id,
            holder,
        });
    }
}
