//! Limits that all users share, and that no single user can exhaust.

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use hadal_admission::front_ends::{self, SharedResource};
use hadal_fairness::{Pool, Turns};
use hadal_proto::sharing::{Holder, Resource, SHORTAGE_MS, Shortage, UserShares};
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// A buffer of up to this many bytes counts as a part of its connection.
pub const UNCOUNTED_MAX: usize = 8 << 10;
/// Encoding up to this many entries costs about as much as the rest of a request.
const UNPACED_ENTRIES: usize = 32;
const SHORTAGE_PERIOD: Duration = Duration::from_millis(SHORTAGE_MS);
/// All grants cost the same, so waiting users alternate according to their weights.
const GRANT_COST: Duration = Duration::from_millis(1);

/// A number of connections, requests or bytes, divided as in a [`Pool`]. Each user has a queue,
/// whose length is bounded by that user's connections.
pub struct SharedLimit {
    resource: Option<Resource>,
    /// A larger amount counts as this one, so that it fits in what another user leaves.
    amount_max: usize,
    timeout: Duration,
    ledger: Mutex<Ledger>,
}

struct Ledger {
    pool: Pool<Arc<str>>,
    waiters: Turns<Arc<str>, (u64, oneshot::Sender<Share>)>,
    shares: UserShares,
    last_miss: Option<Instant>,
}

impl SharedLimit {
    /// Creates a limit for which requests wait up to `timeout`. If it has a `resource`, the node
    /// reports its shortages under that name.
    pub fn new(resource: Option<Resource>, max: usize, timeout: Duration) -> Arc<Self> {
        let limit = Arc::new(Self {
            resource,
            amount_max: max.div_ceil(4).max(1),
            timeout,
            ledger: Mutex::new(Ledger {
                pool: Pool::new(max as u64),
                waiters: Turns::default(),
                shares: UserShares::default(),
                last_miss: None,
            }),
        });
        front_ends::register(&limit);
        limit
    }

    /// Creates a limit on bytes.
    pub fn memory(max: usize, timeout: Duration) -> Arc<Self> {
        Self::new(Some(Resource::HttpMemory), max, timeout)
    }

    /// Returns how much more `user` may take.
    fn room(&self, pool: &Pool<Arc<str>>, shares: &UserShares, user: &Arc<str>) -> u64 {
        match (pool.held(user), shares.get(user).limit_percent) {
            // First requests may overdraw, or two users together could leave too little for one.
            (0, _) if self.resource == Some(Resource::HttpMemory) => {
                (pool.capacity() + self.amount_max as u64).saturating_sub(pool.used())
            }
            (0, _) | (_, None) => pool.available(user),
            (held, Some(percent)) => {
                let limit = pool.capacity().saturating_mul(percent.into()) / 100;
                pool.available(user).min(limit.saturating_sub(held))
            }
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Returns what all users hold together.
    pub fn used(&self) -> u64 {
        self.ledger().pool.used()
    }

    /// Takes `amount` if that needs no waiting.
    pub fn try_take(self: &Arc<Self>, user: &Arc<str>, amount: usize) -> Option<Share> {
        let (amount, mut ledger) = (amount.min(self.amount_max) as u64, self.ledger());
        if ledger.waiters.waiting(user) > 0
            || amount > self.room(&ledger.pool, &ledger.shares, user)
        {
            ledger.last_miss = Some(Instant::now());
            return None;
        }
        Some(self.grant(&mut ledger.pool, Arc::clone(user), amount))
    }

    /// Waits for `amount` in the user's queue. Returns `None` after the timeout.
    pub async fn take(self: &Arc<Self>, user: &Arc<str>, amount: usize) -> Option<Share> {
        if let Some(share) = self.try_take(user, amount) {
            return Some(share);
        }
        let (tx, rx) = oneshot::channel();
        {
            let mut ledger = self.ledger();
            ledger
                .waiters
                .push(user, (amount.min(self.amount_max) as u64, tx));
            self.serve_waiters(ledger);
        }
        let mut waiter = Waiter { limit: self, rx };
        timeout(self.timeout, &mut waiter.rx).await.ok()?.ok()
    }

    /// Waits for the user's turn to encode `entries`, on a limit with one unit per thread. Tokio
    /// runs tasks in order, so a small request would otherwise wait for every listing.
    pub async fn pace(self: &Arc<Self>, user: &Arc<str>, entries: usize) {
        if entries > UNPACED_ENTRIES {
            let _turn = self.take(user, 1).await;
            // This resumes after the runtime has run its other tasks and polled its sockets.
            tokio::task::yield_now().await;
        }
    }

    fn grant(self: &Arc<Self>, pool: &mut Pool<Arc<str>>, user: Arc<str>, amount: u64) -> Share {
        pool.take(&user, amount);
        Share {
            limit: Arc::clone(self),
            user,
            amount,
        }
    }

    fn serve_waiters(self: &Arc<Self>, mut ledger: MutexGuard<'_, Ledger>) {
        let Ledger {
            pool,
            waiters,
            shares,
            ..
        } = &mut *ledger;
        let mut unwanted = Vec::new();
        while let Some((user, (amount, tx))) =
            waiters.pop_if(|user, it| it.0 <= self.room(pool, shares, user))
        {
            waiters.charge(&user, GRANT_COST, shares.get(&user).weight.into());
            unwanted.extend(tx.send(self.grant(pool, user, amount)).err());
        }
        // Dropping a share takes the lock.
        drop(ledger);
        drop(unwanted);
    }
}

impl fmt::Debug for SharedLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedLimit").field(&self.resource).finish()
    }
}

impl SharedResource for SharedLimit {
    fn shortage(&self) -> Option<Shortage> {
        let (resource, ledger) = (self.resource?, self.ledger());
        let is_short = !ledger.waiters.is_empty() || ledger.last_miss?.elapsed() < SHORTAGE_PERIOD;
        // Once everything has been returned, there is nothing to act on.
        let (user, amount) = ledger.pool.largest_holder().filter(|_| is_short)?;
        Some(Shortage {
            resource,
            used: ledger.pool.used(),
            limit: ledger.pool.capacity(),
            is_exhausted: true,
            holder: Some(Holder {
                user: user.to_string(),
                amount,
            }),
        })
    }

    fn apply_shares(self: Arc<Self>, shares: &UserShares) {
        let mut ledger = self.ledger();
        ledger.shares = shares.clone();
        self.serve_waiters(ledger);
    }
}

/// Leaves the queue if its request times out or is canceled.
struct Waiter<'a> {
    limit: &'a Arc<SharedLimit>,
    rx: oneshot::Receiver<Share>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if !self.rx.is_terminated() {
            self.rx.close();
            let mut ledger = self.limit.ledger();
            ledger.waiters.retain(|_, it| !it.1.is_closed());
            self.limit.serve_waiters(ledger);
        }
    }
}

/// A part of a [`SharedLimit`], which is returned on drop.
pub struct Share {
    limit: Arc<SharedLimit>,
    user: Arc<str>,
    amount: u64,
}

impl Share {
    /// Returns whether the user has no more room than a third of what they already hold.
    pub(crate) fn is_among_last(&self) -> bool {
        let Ledger { pool, shares, .. } = &*self.limit.ledger();
        self.limit.room(pool, shares, &self.user) <= pool.held(&self.user) / 3
    }

    /// Grows to `amount` for work that only adds speed, unless the user would then hold over a
    /// quarter of what the others leave.
    pub fn grow_if_spare(&mut self, amount: u64) -> bool {
        let Some(extra) = amount.checked_sub(self.amount) else {
            return true;
        };
        let mut ledger = self.limit.ledger();
        let Ledger { pool, shares, .. } = &mut *ledger;
        let held = pool.held(&self.user);
        let left = (pool.capacity() + held).saturating_sub(pool.used());
        let is_spare =
            held + extra <= left / 4 && extra <= self.limit.room(pool, shares, &self.user);
        if is_spare {
            pool.take(&self.user, extra);
            self.amount = amount;
        }
        is_spare
    }

    /// Corrects the amount for work that can no longer wait, even if that overdraws the limit.
    pub fn resize(&mut self, amount: usize) {
        let amount = amount.min(self.limit.amount_max) as u64;
        let mut ledger = self.limit.ledger();
        ledger.pool.take(&self.user, amount);
        ledger.pool.release(&self.user, self.amount);
        self.amount = amount;
        self.limit.serve_waiters(ledger);
    }

    /// Keeps this share until `bytes` are dropped. hyper drops a body before it has written it.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Counted {
            bytes,
            _share: self,
        })
    }

    /// Like [`Self::attach`], but first replaces the estimate with the length of `bytes`.
    pub fn settle(mut self, bytes: Bytes) -> Bytes {
        if bytes.len() <= UNCOUNTED_MAX {
            return bytes;
        }
        let mut ledger = self.limit.ledger();
        // A low estimate stops its own user's next requests, but must not stop anyone else's.
        let amount = (bytes.len() as u64).min(self.amount + ledger.pool.available(&self.user));
        ledger.pool.take(&self.user, amount);
        ledger.pool.release(&self.user, self.amount);
        self.amount = amount;
        self.limit.serve_waiters(ledger);
        self.attach(bytes)
    }

    /// [Settles](Self::settle) with the body of `response`, unless that is a stream.
    pub async fn settle_response(self, response: Response) -> Response {
        if response.body().size_hint().exact().is_none() {
            return response;
        }
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX)
            .await
            .expect("the body is in memory");
        Response::from_parts(parts, Body::from(self.settle(bytes)))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut ledger = self.limit.ledger();
        ledger.pool.release(&self.user, self.amount);
        self.limit.serve_waiters(ledger);
    }
}

struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn limit(max: usize) -> (Arc<SharedLimit>, [Arc<str>; 3]) {
        let limit = SharedLimit::memory(max, Duration::from_secs(1));
        (limit, ["ann", "bob", "eve"].map(Arc::from))
    }

    #[tokio::test(start_paused = true)]
    async fn two_careless_users_leave_room_for_a_third() {
        let (limit, [ann, bob, eve]) = limit(64);
        let fill = |user| Vec::from_iter(std::iter::from_fn(|| limit.try_take(user, 1)));
        let held = [fill(&ann), fill(&bob)];
        assert!(limit.take(&ann, 1).await.is_none());
        assert!(limit.ledger().waiters.is_empty());
        assert_eq!(limit.shortage().unwrap().holder.unwrap().user, "ann");
        assert!(limit.try_take(&eve, 1000).is_some());
        drop(held);
        assert_eq!(limit.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_overtakes_another_users_queue() {
        let limit = SharedLimit::new(None, 1, Duration::from_secs(1));
        let [ann, bob] = ["ann", "bob"].map(Arc::<str>::from);
        let first = limit.try_take(&ann, 1);
        let mut waiting = [&ann, &ann, &ann, &bob].map(|it| limit.take(it, 1).boxed());
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        let [canceled, second, _third, newcomer] = waiting;
        drop((first, canceled));
        assert!(newcomer.await.is_some());
        assert!(second.await.is_some());
    }

    #[tokio::test]
    async fn a_response_is_charged_until_it_is_dropped() {
        let (limit, [ann, ..]) = limit(4 << 20);
        let mut share = limit.try_take(&ann, 1).unwrap();
        assert!(share.grow_if_spare(1 << 20) && !share.grow_if_spare(2 << 20));
        let response = share
            .settle_response(Response::new(vec![0_u8; 50_000].into()))
            .await;
        assert_eq!(limit.used(), 50_000);
        drop(response);
        assert_eq!(limit.used(), 0);
    }
}
