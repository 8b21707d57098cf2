//! Resolves the host names in access rules, and reloads the rules when a host's address changes.
//! Otherwise, a rule would apply to whichever host gets the old address.

use dns_lookup::{LookupErrorKind, getaddrinfo};
use hadal_admission::Reloadable;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A name's addresses, or why they are unknown. A name that does not exist has none.
type Answer = Result<BTreeSet<IpAddr>, String>;

/// The latest answer for each name. A failed lookup does not replace a successful one.
#[derive(Default)]
pub struct RuleHosts(Mutex<BTreeMap<String, Answer>>);

impl RuleHosts {
    fn answers(&self) -> MutexGuard<'_, BTreeMap<String, Answer>> {
        self.0.lock()
    }

    /// Returns a host's addresses. May block on DNS.
    pub fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        self.record(host, look_up(host)).map(Vec::from_iter)
    }

    fn record(&self, host: &str, answer: Answer) -> Answer {
        let mut answers = self.answers();
        let known = answers.entry(host.into()).or_insert_with(|| answer.clone());
        if answer.is_ok() {
            *known = answer;
        }
        known.clone()
    }

    /// Looks up every name again, and returns whether any has other addresses now.
    fn refresh(&self, look_up: impl Fn(&str) -> Answer) -> bool {
        let before = self.answers().clone();
        let mut has_changed = false;
        for (host, old) in before {
            has_changed |= self.record(&host, look_up(&host)) != old;
        }
        has_changed
    }

    /// Keeps `rules` up to date for as long as they are in use.
    pub fn follow<T: Send + Sync + 'static>(self: Arc<Self>, rules: &Arc<Reloadable<T>>) {
        let rules = Arc::downgrade(rules);
        let follow = move || {
            loop {
                std::thread::sleep(CHECK_INTERVAL);
                let Some(rules) = rules.upgrade() else { return };
                if self.refresh(look_up) {
                    // The reload logs its outcome.
                    drop(rules.reload_blocking());
                }
            }
        };
        let thread = std::thread::Builder::new().name("rule hosts".into());
        if let Err(error) = thread.spawn(follow) {
            tracing::error!("cannot follow the addresses of the hosts in access rules: {error}");
        }
    }
}

fn look_up(host: &str) -> Answer {
    match getaddrinfo(Some(host), None, None) {
        Ok(found) => Ok(found.flatten().map(|it| it.sockaddr.ip()).collect()),
        Err(error)
            if matches!(
                error.kind(),
                LookupErrorKind::NoName | LookupErrorKind::NoData
            ) =>
        {
            Ok(BTreeSet::new())
        }
        Err(error) => Err(std::io::Error::from(error).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_address_is_a_change_but_an_outage_is_not() {
        let hosts = RuleHosts::default();
        let at = |last: u8| -> Answer { Ok(BTreeSet::from([IpAddr::from([10, 0, 0, last])])) };
        let outage: Answer = Err("timed out".into());
        assert_eq!(hosts.record("edge", outage.clone()), outage);
        for (answer, is_change, known) in [
            (at(1), true, at(1)),
            (at(1), false, at(1)),
            (outage.clone(), false, at(1)),
            (at(2), true, at(2)),
            (Ok(BTreeSet::new()), true, Ok(BTreeSet::new())),
        ] {
            assert_eq!(hosts.refresh(|_| answer.clone()), is_change, "{answer:?}");
            assert_eq!(hosts.record("edge", outage.clone()), known);
        }
    }
}
