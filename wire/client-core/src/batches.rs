//! Sends the blocks of small files to their DataNodes in batches.
//!
//! No block waits for a timer. While a DataNode works on a few batches, the next one gathers.

use crate::dfs::ClientInner;
use crate::file_handle::FileHandle;
use futures_channel::{mpsc, oneshot};
use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt, StreamExt, select_biased};
use hadal_env::{Address, Expect, NetErrorKind, Runtime, until};
use hadal_proto::transfer::{
    BATCH_BLOCKS_MAX, BATCH_BYTES_MAX, WriteBlock, WriteStage, ack_timeout_ms,
};
use hadal_quic::{SmallBlock, send_batch};
use hadal_types::{BlockPoolId, ClientId, Role, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Weak};

/// The blocks that may be on their way to the background task. Further writers wait.
pub(crate) const BLOCK_QUEUE: usize = 256;
/// The batches in flight per route, unless a full one is ready.
const PARTIAL_BATCHES_MAX: usize = 1;
/// The batches in flight per route.
const BATCHES_MAX: usize = 4;
/// How long a route takes no batches after one has failed. Single blocks find out which node is at
/// fault, and avoid it.
const PAUSE_MS: u64 = 10_000;

/// What has become of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// All of its nodes have finalized it.
    Stored,
    /// No node has heard of it, so it can be written alone.
    NotSent,
    /// It must be abandoned.
    Failed,
}

/// The first DataNode's shard, and the length of the pipelines.
type Route = (Address, usize);

/// A block that waits for its batch.
pub(crate) struct Queued {
    route: Route,
    block: SmallBlock,
    pool: BlockPoolId,
    bytes_per_checksum: u32,
    client: ClientId,
    outcome: oneshot::Sender<Outcome>,
}

/// Writes a whole block of `file`, together with any others for the same DataNode.
pub(crate) async fn write<R: Runtime>(
    shared: &ClientInner<R>,
    client: ClientId,
    file: &FileHandle,
    block: SmallBlock,
) -> Outcome {
    let (id, targets) = (block.0.block.id, &block.0.targets);
    let Some(address) = targets
        .first()
        .and_then(|it| shared.options.address_of(it, id))
    else {
        return Outcome::NotSent;
    };
    let (outcome, done) = oneshot::channel();
    let queued = Queued {
        route: (address, targets.len()),
        block,
        pool: file.pool.clone(),
        bytes_per_checksum: file.bytes_per_checksum,
        client,
        outcome,
    };
    drop(shared.small_blocks.clone().feed(queued).await);
    done.await.unwrap_or(Outcome::Failed)
}

#[derive(Default)]
struct RouteState {
    waiting: VecDeque<Queued>,
    in_flight: usize,
    paused_until: Tick,
}

impl RouteState {
    /// Takes the next batch, if it should start now.
    fn next_batch(&mut self) -> Option<Vec<Queued>> {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take(BATCH_BLOCKS_MAX).take_while(|it| {
            bytes += it.block.0.block.length as usize;
            bytes <= BATCH_BYTES_MAX
        });
        let count = fitting.count();
        let is_full = count < self.waiting.len() || count == BATCH_BLOCKS_MAX;
        let limit = if is_full {
            BATCHES_MAX
        } else {
            PARTIAL_BATCHES_MAX
        };
        (count > 0 && self.in_flight < limit).then(|| {
            self.in_flight += 1;
            self.waiting.drain(..count).collect()
        })
    }
}

/// Runs until the client is dropped.
pub(crate) async fn run<R: Runtime>(shared: Weak<ClientInner<R>>, blocks: mpsc::Receiver<Queued>) {
    let mut blocks = blocks.ready_chunks(BLOCK_QUEUE).fuse();
    let (mut routes, mut sending) = (
        BTreeMap::<Route, RouteState>::new(),
        FuturesUnordered::new(),
    );
    loop {
        let (mut arrived, mut ended) = (Vec::new(), None);
        select_biased! {
            chunk = blocks.next() => match chunk {
                Some(chunk) => arrived = chunk,
                None => return,
            },
            batch = sending.select_next_some() => ended = Some(batch),
        }
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let now = shared.runtime.now();
        if let Some((route, outcome)) = ended {
            let state = routes.entry(route).or_default();
            state.in_flight -= 1;
            if outcome != Outcome::Stored {
                state.paused_until = now.after_ms(PAUSE_MS);
            }
        }
        for queued in arrived {
            let state = routes.entry(queued.route.clone()).or_default();
            state.waiting.push_back(queued);
        }
        routes.retain(|_, state| {
            if now < state.paused_until {
                for queued in state.waiting.drain(..) {
                    let _ = queued.outcome.send(Outcome::NotSent);
                }
            }
            while let Some(batch) = state.next_batch() {
                sending.push(deliver(Arc::clone(&shared), batch));
            }
            state.in_flight > 0 || now < state.paused_until
        });
    }
}

/// Sends a batch, and tells its writers the outcome.
async fn deliver<R: Runtime>(shared: Arc<ClientInner<R>>, batch: Vec<Queued>) -> (Route, Outcome) {
    let first = &batch[0];
    let (route, described) = (first.route.clone(), &first.block.0);
    let settings = WriteBlock {
        pool: first.pool.clone(),
        block: described.block,
        stage: WriteStage::Create,
        storage: described.targets[0].storage,
        storage_type: described.targets[0].storage_type,
        targets: Vec::new(),
        bytes_per_checksum: first.bytes_per_checksum,
        writer_crc: None,
        tolerates_pauses: false,
        client: first.client,
        sync_on_close: shared.options.sync_on_close,
        expected_length: 0,
        token: described.token.clone(),
        trace: None,
        upstream: Vec::new(),
    };
    let header = settings.for_batch(batch.iter().map(|it| &it.block.0));
    let expect = Expect::node(Role::Datanode, described.targets[0].name.clone());
    let (blocks, writers): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|it| (it.block, it.outcome)).unzip();
    let (options, lane, address) = (&shared.options, shared.peers.lane(), [route.0.clone()]);
    let send = pin!(async {
        let mut opened = match lane.open_pipeline(&address[0], &expect, &header).await {
            Err(error) if error.kind == NetErrorKind::Incompatible => return Outcome::NotSent,
            Err(_) => return Outcome::Failed,
            Ok(opened) => opened,
        };
        let sent = match opened.first_ack.and_then(|it| it.fault) {
            Some(refusal) => Err(refusal),
            None => send_batch(&mut opened.sender, &mut opened.acks, blocks).await,
        };
        if let Err(fault) = sent {
            tracing::debug!("a batch for {} failed: {fault}", address[0]);
            return Outcome::Failed;
        }
        lane.record_response(&address[0]);
        Outcome::Stored
    });
    let silence_ms = u64::from(options.connection_timeout_ms) / 2;
    let send = (shared.peers.liveness).unless_silent(&address, silence_ms, send);
    let deadline =
        (shared.runtime.now()).after_ms(ack_timeout_ms(options.stream_timeout_ms, route.1));
    let outcome = until(&shared.runtime, deadline, send).await;
    let outcome = outcome.flatten().unwrap_or(Outcome::Failed);
    for writer in writers {
        let _ = writer.send(outcome);
    }
    (route, outcome)
}
