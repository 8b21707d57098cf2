//! Resolves the host names in the hosts files. The NameNode knows DataNodes only by ID and IP
//! address, so each name is expanded to its addresses. A background thread keeps the addresses up
//! to date.

use hadal_blocks::HostLists;
use hadal_env::Address;
use hadal_namenode::HostLookup;
use hadal_quic::host;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The interval between lookups of each name.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for new names to resolve when reading the hosts files. An unresolved name does
/// not match any DataNode, so without this wait, a DataNode on the include list would be evicted.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(2);

type Changes = Arc<dyn Fn() -> bool + Send + Sync>;
/// The last known addresses of each name, sorted, or `None` before the name's first lookup.
type Addresses = BTreeMap<String, Option<Vec<IpAddr>>>;

#[derive(Default)]
struct ListedNames {
    addresses: Mutex<Addresses>,
    /// Notified after every lookup.
    looked_up: Condvar,
    has_changed: AtomicBool,
}

/// Splits an entry into a host name and an optional port. Returns `None` for an IP address.
fn split(entry: &str) -> Option<(String, Option<u16>)> {
    let (address, has_port) = match entry.parse::<Address>() {
        Ok(address) => (address, true),
        Err(_) => (format!("{entry}:0").parse().ok()?, false),
    };
    Some((address.name()?.into(), has_port.then(|| address.port())))
}

impl ListedNames {
    fn addresses(&self) -> MutexGuard<'_, Addresses> {
        self.addresses.lock()
    }

    /// Adds the known addresses of each name to `lists`. Returns whether any name still awaits its
    /// first lookup.
    fn expand(&self, lists: &mut HostLists) -> bool {
        let mut known = self.addresses();
        let previous = std::mem::take(&mut *known);
        let mut aliases = |entry: &String| -> Vec<String> {
            let Some((name, port)) = split(entry) else {
                return Vec::new();
            };
            let addresses = previous.get(&name).cloned().flatten();
            let alias = |ip: &IpAddr| match port {
                Some(port) => SocketAddr::new(*ip, port).to_string(),
                None => ip.to_string(),
            };
            let aliases: Vec<String> = addresses.iter().flatten().map(alias).collect();
            lists.addresses.insert(entry.clone(), aliases.clone());
            known.insert(name, addresses);
            aliases
        };
        for list in [&mut lists.include, &mut lists.exclude] {
            let added: Vec<String> = list.iter().flat_map(&mut aliases).collect();
            list.extend(added);
        }
        for (entry, remaining_ms) in lists.maintenance.clone() {
            for alias in aliases(&entry) {
                lists.maintenance.entry(alias).or_insert(remaining_ms);
            }
        }
        known.values().any(Option::is_none)
    }

    fn await_first_lookups(&self) {
        let is_pending = |known: &mut Addresses| known.values().any(Option::is_none);
        (self.looked_up).wait_while_for(&mut self.addresses(), is_pending, FIRST_LOOKUP_WAIT);
    }

    /// Looks up every name. A name that fails to resolve keeps its addresses, because otherwise a
    /// DNS outage would evict every DataNode on the include list.
    fn refresh(&self, lookup: impl Fn(&str) -> Result<Vec<IpAddr>, String>) {
        let mut names = Vec::from_iter(self.addresses().clone());
        // New names go first, because the caller that is reading the hosts files is waiting for
        // them.
        names.sort_by_key(|(_, addresses)| addresses.is_some());
        for (name, _) in names {
            let mut found = lookup(&name).unwrap_or_default();
            found.sort();
            if let Some(known) = self.addresses().get_mut(&name) {
                let known = known.get_or_insert_default();
                if !found.is_empty() && *known != found {
                    *known = found;
                    self.has_changed.store(true, Ordering::Relaxed);
                }
            }
            self.looked_up.notify_all();
        }
    }
}

/// Wraps the functions that read and watch the hosts files, so that the lists include the addresses
/// of host names and a new address counts as a change. Of the two returned functions, only the one
/// that reads may block.
pub(crate) fn resolving(
    read: HostLookup,
    files_changed: Option<Changes>,
) -> (HostLookup, Option<Changes>) {
    let Some(files_changed) = files_changed else {
        return (read, None);
    };
    let names = Arc::new(ListedNames::default());
    let (wake_tx, wake_rx) = mpsc::sync_channel(1);
    // Start the lookups now, so that they run while the namespace loads.
    if let Ok(mut lists) = read() {
        names.expand(&mut lists);
    }
    let (refreshing, expanding) = (Arc::clone(&names), Arc::clone(&names));
    let refresh = move || {
        loop {
            refreshing.refresh(host::lookup);
            if wake_rx.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("listed names".into());
    if let Err(error) = thread.spawn(refresh) {
        tracing::error!("cannot resolve the names in the hosts files: {error}");
    }
    let read = move || {
        let mut lists = read()?;
        if expanding.expand(&mut lists) {
            wake_tx.try_send(()).ok();
            expanding.await_first_lookups();
            expanding.expand(&mut lists);
        }
        Ok(lists)
    };
    let changed = move || files_changed() | names.has_changed.swap(false, Ordering::Relaxed);
    (Arc::new(read), Some(Arc::new(changed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_follow_their_names_and_survive_a_dns_outage() {
        let names = ListedNames::default();
        let excluded = || {
            let mut lists = HostLists {
                exclude: ["10.0.0.9", "Host1", "host1:9866"].map(String::from).into(),
                ..HostLists::default()
            };
            names.expand(&mut lists);
            Vec::from_iter(lists.exclude).join(" ")
        };
        assert_eq!(excluded(), "10.0.0.9 Host1 host1:9866");
        for (last_byte, resolves) in [(1, true), (2, true), (2, false)] {
            let ip = IpAddr::from([10, 0, 0, last_byte]);
            names.refresh(|_| resolves.then(|| vec![ip]).ok_or_else(String::new));
            assert_eq!(names.has_changed.swap(false, Ordering::Relaxed), resolves);
            assert_eq!(
                excluded(),
                format!("{ip} {ip}:9866 10.0.0.9 Host1 host1:9866")
            );
        }
    }

    #[test]
    fn new_name_is_resolved_before_the_list_takes_effect() {
        let files = Arc::new(Mutex::new(HostLists::default()));
        let edited = Arc::clone(&files);
        let read: HostLookup = Arc::new(move || Ok(files.lock().clone()));
        let files_changed: Changes = Arc::new(|| false);
        let (read, _) = resolving(read, Some(files_changed));
        edited.lock().include.insert("localhost".into());
        assert!(read().unwrap().include.contains("127.0.0.1"));
    }
}
