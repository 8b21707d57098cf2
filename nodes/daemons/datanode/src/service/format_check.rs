//! Refuses a cluster whose format is too old, before the volumes are loaded.
//!
//! The volumes cannot tell, because they may be new or have missed the upgrade. The handshake
//! reveals the format only after loading them, which already writes to them.

use super::BlockPoolService;
use crate::error::EXIT_REFUSED;
use hadal_env::{Conn, Env, Net, pause, within};
use hadal_proto::admin::{AdminProtocol, Request, Response};
use hadal_quic::CallClient;
use hadal_types::HaState;

const RESPONSE_TIMEOUT_MS: u64 = 10_000;
/// The average delay before asking a standby again whose format is too old.
const STANDBY_RETRY_MS: u64 = 5_000;

/// Returns whether the handshake with a NameNode may begin. Stops the process if that NameNode is
/// active in a format that is too old.
pub(super) async fn admits<E: Env>(service: &BlockPoolService<E>, namenode: &impl Conn) -> bool {
    let (env, formats) = (&service.env, service.env.net().formats());
    let has_upgraded_volume = service.dirs().iter().any(|dir| {
        let identity = dir.identity.borrow();
        identity.as_ref().map(|it| it.format) >= Some(formats.oldest)
    });
    // A NameNode of this release would not have started.
    let is_older_release = namenode.version() < formats.newest;
    if !is_older_release || has_upgraded_volume || service.namespace.get().is_some() {
        return true;
    }
    let call = CallClient::<AdminProtocol>::call_once(namenode, &Request::NamenodeStats);
    let stats = match within(env, RESPONSE_TIMEOUT_MS, call).await {
        Some(Ok(Response::NamenodeStats { stats })) => stats,
        other => {
            tracing::debug!("{} did not report its format: {other:?}", namenode.peer());
            return false;
        }
    };
    let Err(reason) = formats.check_not_too_old(stats.format) else {
        return true;
    };
    if stats.state == HaState::Active {
        env.stop(EXIT_REFUSED, &format!("{}: {reason}", namenode.peer()));
    } else {
        let peer = namenode.peer();
        tracing::warn!("waiting for {peer}, which may not have replayed an upgrade yet: {reason}");
        pause(env, STANDBY_RETRY_MS).await;
    }
    false
}
