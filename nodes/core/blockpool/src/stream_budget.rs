//! Divides a DataNode's streams and their memory among users.
//!
//! | Memory | If the user has none left |
//! |---|---|
//! | What a connection or a stream needs to exist | It is refused |
//! | A writer's receive window | The writer does not start |
//! | Buffers and larger TCP windows that make a stream faster | The stream does without |
//! | A large frame, or the sources of a decoded read | The stream waits |
//!
//! Shares decide only who may start. When a DataNode fails or restarts, its writers move to the
//! others, where they may use the part that no single user is otherwise given ([`Admission`]).
//!
//! A frame is held until the next node of its pipeline takes it, so nodes that simply waited for
//! memory could wait for each other. Therefore each wait has a [`Rank`], and a user may overdraw
//! once per rank. By induction on the rank, every overdraft ends, and so does every wait.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use hadal_fairness::{Pool, Turns};
use hadal_proto::sharing::{Holder, Resource, SHORTAGE_MS, Shortage, UserShares};
use hadal_types::{Planted, Tick};

/// Every stream can move this many bytes at a time without further charges.
pub const SMALL_PART_BYTES: usize = 16 << 10;
/// A stream's task, a small part, and [`TRANSPORT_BYTES`].
const STREAM_BYTES: u64 = 4 * SMALL_PART_BYTES as u64;
/// What every stream may have in the transport.
const TRANSPORT_BYTES: u64 = 2 * SMALL_PART_BYTES as u64;
/// The state of a QUIC connection.
const CONNECTION_BYTES: u64 = 32 << 10;
/// Larger buffers get only half of a user's share, so that many streams can have smaller ones.
const MODEST_BUFFER_BYTES: u64 = 2 << 20;
/// A frame that needs more than this has the rank [`Rank::OversizedFrame`].
const ORDINARY_FRAME_BYTES: u64 = 3 << 20;
/// Clients choose the length of a pipeline, and each rank allows another overdraft. So longer
/// pipelines share the highest rank, and rely on their timeouts if they wait for each other.
const FRAME_RANK_MAX: usize = 9;
const OVERSIZED_RANK_MAX: usize = 2;
/// The number of users who can overdraw at one rank.
const OVERDRAFTS_MAX: usize = 4;
/// How long a user keeps a share that rebuilt pipelines have extended. A restart takes less.
const EXTENSION_MS: u64 = 60_000;

/// Why a stream is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It is new work, and must fit the user's share.
    New,
    /// It continues a block whose pipeline broke, and must only fit the node's memory.
    Rebuilt,
}

/// A share that is at least `amount`, whatever the other users hold.
#[derive(Default)]
struct Extension {
    amount: u64,
    /// `None` until the next report, which knows the time.
    until: Option<Tick>,
}

/// A user's name.
pub type User = Arc<str>;

/// What work depends on while it holds memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rank {
    /// A frame with this many nodes downstream depends only on frames with fewer.
    Frame(usize),
    /// Like [`Self::Frame`], for the packets of up to 16 MiB that Hadoop's protocol allows. A few
    /// stalled ones use up a share, and must not hold up the same user's ordinary frames.
    OversizedFrame(usize),
    /// Decoding depends only on plain reads, which never wait.
    Decode,
}

/// Something that a user holds. Amounts are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Charge {
    /// A client's QUIC connection.
    Connection,
    /// One of `datanode.streams_max`, and the least memory that a stream needs.
    Stream,
    /// The receive window of a writer.
    Window(u64),
    /// What a TCP window takes in addition after it has grown.
    GrownWindow(u64),
    /// Buffers within the user's share.
    Buffers(u64),
    /// Buffers beyond the user's share.
    Overdraft(Rank, u64),
}

struct Supply {
    resource: Resource,
    pool: Pool<User>,
    extensions: BTreeMap<User, Extension>,
    /// Whether it ran short since the last report.
    was_short: bool,
    short_until: Tick,
}

impl Supply {
    fn new(resource: Resource, capacity: u64) -> Self {
        Self {
            resource,
            pool: Pool::new(capacity),
            extensions: BTreeMap::new(),
            was_short: false,
            short_until: Tick(0),
        }
    }

    /// Returns whether `amount` more would keep a user within `eighths` of their share.
    fn fits(&self, shares: &UserShares, user: &User, amount: u64, eighths: u64) -> bool {
        let held = self.pool.held(user);
        let share = held + self.pool.available(user);
        // However low a limit is, it allows one of anything.
        let limit = self.limit(shares, user).filter(|_| held > 0);
        8 * (held + amount) <= eighths * limit.map_or(share, |it| it.min(share))
    }

    /// Returns the operator's limit for a user, if it is lower than the default.
    fn limit(&self, shares: &UserShares, user: &User) -> Option<u64> {
        let percent = u64::from(shares.get(user).limit_percent?);
        Some(self.pool.capacity() * percent / 100).filter(|it| *it < self.pool.user_max())
    }

    fn shortage(&self, is_exhausted: bool) -> Shortage {
        let holder = self.pool.largest_holder();
        Shortage {
            resource: self.resource,
            used: self.pool.used(),
            limit: self.pool.capacity(),
            is_exhausted,
            holder: holder.map(|(user, amount)| Holder {
                user: user.to_string(),
                amount,
            }),
        }
    }

    /// Checks that there is room for `amount`. New work must also leave `spare`, and stay within
    /// `eighths` of the user's share.
    fn require(
        &mut self,
        shares: &UserShares,
        user: &User,
        admission: Admission,
        (amount, spare): (u64, u64),
        eighths: u64,
    ) -> Result<(), Shortage> {
        if self.fits(shares, user, amount + spare, eighths) {
            return Ok(());
        }
        let extended = self.extensions.get(user).map_or(0, |it| it.amount);
        let is_entitled =
            admission == Admission::Rebuilt || self.pool.held(user) + amount <= extended;
        if is_entitled && self.pool.used() + amount <= self.pool.capacity() {
            return Ok(());
        }
        // Reaching the operator's limit is no shortage.
        let is_exhausted = self.limit(shares, user).is_none();
        self.was_short |= is_exhausted;
        Err(self.shortage(is_exhausted))
    }

    fn report(&mut self, now: Tick) -> Option<Shortage> {
        let until = now.after_ms(EXTENSION_MS);
        self.extensions
            .retain(|_, it| now < *it.until.get_or_insert(until));
        if core::mem::take(&mut self.was_short) {
            self.short_until = now.after_ms(SHORTAGE_MS);
        }
        let is_exhausted = now < self.short_until;
        (is_exhausted || 5 * self.pool.used() >= 4 * self.pool.capacity())
            .then(|| self.shortage(is_exhausted))
    }
}

struct Queue<T> {
    waiting: Turns<User, (u64, T)>,
    overdrawn: BTreeSet<User>,
}

/// What each user holds on a DataNode. `T` identifies a waiting stream.
pub struct StreamBudget<T> {
    shares: UserShares,
    streams: Supply,
    memory: Supply,
    windows: Supply,
    buffers: Supply,
    /// Counts receive windows, of which each writer has one.
    writers: Pool<User>,
    queues: BTreeMap<Rank, Queue<T>>,
}

impl<T> StreamBudget<T> {
    /// Creates a budget with `memory_bytes` for connections and streams.
    #[must_use]
    pub fn new(streams: u32, memory_bytes: u64, window_bytes: u64, buffer_bytes: u64) -> Self {
        Self {
            shares: UserShares::default(),
            streams: Supply::new(Resource::Streams, streams.into()),
            memory: Supply::new(Resource::StreamMemory, memory_bytes),
            windows: Supply::new(Resource::StreamMemory, window_bytes),
            buffers: Supply::new(Resource::StreamMemory, buffer_bytes),
            writers: Pool::new(u64::MAX),
            queues: BTreeMap::new(),
        }
    }

    /// Applies the operator's weights and limits. Users keep what they hold.
    pub fn set_shares(&mut self, shares: UserShares) {
        self.shares = shares;
    }

    /// Returns the weight that the operator has given a user, or the default.
    #[must_use]
    pub fn weight(&self, user: &str) -> u16 {
        self.shares.get(user).weight
    }

    /// Returns the number of open streams.
    #[must_use]
    pub fn streams(&self) -> u32 {
        self.streams.pool.used() as u32
    }

    /// Admits a connection, unless it would leave too little for the user's streams.
    pub fn admit_connection(&mut self, user: &User) -> Result<Charge, Shortage> {
        let for_streams = self.streams.pool.held(user) * STREAM_BYTES;
        let connections = (self.memory.pool.held(user) - for_streams) / CONNECTION_BYTES;
        // Each writer may have to connect here because the node before this one has failed.
        let admission = match connections < self.writers.held(user)
            && !Planted::RefuseRebuiltPipelines.is_on()
        {
            true => Admission::Rebuilt,
            false => Admission::New,
        };
        self.memory
            .require(&self.shares, user, admission, (CONNECTION_BYTES, 0), 6)?;
        self.memory.pool.take(user, CONNECTION_BYTES);
        Ok(Charge::Connection)
    }

    /// Admits a stream. An eighth of the share stays free for streams that are being refused.
    pub fn admit_stream(&mut self, user: &User, admission: Admission) -> Result<Charge, Shortage> {
        self.streams
            .require(&self.shares, user, admission, (1, 0), 8)?;
        self.memory
            .require(&self.shares, user, admission, (STREAM_BYTES, 0), 7)?;
        self.streams.pool.take(user, 1);
        self.memory.pool.take(user, STREAM_BYTES);
        Ok(Charge::Stream)
    }

    /// Reserves a writer's receive window. A new writer must leave its user `spare` bytes.
    pub fn admit_window(
        &mut self,
        user: &User,
        bytes: u64,
        admission: Admission,
        spare: u64,
    ) -> Result<Charge, Shortage> {
        let bytes = bytes.saturating_sub(TRANSPORT_BYTES);
        if !Planted::AdmitWithoutWindow.is_on() {
            self.windows
                .require(&self.shares, user, admission, (bytes, spare), 8)?;
        }
        self.windows.pool.take(user, bytes);
        self.writers.take(user, 1);
        Ok(Charge::Window(bytes))
    }

    /// Lets a user hold as much as now for a while. Call this after admitting a rebuilt pipeline,
    /// because its writer, and the user's others, must also be able to start their next blocks.
    pub fn extend_share(&mut self, user: &User) {
        for supply in [&mut self.streams, &mut self.memory, &mut self.windows] {
            let amount = supply.pool.held(user);
            let extension = supply.extensions.entry(user.clone()).or_default();
            if amount >= extension.amount {
                *extension = Extension {
                    amount,
                    until: None,
                };
            }
        }
    }

    /// Lets a writer keep a window that has grown, unless that would leave too little for new writers.
    pub fn try_window(&mut self, user: &User, bytes: u64) -> Option<Charge> {
        self.windows.fits(&self.shares, user, bytes, 1).then(|| {
            self.windows.pool.take(user, bytes);
            Charge::GrownWindow(bytes)
        })
    }

    /// Grants buffers that a stream can do without, unless they would leave too little for frames.
    pub fn try_buffers(&mut self, user: &User, bytes: u64) -> Option<Charge> {
        let eighths = if bytes > MODEST_BUFFER_BYTES { 4 } else { 6 };
        self.buffers
            .fits(&self.shares, user, bytes, eighths)
            .then(|| {
                self.buffers.pool.take(user, bytes);
                Charge::Buffers(bytes)
            })
    }

    /// Returns whether slow streams should give up their buffers.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        4 * self.buffers.pool.used() > self.buffers.pool.capacity()
    }

    /// Queues a request for buffers, which [`Self::poll_granted`] answers. The stream must not hold
    /// the result of another request. `is_waiting` tells which requests are still wanted.
    pub fn request(
        &mut self,
        user: &User,
        mut rank: Rank,
        bytes: u64,
        waiter: T,
        is_waiting: impl Fn(&T) -> bool,
    ) {
        if let Rank::Frame(downstream) = rank {
            rank = match bytes > ORDINARY_FRAME_BYTES {
                true => Rank::OversizedFrame(downstream.min(OVERSIZED_RANK_MAX)),
                false => Rank::Frame(downstream.min(FRAME_RANK_MAX)),
            };
        }
        if Planted::WaitForAnyFrame.is_on() {
            rank = Rank::Frame(0);
        }
        let queue = self.queues.entry(rank).or_insert_with(|| Queue {
            waiting: Turns::default(),
            overdrawn: BTreeSet::new(),
        });
        if queue.waiting.len() as u64 > 2 * self.streams.pool.used() {
            queue.waiting.retain(|_, (_, waiter)| is_waiting(waiter));
        }
        self.buffers.was_short |=
            queue.waiting.waiting(user) > 0 && self.buffers.limit(&self.shares, user).is_none();
        queue.waiting.push(user, (bytes, waiter));
    }

    /// Grants the next request, if any can be granted. Call this after each request and release.
    pub fn poll_granted(&mut self) -> Option<(T, User, Charge)> {
        let Self {
            shares,
            buffers,
            queues,
            ..
        } = self;
        queues
            .iter_mut()
            .find_map(|(rank, Queue { waiting, overdrawn })| {
                let (user, (bytes, waiter)) = waiting.pop_if(|user, (bytes, _)| {
                    buffers.fits(shares, user, *bytes, 8)
                        || (overdrawn.len() < OVERDRAFTS_MAX && !overdrawn.contains(user))
                })?;
                let charge = if buffers.fits(shares, &user, bytes, 8) {
                    Charge::Buffers(bytes)
                } else {
                    overdrawn.insert(user.clone());
                    Charge::Overdraft(*rank, bytes)
                };
                buffers.pool.take(&user, bytes);
                waiting.charge(
                    &user,
                    Duration::from_nanos(bytes),
                    shares.get(&user).weight.into(),
                );
                Some((waiter, user, charge))
            })
    }

    /// Takes back what a user was granted.
    pub fn release(&mut self, user: &User, charge: Charge) {
        match charge {
            Charge::Connection => self.memory.pool.release(user, CONNECTION_BYTES),
            Charge::Stream => {
                self.streams.pool.release(user, 1);
                self.memory.pool.release(user, STREAM_BYTES);
            }
            Charge::Window(bytes) => {
                self.windows.pool.release(user, bytes);
                self.writers.release(user, 1);
            }
            Charge::GrownWindow(bytes) => self.windows.pool.release(user, bytes),
            Charge::Buffers(bytes) => self.buffers.pool.release(user, bytes),
            Charge::Overdraft(rank, bytes) => {
                self.buffers.pool.release(user, bytes);
                let queue = self
                    .queues
                    .get_mut(&rank)
                    .expect("queues are never removed");
                queue.overdrawn.remove(user);
            }
        }
    }

    /// Returns the resources that recently ran short or are nearly used up.
    pub fn shortages(&mut self, now: Tick) -> Vec<Shortage> {
        let memory = [
            self.buffers.report(now),
            self.windows.report(now),
            self.memory.report(now),
        ];
        let memory = memory
            .into_iter()
            .flatten()
            .max_by_key(|it| it.is_exhausted);
        self.streams.report(now).into_iter().chain(memory).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::iter::from_fn;
    use hadal_proto::sharing::UserShare;

    const MIB: u64 = 1 << 20;

    fn fill(budget: &mut StreamBudget<()>, user: &str) -> usize {
        from_fn(|| budget.admit_stream(&user.into(), Admission::New).ok()).count()
    }

    #[test]
    fn careless_users_leave_streams_and_are_named() {
        let mut budget = StreamBudget::new(256, 128 * MIB, 16 * MIB, 64 * MIB);
        assert_eq!(fill(&mut budget, "ann"), 192);
        let shortage = budget.shortages(Tick(0)).remove(0);
        assert!(shortage.is_exhausted && shortage.holder.unwrap().user == "ann");
        assert!(budget.shortages(Tick(0).after_ms(SHORTAGE_MS)).is_empty());
        assert_eq!(["bob", "eve"].map(|it| fill(&mut budget, it)), [48, 12]);
    }

    #[test]
    fn operator_limit_lowers_the_share_and_allows_one_stream() {
        for (percent, streams) in [(1, 1), (25, 10), (100, 30)] {
            let mut shares = UserShares::default();
            shares.set(
                "ann",
                Some(UserShare {
                    limit_percent: Some(percent),
                    ..UserShare::default()
                }),
            );
            let mut budget = StreamBudget::new(40, 128 * MIB, 16 * MIB, 64 * MIB);
            budget.set_shares(shares);
            assert_eq!(fill(&mut budget, "ann"), streams);
        }
    }

    #[test]
    fn each_kind_of_memory_leaves_room_for_the_next() {
        let (mut budget, ann) = (
            StreamBudget::new(4096, 128 * MIB, 16 * MIB, 64 * MIB),
            "ann".into(),
        );
        while budget.admit_connection(&ann).is_ok() {}
        assert_eq!(fill(&mut budget, "ann"), 192);
        for (spare, writers) in [(2 * MIB, 10), (0, 2)] {
            assert_eq!(
                from_fn(|| budget.admit_window(&ann, MIB, Admission::New, spare).ok()).count(),
                writers
            );
        }
        assert_eq!(from_fn(|| budget.try_buffers(&ann, 8 * MIB)).count(), 3);
        assert_eq!(from_fn(|| budget.try_buffers(&ann, MIB)).count(), 12);
        assert!(budget.try_buffers(&"bob".into(), 8 * MIB).is_some());
        assert!(fill(&mut budget, "bob") > 0);
    }

    #[test]
    fn rebuilt_pipelines_extend_the_share_for_a_while_but_not_the_capacity() {
        let (mut budget, ann) = (StreamBudget::new(40, 128 * MIB, MIB, MIB), "ann".into());
        assert_eq!(fill(&mut budget, "ann"), 30);
        let rebuilt = from_fn(|| budget.admit_stream(&ann, Admission::Rebuilt).ok());
        assert_eq!(rebuilt.count(), 10);
        budget.release(&ann, Charge::Stream);
        budget.extend_share(&ann);
        for (ms, next_blocks) in [(0, 1), (EXTENSION_MS - 1, 1), (EXTENSION_MS, 0)] {
            budget.shortages(Tick::from_ms(ms));
            budget.release(&ann, Charge::Stream);
            assert_eq!(fill(&mut budget, "ann"), next_blocks);
        }
    }

    #[test]
    fn each_writer_can_connect() {
        let (mut budget, ann) = (StreamBudget::new(99, 4 * MIB, 16 * MIB, MIB), "ann".into());
        assert_eq!(fill(&mut budget, "ann"), 42);
        for _ in 0..30 {
            budget
                .admit_window(&ann, 128 << 10, Admission::New, 0)
                .unwrap();
        }
        assert_eq!(from_fn(|| budget.admit_connection(&ann).ok()).count(), 30);
    }

    #[test]
    fn stuck_frames_block_neither_lower_ranks_nor_other_users() {
        let mut budget = StreamBudget::new(256, MIB, MIB, 4 * MIB);
        let mut request = |user: &str, hops| {
            budget.request(&user.into(), Rank::Frame(hops), 2 * MIB, (), |()| true);
            budget.poll_granted().map(|it| it.2)
        };
        let stuck = from_fn(|| request("ann", 1)).last().unwrap();
        assert!(request("ann", 0).is_some() && request("bob", 1).is_some());
        budget.release(&"ann".into(), stuck);
        assert_eq!(from_fn(|| budget.poll_granted()).count(), 1);
    }
}
