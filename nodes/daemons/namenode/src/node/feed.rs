//! Serves the change feed. The namesystem authorizes each call and returns an empty page, which
//! this module fills from the journal. Records are verified and decoded on other cores.

use super::Node;
use crate::calls::open_call::OpenCall;
use async_channel::{Receiver, Sender};
use futures_util::StreamExt;
use hadal_env::{Env, until, within};
use hadal_journalnode::log_digest;
use hadal_namesystem::Namesystem;
use hadal_proto::client::{Reply, Response};
use hadal_proto::feed::EventPage;
use hadal_proto::qjournal::{self, Call, Edits};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::purged::purged_until;
use hadal_qjournal::writer::Jn;
use hadal_types::{Tick, TxId};
use std::cell::Cell;
use std::rc::Rc;

/// The maximum number of pages that are read at the same time.
const READS_MAX: usize = 4;
/// The maximum number of calls waiting for a read.
const QUEUE_MAX: usize = 256;
/// How long a call may wait before its read starts.
const START_TIMEOUT_MS: u64 = 5_000;
/// The size of a read from a JournalNode, which is roughly [`PAGE_EDITS`] edits.
const PAGE_BYTES: u32 = 128 << 10;
/// The maximum number of edits in a read from a shared directory.
const PAGE_EDITS: u64 = 1_000;
/// How long a JournalNode may wait to learn of a commit, which this NameNode knows about first.
const COMMIT_MARK_WAIT_MS: u32 = 250;
/// How long to wait for a JournalNode before trying the next one.
const JOURNALNODE_TIMEOUT_MS: u64 = 2_000;
/// The timeout for a shared directory, where a consumer's first read may scan a whole segment.
const DIRECTORY_TIMEOUT_MS: u64 = 30_000;

/// An authorized call for the edits `first..=last`.
struct FeedCall {
    shard: u16,
    open: Box<OpenCall>,
    first: TxId,
    last: TxId,
    start_by: Tick,
}

/// The calls that are waiting for events to be read.
pub(crate) struct Feed {
    tx: Sender<FeedCall>,
    rx: Receiver<FeedCall>,
    /// The member that served the last page. It is tried first, so a hung member costs one timeout
    /// rather than one per page.
    preferred: Cell<Jn>,
}

impl Default for Feed {
    fn default() -> Self {
        let (tx, rx) = async_channel::bounded(QUEUE_MAX);
        Self {
            tx,
            rx,
            preferred: Cell::new(0),
        }
    }
}

/// Serves queued calls forever.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>) {
    let node = &*node;
    let serve = move |call: FeedCall| async move {
        let page = node.read_page(call.first, call.last, call.start_by).await;
        let outcome = page.map(|page| Reply {
            txid: page.committed,
            response: Response::Events { page },
        });
        node.respond_immediately(call.shard, call.open, outcome);
    };
    let calls = node.feed.rx.clone();
    calls.for_each_concurrent(READS_MAX, serve).await;
}

impl<E: Env> Node<E> {
    /// Queues a call to be answered once `page` is filled.
    pub(super) fn queue_feed_call(&self, shard: u16, mut open: Box<OpenCall>, page: &EventPage) {
        // A slow JournalNode must not keep the window closed.
        open.charge.end_transit();
        let call = FeedCall {
            shard,
            open,
            first: page.first,
            last: page.committed,
            start_by: self.env.now().after_ms(START_TIMEOUT_MS),
        };
        if let Err(full) = self.feed.tx.try_send(call) {
            self.respond_immediately(shard, full.into_inner().open, Err(busy()));
        }
    }

    async fn read_page(&self, first: TxId, last: TxId, start_by: Tick) -> Result<EventPage, Fault> {
        if self.env.now() >= start_by {
            return Err(busy());
        }
        // With network shards, replies pass the namesystem's barrier before their edits commit.
        let committed = self.until_committed(last, self.edit_log.losses());
        let committed = until(&self.env, start_by, committed).await;
        committed.ok_or_else(|| unavailable(format!("edit {last} is not committed yet")))??;
        let (count, preferred) = (self.edit_log.members.len(), self.feed.preferred.get());
        let mut faults = Vec::new();
        for jn in (preferred..count).chain(0..preferred) {
            match self.read_page_from(jn, first, last).await {
                Ok(page) => {
                    self.feed.preferred.set(jn);
                    return Ok(page);
                }
                Err(fault) => faults.push(fault),
            }
        }
        let image = self
            .namesystem
            .borrow()
            .as_ref()
            .map(Namesystem::last_checkpoint);
        let uncovered = image.unwrap_or_default().next();
        let purgeable_below = TxId(uncovered.0.saturating_sub(self.config.extra_edits_retained));
        if let Some(start) = purged_until(first, &faults, purgeable_below) {
            return Ok(EventPage::empty(start, last));
        }
        let reasons: Vec<String> = faults.into_iter().map(|fault| fault.message).collect();
        let reasons = reasons.join("; ");
        Err(unavailable(format!(
            "cannot read edit {first} for the change feed: {reasons}"
        )))
    }

    async fn read_page_from(&self, jn: Jn, first: TxId, last: TxId) -> Result<EventPage, Fault> {
        let read = match self.edit_log.directory() {
            Some(directory) => {
                let read = directory.read_for_feed(first, last.min(TxId(first.0 + PAGE_EDITS - 1)));
                within(&self.env, DIRECTORY_TIMEOUT_MS, read).await
            }
            None => {
                within(
                    &self.env,
                    JOURNALNODE_TIMEOUT_MS,
                    self.fetch_committed(jn, first),
                )
                .await
            }
        };
        let name = &self.config.journalnodes[jn].name;
        let failed = |reason: &str| unavailable(format!("{name}: {reason}"));
        let edits = read.ok_or_else(|| failed("the read timed out"))??;
        let edits = edits.ok_or_else(|| failed("the edit is not readable yet"))?;
        let page = self
            .env
            .compute(move || translate(first, last, edits))
            .await;
        page.map_err(|reason| failed(&reason))
    }

    /// Reads committed records from a JournalNode. Returns `None` if it has none from `first` on.
    async fn fetch_committed(&self, jn: Jn, first: TxId) -> Result<Option<Edits>, Fault> {
        let request = qjournal::Request {
            namespace_id: self.config.namesystem.info.history(),
            call: Call::AwaitCommitted {
                after: TxId(first.0 - 1),
                wait_ms: COMMIT_MARK_WAIT_MS,
                max_bytes: PAGE_BYTES,
            },
        };
        Ok(match self.edit_log.ask(jn, &request).await? {
            qjournal::Response::Edits { edits } if edits.count > 0 => Some(edits),
            _ => None,
        })
    }
}

fn translate(first: TxId, last: TxId, edits: Edits) -> Result<EventPage, String> {
    let verified = log_digest(edits.digest_before, first, &edits.records);
    if verified.is_none_or(|(_, digest)| digest != edits.digest_end) {
        return Err("its records failed verification".into());
    }
    EventPage::from_records(first, last, edits.records).map_err(|error| error.to_string())
}

fn unavailable(message: String) -> Fault {
    Fault::new(FaultClass::JournalUnavailable, message)
}

fn busy() -> Fault {
    let message = "too many calls are waiting for the change feed; try again";
    Fault::new(FaultClass::Busy, message).with_value(100)
}
