//! The per-call context.

use core::cell::OnceCell;
use core::net::IpAddr;
use hadal_namespace::access::authorizer::Actor;
use hadal_namespace::access::caller::{Caller, Peer};
use hadal_namespace::access::trail::Trail;
use hadal_proto::client::{ClientCall, ProxiedClient, ProxiedUser};
use hadal_types::{CallId, ClientId, TxId};

/// The information every operation needs: the caller and the call ID.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) caller: &'a Caller,
    address: Option<IpAddr>,
    trail: Option<&'a Trail>,
    /// The call's name. `None` for the NameNode's own work.
    operation: Option<&'static str>,
    /// Set if a node is making the call on the caller's behalf.
    pub(crate) proxied: Option<&'a ProxiedUser>,
    /// Caches the result of [`Self::client`]. `None` if there is no client.
    holder: Option<&'a OnceCell<ClientId>>,
    /// The ID the client chose for itself.
    pub(crate) raw_client_id: ClientId,
    pub(crate) call: CallId,
    /// See [`ClientCall::seen`].
    pub(crate) seen: TxId,
    pub(crate) supports_encryption: bool,
}

impl<'a> Context<'a> {
    /// Creates the context for one call. `holder` must be an empty cell.
    pub(crate) fn new(peer: Peer<'a>, call: &ClientCall, holder: &'a OnceCell<ClientId>) -> Self {
        let actor = Actor::new(peer, call);
        Self {
            address: actor.address,
            trail: actor.trail,
            operation: Some(actor.operation),
            holder: Some(holder),
            raw_client_id: call.client,
            call: call.call,
            seen: call.seen,
            supports_encryption: call.supports_encryption,
            ..Self::internal(peer.caller)
        }
    }

    /// Creates the context for the NameNode's own work, to which no access rules apply.
    pub(crate) fn internal(caller: &'a Caller) -> Self {
        Self {
            caller,
            address: None,
            trail: None,
            operation: None,
            proxied: None,
            holder: None,
            raw_client_id: ClientId::default(),
            supports_encryption: false,
            call: CallId(0),
            seen: TxId(0),
        }
    }

    pub(crate) fn pins_outcome(&self) -> bool {
        self.seen == ClientCall::LATER_ATTEMPT
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.operation.is_none()
    }

    pub(crate) fn actor(&self) -> Actor<'a> {
        Actor {
            caller: self.caller,
            address: self.address,
            trail: self.trail,
            operation: self.operation.unwrap_or_default(),
        }
    }

    pub(crate) fn with_proxied(self, proxied: Option<&'a ProxiedUser>) -> Self {
        Self { proxied, ..self }
    }

    /// Returns the Hadoop client that made the call, if any.
    pub(crate) fn proxied_client(&self) -> Option<&'a ProxiedClient> {
        self.proxied?.client.as_ref()
    }

    /// Returns the client ID used by leases and the retry cache (see [`Caller::holder`]). The ID is
    /// computed lazily because it requires a digest and most reads do not need it.
    pub(crate) fn client(&self) -> ClientId {
        self.holder.map_or_else(ClientId::default, |holder| {
            *holder.get_or_init(|| self.caller.holder(self.raw_client_id))
        })
    }

    /// Returns a context for a preparatory edit that precedes the call's main edit. The preparatory
    /// edit is not recorded in the retry cache. Otherwise, if a failover lost the main edit, the
    /// client's retry would find the cache entry and wrongly be reported as successful.
    pub(crate) fn without_call(self) -> Self {
        Self {
            holder: None,
            call: CallId(0),
            ..self
        }
    }
}
