//! A minimal single-shard driver for [`hadal_qjournal::writer::Writer`]. It communicates with the
//! JournalNodes in the same way as a NameNode.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use hadal_env::{Address, Notify};
use hadal_env::{Clock, Expect, Net, Random};
use hadal_proto::frame::FrameKind;
use hadal_proto::qjournal::{
    BatchHead, Call, JournalStream, LogDigest, QjournalProtocol, Request, Response,
};
use hadal_proto::{Fault, FaultClass, Protocol, encode};
use hadal_qjournal::writer::{
    EditBatch, Event, Jn, Output, RequestId, StreamId, Writer, WriterConfig,
};
use hadal_quic::{
    AckReceiver, AppendSender, CallClient, CallError, QuicConn, QuicNet, open_append,
};
use hadal_shard::ShardClock;
use hadal_types::{NamespaceInfo, Role, TxId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};
use store_journal::Batch;

/// The retry interval and timeout for connecting to a JournalNode that is still starting.
const RETRY: Duration = Duration::from_millis(50);
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Batches queued for one append stream.
#[derive(Default)]
struct Queue {
    batches: RefCell<VecDeque<(BatchHead, Bytes)>>,
    wake: Notify,
    closed: Cell<bool>,
}

impl Queue {
    fn close(&self) {
        self.closed.set(true);
        self.wake.notify();
    }
}

struct Link {
    conn: QuicConn,
    client: CallClient<QjournalProtocol>,
    stream: RefCell<Option<(StreamId, Rc<Queue>)>>,
}

/// A writer with connections to all its JournalNodes.
pub struct JournalDriver {
    clock: ShardClock,
    writer: RefCell<Writer>,
    links: Vec<Link>,
    events: RefCell<VecDeque<Event>>,
    wake: Notify,
    digest: Cell<LogDigest>,
    next: Cell<TxId>,
}

impl JournalDriver {
    /// Connects to newly started JournalNodes, formats them for a new namespace, claims the first
    /// epoch, and starts a segment.
    ///
    /// # Errors
    /// Fails if a JournalNode rejects a request or does not respond in time.
    pub async fn start(
        clock: ShardClock,
        net: &QuicNet,
        nodes: &[(String, Address)],
    ) -> Result<Rc<Self>> {
        let info = NamespaceInfo {
            namespace_id: clock.random_u64().max(1),
            ..NamespaceInfo::default()
        };
        let info = NamespaceInfo {
            created_ms: clock.wall_ms(),
            ..info
        };
        let mut links = Vec::new();
        for (name, address) in nodes {
            links.push(connect(net, name, address).await?);
        }
        for (link, (name, _)) in links.iter().zip(nodes) {
            let call = Call::Format {
                info: info.clone(),
                initial: true,
                force: false,
            };
            let request = Request {
                namespace_id: info.namespace_id,
                call,
            };
            link.client
                .call(&request)
                .await
                .with_context(|| format!("formatting {name}"))?;
        }
        let names = nodes.iter().map(|(name, _)| name.clone()).collect();
        let writer = Writer::new(WriterConfig::new(names), info, clock.random_u64());
        let driver = Rc::new(Self {
            clock,
            writer: RefCell::new(writer),
            links,
            events: RefCell::default(),
            wake: Notify::new(),
            digest: Cell::default(),
            next: Cell::new(TxId(1)),
        });
        tokio::task::spawn_local(drive_timers(Rc::clone(&driver)));
        for jn in 0..nodes.len() {
            driver.with_writer(|writer, driver| writer.handle_connected(driver.clock.now(), jn));
        }
        driver.with_writer(|writer, driver| writer.start_claim(driver.clock.now()));
        loop {
            match driver.event().await {
                Event::Recovered { end, .. } => {
                    driver.digest.set(end.digest);
                    driver.next.set(end.txid.next());
                    break;
                }
                Event::ClaimFailed { error } => return Err(error.into()),
                _ => {}
            }
        }
        driver.with_writer(|writer, driver| writer.begin(driver.clock.now()))?;
        Ok(driver)
    }

    /// Calls the writer and then processes all of its outputs.
    fn with_writer<T>(self: &Rc<Self>, action: impl FnOnce(&mut Writer, &Self) -> T) -> T {
        let result = action(&mut self.writer.borrow_mut(), self);
        loop {
            let output = self.writer.borrow_mut().poll_output();
            let Some(output) = output else { break };
            self.handle_output(output);
        }
        self.wake.notify();
        result
    }

    fn handle_output(self: &Rc<Self>, output: Output) {
        match output {
            Output::Call { jn, id, request } => {
                tokio::task::spawn_local(call(Rc::clone(self), jn, id, request));
            }
            Output::OpenStream { jn, stream, header } => {
                let queue = Rc::new(Queue::default());
                let fresh = Some((stream, Rc::clone(&queue)));
                if let Some((_, old)) = self.links[jn].stream.replace(fresh) {
                    old.close();
                }
                tokio::task::spawn_local(feed(Rc::clone(self), jn, stream, header, queue));
            }
            Output::Batch {
                jn,
                stream,
                head,
                records,
            } => {
                if let Some((current, queue)) = &*self.links[jn].stream.borrow()
                    && *current == stream
                {
                    queue.batches.borrow_mut().push_back((head, records));
                    queue.wake.notify();
                }
            }
            Output::CloseStream { jn, stream } => {
                let mut slot = self.links[jn].stream.borrow_mut();
                if let Some((_, queue)) = slot.take_if(|(current, _)| *current == stream) {
                    queue.close();
                }
            }
            Output::Event(event) => self.events.borrow_mut().push_back(event),
        }
    }

    /// Waits for the writer's next event.
    async fn event(&self) -> Event {
        loop {
            let mark = self.wake.mark();
            let next = self.events.borrow_mut().pop_front();
            if let Some(event) = next {
                return event;
            }
            self.wake.changed(mark).await;
        }
    }

    /// Encodes and submits the next edits. Returns the txid of the last one.
    ///
    /// # Errors
    /// Fails if the writer has been deposed, or if its window of in-flight edits is full.
    pub fn append<P: AsRef<[u8]>>(
        self: &Rc<Self>,
        payloads: impl IntoIterator<Item = P>,
    ) -> Result<TxId> {
        let (first, epoch) = (self.next.get(), self.writer.borrow().epoch());
        let batch = Batch::frame(epoch, first, self.digest.get().0, payloads)?;
        let edits = EditBatch {
            first,
            count: u32::try_from(batch.last().0 + 1 - first.0)?,
            records: batch.bytes().clone(),
            digest_end: LogDigest(batch.digest()),
        };
        self.with_writer(|writer, driver| writer.append(driver.clock.now(), edits))?;
        self.digest.set(LogDigest(batch.digest()));
        self.next.set(batch.last().next());
        Ok(batch.last())
    }

    /// Waits until more edits are durable on a majority. Returns the highest committed txid.
    ///
    /// # Errors
    /// Fails if another writer has claimed a newer epoch or the quorum is lost.
    pub async fn committed(&self) -> Result<TxId> {
        loop {
            match self.event().await {
                Event::Committed { mark } => return Ok(mark.txid),
                Event::Fenced { by } => bail!("fenced by epoch {by}"),
                Event::QuorumFailed { reasons } => {
                    bail!("lost the JournalNode quorum: {reasons:?}")
                }
                _ => {}
            }
        }
    }

    /// Finalizes the segment, starts the next one, and lets the JournalNodes purge older segments.
    /// Must not be called while edits are in flight.
    ///
    /// # Errors
    /// See [`JournalDriver::committed`].
    pub async fn roll_and_purge(self: &Rc<Self>) -> Result<()> {
        self.with_writer(|writer, driver| writer.roll(driver.clock.now()))?;
        loop {
            match self.event().await {
                Event::SegmentStarted { first } if first == self.next.get() => {
                    self.with_writer(|writer, _| writer.purge(first))?;
                    return Ok(());
                }
                Event::Fenced { by } => bail!("fenced by epoch {by}"),
                Event::QuorumFailed { reasons } => {
                    bail!("lost the JournalNode quorum: {reasons:?}")
                }
                _ => {}
            }
        }
    }
}

async fn connect(net: &QuicNet, name: &str, address: &Address) -> Result<Link> {
    let expect = Expect::node(Role::Journalnode, name);
    let deadline = Instant::now() + START_TIMEOUT;
    let conn = loop {
        match net.connect(address, &expect).await {
            Ok(conn) => break conn,
            Err(error) if Instant::now() > deadline => {
                return Err(error)
                    .with_context(|| format!("{name} at {address} did not start in time"));
            }
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    };
    let (client, driver) = CallClient::open(&conn).await?;
    tokio::task::spawn_local(driver);
    Ok(Link {
        conn,
        client,
        stream: RefCell::default(),
    })
}

/// Calls the writer whenever its next timeout expires.
async fn drive_timers(driver: Rc<JournalDriver>) {
    loop {
        let mark = driver.wake.mark();
        let deadline = driver.writer.borrow().poll_timeout();
        match deadline {
            None => driver.wake.changed(mark).await,
            Some(deadline) => {
                let timer = driver.clock.sleep_until(deadline);
                tokio::select! {
                    () = timer => driver.with_writer(|writer, driver| writer.handle_timeout(driver.clock.now())),
                    () = driver.wake.changed(mark) => {}
                }
            }
        }
    }
}

async fn call(driver: Rc<JournalDriver>, jn: Jn, id: RequestId, request: Request) {
    let outcome: Result<Response, Fault> = match driver.links[jn].client.call(&request).await {
        Ok(response) => Ok(response),
        Err(CallError::Fault(fault)) => Err(fault),
        Err(error) => Err(Fault::new(FaultClass::Retry, error.to_string())),
    };
    driver.with_writer(|writer, driver| writer.handle_reply(driver.clock.now(), jn, id, outcome));
}

/// Opens an append stream and sends batches until the stream closes.
async fn feed(
    driver: Rc<JournalDriver>,
    jn: Jn,
    stream: StreamId,
    header: JournalStream,
    queue: Rc<Queue>,
) {
    let conn = &driver.links[jn].conn;
    if let Ok((mut sender, mut acks)) = open_append(conn, QjournalProtocol::ID, &header).await {
        tokio::select! {
            () = send(&queue, &mut sender) => {}
            () = acknowledge(&driver, jn, stream, &mut acks) => {}
        }
    }
    driver
        .with_writer(|writer, driver| writer.handle_stream_closed(driver.clock.now(), jn, stream));
}

async fn send(queue: &Queue, sender: &mut AppendSender<QuicConn>) {
    loop {
        let mark = queue.wake.mark();
        if queue.closed.get() {
            return sender.reset(0);
        }
        let next = queue.batches.borrow_mut().pop_front();
        let Some((head, records)) = next else {
            queue.wake.changed(mark).await;
            continue;
        };
        let sent = sender
            .send(
                FrameKind::Data,
                0,
                head.first.0,
                encode(&head, sender.version()),
                &mut [records],
            )
            .await;
        if sent.is_err() {
            return;
        }
    }
}

async fn acknowledge(
    driver: &Rc<JournalDriver>,
    jn: Jn,
    stream: StreamId,
    acks: &mut AckReceiver<QuicConn>,
) {
    while let Ok(Some(ack)) = acks.next().await {
        driver
            .with_writer(|writer, driver| writer.handle_ack(driver.clock.now(), jn, stream, &ack));
    }
}
