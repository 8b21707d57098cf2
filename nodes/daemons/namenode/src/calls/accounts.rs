//! What each user's connections and calls hold, across all shards and front ends.
//!
//! Work starts only while its user [has room](Account::has_room), and is then charged in full. A
//! user can therefore overdraw a pool by one request or response, so none is too large to be served.

use hadal_env::Notify;
use hadal_fairness::Pool;
use hadal_proto::sharing::{Holder, Resource, SHORTAGE_MS, Shortage, UserShare, UserShares};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{NamenodeMemory, Planted, Tick};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, AtomicUsize};

/// A longer request must wait for [`Account::room_for_request`] before it is read.
pub const SMALL_REQUEST_BYTES: usize = 2 << 10;
/// How long a client may hold memory without making progress, while its user has none left.
pub const STALL_MS: u64 = 4_000;
/// Pools count a user's bytes in whole steps, so that few calls have to lock them.
const STEP_BYTES: usize = 64 << 10;
/// Calls that wait for the window are woken each time this much of it has been freed.
const WAKE_STEP_US: usize = 512;
/// See [`Account::collections`].
const COLLECTIONS_MAX: usize = 2;
/// See [`Account::renewals`].
const RENEWALS_MAX: usize = 32;
const UNLIMITED_PERCENT: u8 = 100;

/// What memory is used for. Each purpose has its own pool, because waiting requests could
/// otherwise hold the memory that their responses need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The fixed cost of connections and streams.
    Connections,
    /// Calls, from when their length is known until they are answered.
    Requests,
    /// Responses, until they have been sent.
    Responses,
}

struct Budget {
    capacity: usize,
    pool: Mutex<Pool<Arc<str>>>,
    /// Whether half of the pool is in use. Below that, nobody can be at the default limit.
    is_tight: AtomicBool,
}

/// The sums over all accounts.
pub(crate) struct Totals {
    budgets: [Budget; 3],
    in_transit_us: AtomicUsize,
    /// Notified when memory or a part of the window has been freed.
    pub(crate) freed: Notify,
    /// Whether several users have made calls in the last few seconds.
    pub(crate) is_shared: AtomicBool,
    /// The latest shortage of each resource, and when it was first reported.
    shortages: Mutex<Vec<(Shortage, Option<Tick>)>>,
}

impl Totals {
    /// The sum of [`Account::in_transit_us`].
    pub(crate) fn in_transit_us(&self) -> usize {
        self.in_transit_us.load(Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.budgets.iter().map(|it| it.pool.lock().used()).sum()
    }

    /// Records a shortage, unless one of the same resource has yet to be reported.
    pub(crate) fn note_shortage(&self, resource: Resource, describe: impl FnOnce() -> Shortage) {
        let mut shortages = self.shortages.lock();
        shortages.retain(|(it, reported)| it.resource != resource || reported.is_none());
        if shortages.iter().all(|(it, _)| it.resource != resource) {
            shortages.push((describe(), None));
        }
    }

    pub(crate) fn shortages(&self, now: Tick) -> Vec<Shortage> {
        let mut shortages = self.shortages.lock();
        shortages.retain_mut(|(_, since)| now.ms_since(*since.get_or_insert(now)) < SHORTAGE_MS);
        shortages.iter().map(|(it, _)| it.clone()).collect()
    }
}

/// Finds accounts by name. A stream does so once, and not for each call.
pub(crate) struct Accounts {
    pub(crate) totals: Arc<Totals>,
    table: Mutex<AccountTable>,
}

#[derive(Default)]
struct AccountTable {
    by_name: BTreeMap<Arc<str>, Arc<Account>>,
    shares: UserShares,
    last_id: u64,
    /// The size at which unused accounts are removed next.
    sweep_at: usize,
}

impl Accounts {
    pub(crate) fn new(memory: &NamenodeMemory) -> Self {
        let eighth = memory.calls / 8;
        // Calls can wait for memory, but a connection can only be refused.
        let capacities = [memory.connections + 3 * eighth, 2 * eighth, 3 * eighth];
        let totals = Totals {
            budgets: capacities.map(|capacity| Budget {
                capacity,
                pool: Mutex::new(Pool::new(capacity as u64)),
                is_tight: AtomicBool::new(false),
            }),
            in_transit_us: AtomicUsize::new(0),
            freed: Notify::new(),
            is_shared: AtomicBool::new(false),
            shortages: Mutex::default(),
        };
        Self {
            totals: Arc::new(totals),
            table: Mutex::default(),
        }
    }

    pub(crate) fn of(&self, user: &str) -> Arc<Account> {
        let table = &mut *self.table.lock();
        if let Some(account) = table.by_name.get(user) {
            return Arc::clone(account);
        }
        if table.by_name.len() >= table.sweep_at {
            table.by_name.retain(|_, it| Arc::strong_count(it) > 1);
            table.sweep_at = 2 * table.by_name.len() + 64;
        }
        table.last_id += 1;
        let account = Arc::new(Account {
            id: table.last_id,
            user: user.into(),
            totals: Arc::clone(&self.totals),
            bytes: Default::default(),
            in_transit_us: AtomicUsize::new(0),
            paused_until: AtomicU64::new(0),
            weight: AtomicU16::new(0),
            limit_percent: AtomicU8::new(0),
            large_requests: tokio::sync::Mutex::new(()),
            collections: tokio::sync::Semaphore::new(COLLECTIONS_MAX),
            renewals: tokio::sync::Semaphore::new(RENEWALS_MAX),
        });
        account.set_share(table.shares.get(user));
        table
            .by_name
            .insert(Arc::clone(&account.user), Arc::clone(&account));
        account
    }

    pub(crate) fn apply_shares(&self, shares: &UserShares) {
        let mut table = self.table.lock();
        table.shares = shares.clone();
        for (user, account) in &table.by_name {
            account.set_share(shares.get(user));
        }
        self.totals.freed.notify();
    }
}

/// One user's part of a NameNode's memory for clients.
pub struct Account {
    /// Never zero, and never reused.
    pub(crate) id: u64,
    pub(crate) user: Arc<str>,
    totals: Arc<Totals>,
    bytes: [AtomicUsize; 3],
    in_transit_us: AtomicUsize,
    /// The [`Tick`] at which the pauses for the user's listings end.
    pub(crate) paused_until: AtomicU64,
    weight: AtomicU16,
    limit_percent: AtomicU8,
    /// Lines up the waiting requests, so that only the first is woken when memory is freed.
    large_requests: tokio::sync::Mutex<()>,
    /// For calls in which a front end collects many pages. Users share a few slots for those.
    pub collections: tokio::sync::Semaphore,
    /// For lease renewals on connections that exceed the user's share.
    pub renewals: tokio::sync::Semaphore,
}

impl Account {
    fn set_share(&self, share: UserShare) {
        self.weight.store(share.weight.max(1), Relaxed);
        let percent = share.limit_percent.unwrap_or(UNLIMITED_PERCENT);
        self.limit_percent.store(percent, Relaxed);
    }

    pub(crate) fn weight(&self) -> u16 {
        self.weight.load(Relaxed)
    }

    /// Returns the size of a pool, which all users share.
    #[must_use]
    pub fn pool_bytes(&self, purpose: Purpose) -> usize {
        self.totals.budgets[purpose as usize].capacity
    }

    /// Returns how much of `capacity` the operator allows, if the user has a limit.
    #[inline]
    pub(crate) fn limit_of(&self, capacity: usize) -> Option<usize> {
        let percent = self.limit_percent.load(Relaxed);
        (percent < UNLIMITED_PERCENT).then(|| (capacity * usize::from(percent) / 100).max(1))
    }

    /// The work that the network shards have yet to do for the user's responses.
    pub(crate) fn in_transit_us(&self) -> usize {
        self.in_transit_us.load(Relaxed)
    }

    /// Returns whether the user may take more memory. If not, the operator is told.
    #[inline]
    pub fn has_room(&self, purpose: Purpose) -> bool {
        let budget = &self.totals.budgets[purpose as usize];
        let limit = self.limit_of(budget.capacity);
        (limit.is_none() && !budget.is_tight.load(Relaxed))
            || self.has_room_in(&budget.pool.lock(), limit)
    }

    fn has_room_in(&self, pool: &Pool<Arc<str>>, limit: Option<usize>) -> bool {
        let (held, capacity) = (pool.held(&self.user), pool.capacity());
        if limit.is_some_and(|limit| held >= limit as u64) {
            // The operator has asked for this, so it is no shortage.
            return false;
        }
        if pool.available(&self.user) > 0 || Planted::IgnoreCallMemory.is_on() {
            return true;
        }
        if held <= capacity / 32 {
            // Overdrafts must not use up the reserve that light users depend on.
            let largest = pool.largest_holder().map_or(0, |(_, bytes)| bytes);
            if pool.used() - largest.saturating_sub(pool.user_max()) < capacity + capacity / 4 {
                return true;
            }
        }
        self.totals
            .note_shortage(Resource::CallMemory, || Shortage {
                resource: Resource::CallMemory,
                used: pool.used(),
                limit: capacity,
                is_exhausted: true,
                holder: pool.largest_holder().map(|(user, amount)| Holder {
                    user: user.to_string(),
                    amount,
                }),
            });
        false
    }

    /// Returns whether the calls that [`Self::may_read`] always allows have added up to too much.
    /// They stay queued after their connection has closed, so the limit on connections alone does
    /// not bound them.
    fn is_overdrawn(&self) -> bool {
        let [connections, requests, _] = self.bytes.each_ref().map(|it| it.load(Relaxed));
        let [for_connections, for_requests, _] = &self.totals.budgets;
        connections + requests > for_connections.capacity + for_requests.capacity
    }

    /// Returns whether a client with this many calls in progress may send another small one.
    #[inline]
    pub fn may_read(&self, calls: usize) -> bool {
        // A second call lets pings and lease renewals pass one that is slow.
        calls == 0 || self.has_room(Purpose::Requests) || (calls == 1 && !self.is_overdrawn())
    }

    /// Waits in the user's queue until a large request may be read. Charge it before the next
    /// `await`. The wait is finite, because holders that stall are dropped after [`STALL_MS`].
    pub async fn room_for_request(&self) {
        let _first = self.large_requests.lock().await;
        self.totals
            .freed
            .until(|| self.has_room(Purpose::Requests))
            .await;
    }

    /// Returns whether a receive window may grow by `bytes`. QUIC cannot take a window back, so
    /// most of the pool is kept for new connections.
    pub(crate) fn may_grow_window(&self, bytes: usize) -> bool {
        let budget = &self.totals.budgets[Purpose::Connections as usize];
        let used = budget.pool.lock().used() as usize;
        used + bytes <= budget.capacity / 8 && self.has_room(Purpose::Connections)
    }

    /// Charges a new connection or stream.
    ///
    /// # Errors
    /// Fails with `Busy` if the user has too many.
    pub fn connect(self: &Arc<Self>, bytes: usize) -> Result<Charge, Fault> {
        if self.has_room(Purpose::Connections) && !self.is_overdrawn() {
            return Ok(self.charge(Purpose::Connections, bytes));
        }
        let message = format!(
            "the connections of user {} have used up their share of the NameNode's memory; close some, or give the NameNode more memory",
            self.user
        );
        Err(Fault::new(FaultClass::Busy, message))
    }

    /// Charges memory, whether or not there is room.
    #[inline]
    pub fn charge(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> Charge {
        let mut charge = Charge {
            account: Arc::clone(self),
            bytes: [0; 3],
            in_transit_us: 0,
        };
        charge.set(purpose, bytes);
        charge
    }

    #[cold]
    fn update_pool(&self, purpose: Purpose) {
        let budget = &self.totals.budgets[purpose as usize];
        let mut pool = budget.pool.lock();
        // Read under the lock, so that the last of several racing updates is right.
        let new = (self.bytes[purpose as usize].load(Relaxed) / STEP_BYTES * STEP_BYTES) as u64;
        let old = pool.held(&self.user);
        if new > old {
            pool.take(&self.user, new - old);
        }
        if new < old {
            pool.release(&self.user, old - new);
        }
        budget
            .is_tight
            .store(2 * pool.used() >= pool.capacity(), Relaxed);
        drop(pool);
        if new < old {
            self.totals.freed.notify();
        }
    }
}

/// What one connection or call holds. It can be dropped on any thread.
#[must_use]
pub struct Charge {
    account: Arc<Account>,
    bytes: [usize; 3],
    in_transit_us: usize,
}

impl Charge {
    /// The account that pays.
    #[inline]
    #[must_use]
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// The amount that was last [set](Self::set).
    #[inline]
    #[must_use]
    pub fn bytes(&self, purpose: Purpose) -> usize {
        self.bytes[purpose as usize]
    }

    /// Raises or lowers the charge, whether or not there is room.
    #[inline]
    pub fn set(&mut self, purpose: Purpose, bytes: usize) {
        // A decrease wraps around, and so does adding it.
        let change = bytes.wrapping_sub(mem::replace(&mut self.bytes[purpose as usize], bytes));
        if change != 0 {
            let old = self.account.bytes[purpose as usize].fetch_add(change, Relaxed);
            if old / STEP_BYTES != old.wrapping_add(change) / STEP_BYTES {
                self.account.update_pool(purpose);
            }
        }
    }

    /// Zero unless the call has a response.
    pub(crate) fn in_transit_us(&self) -> usize {
        self.in_transit_us
    }

    pub(crate) fn begin_transit(&mut self, work_us: usize) {
        self.in_transit_us += work_us;
        self.account.in_transit_us.fetch_add(work_us, Relaxed);
        self.account
            .totals
            .in_transit_us
            .fetch_add(work_us, Relaxed);
    }

    /// Frees the call's part of the window, once its response has been encoded.
    #[inline]
    pub fn end_transit(&mut self) {
        let (account, work_us) = (&*self.account, mem::take(&mut self.in_transit_us));
        if work_us == 0 {
            return;
        }
        let crosses_step =
            |sum: &AtomicUsize| sum.fetch_sub(work_us, Relaxed) % WAKE_STEP_US < work_us;
        let is_due =
            crosses_step(&account.in_transit_us) | crosses_step(&account.totals.in_transit_us);
        // An operator's limit can be less than a step.
        if is_due || account.limit_percent.load(Relaxed) < UNLIMITED_PERCENT {
            account.totals.freed.notify();
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(Purpose::Connections, 0);
        self.set(Purpose::Requests, 0);
        self.set(Purpose::Responses, 0);
        self.end_transit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receive_windows_leave_room_for_connections() {
        let account = Accounts::new(&Default::default()).of("distant");
        let mut windows = Vec::new();
        while account.may_grow_window(1 << 20) {
            windows.push(account.charge(Purpose::Connections, 1 << 20));
        }
        assert!(!windows.is_empty());
        let _connections = account.charge(Purpose::Connections, (4 * windows.len()) << 20);
        assert!(account.connect(1).is_ok());
    }

    #[test]
    fn limits_and_overdrafts_stop_only_their_own_user() {
        let accounts = Accounts::new(&NamenodeMemory::new(512 << 20, 2));
        let mut shares = UserShares::default();
        shares.set(
            "limited",
            Some(UserShare {
                limit_percent: Some(25),
                ..UserShare::default()
            }),
        );
        accounts.apply_shares(&shares);
        let fill = |user, mib: usize| -> Vec<Charge> {
            let account = accounts.of(user);
            let next = || {
                account
                    .has_room(Purpose::Responses)
                    .then(|| account.charge(Purpose::Responses, mib << 20))
            };
            std::iter::from_fn(next).collect()
        };
        let quarter = fill("limited", 1).len();
        assert!(accounts.totals.shortages(Tick(0)).is_empty());
        assert_eq!(fill("careless", 1).len(), 3 * quarter);
        let overdraft = fill("careless", 100);
        assert_eq!((overdraft.len(), fill("light", 1).len()), (1, 1));
        drop(overdraft);
        assert_eq!(accounts.totals.bytes(), 0);
        let reported =
            [0, SHORTAGE_MS].map(|ms| accounts.totals.shortages(Tick::from_ms(ms)).len());
        assert_eq!(reported, [1, 0]);
    }
}
