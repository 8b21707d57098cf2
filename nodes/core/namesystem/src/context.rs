//! Who calls, and when.

use crate::caller::Caller;
use core::cell::OnceCell;
use hadal_types::{CallId, ClientId, Tick};

/// Who calls, when, and under which call id: what every operation needs to know.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) now: Tick,
    pub(crate) wall_ms: u64,
    pub(crate) caller: &'a Caller,
    /// See [`Self::client`]. `None`: no client.
    holder: Option<&'a OnceCell<ClientId>>,
    /// The id that the client gives itself.
    pub(crate) own_id: ClientId,
    pub(crate) call: CallId,
}

impl<'a> Context<'a> {
    /// The context of one call. `holder` is an empty cell.
    pub(crate) fn new(
        now: Tick,
        wall_ms: u64,
        caller: &'a Caller,
        client: ClientId,
        call: CallId,
        holder: &'a OnceCell<ClientId>,
    ) -> Self {
        Self {
            now,
            wall_ms,
            caller,
            holder: Some(holder),
            own_id: client,
            call,
        }
    }

    /// The client, as leases and the retry cache know it: see [`Caller::holder`]. Most reads do not ask, and it takes a digest.
    pub(crate) fn client(&self) -> ClientId {
        self.holder.map_or_else(ClientId::default, |holder| {
            *holder.get_or_init(|| self.caller.holder(self.own_id))
        })
    }

    /// For an edit that prepares the call's own one. A retry must not find it in the retry cache, because the journal may end
    /// between the two.
    pub(crate) fn without_call(self) -> Self {
        Self {
            holder: None,
            call: CallId(0),
            ..self
        }
    }
}
