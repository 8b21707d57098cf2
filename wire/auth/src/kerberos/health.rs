//! Determines whether an acceptor can work. Refused logins are no evidence, because any client can
//! cause them and a standby may see no logins at all. The acceptor's files are checked instead.

use super::Logins;
use hadal_gssapi::check_replay_cache;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Weak;
use std::time::{Duration, Instant};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// No token makes the library compute for this long, so it must be waiting for a file.
const STUCK_AFTER: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Health(Mutex<Findings>);

#[derive(Default)]
struct Findings {
    failure: Option<String>,
    key_problem: Option<String>,
    /// When each unfinished library call began.
    calls: Vec<Instant>,
}

impl Health {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock()
    }

    /// Makes a library call, which counts as a problem if it hangs.
    pub(super) fn timed<T>(&self, call: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        self.findings().calls.push(started);
        let result = call();
        let calls = &mut self.findings().calls;
        let at = calls.iter().position(|it| *it == started);
        calls.swap_remove(at.expect("the call was recorded above"));
        result
    }

    pub(super) fn set_key_problem(&self, problem: Option<String>) {
        self.findings().key_problem = problem;
    }

    pub(super) fn problem(&self) -> Option<String> {
        let findings = self.findings();
        if findings.calls.iter().any(|it| it.elapsed() >= STUCK_AFTER) {
            return Some("access to the keytab or the replay cache is stuck".into());
        }
        findings.failure.clone().or(findings.key_problem.clone())
    }
}

/// Checks the keytab and the replay cache for as long as the acceptor exists.
pub(super) fn watch(logins: &Weak<Logins>) {
    let mut has_failed = false;
    while let Some(logins) = logins.upgrade() {
        let check = || logins.open_keys().and_then(|_| check_replay_cache());
        let failure = logins.health.timed(check).err();
        // A single failure may only mean that the keytab is being replaced.
        let is_repeated = std::mem::replace(&mut has_failed, failure.is_some());
        logins.health.findings().failure = failure.filter(|_| is_repeated).map(|it| it.to_string());
        std::thread::sleep(CHECK_INTERVAL);
    }
}
