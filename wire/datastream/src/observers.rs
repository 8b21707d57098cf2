//! Routes reads that do not have to go to the active NameNode. Decides which NameNode to try, and
//! whether to run an msync first (`ObserverReadProxyProvider` in HDFS).

use alloc::vec::Vec;
use hadal_types::{HaState, Tick};

/// How long a NameNode's state is cached before it is queried again.
const STATE_MS: u64 = 10_000;
/// How long to skip a NameNode after it fails.
const SKIP_FAILED_MS: u64 = 5_000;

/// Selects which NameNodes serve namespace reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReadFrom {
    /// Read from the active NameNode. Every read is linearizable.
    #[default]
    Active,
    /// Read from an observer, falling back to the active NameNode if there is none.
    Observer,
    /// Read from an observer if possible, then from a standby, and finally from the active
    /// NameNode.
    Standby,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct NamenodeInfo {
    /// When the NameNode's state was last queried, and what it reported.
    state: Option<(Tick, Option<HaState>)>,
    skip_until: Tick,
}

/// What a client knows about the NameNodes that it may read from.
#[derive(Clone, Debug)]
pub struct Observers {
    from: ReadFrom,
    auto_msync_ms: Option<u64>,
    last_msync: Option<Tick>,
    info: Vec<NamenodeInfo>,
    /// The NameNode that most recently served a read.
    current: usize,
}

impl Observers {
    /// Creates the state for the given number of NameNodes, whose roles are initially unknown.
    #[must_use]
    pub fn new(from: ReadFrom, auto_msync_ms: Option<u64>, namenodes: usize) -> Self {
        Self {
            from,
            auto_msync_ms,
            last_msync: None,
            info: (0..namenodes).map(|_| NamenodeInfo::default()).collect(),
            current: 0,
        }
    }

    /// Returns whether a read that starts at `now` must be preceded by an msync.
    #[must_use]
    pub fn wants_msync(&self, now: Tick) -> bool {
        match (self.last_msync, self.auto_msync_ms) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(at), Some(period)) => at.after_ms(period) <= now,
        }
    }

    /// Records a successful msync that started at `started`.
    pub fn handle_synced(&mut self, started: Tick) {
        self.last_msync = self.last_msync.max(Some(started));
    }

    /// Returns the NameNodes whose state must be queried, and marks them as queried.
    pub fn take_unknown(&mut self, now: Tick) -> Vec<usize> {
        let mut unknown = Vec::new();
        for (index, info) in self.info.iter_mut().enumerate() {
            let fresh = info
                .state
                .is_some_and(|(at, _)| now < at.after_ms(STATE_MS));
            if !fresh && info.skip_until <= now {
                let previous = info.state.and_then(|(_, state)| state);
                info.state = Some((now, previous));
                unknown.push(index);
            }
        }
        unknown
    }

    /// Records the state that a NameNode reported.
    pub fn handle_state(&mut self, now: Tick, namenode: usize, state: HaState) {
        self.info[namenode].state = Some((now, Some(state)));
    }

    /// Returns the NameNodes to try, in order of preference. Observers come before standbys, and
    /// within each group, the one that served the last read comes first.
    #[must_use]
    pub fn candidates(&self, now: Tick) -> Vec<usize> {
        let count = self.info.len();
        let in_state = |role: HaState| {
            let rotation = (0..count).map(move |at| (self.current + at) % count);
            rotation.filter(move |index| {
                let info = &self.info[*index];
                let has_state = info.state.is_some_and(|(_, state)| state == Some(role));
                has_state && info.skip_until <= now
            })
        };
        match self.from {
            ReadFrom::Active => Vec::new(),
            ReadFrom::Observer => in_state(HaState::Observer).collect(),
            ReadFrom::Standby => in_state(HaState::Observer)
                .chain(in_state(HaState::Standby))
                .collect(),
        }
    }

    /// Records that a NameNode served a read.
    pub fn handle_served(&mut self, namenode: usize) {
        self.current = namenode;
    }

    /// Records that a NameNode could not serve a read, because it is lagging or lacks the necessary
    /// information. Its state is queried again before the next read.
    pub fn handle_rejected(&mut self, namenode: usize) {
        self.info[namenode].state = None;
    }

    /// Records that a NameNode is unreachable or unresponsive.
    pub fn handle_failed(&mut self, now: Tick, namenode: usize) {
        self.info[namenode] = NamenodeInfo {
            state: None,
            skip_until: now.after_ms(SKIP_FAILED_MS),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Tick {
        Tick(0).after_ms(ms)
    }

    fn one_of_each_role(from: ReadFrom) -> Observers {
        let mut observers = Observers::new(from, None, 3);
        assert_eq!(observers.take_unknown(at_ms(1)), [0, 1, 2]);
        observers.handle_state(at_ms(1), 0, HaState::Active);
        observers.handle_state(at_ms(1), 1, HaState::Standby);
        observers.handle_state(at_ms(1), 2, HaState::Observer);
        observers
    }

    #[test]
    fn observers_precede_standbys_and_active_is_excluded() {
        assert_eq!(
            one_of_each_role(ReadFrom::Standby).candidates(at_ms(2)),
            [2, 1]
        );
        assert_eq!(
            one_of_each_role(ReadFrom::Observer).candidates(at_ms(2)),
            [2]
        );
        assert!(
            one_of_each_role(ReadFrom::Active)
                .candidates(at_ms(2))
                .is_empty()
        );
    }

    #[test]
    fn state_is_refreshed_after_expiry_rejection_or_failure() {
        let mut observers = one_of_each_role(ReadFrom::Observer);
        assert!(observers.take_unknown(at_ms(9_000)).is_empty());
        observers.handle_rejected(2);
        assert_eq!(observers.take_unknown(at_ms(9_000)), [2]);
        assert!(observers.candidates(at_ms(9_000)).is_empty());
        observers.handle_failed(at_ms(9_000), 1);
        assert!(observers.take_unknown(at_ms(9_001)).is_empty());
        assert_eq!(observers.take_unknown(at_ms(14_000)), [0, 1]);
    }

    #[test]
    fn failed_observer_is_skipped_temporarily() {
        let mut observers = one_of_each_role(ReadFrom::Standby);
        observers.handle_failed(at_ms(10), 2);
        assert_eq!(observers.candidates(at_ms(11)), [1]);
        observers.handle_served(1);
        let later = at_ms(6_000);
        assert_eq!(observers.take_unknown(later), [2]);
        observers.handle_state(later, 2, HaState::Observer);
        assert_eq!(observers.candidates(later), [2, 1]);
    }

    #[test]
    fn msync_runs_before_first_read_and_then_periodically() {
        let synced_once = |auto| {
            let mut observers = Observers::new(ReadFrom::Observer, auto, 1);
            assert!(observers.wants_msync(at_ms(5)));
            observers.handle_synced(at_ms(5));
            observers
        };
        assert!(!synced_once(None).wants_msync(at_ms(1 << 40)));
        assert!(synced_once(Some(0)).wants_msync(at_ms(5)));
        let period = synced_once(Some(1_000));
        assert!(!period.wants_msync(at_ms(1_004)) && period.wants_msync(at_ms(1_005)));
    }
}
