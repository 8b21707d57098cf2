//! Records refused logins and the use of weak ciphers.

use crate::protection::WeakCipher;
use hadal_types::{LogLimit, SuppressedCount, Tick};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::{self, Display};
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

/// This many kinds of refusal can have their own rate limit at a time.
const LIMITS: usize = 256;
/// Text that a client can influence is cut off after this many characters.
const TEXT_MAX: usize = 500;
/// A host's use of a weak cipher is logged this often.
const WARNING_PERIOD_MS: u64 = 3_600_000;
const WARNINGS_MAX: usize = 10_000;

/// A login that was refused, or a connection that was closed for a security violation.
#[derive(Clone, Copy)]
pub struct RefusedLogin<'a> {
    /// Where the client connected from.
    pub address: IpAddr,
    /// The protocol, as the audit log spells it.
    pub protocol: &'static str,
    /// The user, if the client got far enough to name one. The name may be unverified.
    pub user: Option<&'a str>,
    /// The real cause, which may say more than the client was told.
    pub cause: &'a dyn Display,
}

type Audit = dyn Fn(&RefusedLogin<'_>) + Send + Sync;

/// A node's record of refused logins. Anyone can cause a refusal, so repeats are rate-limited and
/// counted. Clones share their limits.
#[derive(Clone, Default)]
pub struct LoginLog {
    limits: Arc<Limits>,
    audit: Option<Arc<Audit>>,
}

#[derive(Default)]
struct Limits {
    hasher: RandomState,
    /// The limit for each kind of refusal from each host, by hash.
    refusals: Mutex<HashMap<u64, LogLimit>>,
    /// The limit shared by the refusals that do not fit in `refusals`.
    overflow: LogLimit,
    /// When each use of a weak cipher was last logged, by hash.
    warned: Mutex<HashMap<u64, Tick>>,
}

impl Limits {
    fn admit(&self, now: Tick, kind: impl Hash) -> Option<SuppressedCount> {
        let key = self.hasher.hash_one(kind);
        let mut limits = self.refusals.lock();
        if limits.len() == LIMITS && !limits.contains_key(&key) {
            limits.retain(|_, limit| !limit.is_idle(now));
            if limits.len() == LIMITS {
                return self.overflow.admit(now);
            }
        }
        limits.entry(key).or_default().admit(now)
    }
}

impl LoginLog {
    /// Creates a log that also passes refusals to `audit`, which must not block.
    pub fn with_audit(audit: impl Fn(&RefusedLogin<'_>) + Send + Sync + 'static) -> Self {
        Self {
            limits: Arc::default(),
            audit: Some(Arc::new(audit)),
        }
    }

    /// Records a refusal. `now` must always come from the same clock.
    pub fn refused(&self, now: Tick, login: &RefusedLogin<'_>) {
        let RefusedLogin {
            address, protocol, ..
        } = *login;
        let cause = printable(&login.cause.to_string());
        // A flood should not hide other hosts' refusals, or this host's refusals of another kind.
        // The start of the cause identifies the kind, and the details follow it.
        let kind: String = cause
            .chars()
            .filter(char::is_ascii_alphabetic)
            .take(32)
            .collect();
        let Some(suppressed) = self.limits.admit(now, (address, protocol, kind)) else {
            return;
        };
        let (cause, user) = (format!("{cause}{suppressed}"), login.user.map(printable));
        tracing::warn!(user, "refused a login from {address} ({protocol}): {cause}");
        if let Some(audit) = &self.audit {
            audit(&RefusedLogin {
                user: user.as_deref(),
                cause: &cause,
                ..*login
            });
        }
    }

    /// Warns that a client uses a weak cipher for `purpose`, such as "block data".
    pub fn weak_cipher(&self, now: Tick, address: IpAddr, cipher: WeakCipher, purpose: &str) {
        let key = self
            .limits
            .hasher
            .hash_one((address, cipher.name(), purpose));
        let mut warned = self.limits.warned.lock();
        if warned
            .get(&key)
            .is_some_and(|at| now.ms_since(*at) < WARNING_PERIOD_MS)
        {
            return;
        }
        if warned.len() >= WARNINGS_MAX {
            warned.clear();
        }
        warned.insert(key, now);
        drop(warned);
        tracing::warn!(
            "a client on {address} uses the weak cipher {cipher} for {purpose} (allowed by security.weak_ciphers; logged once per hour)"
        );
    }
}

impl fmt::Debug for LoginLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginLog")
    }
}

/// Keeps a client from forging or inflating log lines.
fn printable(text: &str) -> String {
    let chars = text.chars().take(TEXT_MAX);
    chars
        .map(|char| if char.is_control() { ' ' } else { char })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_counted_and_cannot_forge_lines() {
        let (tx, rx) = std::sync::mpsc::channel();
        let log = LoginLog::with_audit(move |login| tx.send(login.cause.to_string()).unwrap());
        let login = RefusedLogin {
            address: [10, 0, 0, 1].into(),
            protocol: "rpc",
            user: None,
            cause: &"bad\nticket",
        };
        (0..1_000).for_each(|_| log.refused(Tick(0), &login));
        log.refused(Tick::from_ms(1_000), &login);
        let lines: Vec<_> = rx.try_iter().collect();
        assert_eq!(
            lines[20..],
            ["bad ticket (similar messages suppressed: 980)"]
        );
    }

    #[test]
    fn floods_hide_no_other_kind_and_stay_bounded() {
        let limits = Limits::default();
        let flood = |now, kind: usize| (0..100).filter_map(|_| limits.admit(now, kind)).count();
        for kind in 0..=LIMITS {
            assert_eq!(flood(Tick(0), kind), 20, "kind {kind}");
        }
        assert_eq!(flood(Tick(0), LIMITS + 1), 0);
        for kind in LIMITS..2 * LIMITS {
            assert_eq!(flood(Tick::from_ms(60_000), kind), 20, "kind {kind}");
        }
    }
}
