//! Gives each user a share of the shard's time, so that one user cannot slow down all the others.
//! Similar to HDFS's fair call queue.

use hadal_env::Notify;
use hadal_env::{Clock, Compute, Env};
use hadal_types::Tick;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one user's calls may run without yielding when no other user is active. Each yield lets
/// the shard's other tasks run and sends the pending edits to the JournalNodes. Small batches of
/// edits are expensive: with a limit of 0.25 ms, directory creation with 64 callers ran at half the
/// rate.
const UNCONTENDED_LIMIT: Duration = Duration::from_millis(5);
/// How long one user's calls may run without yielding while other users are active. This is shorter
/// than [`UNCONTENDED_LIMIT`] because the delay adds up: another user's call passes through several
/// tasks, and may have to wait this long before each of them runs.
const CONTENDED_LIMIT: Duration = Duration::from_micros(100);
/// Once the only active user has run for this long, the next round starts early (see
/// [`FairShare::begin_rounds`]). The threshold exists because each round polls the network, which
/// is not worth doing after just a few short calls.
const EARLY_ROUND_AFTER: Duration = Duration::from_millis(1);
/// How long other users count as active after their last call. This is kept short so that the web
/// UI's one call per second does not keep other users under the stricter limit.
const CONTENTION_WINDOW_MS: u64 = 100;
/// The total time that all users' calls may take in one round when several users are active.
const ROUND_LIMIT: Duration = Duration::from_millis(1);

/// The pause after a listing, as a multiple of the listing's duration. It applies only while other
/// users are active and the machine is CPU-bound. Encoding, sending, and freeing a listing takes
/// longer than producing it. Without the pause, a user who lists large directories from many
/// threads would keep every CPU busy.
const PAUSE_FACTOR: u32 = 20;
/// The shortest pause that the timer resolution allows. Shorter pauses accumulate until they add up
/// to this minimum, so listings of small directories rarely wait.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest pause for a single listing. The cap is needed because a listing can appear slow
/// merely because the thread was descheduled.
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// The longest combined pause for all of a user's listings.
const TOTAL_PAUSE_MAX: Duration = Duration::from_millis(100);
/// How often to check whether the machine is CPU-bound.
const CPU_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// How long the machine is considered CPU-bound after a check detects contention. Pausing listings
/// reduces the load, so without this hold time the next check would find no contention and let a
/// burst of listings through.
const CPU_BOUND_HOLD: Duration = Duration::from_millis(500);

/// Divides the shard's time among users, in rounds.
#[derive(Default)]
pub(crate) struct FairShare {
    users: RefCell<BTreeMap<String, Usage>>,
    /// The time used in this round while several users were active.
    total: Cell<Duration>,
    /// The number of rounds so far.
    rounds: Cell<u64>,
    last_user: RefCell<String>,
    /// The time until which more than one user counts as active.
    contended_until: Cell<Tick>,
    /// Notified when the only active user has run for at least [`EARLY_ROUND_AFTER`].
    early_round: Notify,
    cpu_pressure: Cell<CpuPressure>,
}

/// The time of the last CPU load check, and the time until which the machine is considered
/// CPU-bound.
#[derive(Clone, Copy, Default)]
struct CpuPressure {
    checked_at: Tick,
    cpu_bound_until: Tick,
}

/// A user's usage, which decays with each round.
#[derive(Default)]
struct Usage {
    time: Duration,
    /// Whether the user has exceeded their share. If so, their calls wait until the usage has
    /// decayed.
    throttled: bool,
    /// The time at which the accumulated listing pauses end.
    paused_until: Tick,
    /// Whether the next call has to wait for those pauses to end.
    pause_pending: bool,
}

impl FairShare {
    /// Returns whether the user has time left in this round, and no pause to wait out.
    pub(crate) fn has_turn(&self, user: &str) -> bool {
        let users = self.users.borrow();
        self.total.get() < ROUND_LIMIT
            && users
                .get(user)
                .is_none_or(|it| !it.throttled && !it.pause_pending)
    }

    /// Runs forever, starting new rounds in the background while only one user is active. Each
    /// round replenishes that user's share, so the user is throttled only if their calls keep this
    /// task from running. Avoiding throttling matters because each wait splits a batch of edits in
    /// two.
    pub(crate) async fn begin_rounds<E: Env>(&self, env: &E) {
        loop {
            let mark = self.early_round.mark();
            self.early_round.changed(mark).await;
            let round = self.rounds.get();
            env.yield_now().await;
            if self.rounds.get() == round {
                self.begin_round(env.now());
            }
        }
    }

    /// Returns whether this user's share, or the combined share of all users, is used up.
    pub(crate) fn is_share_exhausted(&self, user: &str) -> bool {
        let throttled = self.users.borrow().get(user).is_some_and(|it| it.throttled);
        throttled || self.is_round_over()
    }

    /// Returns whether the combined share of all users is used up.
    pub(crate) fn is_round_over(&self) -> bool {
        self.total.get() >= ROUND_LIMIT
    }

    /// Records that the user's last call was a listing with the given duration.
    pub(crate) fn note_listing(&self, env: &(impl Clock + Compute), user: &str, elapsed: Duration) {
        let now = env.now();
        if now < self.contended_until.get()
            && self.is_cpu_contended(env, now)
            && let Some(usage) = self.users.borrow_mut().get_mut(user)
        {
            let pause = (elapsed * PAUSE_FACTOR).min(PAUSE_MAX);
            let until = usage.paused_until.max(now) + pause;
            usage.paused_until = until.min(now + TOTAL_PAUSE_MAX);
            usage.pause_pending = until >= now + PAUSE_MIN;
        }
    }

    fn is_cpu_contended(&self, compute: &impl Compute, now: Tick) -> bool {
        let mut cpu_pressure = self.cpu_pressure.get();
        if now.since(cpu_pressure.checked_at) >= CPU_CHECK_INTERVAL {
            cpu_pressure.checked_at = now;
            if compute.is_cpu_contended() {
                cpu_pressure.cpu_bound_until = now + CPU_BOUND_HOLD;
            }
            self.cpu_pressure.set(cpu_pressure);
        }
        now < cpu_pressure.cpu_bound_until
    }

    /// Takes the user's pending pause. Only one call waits out the pause for the preceding
    /// listings. The user's other calls continue.
    pub(crate) fn take_pause(&self, user: &str) -> Option<Tick> {
        let mut users = self.users.borrow_mut();
        let usage = users.get_mut(user).filter(|usage| usage.pause_pending)?;
        usage.pause_pending = false;
        Some(usage.paused_until)
    }

    /// Replenishes the shares.
    pub(crate) fn begin_round(&self, now: Tick) {
        self.rounds.set(self.rounds.get() + 1);
        self.total.set(Duration::ZERO);
        let decay = match now < self.contended_until.get() {
            // Decaying by half the limit makes a throttled user skip every other round. A skipped
            // round is very short if no other user has work to do.
            true => CONTENDED_LIMIT / 2,
            false => UNCONTENDED_LIMIT,
        };
        self.users.borrow_mut().retain(|_, usage| {
            usage.time = usage.time.saturating_sub(decay);
            usage.throttled &= usage.time >= decay;
            !usage.time.is_zero() || usage.paused_until > now
        });
    }

    /// Runs a call, passing it the current time, and charges its duration to the user. Returns the
    /// duration.
    pub(crate) fn take(&self, clock: &impl Clock, user: &str, call: impl FnOnce(Tick)) -> Duration {
        let started = clock.now();
        call(started);
        let now = clock.now();
        let elapsed = now.since(started);
        let mut last = self.last_user.borrow_mut();
        if *last != user {
            if !last.is_empty() {
                self.contended_until.set(now.after_ms(CONTENTION_WINDOW_MS));
            }
            user.clone_into(&mut last);
        }
        let limit = if now < self.contended_until.get() {
            self.total.set(self.total.get() + elapsed);
            CONTENDED_LIMIT
        } else {
            UNCONTENDED_LIMIT
        };
        let mut users = self.users.borrow_mut();
        let usage = match users.get_mut(user) {
            Some(usage) => usage,
            None => users.entry(user.to_owned()).or_default(),
        };
        usage.time += elapsed;
        usage.throttled |= usage.time >= limit;
        if limit == UNCONTENDED_LIMIT && usage.time >= EARLY_ROUND_AFTER {
            self.early_round.notify();
        }
        elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sim::World;
    use std::pin::pin;
    use std::task::{Context, Waker};

    /// Each call takes 0.1 ms.
    struct SlowCalls(Cell<u64>);

    impl Clock for SlowCalls {
        fn now(&self) -> Tick {
            self.0.set(self.0.get() + 100_000);
            Tick(self.0.get())
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        async fn sleep_until(&self, _: Tick) {}
    }

    #[test]
    fn one_user_cannot_starve_others() {
        let (share, clock) = (FairShare::default(), SlowCalls(Cell::new(0)));
        for _ in 0..30 {
            share.take(&clock, "greedy", |_| {});
            assert!(
                !share.is_share_exhausted("greedy"),
                "no other user is active"
            );
        }
        share.take(&clock, "modest", |_| {});
        share.take(&clock, "greedy", |_| {});
        for _ in 0..2 {
            share.begin_round(clock.now());
        }
        assert!(share.is_share_exhausted("greedy"));
        assert!(!share.is_share_exhausted("modest"));
        for user in 0..10 {
            share.take(&clock, &format!("user {user}"), |_| {});
        }
        assert!(share.is_share_exhausted("nobody"), "all shares are used up");
    }

    #[test]
    fn lone_user_waits_only_if_other_tasks_could_not_run() {
        let world = World::new(1);
        let env = world.env_of(world.add_client("nn1"));
        let (share, clock) = (FairShare::default(), SlowCalls(Cell::new(0)));
        let mut rounds = pin!(share.begin_rounds(&env));
        let mut let_others_run = || {
            let mut context = Context::from_waker(Waker::noop());
            assert!(rounds.as_mut().poll(&mut context).is_pending());
        };
        let_others_run();
        for _ in 0..100 {
            for _ in 0..15 {
                share.take(&clock, "alone", |_| {});
                assert!(!share.is_share_exhausted("alone"));
            }
            let_others_run();
        }
        let consecutive_calls = (0..1_000).take_while(|_| {
            share.take(&clock, "alone", |_| {});
            !share.is_share_exhausted("alone")
        });
        assert!(
            consecutive_calls.count() < 50,
            "the share should run out after 5 ms without yielding"
        );
    }

    /// Reports that the machine is always CPU-bound.
    impl Compute for SlowCalls {
        fn is_cpu_contended(&self) -> bool {
            true
        }
    }

    #[test]
    fn large_listings_are_paused_under_cpu_contention() {
        let (share, clock) = (FairShare::default(), SlowCalls(Cell::new(1 << 30)));
        let list = |took_ms| {
            share.take(&clock, "lister", |_| {});
            share.note_listing(&clock, "lister", Duration::from_millis(took_ms));
        };
        list(1);
        assert_eq!(share.take_pause("lister"), None, "no other user is active");
        share.take(&clock, "modest", |_| {});
        // The second listing appears to have taken a very long time.
        list(1);
        list(1_000);
        let until = share.take_pause("lister").expect("a pause is pending");
        let pause = until.since(clock.now());
        assert!(pause > Duration::from_millis(19) && pause <= Duration::from_millis(20));
        for _ in 0..1_000 {
            list(1);
        }
        let until = share.take_pause("lister").expect("a pause is pending");
        assert!(until.since(clock.now()) <= TOTAL_PAUSE_MAX);
        assert_eq!(
            share.take_pause("lister"),
            None,
            "the user's other callers should continue"
        );
        assert_eq!(share.take_pause("modest"), None);
    }

    #[test]
    fn small_listings_are_not_paused() {
        let (share, clock) = (FairShare::default(), SlowCalls(Cell::new(1 << 30)));
        for user in ["other", "lister"] {
            share.take(&clock, user, |_| {});
        }
        share.note_listing(&clock, "lister", Duration::from_micros(10));
        assert_eq!(share.take_pause("lister"), None);
    }

    #[test]
    fn cpu_contention_persists_through_a_brief_lull() {
        struct Quiet;
        impl Compute for Quiet {}
        let (share, now) = (FairShare::default(), Tick::from_ms(1_000));
        assert!(share.is_cpu_contended(&SlowCalls(Cell::new(0)), now));
        assert!(share.is_cpu_contended(&Quiet, now + CPU_CHECK_INTERVAL));
        assert!(!share.is_cpu_contended(&Quiet, now + CPU_BOUND_HOLD));
    }

    #[test]
    fn long_calls_give_other_users_more_turns() {
        let rounds = |contended: bool| {
            let (share, clock) = (FairShare::default(), SlowCalls(Cell::new(0)));
            if contended {
                share.take(&clock, "modest", |_| {});
            }
            share.take(&clock, "greedy", |_| {
                clock.0.set(clock.0.get() + 50_000_000)
            });
            let mut rounds = 0;
            while share.is_share_exhausted("greedy") {
                share.begin_round(clock.now());
                assert!(!share.is_share_exhausted("modest"));
                rounds += 1;
            }
            rounds
        };
        assert!(rounds(false) > 4);
        assert!(rounds(true) > 2 * rounds(false));
    }
}
