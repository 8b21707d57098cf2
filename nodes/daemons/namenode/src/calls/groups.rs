//! Resolves callers' groups. Lookups run on their own threads, so a slow directory service only
//! delays calls from the users being looked up.

use crate::config::{GroupLookup, NamenodeConfig};
use hadal_env::{Env, LOOKUP_TIMEOUT_MS, LookupPool, Notify, until};
use hadal_namesystem::Caller;
use hadal_types::{LogLimit, Tick};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The age in milliseconds at which a user's groups are refreshed. The old groups are used until
/// the lookup completes. The lookup function may have its own cache that keeps results for longer.
const FRESH_MS: u64 = 1_000;
/// If a user has been idle for this many milliseconds, their next call waits up to
/// [`REFRESH_TIMEOUT_MS`] for fresh groups.
const IDLE_MS: u64 = 10_000;
const REFRESH_TIMEOUT_MS: u64 = 1_000;
/// The age in milliseconds at which cached groups expire, no matter how slow the directory service
/// is. HDFS caches groups for the same time (`hadoop.security.groups.cache.secs`).
const EXPIRY_MS: u64 = 300_000;
/// The maximum number of cached users. Hadoop clients can make up any number of user names, so the
/// cache is bounded, and eviction spares recently active users.
const USERS_MAX: usize = 10_000;
/// The interval between probe lookups.
const PROBE_INTERVAL_MS: u64 = 2_000;
/// The time that a probe may take.
const PROBE_MS: u64 = 5_000;
/// The number of user names that probes rotate through. A name must have expired from all negative
/// caches before it is used again.
const PROBE_NAMES: u32 = 80;
/// The start of the made-up user names with which a NameNode probes the directory service.
pub const PROBE_USER_PREFIX: &str = "hadal-probe-";

/// A user with known groups.
struct User {
    caller: Rc<Caller>,
    looked_up: Tick,
    refresh: Refresh,
}

/// The state of the lookup that refreshes a user's groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    /// No call has requested a refresh.
    NotRequested,
    /// A call requested a refresh, but too many lookups were in progress.
    Wanted,
    /// A refresh is in progress, and calls wait for it until the given time.
    InProgress(Tick),
    /// A refresh failed, and the next one is due at the given time.
    Failed(Tick),
}

/// What a call must do to obtain its user's groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NextStep {
    Use,
    /// Start a lookup, then check again.
    LookUp,
    /// Wait for the lookup until the given time, then fall back to the old groups.
    WaitUntil(Tick),
    /// Wait for a lookup, because the groups are unknown or have expired.
    Wait,
}

/// A cache of users' groups.
pub(crate) struct Groups {
    lookup: GroupLookup,
    threads: LookupPool,
    superuser: String,
    supergroup: String,
    /// The half of the cache that holds the most recently active users.
    users: RefCell<BTreeMap<String, User>>,
    /// The older half of the cache. A user who calls again is moved to the recent half.
    older_users: RefCell<BTreeMap<String, User>>,
    /// Users that are being looked up and have no cached groups.
    new: RefCell<Vec<String>>,
    lookups_in_progress: Cell<usize>,
    /// When a lookup last finished, or when one started while no others were in progress.
    progress_at: Cell<Tick>,
    /// When the current probe started. After a run of slow or failed probes, this is when the first
    /// of them started.
    probing_since: Cell<Option<Tick>>,
    /// When and why lookups failed, for users who have no cached groups.
    failures: RefCell<BTreeMap<String, (Tick, String)>>,
    failure_log: LogLimit,
    /// Notified when a lookup completes.
    lookup_done: Notify,
}

impl Groups {
    pub(crate) fn new(config: &NamenodeConfig) -> Self {
        let settings = &config.namesystem;
        let lookup = Arc::clone(&config.groups);
        Self {
            threads: config.group_threads.clone(),
            ..Self::with_lookup(lookup, &settings.superuser, &settings.supergroup)
        }
    }

    fn with_lookup(lookup: GroupLookup, superuser: &str, supergroup: &str) -> Self {
        Self {
            lookup,
            threads: LookupPool::inline(),
            superuser: superuser.to_owned(),
            supergroup: supergroup.to_owned(),
            users: RefCell::default(),
            older_users: RefCell::default(),
            new: RefCell::default(),
            lookups_in_progress: Cell::new(0),
            progress_at: Cell::default(),
            probing_since: Cell::new(None),
            failures: RefCell::default(),
            failure_log: LogLimit::default(),
            lookup_done: Notify::new(),
        }
    }

    /// Returns a user and their groups, or `None` if the groups are not known yet. Use
    /// [`ensure_known`] to wait for them.
    pub(crate) fn caller(&self, user: &str) -> Option<Rc<Caller>> {
        self.with(user, |cached| Rc::clone(&cached.caller))
    }

    /// Explains why [`Self::caller`] does not know a user.
    pub(crate) fn why_unknown(&self, user: &str) -> String {
        match self.failures.borrow().get(user) {
            Some((_, reason)) => reason.clone(),
            None => format!("the groups of {user} are being looked up; try again"),
        }
    }

    fn has_just_failed(&self, user: &str, arrived: Tick) -> bool {
        let failures = self.failures.borrow();
        failures
            .get(user)
            .is_some_and(|(at, _)| arrived.ms_since(*at) < FRESH_MS)
    }

    /// Returns whether a call that arrived at the given time can use the cached groups without
    /// triggering a refresh.
    pub(crate) fn are_fresh(&self, user: &str, arrived: Tick) -> bool {
        self.with(user, |cached| arrived.ms_since(cached.looked_up) < FRESH_MS) == Some(true)
    }

    /// Returns how long lookups have been in progress without any of them finishing.
    pub(crate) fn stalled_ms(&self, now: Tick) -> u64 {
        match self.lookups_in_progress.get() {
            0 => 0,
            _ => now.ms_since(self.progress_at.get()),
        }
    }

    /// Returns whether the lookups made by [`probe`] keep hanging or failing.
    pub(crate) fn is_probe_stuck(&self, now: Tick, is_active: bool) -> bool {
        // If an outage affects both NameNodes, the standby must report it before the active
        // NameNode tries to hand over. This must hold even if the standby's probe started a full
        // interval later.
        let limit_ms = if is_active {
            PROBE_MS + 2 * PROBE_INTERVAL_MS
        } else {
            PROBE_MS
        };
        let since = self.probing_since.get();
        since.is_some_and(|since| now.ms_since(since) >= limit_ms)
    }

    fn start_probe(&self, now: Tick) {
        self.probing_since
            .set(self.probing_since.get().or(Some(now)));
    }

    fn finish_probe(&self, took_ms: u64) {
        // A lookup that eventually times out does not mean that the directory service has
        // recovered.
        if took_ms < PROBE_MS {
            self.probing_since.set(None);
        }
    }

    /// Decides what a call that arrived at the given time must do. Expired groups are evicted.
    fn next(&self, user: &str, requester: &str, arrived: Tick) -> NextStep {
        let next = self.with(user, |cached| {
            let age_ms = arrived.ms_since(cached.looked_up);
            match cached.refresh {
                _ if age_ms < FRESH_MS => NextStep::Use,
                _ if age_ms >= EXPIRY_MS => NextStep::Wait,
                Refresh::InProgress(until) if arrived < until => NextStep::WaitUntil(until),
                Refresh::InProgress(_) => NextStep::Use,
                Refresh::Failed(due) if arrived < due => NextStep::Use,
                _ if !self.threads.has_room(requester) => {
                    cached.refresh = Refresh::Wanted;
                    NextStep::Use
                }
                refresh => {
                    let was_idle = refresh == Refresh::NotRequested && age_ms >= IDLE_MS;
                    let timeout_ms = if was_idle { REFRESH_TIMEOUT_MS } else { 0 };
                    cached.refresh = Refresh::InProgress(arrived.after_ms(timeout_ms));
                    NextStep::LookUp
                }
            }
        });
        if next == Some(NextStep::Wait) {
            let evicted = self.users.borrow_mut().remove(user);
            if evicted.is_some_and(|it| matches!(it.refresh, Refresh::InProgress(_))) {
                self.new.borrow_mut().push(user.to_owned());
            }
        }
        next.unwrap_or(NextStep::Wait)
    }

    /// Runs `f` on a user's cache entry.
    fn with<T>(&self, user: &str, f: impl FnOnce(&mut User) -> T) -> Option<T> {
        if let Some(cached) = self.users.borrow_mut().get_mut(user) {
            return Some(f(cached));
        }
        let mut cached = self.older_users.borrow_mut().remove(user)?;
        let found = f(&mut cached);
        self.remember(user.to_owned(), cached);
        Some(found)
    }

    fn remember(&self, user: String, cached: User) {
        let mut users = self.users.borrow_mut();
        if users.len() >= USERS_MAX / 2 {
            self.older_users.replace(std::mem::take(&mut *users));
        }
        users.insert(user, cached);
    }

    /// Clears the cache, so that each user is looked up again before their next call is answered.
    pub(crate) fn forget(&self) {
        self.users.borrow_mut().clear();
        self.older_users.borrow_mut().clear();
        self.failures.borrow_mut().clear();
    }

    fn finish_lookup(&self, user: String, found: Result<Vec<String>, String>, now: Tick) {
        self.lookups_in_progress
            .set(self.lookups_in_progress.get() - 1);
        self.progress_at.set(now);
        self.new.borrow_mut().retain(|new| *new != user);
        match found {
            Ok(groups) => self.record_groups(user, groups, now),
            // Groups make no difference to the superuser, who may be needed during an outage.
            Err(_) if user == self.superuser => self.record_groups(user, Vec::new(), now),
            Err(reason) => self.record_failure(user, reason, now),
        }
        self.lookup_done.notify();
    }

    /// Keeps the user's old groups until they expire. Assuming no groups instead would not be safe,
    /// because a mode or an ACL can deny a group what it grants to others.
    fn record_failure(&self, user: String, reason: String, now: Tick) {
        if let Some(suppressed) = self.failure_log.admit(now) {
            tracing::warn!("{reason}{suppressed}");
        }
        let retry = Refresh::Failed(now.after_ms(FRESH_MS));
        if self.with(&user, |cached| cached.refresh = retry).is_none() {
            let mut failures = self.failures.borrow_mut();
            if failures.len() >= USERS_MAX {
                failures.clear();
            }
            failures.insert(user, (now, reason));
        }
    }

    fn record_groups(&self, user: String, groups: Vec<String>, now: Tick) {
        self.failures.borrow_mut().remove(&user);
        let caller = Caller::new(user.clone(), groups, &self.superuser, &self.supergroup);
        let cached = User {
            caller: Rc::new(caller),
            looked_up: now,
            refresh: Refresh::NotRequested,
        };
        self.older_users.borrow_mut().remove(&user);
        self.remember(user, cached);
    }
}

/// Resolves once the user's cached groups are recent enough for a call that `arrived` at the given
/// time, which is usually immediately. Also resolves if too many calls are already waiting, if the
/// lookup fails, or after [`LOOKUP_TIMEOUT_MS`]. The lookup uses the share of `requester`.
pub(crate) async fn ensure_known<E: Env>(
    env: &E,
    groups: &Rc<Groups>,
    user: &str,
    requester: &str,
    arrived: Tick,
) {
    let mut slot = None;
    loop {
        match groups.next(user, requester, arrived) {
            NextStep::Use => return,
            NextStep::LookUp => {
                look_up(env, groups, user, requester);
                continue;
            }
            NextStep::WaitUntil(deadline) => {
                let lookup_done = groups.lookup_done.changed(groups.lookup_done.mark());
                match until(env, deadline, lookup_done).await {
                    Some(()) => continue,
                    None => return,
                }
            }
            NextStep::Wait if groups.has_just_failed(user, arrived) => return,
            NextStep::Wait => {}
        }
        if slot.is_none() {
            slot = groups.threads.begin_waiting(requester).ok();
            if slot.is_none() {
                return;
            }
        }
        let is_new = !groups.new.borrow().iter().any(|new| new == user);
        if is_new && groups.threads.has_room(requester) {
            groups.new.borrow_mut().push(user.to_owned());
            look_up(env, groups, user, requester);
        }
        // Lookups complete on this thread, so none can have completed since the check above.
        let lookup_done = groups.lookup_done.changed(groups.lookup_done.mark());
        if until(env, arrived.after_ms(LOOKUP_TIMEOUT_MS), lookup_done)
            .await
            .is_none()
        {
            return;
        }
    }
}

/// Probes the directory service forever. A standby has no callers to look up, so it could not
/// otherwise tell whether an outage that affects the active NameNode affects the standby too.
pub(crate) async fn probe<E: Env>(env: E, groups: Rc<Groups>) {
    for number in (0..PROBE_NAMES).cycle() {
        // Use a made-up name. A real user could be found in a cache or in `/etc/passwd` without
        // contacting the directory service.
        let name = format!("{PROBE_USER_PREFIX}{number}");
        let (lookup, started) = (Arc::clone(&groups.lookup), env.now());
        groups.start_probe(started);
        // No user has the empty name, so the probe has its own share of the threads.
        if let Ok(Ok(_)) = groups.threads.run("", move || lookup(&name)).await {
            groups.finish_probe(env.now().ms_since(started));
        }
        groups.lookup_done.notify();
        env.sleep_until(started.after_ms(PROBE_INTERVAL_MS)).await;
    }
}

fn look_up<E: Env>(env: &E, groups: &Rc<Groups>, user: &str, requester: &str) {
    if groups.lookups_in_progress.get() == 0 {
        groups.progress_at.set(env.now());
    }
    groups
        .lookups_in_progress
        .set(groups.lookups_in_progress.get() + 1);
    let (lookup, name) = (Arc::clone(&groups.lookup), user.to_owned());
    let started = groups.threads.start(requester, move || lookup(&name));
    let (clock, groups, user) = (env.clone(), Rc::clone(groups), user.to_owned());
    env.spawn("namenode groups", async move {
        let found = match started {
            Ok(lookup) => lookup.await,
            Err(error) => Err(format!("cannot look up the groups of {user}: {error}")),
        };
        groups.finish_lookup(user, found, clock.now());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> User {
        let caller = Caller {
            user: name.to_owned(),
            groups: Vec::new(),
            superuser: false,
        };
        User {
            caller: Rc::new(caller),
            looked_up: Tick(0),
            refresh: Refresh::NotRequested,
        }
    }

    /// Hadoop clients assert their own identity, so they can make up any number of names.
    #[test]
    fn made_up_users_do_not_evict_active_users() {
        let groups = Groups::with_lookup(Arc::new(|_| Ok(Vec::new())), "hdfs", "supergroup");
        for name in ["ann", "gone"] {
            groups.remember(name.to_owned(), user(name));
        }
        for number in 0..5 * USERS_MAX {
            let name = format!("invented-{number}");
            groups.remember(name.clone(), user(&name));
            assert!(groups.caller("ann").is_some());
        }
        assert!(groups.caller("gone").is_none());
        let cached = groups.users.borrow().len() + groups.older_users.borrow().len();
        assert!(cached <= USERS_MAX, "{cached}");
    }

    fn cache_with_user(name: &str) -> Groups {
        let groups = Groups::with_lookup(Arc::new(|_| Ok(Vec::new())), "hdfs", "supergroup");
        groups.lookups_in_progress.set(1);
        groups.finish_lookup(name.to_owned(), Ok(vec!["supergroup".to_owned()]), Tick(0));
        groups
    }

    #[test]
    fn first_call_after_idle_period_waits_for_fresh_groups() {
        let groups = cache_with_user("ann");
        let later = Tick::from_ms(IDLE_MS);
        let deadline = later.after_ms(REFRESH_TIMEOUT_MS);
        assert_eq!(groups.next("ann", "ann", later), NextStep::LookUp);
        assert_eq!(
            groups.next("ann", "ann", later),
            NextStep::WaitUntil(deadline)
        );
        assert_eq!(
            groups.next("ann", "ann", deadline),
            NextStep::Use,
            "the wait should be bounded"
        );
        groups.lookups_in_progress.set(1);
        groups.finish_lookup("ann".to_owned(), Ok(Vec::new()), later);
        assert_eq!(groups.next("ann", "ann", later), NextStep::Use);
        assert!(!groups.caller("ann").unwrap().superuser);
    }

    /// An active user never waits, even if their own lookup is slow or other users' lookups occupy
    /// all the threads.
    #[test]
    fn active_user_does_not_wait_for_a_slow_directory_service() {
        for others in [0, 1_000] {
            let groups = cache_with_user("ann");
            let start = |number: u32| groups.threads.start(&number.to_string(), || ());
            let _unfinished: Vec<_> = (0..others).map(start).collect();
            for ms in (0..EXPIRY_MS).step_by(500) {
                let next = groups.next("ann", "ann", Tick::from_ms(ms));
                assert!(matches!(next, NextStep::Use | NextStep::LookUp), "{next:?}");
            }
            assert_eq!(
                groups.next("ann", "ann", Tick::from_ms(EXPIRY_MS)),
                NextStep::Wait
            );
        }
    }

    #[test]
    fn standby_reports_stuck_lookups_before_the_active_does() {
        let (active, standby) = (cache_with_user("ann"), cache_with_user("ann"));
        let at = |intervals: u64| Tick::from_ms(intervals * PROBE_INTERVAL_MS);
        active.start_probe(at(0));
        standby.start_probe(at(1));
        assert!(standby.is_probe_stuck(at(4), false));
        assert!(!active.is_probe_stuck(at(4), true));
        assert!(active.is_probe_stuck(at(5), true));

        standby.finish_probe(2 * PROBE_MS);
        standby.start_probe(at(6));
        assert!(standby.is_probe_stuck(at(6), false));
        standby.finish_probe(1);
        assert!(!standby.is_probe_stuck(at(10), false));
    }

    #[test]
    fn failed_refresh_keeps_the_old_groups_until_they_expire() {
        let groups = cache_with_user("ann");
        let fail = |now| {
            groups.lookups_in_progress.set(1);
            groups.finish_lookup("ann".into(), Err("LDAP is down".into()), now);
        };
        for now in [FRESH_MS, EXPIRY_MS - 1].map(Tick::from_ms) {
            assert_eq!(groups.next("ann", "ann", now), NextStep::LookUp);
            fail(now);
            assert_eq!(groups.next("ann", "ann", now), NextStep::Use);
            assert!(groups.caller("ann").unwrap().superuser);
        }
        let expired = Tick::from_ms(EXPIRY_MS);
        assert_eq!(groups.next("ann", "ann", expired), NextStep::Wait);
        fail(expired);
        assert_eq!(groups.caller("ann"), None);
        assert_eq!(groups.why_unknown("ann"), "LDAP is down");
    }
}
