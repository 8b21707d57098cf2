//! Sends calls to the NameNodes. Finds the active NameNode, retries failed calls and assigns call
//! IDs.

use crate::background::Open;
use crate::error::{AttemptError, ClientError};
use crate::options::ClientOptions;
use crate::peers::open;
use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::lock::Mutex as AsyncMutex;
use futures_util::stream::FuturesUnordered;
use hadal_datastream::{Failover, FinalError, Observers, ReadFrom, Verdict};
use hadal_env::{Conn, Expect, Net, Runtime, until};
use hadal_proto::client::{
    CallerContext, ClientCall, ClientProtocol, Cost, Reply, Request, Response,
};
use hadal_proto::{Fault, FaultClass, without_origin};
use hadal_quic::{CachedStream, CallClient, ConnectionPool};
use hadal_types::{CallId, ClientId, FormatVersion, HaState, Role, Tick, TxId};
use parking_lot::{Mutex, MutexGuard};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The close code for a connection that the client no longer needs.
pub(crate) const CLOSED: u64 = 0;
/// How long other calls may reuse the result of a probe for the active NameNode.
const PROBE_CACHE_MS: u64 = 40;
/// How long a probe waits for the other NameNodes to report whether they are active.
const PROBE_TIMEOUT_MS: u64 = 1_000;
/// How often a probe repeats its question to the NameNodes that have answered.
const PROBE_REPEAT_MS: u64 = 100;
/// The interval between liveness checks, and the timeout for each check. A node is checked when a
/// call to it is still pending after the retry window has ended.
pub(crate) const LIVENESS_CHECK_MS: u64 = 1_000;

/// The maximum number of times to retry a content summary call after the active NameNode fails
/// while handling it. Retries are limited because the call itself may be what is crashing the
/// NameNodes.
const SUMMARY_RETRIES_MAX: u32 = 1;
/// Like `SUMMARY_RETRIES_MAX`, but for recursive deletes. This limit is higher because most deletes
/// are short, and because giving up leaves the caller unsure of the outcome.
const DELETE_RETRIES_MAX: u32 = 2;

/// Returns an error if the active NameNode has failed too many times while handling a call that may
/// walk a large tree.
fn retry_limit_error(request: &Request, losses: u32) -> Option<ClientError> {
    let (action, path) = match request {
        Request::GetContentSummary { path } | Request::GetSpaceUsage { path, .. }
            if losses > SUMMARY_RETRIES_MAX =>
        {
            ("counted", path)
        }
        Request::Delete { path, .. } if losses > DELETE_RETRIES_MAX => ("deleted", path),
        _ => return None,
    };
    let message = format!(
        "the active NameNode was lost {losses} times while it {action} the contents of {path}; not \
         retrying, because this call may be the cause"
    );
    Some(ClientError::Fault(Fault::new(FaultClass::Retry, message)))
}

/// Adapts a call to a NameNode of format version 8, which cannot parse the origin in a pinned path
/// and does not need it.
#[cold]
fn without_origins(call: &ClientCall) -> Box<ClientCall> {
    let mut call = Box::new(call.clone());
    call.request.change_paths(|path| {
        if let Some(plain) = without_origin(path) {
            *path = plain;
        }
    });
    call
}

/// The request that a gateway is serving, for access checks and the audit log.
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) context: Option<Box<CallerContext>>,
}

/// The client's connections to all NameNodes of a nameservice.
pub(crate) struct Namenodes<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) options: ClientOptions,
    client: ClientId,
    next_call: AtomicU64,
    /// The highest txid seen in any response.
    seen: AtomicU64,
    /// The NameNode that was most recently active. New calls try it first.
    current: Arc<AtomicUsize>,
    pool: Arc<ConnectionPool<R>>,
    /// The local address of the newest connection to a NameNode that has a host name.
    source_ip: Mutex<Option<IpAddr>>,
    /// One call stream per NameNode.
    streams: Vec<CachedStream<ClientProtocol>>,
    /// When the other NameNodes were last probed, and which one, if any, was active.
    last_probe: AsyncMutex<Option<(Tick, Option<usize>)>>,
    /// Routing state for reads that do not have to go to the active NameNode.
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
            pool: Arc::new(ConnectionPool::new(runtime.clone(), count)),
            source_ip: Mutex::default(),
            streams: (0..count).map(|_| CachedStream::default()).collect(),
            runtime,
            options,
            client,
            next_call: AtomicU64::new(1),
            seen: AtomicU64::new(0),
            current: Arc::default(),
            last_probe: AsyncMutex::new(None),
            observers: Mutex::new(observers),
            opens,
        }
    }

    /// Uses the connections of `other`, but not its call streams. A NameNode serves a stream in
    /// order, so a user who has to wait for their turn would delay everyone else on it.
    pub(crate) fn share_connections(&mut self, other: &Self) {
        self.pool = Arc::clone(&other.pool);
        self.current = Arc::clone(&other.current);
    }

    /// Returns the number of calls made so far, not counting retries.
    pub(crate) fn calls(&self) -> u64 {
        self.next_call.load(Ordering::Relaxed) - 1
    }

    pub(crate) fn client_id(&self) -> ClientId {
        self.client
    }

    fn source_ip(&self) -> MutexGuard<'_, Option<IpAddr>> {
        self.source_ip.lock()
    }

    /// Returns the address of this client's host, if it is known. See [`ClientOptions::host`].
    pub(crate) fn host(&self) -> Option<IpAddr> {
        self.options.host.or_else(|| *self.source_ip())
    }

    /// Returns the highest txid that this client has seen.
    pub(crate) fn seen(&self) -> TxId {
        TxId(self.seen.load(Ordering::Relaxed))
    }

    /// Sends a request to the active NameNode. Reads may go to another NameNode instead, depending
    /// on the `read_from` option.
    ///
    /// Here and below, the futures of rarely taken branches are boxed. A future is as large as its
    /// largest branch, so boxing shrinks the future that every call has to create and move.
    pub(crate) async fn call(
        &self,
        request: Request,
        origin: Option<&Origin>,
    ) -> Result<Response, ClientError> {
        // Only the active NameNode accepts a gateway's access keys.
        if self.options.read_from != ReadFrom::Active
            && origin.is_none()
            && request.is_standby_read()
            && let Some(outcome) = Box::pin(self.read_from_standby(&request)).await
        {
            return outcome;
        }
        Ok(self.send_to_active(request, origin).await?.response)
    }

    /// Sends a request to the active NameNode, retrying and failing over until the retry window
    /// ends. All attempts use the same call ID, so the call is executed at most once.
    pub(crate) async fn send_to_active(
        &self,
        request: Request,
        origin: Option<&Origin>,
    ) -> Result<Reply, ClientError> {
        let mutation = request.is_mutation();
        if mutation {
            // The simulator uses these counts to check that it exercises every mutation.
            self.runtime.count_event(request.name());
        }
        let mut call = self.new_call(request);
        if let Some(origin) = origin
            && let Some(client) = call.proxied.as_mut().and_then(|it| it.client.as_mut())
        {
            client.address = origin.address;
            call.context.clone_from(&origin.context);
        }
        let mut attempt_start = self.runtime.now();
        let mut failover = Failover::new(
            self.options.failover.clone(),
            self.streams.len(),
            self.current.load(Ordering::Relaxed),
            mutation,
            attempt_start,
        );
        let mut losses = 0;
        let mut may_have_run = false;
        loop {
            let target = failover.current();
            let connected = OnceLock::new();
            // Count each loss of the active NameNode only once. During a single failover, several
            // attempts may fail on NameNodes that are dead or not active. After the first loss, a
            // failed attempt therefore counts only if its NameNode reported being active.
            let mut was_active = losses == 0;
            let outcome = {
                let attempt =
                    pin!(self.attempt_or_switch(&call, &mut failover, attempt_start, &connected));
                if losses == 0 {
                    attempt.await
                } else {
                    match select(Box::pin(self.is_active(target)), attempt).await {
                        Either::Left((is_active, attempt)) => {
                            was_active = is_active;
                            attempt.await
                        }
                        Either::Right((outcome, _)) => outcome,
                    }
                }
            };
            let is_first = !may_have_run;
            // A NameNode returns these faults only before it executes a call.
            let was_refused = matches!(
                &outcome,
                Some(Either::Left(Err(AttemptError::Fault(fault))))
                    if matches!(fault.class, FaultClass::Standby | FaultClass::Busy)
            );
            may_have_run |= connected.get().is_some() && !was_refused;
            let is_lost = match &outcome {
                Some(Either::Left(Err(AttemptError::Fault(fault)))) => fault.is_interrupted(),
                Some(Either::Left(Err(AttemptError::Net(_))) | Either::Right(_)) => {
                    was_active && connected.get().is_some()
                }
                Some(Either::Left(Ok(_))) | None => false,
            };
            if is_lost && call.request.cost() == Cost::Walk {
                losses += 1;
                if let Some(error) = retry_limit_error(&call.request, losses) {
                    return Err(error);
                }
            }
            // Reading the clock and generating a random number each cost a system call, so do both
            // only after a failed attempt.
            let now_and_jitter = || (self.runtime.now(), self.runtime.random_u64());
            let verdict = match outcome {
                Some(Either::Left(Ok(reply))) => {
                    self.current.store(target, Ordering::Relaxed);
                    self.record_active_txid(call.seen, reply.txid);
                    return Ok(reply);
                }
                Some(Either::Left(Err(AttemptError::Fault(fault)))) => {
                    if is_first && fault.is_forgotten_call() {
                        // No attempt has run, which a new ID and a recent txid prove to the
                        // NameNode.
                        call.call = CallId(self.next_call.fetch_add(1, Ordering::Relaxed));
                        call.seen = TxId(fault.value);
                        attempt_start = self.runtime.now();
                        continue;
                    }
                    if !fault.is_retriable() {
                        return Err(ClientError::Fault(fault));
                    }
                    let hinted = self.index_of(&fault.hint);
                    let (now, jitter) = now_and_jitter();
                    failover.handle_fault(now, &fault, hinted, jitter)
                }
                Some(Either::Left(Err(AttemptError::Net(reason)))) => {
                    let (now, jitter) = now_and_jitter();
                    failover.handle_unreachable(now, reason, jitter)
                }
                Some(Either::Right(active)) => {
                    self.current.store(active, Ordering::Relaxed);
                    failover.handle_active(active);
                    attempt_start = self.runtime.now();
                    continue;
                }
                None => {
                    if connected.get().is_some() {
                        self.drop_connection(target);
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
            attempt_start = self.runtime.now();
        }
    }

    /// Sends the call to the current NameNode. Returns its response, the index of another NameNode
    /// that turned out to be active, or `None` on timeout. See [`Self::attempt`] for `connected`.
    async fn attempt_or_switch(
        &self,
        call: &ClientCall,
        failover: &mut Failover,
        attempt_start: Tick,
        connected: &OnceLock<Tick>,
    ) -> Option<Either<Result<Reply, AttemptError>, usize>> {
        let target = failover.current();
        let attempt = pin!(self.attempt(target, call, attempt_start, connected));
        let watch = pin!(self.watch(failover, attempt_start, connected));
        match select(attempt, watch).await {
            Either::Left((result, _)) => Some(Either::Left(result)),
            Either::Right((active, _)) => active.map(Either::Right),
        }
    }

    /// Closes the connection to a NameNode that has stopped responding. The transport may still
    /// consider the connection healthy, in which case every later call on it would also time out.
    fn drop_connection(&self, index: usize) {
        self.streams[index].forget();
        let address = &self.options.namenodes[index].address;
        self.pool.close(address, CLOSED, "a call timed out");
    }

    /// Closes all established connections. Connections that are still being set up are not
    /// affected.
    pub(crate) fn disconnect(&self) {
        self.streams.iter().for_each(CachedStream::forget);
        self.pool.close_all(CLOSED, "the client is closed");
    }

    pub(crate) fn new_call(&self, request: Request) -> ClientCall {
        ClientCall {
            client: self.client,
            call: CallId(self.next_call.fetch_add(1, Ordering::Relaxed)),
            seen: self.seen(),
            from_standby: false,
            proxied: self.options.proxied.clone(),
            request,
            trace: hadal_trace::current(),
            context: self.options.caller_context.clone(),
            supports_encryption: true,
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
        let details: Vec<String> = match &reasons[..] {
            [] => vec![format!(
                "no response within {} ms",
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
            reason: details.join("; "),
        }
    }

    /// Records a txid reported by a NameNode. From now on, this client never reads older state.
    pub(crate) fn record_txid(&self, txid: TxId) {
        self.seen.fetch_max(txid.0, Ordering::Relaxed);
    }

    /// Records the txid from a response of the active NameNode. `before` is the highest txid that
    /// this client had seen when it sent the call.
    ///
    /// `txid` can be lower than `before` only if the NameNode's metadata was restored from an old
    /// backup. In that case the client forgets the higher txid, because standby reads would wait
    /// for it forever.
    fn record_active_txid(&self, before: TxId, txid: TxId) {
        if txid < before {
            self.seen.store(txid.0, Ordering::Relaxed);
        } else {
            self.record_txid(txid);
        }
    }

    /// Makes one attempt on one NameNode. `attempt_start` is the current time. Sets `connected` to the time
    /// at which the call was sent.
    pub(crate) async fn attempt(
        &self,
        index: usize,
        call: &ClientCall,
        attempt_start: Tick,
        connected: &OnceLock<Tick>,
    ) -> Result<Reply, AttemptError> {
        let (client, since) = match self.streams[index].get() {
            Some(client) => (client, attempt_start),
            None => (Box::pin(self.connect(index)).await?, self.runtime.now()),
        };
        let _ = connected.set(since);
        let older = (client.version() < FormatVersion::V9).then(|| without_origins(call));
        Ok(client.call(older.as_deref().unwrap_or(call)).await?)
    }

    /// Probes the other NameNodes while an attempt is taking unusually long, and returns the index
    /// of the active NameNode. This is necessary because a dead or paused NameNode does not close
    /// its connections, and the transport takes seconds to notice.
    ///
    /// Returns `None` when the call times out. Probing and the timeout share one timer, which
    /// avoids the cost of a second timer per call.
    ///
    /// A call does not time out as long as its NameNode remains active, because some calls are
    /// slow, such as the permission check before a very large delete. However, once the retry
    /// window has ended, the call is not sent to any other NameNode.
    async fn watch(
        &self,
        failover: &mut Failover,
        attempt_start: Tick,
        connected: &OnceLock<Tick>,
    ) -> Option<usize> {
        let (target, deadline) = (failover.current(), failover.deadline());
        let mut now = attempt_start;
        loop {
            let at = failover
                .probe_at(attempt_start, connected.get().copied())
                .map_or(deadline, |at| at.min(deadline));
            if at > now {
                self.runtime.sleep_until(at).await;
                now = self.runtime.now();
                continue;
            }
            if now >= deadline {
                connected.get()?;
                while Box::pin(self.is_still_active(target)).await {
                    let next = self.runtime.now().after_ms(LIVENESS_CHECK_MS);
                    self.runtime.sleep_until(next).await;
                }
                return None;
            }
            let found = Box::pin(until(&self.runtime, deadline, self.find_active(target))).await;
            if let Some(active) = found.flatten() {
                return Some(active);
            }
            now = self.runtime.now();
            failover.handle_probed(now, self.runtime.random_u64());
        }
    }

    /// Probes all other NameNodes to find the active one. Concurrent calls share a single probe.
    async fn find_active(&self, target: usize) -> Option<usize> {
        let mut last_probe = self.last_probe.lock().await;
        let fresh = last_probe.filter(|(at, _)| self.runtime.now().ms_since(*at) < PROBE_CACHE_MS);
        if let Some((_, active)) = fresh {
            return active.filter(|active| *active != target);
        }
        let deadline = self.runtime.now().after_ms(PROBE_TIMEOUT_MS);
        let others = (0..self.streams.len()).filter(|index| *index != target);
        let unanswered = &AtomicUsize::new(self.streams.len() - 1);
        let probe = |index| async move {
            let mut is_active = self.is_active(index).await;
            unanswered.fetch_sub(1, Ordering::Relaxed);
            // A standby may take over while a third NameNode keeps this round waiting.
            while !is_active && unanswered.load(Ordering::Relaxed) > 0 {
                let next = self.runtime.now().after_ms(PROBE_REPEAT_MS);
                self.runtime.sleep_until(next).await;
                is_active = self.is_active(index).await;
            }
            is_active.then_some(index)
        };
        let mut probes: FuturesUnordered<_> = others.map(probe).collect();
        let first = async {
            while let Some(result) = probes.next().await {
                if result.is_some() {
                    return result;
                }
            }
            None
        };
        let active = until(&self.runtime, deadline, first).await.flatten();
        *last_probe = Some((self.runtime.now(), active));
        active
    }

    async fn is_still_active(&self, index: usize) -> bool {
        let deadline = self.runtime.now().after_ms(LIVENESS_CHECK_MS);
        let result = until(&self.runtime, deadline, self.is_active(index)).await;
        result.unwrap_or(false)
    }

    async fn is_active(&self, index: usize) -> bool {
        let call = self.new_call(Request::GetServiceState);
        let attempt_start = self.runtime.now();
        let result = self
            .attempt(index, &call, attempt_start, &OnceLock::new())
            .await;
        let response = result.map(|reply| reply.response);
        matches!(
            response,
            Ok(Response::ServiceState {
                state: HaState::Active,
                ..
            })
        )
    }

    /// Returns the call stream to a NameNode, connecting first if necessary.
    async fn connect(&self, index: usize) -> Result<CallClient<ClientProtocol>, AttemptError> {
        let namenode = &self.options.namenodes[index];
        let expect = Expect::node(Role::Namenode, namenode.name.clone());
        let conn = self.pool.connect(&namenode.address, &expect).await?;
        if namenode.address.name().is_some() {
            *self.source_ip() = self.runtime.net().source_ip(conn.remote_addr());
        }
        let opening = open(&self.opens, |reply| Open::Client(conn, reply));
        self.streams[index].get_or_open(opening).await
    }
}
