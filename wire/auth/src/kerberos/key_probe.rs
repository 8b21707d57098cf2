//! Detects a key that has been changed at the KDC, by logging in with the keytab.

use super::health::CHECK_INTERVAL;
use super::{Logins, Service};
use hadal_gssapi::{is_key_current, keytab_principals};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Weak;
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Gives a new key time to reach a KDC replica that rejected it.
const RETRY_AFTER: Duration = Duration::from_secs(15 * 60);
/// Some KDCs never forget failed logins, so even rare retries would lock the account eventually.
const REJECTIONS_MAX: u8 = 2;

/// What the KDC has said about one principal's key since the keytab last changed.
#[derive(Default)]
struct Probe {
    last_attempt: Option<Instant>,
    /// Counted since the last successful login.
    rejections: u8,
    was_inconclusive: bool,
}

impl Probe {
    fn is_due(&self, now: Instant) -> bool {
        let interval = match self.rejections {
            0 => PROBE_INTERVAL,
            REJECTIONS_MAX.. => return false,
            _ => RETRY_AFTER,
        };
        self.last_attempt.is_none_or(|it| now >= it + interval)
    }

    fn record(&mut self, now: Instant, is_current: Option<bool>) {
        self.last_attempt = Some(now);
        self.was_inconclusive = is_current.is_none();
        match is_current {
            Some(true) => self.rejections = 0,
            Some(false) => self.rejections += 1,
            // Tickets remain valid during a KDC outage, and during a lockout, which anyone can
            // cause by guessing passwords.
            None => {}
        }
    }
}

fn principals(logins: &Logins) -> Vec<String> {
    match &logins.service {
        Service::Principal(principal) => vec![principal.to_string()],
        Service::AnyHttp => {
            let mut principals = keytab_principals(&logins.keytab).unwrap_or_default();
            principals.retain(|it| it.starts_with("HTTP/"));
            principals
        }
    }
}

/// Tests the service's keys for as long as the acceptor exists. The calls are not timed, because
/// waiting for the KDC is no fault of this node.
pub(super) fn watch(logins: &Weak<Logins>) {
    let (mut version, mut probes) = (None, BTreeMap::<String, Probe>::new());
    while let Some(logins) = logins.upgrade() {
        if let Ok(file) = std::fs::metadata(&logins.keytab) {
            let current = (file.ino(), file.len(), file.modified().ok());
            if version.replace(current) != Some(current) || probes.is_empty() {
                let names = principals(&logins).into_iter();
                probes = names.map(|it| (it, Probe::default())).collect();
            }
        }
        let mut errors = Vec::new();
        for (principal, probe) in &mut probes {
            if probe.is_due(Instant::now()) {
                let result = is_key_current(&logins.keytab, principal);
                if let Err(error) = &result
                    && !probe.was_inconclusive
                {
                    errors.push(format!("{principal}: {error}"));
                }
                probe.record(Instant::now(), result.ok());
            }
        }
        // With `HTTP/*`, any one of the names may be the one that clients use.
        let outdated = probes.iter().find(|(_, it)| it.rejections > 0);
        logins.health.set_key_problem(outdated.map(|(name, _)| {
            format!("the KDC has a different key for {name}; install the current keytab")
        }));
        for error in errors {
            tracing::warn!("an outdated key would go unnoticed for {error}");
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of logins in a day, and whether the key ends up being reported.
    fn day(answer: impl Fn(u32) -> Option<bool>) -> (u32, bool) {
        let (start, mut probe, mut logins) = (Instant::now(), Probe::default(), 0);
        for now in (0..86_400).map(|it| start + Duration::from_secs(it)) {
            if probe.is_due(now) {
                probe.record(now, answer(logins));
                logins += 1;
            }
        }
        (logins, probe.rejections > 0)
    }

    #[test]
    fn wrong_key_is_tried_only_twice() {
        assert_eq!(day(|_| Some(false)), (2, true));
    }

    #[test]
    fn key_that_reaches_the_kdc_late_is_accepted() {
        assert!(!day(|attempt| Some(attempt > 0)).1);
    }

    #[test]
    fn outage_changes_no_verdict() {
        assert!(!day(|_| None).1);
        assert!(day(|attempt| (attempt == 0).then_some(false)).1);
    }
}
