//! Divides a disk's time among users. Background work counts as one user, with a limit.
//!
//! An operation starts only while its user is not ahead of any other busy user, in weighted time.
//! A plain fair queue would not do. A user with one stream has nothing queued between two
//! operations, and would lose the disk to a user with many streams every time.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use hadal_proto::sharing::UserShare;
use hadal_types::Tick;

const MS: u64 = 1_000_000;
/// How far a user may be ahead and still start an operation. This lets short operations overlap.
const SLACK_NS: u64 = 10 * MS;
/// How much time a user can make up for after a pause, for example between two blocks.
const CREDIT_NS: u64 = 300 * MS;
/// The longest that the disk waits for the next operation of a user who is behind.
const ANTICIPATION_NS: u64 = 50 * MS;
/// Runs are shorter than this. A longer turn was held up by other work, such as a journal commit,
/// which its user should not pay for.
const COST_MAX_NS: u64 = 250 * MS;
/// A turn ends after this long, so that a stuck operation cannot hold up other users.
const TURN_MAX_MS: u64 = 2_000;
/// How long an idle user is remembered.
const MEMORY_MS: u64 = 5_000;
/// The longest rest after a limited turn, so that one slow read does not delay repairs for long.
const REST_MAX_NS: u64 = 1_000 * MS;

/// A kind of background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WorkClass {
    /// Transfers of under-replicated blocks.
    Rereplication,
    /// Block moves for the balancer.
    Balancing,
    /// Block and directory scans.
    Scan,
}

impl WorkClass {
    /// Returns the [`Request::yields_to`] of this work. Repairs go first, because one more failure
    /// could destroy an under-replicated block.
    #[must_use]
    pub const fn yields_to(self) -> u64 {
        match self {
            Self::Rereplication => 0,
            Self::Balancing | Self::Scan => 6,
        }
    }
}

/// A request for a turn.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// How the operation shares the disk.
    pub kind: TurnKind,
    /// The user's weight.
    pub weight: u16,
    /// Below 100, the user gets one turn at a time, and at most this percentage of the disk's time.
    pub percent: u8,
    /// How many of the user's later requests may go first.
    pub yields_to: u64,
}

/// How an operation shares the disk. A user has a queue for each kind, so the user's syncs do not
/// wait behind all of their bulk transfers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TurnKind {
    /// A sync or a small read. Many run at once, so that the disk can merge and reorder them.
    Short,
    /// A transfer of up to about 1 MiB.
    Long,
    /// A sequential run on a spinning disk, which other users must not interrupt with seeks.
    Exclusive,
}

impl TurnKind {
    const ALL: [Self; 3] = [Self::Short, Self::Long, Self::Exclusive];

    /// How many turns of this kind a user can have at once. Time is charged afterward, so this
    /// bounds how far a user gets ahead.
    const fn depth(self) -> usize {
        match self {
            Self::Short => 16,
            Self::Long => 4,
            Self::Exclusive => 1,
        }
    }
}

/// How much a stream transfers in an exclusive turn. A run should be worth its seek, but short
/// enough for all streams to get their turns soon.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// From 1 to 8 of the replica store's groups.
    pub groups: u64,
    /// Set unless the last run got its turn quickly. A single stream must prepare its next run while
    /// the last one waits, to keep the disk busy. A crowd would only dirty more pages.
    pub is_crowded: bool,
    /// A longer wait for a turn shortens the run.
    wait_max_ms: u64,
}

impl Run {
    /// A reader's first run.
    pub const READS: Self = Self {
        groups: 2,
        is_crowded: true,
        wait_max_ms: 4_000,
    };
    /// A writer's first run. Waiting runs are dirty pages, and if there are many of those, the kernel
    /// writes them back out of turn.
    pub const WRITES: Self = Self {
        groups: 1,
        is_crowded: true,
        wait_max_ms: 1_000,
    };

    /// Adapts the run to the last turn.
    #[must_use]
    pub fn next(mut self, kind: TurnKind, waited_ms: u64, took_ms: u64) -> Self {
        self.is_crowded = waited_ms >= 400;
        if kind != TurnKind::Exclusive {
            return self;
        }
        if waited_ms >= self.wait_max_ms || took_ms >= 160 {
            self.groups = (self.groups / 2).max(1);
        } else if waited_ms < self.wait_max_ms / 2 && took_ms < 60 {
            self.groups = (self.groups * 2).min(8);
        }
        self
    }
}

/// What a group has cost in the recent runs of all users, as two decaying sums.
#[derive(Debug, Default)]
struct RunPrice {
    ns: u64,
    milligroups: u64,
}

impl RunPrice {
    /// Returns the cost of a run that took `ns`, which depends mostly on its length. It is [`Run`]
    /// that gives many streams shorter runs than one, so all users share the cost of those seeks.
    /// Nor is a run free if the kernel has already written it back.
    fn charge(&mut self, ns: u64, groups: u64) -> u64 {
        if groups == 0 {
            return ns;
        }
        self.ns = self.ns - self.ns / 32 + ns;
        self.milligroups = self.milligroups - self.milligroups / 32 + 1_000 * groups;
        let usual = 1_000 * self.ns / self.milligroups * groups;
        (ns + 3 * usual) / 4
    }
}

/// Identifies a request for a turn. Of a user's requests, the lowest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket {
    rank: u64,
    number: u64,
}

#[derive(Debug, Default)]
struct Account {
    weight: u16,
    percent: u8,
    /// When a limited user may start the next turn.
    rest_until: Tick,
    /// Weighted disk time, in nanoseconds.
    used: u64,
    /// Indexed by [`TurnKind`].
    waiting: [BTreeSet<Ticket>; 3],
    running: BTreeMap<Ticket, (TurnKind, Tick)>,
    /// Until when the user's next request counts as following on from the last turn.
    expected_until: Tick,
    /// Whether the user's last pause was too long to be worth waiting for.
    was_late: bool,
}

impl Account {
    fn is_waiting(&self) -> bool {
        self.waiting.iter().any(|it| !it.is_empty())
    }

    fn is_idle(&self) -> bool {
        self.running.is_empty() && !self.is_waiting()
    }

    /// Returns whether a limit keeps the user from starting a turn.
    fn is_held(&self, now: Tick) -> bool {
        self.percent < 100 && (now < self.rest_until || !self.running.is_empty())
    }

    /// Returns whether other users must keep in step with this one.
    fn is_busy(&self, now: Tick) -> bool {
        let wants_turn = self.is_waiting() || (!self.was_late && now < self.expected_until);
        !self.running.is_empty() || (wants_turn && !self.is_held(now))
    }

    fn count(&self, kind: TurnKind) -> usize {
        self.running.values().filter(|it| it.0 == kind).count()
    }

    fn weighted(&self, ns: u64) -> u64 {
        ns.saturating_mul(UserShare::DEFAULT_WEIGHT.into()) / u64::from(self.weight.max(1))
    }

    /// Returns what `used` would be if the oldest running turn ended now.
    fn standing(&self, now: Tick, uncharged: u64) -> u64 {
        let started = self.running.values().map(|it| it.1).min().unwrap_or(now);
        self.used + self.weighted(uncharged.min(now.0 - started.0))
    }

    /// Ends a running turn. It costs only the time that no other turn has paid for, which leaves out
    /// its wait in the device's queue.
    fn end(
        &mut self,
        now: Tick,
        ticket: Ticket,
        uncharged: &mut u64,
        price: impl FnOnce(u64) -> u64,
    ) {
        if let Some((_, started)) = self.running.remove(&ticket) {
            let cost = (now.0 - started.0).min(*uncharged).min(COST_MAX_NS);
            *uncharged -= cost;
            self.used += self.weighted(price(cost));
            self.expected_until = Tick(now.0 + cost.min(ANTICIPATION_NS));
            let percent = u64::from(self.percent);
            let rest = (now.0 - started.0) * (100 - percent) / percent;
            self.rest_until = Tick(now.0 + rest.min(REST_MAX_NS));
        }
    }
}

/// The turns of one disk. After each change, and at [`Self::deadline`], call [`Self::poll_grant`]
/// until it returns `None`.
#[derive(Debug, Default)]
pub struct DiskTurns<K> {
    users: BTreeMap<K, Account>,
    tickets: u64,
    /// The weighted time at which a new user starts. It follows the busy user who is furthest behind.
    level: u64,
    /// Nanoseconds during which the disk was busy, and that no turn has paid for yet.
    uncharged: u64,
    price: RunPrice,
    now: Tick,
}

impl<K: Ord + Clone> DiskTurns<K> {
    /// Queues an operation behind the user's others of the same kind.
    pub fn request(&mut self, now: Tick, user: &K, request: Request) -> Ticket {
        let now = self.advance(now);
        let account = self.users.entry(user.clone()).or_insert_with(|| Account {
            used: self.level,
            ..Account::default()
        });
        (account.weight, account.percent) = (request.weight, request.percent.clamp(1, 100));
        if account.is_idle() {
            account.was_late = now > account.expected_until;
        }
        let credit = account.weighted(CREDIT_NS);
        account.used = account.used.max(self.level.saturating_sub(credit));
        self.tickets += 1;
        let ticket = Ticket {
            rank: self.tickets + request.yields_to,
            number: self.tickets,
        };
        account.waiting[request.kind as usize].insert(ticket);
        ticket
    }

    /// Ends a turn, or withdraws the request for it. `groups` is the length of a bulk transfer,
    /// and otherwise 0.
    pub fn finish(&mut self, now: Tick, user: &K, ticket: Ticket, groups: u64) {
        let now = self.advance(now);
        if let Some(account) = self.users.get_mut(user) {
            account.end(now, ticket, &mut self.uncharged, |ns| {
                self.price.charge(ns, groups)
            });
            for queue in &mut account.waiting {
                queue.remove(&ticket);
            }
        }
    }

    /// Starts the next turn, if one may start now.
    pub fn poll_grant(&mut self, now: Tick) -> Option<Ticket> {
        let (now, uncharged) = (self.advance(now), self.uncharged);
        let mut busy: Vec<_> = (self.users.values_mut())
            .filter(|it| it.is_busy(now))
            .map(|it| (it.standing(now, uncharged), it))
            .collect();
        busy.sort_by_key(|it| it.0);
        let lowest = busy.first()?.0;
        self.level = self.level.max(lowest);
        let running: usize = busy.iter().map(|it| it.1.running.len()).sum();
        let owner = (busy.iter()).position(|it| it.1.count(TurnKind::Exclusive) > 0);
        for (at, (standing, account)) in busy.into_iter().enumerate() {
            let is_ahead = standing > lowest + account.weighted(SLACK_NS);
            if is_ahead || account.is_held(now) || owner.is_some_and(|it| it != at) {
                continue;
            }
            let can_start = |kind: &TurnKind| {
                !account.waiting[*kind as usize].is_empty() && account.count(*kind) < kind.depth()
            };
            let Some(kind) = TurnKind::ALL.into_iter().find(can_start) else {
                continue;
            };
            if kind == TurnKind::Exclusive && running > account.running.len() {
                // Users who are further ahead wait too, so that the disk drains.
                return None;
            }
            let ticket = account.waiting[kind as usize].pop_first()?;
            account.running.insert(ticket, (kind, now));
            return Some(ticket);
        }
        None
    }

    /// Returns the users who are waiting for a turn.
    pub fn waiting(&self) -> impl Iterator<Item = &K> {
        (self.users.iter()).filter_map(|(user, it)| it.is_waiting().then_some(user))
    }

    /// Returns when a waiting operation might be able to start even if nothing else happens.
    #[must_use]
    pub fn deadline(&self) -> Tick {
        (self.users.values())
            .flat_map(|it| [it.expected_until, it.rest_until])
            .filter(|it| *it > self.now)
            .fold(Tick(self.now.0 + SLACK_NS), Tick::min)
    }

    /// Returns the current time, which never runs backward although it comes from several shards.
    fn advance(&mut self, now: Tick) -> Tick {
        let now = now.max(self.now);
        self.uncharged = match self.users.values().all(|it| it.running.is_empty()) {
            true => 0,
            false => self.uncharged + (now.0 - self.now.0),
        };
        self.now = now;
        self.users.retain(|_, account| {
            while let Some((&ticket, _)) =
                (account.running.iter()).find(|(_, it)| now.ms_since(it.1) >= TURN_MAX_MS)
            {
                account.end(now, ticket, &mut self.uncharged, |ns| ns);
            }
            !account.is_idle() || now < account.expected_until.after_ms(MEMORY_MS)
        });
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TurnKind::{Exclusive, Long, Short};
    use alloc::collections::VecDeque;

    /// A user's streams and weight, the kind of their operations, and the milliseconds that each
    /// operation and the pause after it take.
    type Load = (usize, u16, TurnKind, u64, u64);

    fn request(kind: TurnKind, weight: u16) -> Request {
        Request {
            kind,
            weight,
            percent: 100,
            yields_to: 0,
        }
    }

    /// Returns the percentage of ten seconds that a first-come, first-served disk works for each user.
    fn shares(loads: [Load; 2]) -> [u64; 2] {
        shares_with(loads, [0; 2], [100; 2])
    }

    fn shares_with(loads: [Load; 2], groups: [u64; 2], percents: [u8; 2]) -> [u64; 2] {
        let (mut turns, mut served) = (DiskTurns::default(), [0; 2]);
        let (mut owners, mut device) = (BTreeMap::new(), VecDeque::new());
        let mut due: Vec<(u64, usize)> = (0..2)
            .flat_map(|user| core::iter::repeat_n((0, user), loads[user].0))
            .collect();
        for ms in 0..10_000 {
            let now = Tick::from_ms(ms);
            for (_, user) in due.extract_if(.., |it| it.0 <= ms) {
                let (_, weight, kind, ..) = loads[user];
                let request = Request {
                    percent: percents[user],
                    ..request(kind, weight)
                };
                owners.insert(turns.request(now, &user, request), user);
            }
            while let Some(ticket) = turns.poll_grant(now) {
                device.push_back((ticket, loads[owners[&ticket]].3));
            }
            if let Some((ticket, left_ms)) = device.front_mut() {
                let user = owners[ticket];
                served[user] += 1;
                *left_ms -= 1;
                if *left_ms == 0 {
                    turns.finish(now.after_ms(1), &user, *ticket, groups[user]);
                    due.push((ms + 1 + loads[user].4, user));
                    device.pop_front();
                }
            }
        }
        served.map(|ms| ms / 100)
    }

    #[test]
    fn one_stream_gets_as_much_time_as_many() {
        let operations = [(Short, 8), (Long, 15), (Exclusive, 50)];
        for (many, many_ms) in operations {
            for (one, one_ms) in operations {
                let shares = shares([(64, 100, many, many_ms, 1), (1, 100, one, one_ms, 1)]);
                assert!(
                    shares.iter().all(|it| *it >= 45),
                    "{many:?}, {one:?}: {shares:?}"
                );
            }
        }
    }

    #[test]
    fn short_runs_of_many_streams_get_their_share_of_the_bytes() {
        // A seek takes 8 ms, and a group 5 ms.
        let loads = [(256, 100, Exclusive, 13, 1), (1, 100, Exclusive, 48, 1)];
        let share = |[many, one]: [u64; 2]| 100 * many * 48 / (many * 48 + one * 8 * 13);
        assert!((42..=50).contains(&share(shares_with(loads, [1, 8], [100; 2]))));
        assert!(share(shares(loads)) < 35, "equal time is not enough");
    }

    #[test]
    fn time_follows_weights() {
        let [many, one] = shares([(16, 100, Exclusive, 50, 1), (1, 300, Exclusive, 50, 1)]);
        assert!(many >= 23 && one >= 72, "{many}, {one}");
    }

    #[test]
    fn disk_does_not_wait_for_an_occasional_user() {
        let [busy, occasional] = shares([(16, 100, Exclusive, 50, 1), (1, 100, Short, 8, 100)]);
        assert!(busy + occasional >= 99 && occasional >= 5);
    }

    /// Guarantee: while clients are active, transfers and scans use no more than their share of
    /// disk time.
    #[test]
    fn limited_user_gets_its_percentage_and_leaves_the_rest() {
        for kind in [Long, Exclusive] {
            for percent in [1, 25, 50, 80] {
                let loads = [(4, 100, kind, 4, 0), (0, 100, kind, 0, 0)];
                let [alone, _] = shares_with(loads, [0; 2], [percent, 100]);
                assert_eq!(alone, u64::from(percent), "{kind:?}");
            }
        }
        let loads = [(4, 100, Exclusive, 40, 0), (8, 100, Exclusive, 40, 0)];
        let [limited, other] = shares_with(loads, [0; 2], [25, 100]);
        assert!(
            (22..=25).contains(&limited) && other >= 74,
            "{limited}, {other}"
        );
    }

    /// Guarantee: no class of background work starves another.
    #[test]
    fn repairs_go_first_and_scans_do_not_starve() {
        let (mut turns, mut served, now) = (DiskTurns::default(), [0; 2], Tick(0));
        let ask = |turns: &mut DiskTurns<()>, task: usize| {
            let yields_to = [WorkClass::Rereplication, WorkClass::Scan][task].yields_to();
            let request = Request {
                yields_to,
                ..request(Exclusive, 100)
            };
            turns.request(now, &(), request)
        };
        let mut tickets = [0, 1].map(|task| ask(&mut turns, task));
        for _ in 0..700 {
            let granted = turns.poll_grant(now).unwrap();
            let task = usize::from(granted == tickets[1]);
            served[task] += 1;
            turns.finish(now, &(), granted, 0);
            tickets[task] = ask(&mut turns, task);
        }
        assert!((90..=130).contains(&served[1]), "{served:?}");
    }

    #[test]
    fn rest_after_a_slow_turn_is_capped() {
        let (mut turns, end) = (DiskTurns::default(), Tick::from_ms(1_500));
        let limited = Request {
            percent: 1,
            ..request(Long, 100)
        };
        let [slow, next] = [(); 2].map(|user| turns.request(Tick(0), &user, limited));
        assert_eq!(turns.poll_grant(Tick(0)), Some(slow));
        assert_eq!(turns.poll_grant(end), None);
        turns.finish(end, &(), slow, 0);
        assert_eq!(turns.poll_grant(end.after_ms(999)), None);
        assert_eq!(turns.poll_grant(end.after_ms(1_000)), Some(next));
    }

    #[test]
    fn stuck_turn_ends_by_itself() {
        let mut turns = DiskTurns::default();
        let [stuck, next] =
            [0, 1].map(|user| turns.request(Tick(0), &user, request(Exclusive, 100)));
        assert_eq!(turns.poll_grant(Tick(0)), Some(stuck));
        assert_eq!(turns.poll_grant(Tick::from_ms(TURN_MAX_MS - 1)), None);
        assert_eq!(turns.poll_grant(turns.deadline()), Some(next));
    }
}
