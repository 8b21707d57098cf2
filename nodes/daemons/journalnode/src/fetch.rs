//! Fetches a segment from a peer. The copy is written to a separate file next to the existing
//! segment.

use crate::node::Node;
use crate::peers;
use hadal_env::Env;
use hadal_proto::qjournal::{Call, READ_CAP, Request, Response, SegmentState};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::acceptor::{FetchId, StoreOp};
use hadal_types::NamespaceInfo;
use std::rc::Rc;
use store_journal::{JournalError, SegmentCopy};

pub(crate) async fn run<E: Env>(
    node: Rc<Node<E>>,
    fetch: FetchId,
    source: String,
    segment: SegmentState,
) {
    let outcome = match copy(&node, fetch, &source, &segment).await {
        Ok(copy) => {
            node.directory.keep_copy(fetch, copy);
            Ok(())
        }
        Err(FetchError::Disk(reason)) => {
            node.disk_failed(&reason);
            return;
        }
        Err(FetchError::Peer(fault)) => {
            tracing::warn!(
                "cannot fetch segment {} from {source}: {fault}",
                segment.first
            );
            Err(fault)
        }
        Err(FetchError::Replaced) => return,
    };
    let now = node.env.now();
    node.acceptor
        .borrow_mut()
        .handle_fetched(now, fetch, outcome);
    node.pump();
    // The copy is only needed if the acceptor has asked to install it.
    let wanted =
        node.writes.borrow().iter().any(
            |(_, op)| matches!(op, StoreOp::Install { fetch: wanted, .. } if *wanted == fetch),
        );
    if !wanted {
        node.directory.drop_copy(fetch);
    }
}

enum FetchError {
    /// The local disk failed.
    Disk(String),
    /// The peer could not provide the segment, or provided bad data.
    Peer(Fault),
    /// A newer fetch has superseded this one.
    Replaced,
}

fn retry(message: String) -> FetchError {
    FetchError::Peer(Fault::new(FaultClass::Retry, message))
}

impl From<JournalError> for FetchError {
    fn from(error: JournalError) -> Self {
        match error {
            JournalError::Disk(_) | JournalError::Poisoned(_) => Self::Disk(error.to_string()),
            other => Self::Peer(Fault::new(FaultClass::Corrupt, other.to_string())),
        }
    }
}

async fn copy<E: Env>(
    node: &Rc<Node<E>>,
    fetch: FetchId,
    source: &str,
    segment: &SegmentState,
) -> Result<SegmentCopy<E::Disk>, FetchError> {
    let peer = node.peers.iter().position(|peer| peer.name == source);
    let peer = peer.ok_or_else(|| {
        retry(format!(
            "{source} is not a configured peer of JournalNode {}",
            node.config.name
        ))
    })?;
    let namespace_id = {
        let acceptor = node.acceptor.borrow();
        let info = acceptor.info();
        info.map(NamespaceInfo::history)
            .ok_or(FetchError::Replaced)?
    };
    let client = peers::client(node, peer).await.map_err(retry)?;
    let journal = node.directory.journal().ok_or(FetchError::Replaced)?;
    // A fetch may repair a finalized segment, but must not change where it ends.
    if let Some(local_segment) = journal.segment(segment.first)
        && local_segment.finalized
        && local_segment.last != Some(segment.last)
    {
        let message = format!(
            "segment {} is finalized at txid {} on this node, but ends at txid {} on {source}",
            segment.first,
            local_segment.last.unwrap_or_default(),
            segment.last
        );
        return Err(FetchError::Peer(Fault::new(FaultClass::Corrupt, message)));
    }
    let mut copy = journal
        .begin_copy(segment.first, segment.epoch, segment.digest_before.0)
        .await?;
    while copy.next() <= segment.last {
        let request = Request {
            namespace_id,
            call: Call::ReadSegment {
                first: segment.first,
                from: copy.next(),
                max_bytes: READ_CAP,
            },
        };
        let edits = match client.call(&request).await {
            Ok(Response::Edits { edits }) if edits.count > 0 && edits.first == copy.next() => edits,
            Ok(other) => {
                return Err(retry(format!(
                    "unexpected response from {source}: {}",
                    other.name()
                )));
            }
            Err(error) => return Err(retry(format!("{source}: {error}"))),
        };
        if node.fetching.get() != Some(fetch) {
            return Err(FetchError::Replaced);
        }
        copy.write(edits.records).await?;
    }
    copy.finish(segment.last, segment.digest_end.0).await?;
    Ok(copy)
}
