//! The thread that reloads an identity's files and logs any action that the operator needs to take.

use crate::certificates::identity::{RENEW_DAYS, WeakIdentity};
use std::mem::discriminant;
use std::thread::{self, Thread};
use std::time::{Duration, Instant, SystemTime};

/// How often the files are checked.
const PERIOD: Duration = Duration::from_secs(60);
/// How often the message about an ongoing problem is repeated.
const REMINDER: Duration = Duration::from_secs(24 * 3600);

/// Starts the thread. Unparking it triggers an immediate reload.
pub(crate) fn start(identity: WeakIdentity) -> Option<Thread> {
    let thread = thread::Builder::new().name("certificates".into());
    match thread.spawn(move || run(&identity)) {
        Ok(running) => Some(running.thread().clone()),
        Err(error) => {
            tracing::error!(
                "cannot start the certificate reload thread, so new certificates will not be picked up: {error}"
            );
            None
        }
    }
}

fn run(identity: &WeakIdentity) {
    let mut reload_failed = Reminder::default();
    let mut expiring = Reminder::default();
    loop {
        thread::park_timeout(PERIOD);
        let Some(identity) = identity.upgrade() else {
            return;
        };
        let holder = identity.principal();
        match identity.refresh(SystemTime::now()) {
            Ok(changed) => {
                reload_failed.forget();
                if changed {
                    let days = identity.days_left(SystemTime::now());
                    tracing::info!(
                        "{holder} loaded new certificate files; its certificate is valid for {days} more days"
                    );
                }
            }
            Err(error) if reload_failed.should_log(discriminant(&error)) => tracing::error!(
                "{holder} is keeping its old certificate because the new files are unusable: {error}"
            ),
            Err(_) => {}
        }
        let days = identity.days_left(SystemTime::now());
        if days >= RENEW_DAYS || !expiring.should_log(days) {
            continue;
        }
        match days {
            0.. => tracing::warn!(
                "the certificate of {holder} expires in {days} days; renew it with `hadal tls renew`"
            ),
            _ => tracing::error!(
                "the certificate of {holder} has expired and peers will reject it; renew it with `hadal tls renew`"
            ),
        }
    }
}

/// The last condition that was logged, and when.
struct Reminder<T>(Option<(T, Instant)>);

impl<T> Default for Reminder<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> Reminder<T> {
    /// Returns whether to log `condition` now, either because it is new or because it was last
    /// logged at least `REMINDER` ago.
    fn should_log(&mut self, condition: T) -> bool {
        let should_log = !matches!(&self.0, Some((logged, at)) if *logged == condition && at.elapsed() < REMINDER);
        if should_log {
            self.0 = Some((condition, Instant::now()));
        }
        should_log
    }

    fn forget(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_logged_daily_and_changes_immediately() {
        let mut reminder = Reminder::default();
        assert!(reminder.should_log(12));
        assert!(!reminder.should_log(12));
        assert!(reminder.should_log(11));
        reminder.forget();
        assert!(reminder.should_log(11));
        let yesterday = Instant::now().checked_sub(REMINDER);
        // The subtraction can fail on a machine that booted less than a day ago.
        if let Some(yesterday) = yesterday {
            reminder.0 = Some((11, yesterday));
            assert!(reminder.should_log(11));
        }
    }
}
