//! Erasure coding: rebuilds members of a group, checks parity, and serves blocks that are not
//! stored here. [`hadal_blockpool::group`] makes the decisions.

mod chunker;
mod decoded;
mod lockstep;
mod source;
mod target;
mod work;

pub(crate) use decoded::{DecodedRead, converted_length, may_be_converted};
pub(crate) use source::{Source, serve_own_member};
pub(crate) use work::{home_of, process};

use super::kept_stamp::call_active;
use crate::shard::Shard;
use hadal_env::Env;
use hadal_proto::datanode::{Request, Response};
use hadal_proto::erasure::{LocatedGroup, Verification};
use hadal_proto::{Fault, FaultClass};
use hadal_types::BlockId;
use std::rc::Rc;

/// This is short because a client that asks for a missing replicated block also waits for it.
const LOCATE_TIMEOUT_MS: u64 = 1_000;

/// Asks the active NameNode for a block's group. Returns `None` if it is not in a complete group.
pub(crate) async fn locate<E: Env>(
    shard: &Rc<Shard<E>>,
    member: BlockId,
) -> Result<Option<(LocatedGroup, Verification)>, Fault> {
    let call = shard.notices.call_active(Request::LocateGroup { member });
    let response = shard.within(LOCATE_TIMEOUT_MS, call).await;
    match response.ok_or_else(|| retry(format!("timed out locating the group of {member}")))?? {
        Response::Group {
            located,
            verification,
        } => Ok(Some((*located, verification))),
        _ => Ok(None),
    }
}

/// Rejects a client's attempt to create a member of a complete group. The fingerprint is no defense
/// against that, because other bytes with the same CRC are easy to find.
pub(super) async fn require_open<E: Env>(shard: &Shard<E>, member: BlockId) -> Result<(), Fault> {
    let response = call_active(shard, Request::LocateGroup { member }).await;
    if let Response::Group { .. } = response.map_err(|error| error.fault)? {
        let message = format!("cannot create {member}: its group is no longer being written");
        return Err(Fault::new(FaultClass::InvalidToken, message));
    }
    Ok(())
}

fn retry(reason: impl ToString) -> Fault {
    Fault::new(FaultClass::Retry, reason.to_string())
}
