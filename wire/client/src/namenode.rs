//! Calls to the NameNodes: finding the active one, retries, call ids.

use crate::background::Open;
use crate::error::{Attempt, ClientError};
use crate::options::ClientOptions;
use crate::peers::open;
use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::lock::Mutex as AsyncMutex;
use futures_util::stream::FuturesUnordered;
use hadal_datastream::{Failover, FinalError, Observers, ReadFrom, Verdict};
use hadal_env::{Expect, Net, Runtime, until};
use hadal_proto::client::{ClientCall, ClientProtocol, Cost, Reply, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{CallClient, ConnectionPool, KeptStream};
use hadal_types::{CallId, ClientId, HaState, Role, Tick, TxId};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};

/// Close code of a connection that the client no longer needs.
pub(crate) const CLOSED: u64 = 0;
/// How long one call's answer to "who is active" serves other calls.
const PROBE_SHARED_MS: u64 = 40;
/// Longest wait for the other NameNodes to say who is active.
const PROBE_MAX_MS: u64 = 1_000;
/// A node that works on a call after the retry window has closed is asked this often whether it is still there, and has this
/// long to answer.
pub(crate) const STILL_THERE_MS: u64 = 1_000;

/// A count of a whole tree is repeated only this often after the active NameNode was lost over it: the call itself may be
/// what brings NameNodes down.
const RECOUNTS_MAX: u32 = 1;
/// The same for a recursive delete. Most are short, and whoever gives one up does not know its outcome.
const REDELETES_MAX: u32 = 2;

/// The error for a call that may walk a large tree, if it has lost the active NameNode too often.
fn given_up(request: &Request, lost: u32) -> Option<ClientError> {
    let (did, path) = match request {
        Request::GetContentSummary { path } if lost > RECOUNTS_MAX => ("counted", path),
        Request::Delete { path, .. } if lost > REDELETES_MAX => ("deleted", path),
        _ => return None,
    };
    let message = format!(
        "the active NameNode was lost {lost} times while it {did} what is below {path}; it is not asked again, in case that \
         was the reason"
    );
    Some(ClientError::Fault(Fault::new(FaultClass::Retry, message)))
}

/// All NameNodes of the name service.
pub(crate) struct Namenodes<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) options: ClientOptions,
    client: ClientId,
    next_call: AtomicU64,
    /// Highest txid in an answer so far.
    seen: AtomicU64,
    /// The NameNode that was active last. Calls begin with it.
    current: AtomicUsize,
    pool: ConnectionPool<R>,
    /// One for each NameNode.
    streams: Vec<KeptStream<ClientProtocol>>,
    /// When the other NameNodes were last probed, and which of them was active.
    last_probe: AsyncMutex<Option<(Tick, Option<usize>)>>,
    /// For reads that need not go to the active NameNode.
    pub(crate) observers: Mutex<Observers>,
    opens: mpsc::Sender<Open<<R::Net as Net>::Conn>>,
}

impl<R: Runtime> Namenodes<R> {
    pub(crate) fn new(
        runtime: R,
        options: ClientOptions,
        client: ClientId,
        opens: mpsc::Sender<Open<<R::Net as Net>::Conn>>,
    ) -> Self {
        let count = options.namenodes.len();
        let observers = Observers::new(options.read_from, options.auto_msync_ms, count);
        Self {
            pool: ConnectionPool::new(runtime.clone(), count),
            streams: (0..count).map(|_| KeptStream::default()).collect(),
            runtime,
            options,
            client,
            next_call: AtomicU64::new(1),
            seen: AtomicU64::new(0),
            current: AtomicUsize::new(0),
            last_probe: AsyncMutex::new(None),
            observers: Mutex::new(observers),
            opens,
        }
    }

    pub(crate) fn client_id(&self) -> ClientId {
        self.client
    }

    /// Highest txid this client has seen.
    pub(crate) fn seen(&self) -> TxId {
        TxId(self.seen.load(Ordering::Relaxed))
    }

    /// Asks the active NameNode, or for reads the one that the options name.
    ///
    /// Here and below, what few calls need is boxed. A future is as large as its largest branch, and each call creates and moves it.
    pub(crate) async fn call(&self, request: Request) -> Result<Response, ClientError> {
        if self.options.read_from != ReadFrom::Active
            && request.is_standby_read()
            && let Some(outcome) = Box::pin(self.read_elsewhere(&request)).await
        {
            return outcome;
        }
        self.call_active(request).await
    }

    /// As [`Namenodes::ask_active`], for callers that only want the response.
    pub(crate) async fn call_active(&self, request: Request) -> Result<Response, ClientError> {
        Ok(self.ask_active(request).await?.response)
    }

    /// Asks the active NameNode, with retries and failover inside the retry window. All attempts carry one call id,
    /// so that the call is executed at most once.
    pub(crate) async fn ask_active(&self, request: Request) -> Result<Reply, ClientError> {
        let mutation = request.is_mutation();
        if mutation {
            // The simulator checks with these counts that it exercises every mutation.
            self.runtime.count_event(request.name());
        }
        let call = self.numbered(request);
        let mut began = self.runtime.now();
        let mut failover = Failover::new(
            self.options.failover.clone(),
            self.streams.len(),
            self.current.load(Ordering::Relaxed),
            mutation,
            began,
        );
        let mut lost = 0;
        loop {
            let asked = failover.current();
            let connected = OnceLock::new();
            // One failover can cost several attempts, with NameNodes that are dead or not active. So after the first loss only
            // those count that said they were active.
            let mut was_active = lost == 0;
            let outcome = {
                let attempt = pin!(self.attempt_or_switch(&call, &mut failover, began, &connected));
                if lost == 0 {
                    attempt.await
                } else {
                    match select(Box::pin(self.is_active(asked)), attempt).await {
                        Either::Left((is_active, attempt)) => {
                            was_active = is_active;
                            attempt.await
                        }
                        Either::Right((outcome, _)) => outcome,
                    }
                }
            };
            let is_lost = match &outcome {
                Some(Either::Left(Err(Attempt::Fault(fault)))) => fault.is_interrupted(),
                Some(Either::Left(Err(Attempt::Net(_))) | Either::Right(_)) => {
                    was_active && connected.get().is_some()
                }
                Some(Either::Left(Ok(_))) | None => false,
            };
            if is_lost && call.request.cost() == Cost::Walk {
                lost += 1;
                if let Some(error) = given_up(&call.request, lost) {
                    return Err(error);
                }
            }
            // One system call each, so only for attempts that failed.
            let now_and_jitter = || (self.runtime.now(), self.runtime.random_u64());
            let verdict = match outcome {
                Some(Either::Left(Ok(reply))) => {
                    self.current.store(asked, Ordering::Relaxed);
                    self.record_active_txid(call.seen, reply.txid);
                    return Ok(reply);
                }
                Some(Either::Left(Err(Attempt::Fault(fault)))) => {
                    if !fault.is_retriable() {
                        return Err(ClientError::Fault(fault));
                    }
                    let hinted = self.index_of(&fault.hint);
                    let (now, jitter) = now_and_jitter();
                    failover.handle_fault(now, &fault, hinted, jitter)
                }
                Some(Either::Left(Err(Attempt::Net(reason)))) => {
                    let (now, jitter) = now_and_jitter();
                    failover.handle_unreachable(now, reason, jitter)
                }
                Some(Either::Right(active)) => {
                    self.current.store(active, Ordering::Relaxed);
                    failover.handle_active(active);
                    began = self.runtime.now();
                    continue;
                }
                None => {
                    if connected.get().is_some() {
                        self.drop_connection(asked);
                    }
                    Verdict::GiveUp
                }
            };
            match verdict {
                Verdict::GiveUp => return Err(self.to_error(&failover, self.runtime.now())),
                Verdict::Retry { at, .. } if at > self.runtime.now() => {
                    self.runtime.sleep_until(at).await;
                }
                Verdict::Retry { .. } => {}
            }
            began = self.runtime.now();
        }
    }

    /// Asks the current NameNode. Returns its answer, or the NameNode that is active instead, or `None` when time is
    /// up. `connected` as in [`Self::attempt`].
    async fn attempt_or_switch(
        &self,
        call: &ClientCall,
        failover: &mut Failover,
        began: Tick,
        connected: &OnceLock<Tick>,
    ) -> Option<Either<Result<Reply, Attempt>, usize>> {
        let asked = failover.current();
        let attempt = pin!(self.attempt(asked, call, began, connected));
        let watch = pin!(self.watch(failover, began, connected));
        match select(attempt, watch).await {
            Either::Left((answer, _)) => Some(Either::Left(answer)),
            Either::Right((active, _)) => active.map(Either::Right),
        }
    }

    /// Closes the connection to a NameNode that has stopped answering. The transport may still
    /// consider it healthy, and every later call would then time out on it too.
    fn drop_connection(&self, index: usize) {
        self.streams[index].forget();
        let address = self.options.namenodes[index].address;
        self.pool.close(address, CLOSED, "a call timed out");
    }

    /// Closes the open connections. One that is being made is left alone.
    pub(crate) fn disconnect(&self) {
        self.streams.iter().for_each(KeptStream::forget);
        self.pool.close_all(CLOSED, "the client is closed");
    }

    pub(crate) fn numbered(&self, request: Request) -> ClientCall {
        ClientCall {
            client: self.client,
            call: CallId(self.next_call.fetch_add(1, Ordering::Relaxed)),
            seen: self.seen(),
            from_standby: false,
            proxied: self.options.proxied.clone(),
            request,
            trace: hadal_trace::current(),
        }
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        let mut namenodes = self.options.namenodes.iter();
        namenodes.position(|namenode| namenode.name == name)
    }

    fn to_error(&self, failover: &Failover, now: Tick) -> ClientError {
        let reasons = match failover.final_error() {
            FinalError::Fault(fault) => return ClientError::Fault(fault),
            FinalError::Unreachable(reasons) => reasons,
        };
        let namenodes = &self.options.namenodes;
        let told: Vec<String> = match &reasons[..] {
            [] => vec![format!(
                "no answer within {} ms",
                now.ms_since(failover.started())
            )],
            [(_, reason)] if namenodes.len() == 1 => vec![reason.clone()],
            several => several
                .iter()
                .map(|(index, reason)| format!("{}: {reason}", namenodes[*index].name))
                .collect(),
        };
        let namenodes: Vec<String> = namenodes
            .iter()
            .map(|nn| format!("{} at {}", nn.name, nn.address))
            .collect();
        ClientError::Unreachable {
            namenodes: namenodes.join(", "),
            reason: told.join("; "),
        }
    }

    /// A NameNode reported its txid: from here on this client reads nothing older.
    pub(crate) fn record_txid(&self, txid: TxId) {
        self.seen.fetch_max(txid.0, Ordering::Relaxed);
    }

    /// The active NameNode answered a call that was sent when this client had seen `before`. It knows everything
    /// committed by then, unless its metadata were set back to a backup. In that case the client forgets the higher
    /// txid: standby reads would wait for it for ever.
    fn record_active_txid(&self, before: TxId, txid: TxId) {
        if txid < before {
            self.seen.store(txid.0, Ordering::Relaxed);
        } else {
            self.record_txid(txid);
        }
    }

    /// One attempt with one NameNode, which begins now (`began`). `connected` becomes the time from which the NameNode had
    /// the call.
    pub(crate) async fn attempt(
        &self,
        index: usize,
        call: &ClientCall,
        began: Tick,
        connected: &OnceLock<Tick>,
    ) -> Result<Reply, Attempt> {
        let (client, since) = match self.streams[index].get() {
            Some(client) => (client, began),
            None => (Box::pin(self.connect(index)).await?, self.runtime.now()),
        };
        let _ = connected.set(since);
        Ok(client.call(call).await?)
    }

    /// Probes the other NameNodes while an attempt takes longer than it should, and returns the one that is active. A
    /// NameNode that died or was stopped closes no connection, and the transport notices its death only after
    /// seconds. `None` when the call's time is up: one timer serves both purposes, as every call sets it.
    ///
    /// The time of a call is not up while the NameNode that has it is active: some calls take long, such as the check of
    /// rights before a very large delete. But when the retry window has closed, it is not sent to another NameNode.
    async fn watch(
        &self,
        failover: &mut Failover,
        began: Tick,
        connected: &OnceLock<Tick>,
    ) -> Option<usize> {
        let (asked, deadline) = (failover.current(), failover.deadline());
        let mut now = began;
        loop {
            let at = failover
                .probe_at(began, connected.get().copied())
                .map_or(deadline, |at| at.min(deadline));
            if at > now {
                self.runtime.sleep_until(at).await;
                now = self.runtime.now();
                continue;
            }
            if now >= deadline {
                connected.get()?;
                while Box::pin(self.is_still_active(asked)).await {
                    let next = self.runtime.now().after_ms(STILL_THERE_MS);
                    self.runtime.sleep_until(next).await;
                }
                return None;
            }
            let found = Box::pin(until(&self.runtime, deadline, self.find_active(asked))).await;
            if let Some(active) = found.flatten() {
                return Some(active);
            }
            now = self.runtime.now();
            failover.handle_probed(now, self.runtime.random_u64());
        }
    }

    /// Asks all other NameNodes whether they are active. Calls that ask at the same time share one answer.
    async fn find_active(&self, asked: usize) -> Option<usize> {
        let mut last_probe = self.last_probe.lock().await;
        let fresh = last_probe.filter(|(at, _)| self.runtime.now().ms_since(*at) < PROBE_SHARED_MS);
        if let Some((_, active)) = fresh {
            return active.filter(|active| *active != asked);
        }
        let deadline = self.runtime.now().after_ms(PROBE_MAX_MS);
        let others = (0..self.streams.len()).filter(|index| *index != asked);
        let mut answers: FuturesUnordered<_> = others
            .map(|index| async move { self.is_active(index).await.then_some(index) })
            .collect();
        let first = async {
            while let Some(answer) = answers.next().await {
                if answer.is_some() {
                    return answer;
                }
            }
            None
        };
        let active = until(&self.runtime, deadline, first).await.flatten();
        *last_probe = Some((self.runtime.now(), active));
        active
    }

    async fn is_still_active(&self, index: usize) -> bool {
        let deadline = self.runtime.now().after_ms(STILL_THERE_MS);
        let answer = until(&self.runtime, deadline, self.is_active(index)).await;
        answer.unwrap_or(false)
    }

    async fn is_active(&self, index: usize) -> bool {
        let call = self.numbered(Request::GetServiceState);
        let began = self.runtime.now();
        let answer = self.attempt(index, &call, began, &OnceLock::new()).await;
        let response = answer.map(|reply| reply.response);
        matches!(
            response,
            Ok(Response::ServiceState {
                state: HaState::Active,
                ..
            })
        )
    }

    /// The call stream to a NameNode, on a new connection if need be.
    async fn connect(&self, index: usize) -> Result<CallClient<ClientProtocol>, Attempt> {
        let namenode = &self.options.namenodes[index];
        let expect = Expect::node(Role::Namenode, namenode.name.clone());
        let conn = self.pool.connect(namenode.address, &expect).await?;
        let opening = open(&self.opens, |reply| Open::Client(conn, reply));
        self.streams[index].get_or_open(opening).await
    }
}
