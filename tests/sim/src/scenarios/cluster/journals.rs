//! Compares the contents of the JournalNodes at the end of a run.

use super::Ctx;
use super::nodes::{JOURNALNODES, journalnode_address, journalnode_name, wait_ms};
use crate::env::SimEnv;
use crate::report::Invariant;
use futures_util::future::{Either, select};
use hadal_env::{Clock, Expect, Net, Runtime};
use hadal_proto::qjournal::{self, QjournalProtocol};
use hadal_quic::CallClient;
use hadal_types::{Role, TxId};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

/// The maximum number of attempts to read from a JournalNode, made one second apart.
const AUDIT_ATTEMPTS: u32 = 60;

/// Checks that all JournalNodes have the same committed edits.
pub(super) async fn audit_journals(ctx: Ctx, env: SimEnv, audited: Rc<Cell<bool>>) {
    let mut edits: BTreeMap<u64, (usize, [u8; 16])> = BTreeMap::new();
    let mut max_txid = 0;
    for index in 0..JOURNALNODES {
        let mut attempts = 0;
        let digests = loop {
            match journal_digests(&env, index).await {
                Ok(digests) => break digests,
                Err(reason) if attempts == AUDIT_ATTEMPTS => {
                    let detail = format!("{} cannot be read: {reason}", journalnode_name(index));
                    return ctx.handle.violate(Invariant::P7, detail);
                }
                Err(_) => attempts += 1,
            }
            wait_ms(&env, 1000).await;
        };
        for (txid, digest) in digests {
            max_txid = max_txid.max(txid);
            match edits.get(&txid) {
                None => {
                    edits.insert(txid, (index, digest));
                }
                Some((other, other_digest)) => {
                    ctx.handle.count("edits compared", 1);
                    if *other_digest != digest {
                        let detail = format!(
                            "{} and {} have different committed edits up to txid {txid}",
                            journalnode_name(*other),
                            journalnode_name(index)
                        );
                        ctx.handle.violate(Invariant::P2, detail);
                    }
                }
            }
        }
    }
    if max_txid < ctx.frontier.get() {
        let detail = format!(
            "no JournalNode has committed edits past txid {max_txid}, but txid {} was acknowledged",
            ctx.frontier.get()
        );
        ctx.handle.violate(Invariant::P2, detail);
    }
    audited.set(true);
}

/// Returns the running digests of a JournalNode's committed log.
///
/// Each response holds a page of records and the digest at the end of that page. Pages normally end
/// at different txids on different nodes, so this reads one record per page to make the digests
/// comparable.
async fn journal_digests(env: &SimEnv, index: usize) -> Result<Vec<(u64, [u8; 16])>, String> {
    let expect = Expect::node(Role::Journalnode, journalnode_name(index));
    let conn = env
        .net()
        .connect(journalnode_address(index), &expect)
        .await
        .map_err(|error| error.to_string())?;
    let (client, driver) = CallClient::<QjournalProtocol>::open(&conn)
        .await
        .map_err(|error| error.to_string())?;
    let reading = async {
        let send = async |namespace_id, call| {
            client
                .call(&qjournal::Request { namespace_id, call })
                .await
                .map_err(|error| error.to_string())
        };
        let namespace_id = match send(0, qjournal::Call::GetState).await? {
            qjournal::Response::State { state } => state.info.map_or(0, |info| info.namespace_id),
            other => return Err(other.name().to_owned()),
        };
        let call = qjournal::Call::GetManifest {
            from: TxId(1),
            in_progress: true,
        };
        let segments = match send(namespace_id, call).await? {
            qjournal::Response::Manifest { manifest } => manifest.segments,
            other => return Err(other.name().to_owned()),
        };
        let mut digests = Vec::new();
        for segment in segments {
            let mut from = segment.first;
            while from <= segment.last {
                let call = qjournal::Call::ReadEdits {
                    from,
                    max_bytes: 1,
                    durable: true,
                };
                // Stop at a failed read. A node that missed the end of a segment does not yet know
                // how much of the segment is committed.
                let Ok(qjournal::Response::Edits { edits }) = send(namespace_id, call).await else {
                    break;
                };
                if edits.count == 0 {
                    break;
                }
                let last = edits.first.0 + u64::from(edits.count) - 1;
                digests.push((last, edits.digest_end.0));
                from = TxId(last + 1);
            }
        }
        Ok(digests)
    };
    let deadline = env.now().after_ms(300_000);
    match select(
        pin!(reading),
        select(pin!(driver), pin!(env.sleep_until(deadline))),
    )
    .await
    {
        Either::Left((digests, _)) => digests,
        Either::Right(_) => Err("the connection was closed".into()),
    }
}
