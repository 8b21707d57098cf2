//! Tells a NameNode the racks of clients that have no local DataNode.
//!
//! A client's rack only affects locality, so no call waits for it. The addresses and subnets in
//! `datanode.rack_table` are known at once. DNS and `datanode.rack_script` run in the background,
//! and their results serve the client's later calls.

use anyhow::{Context, Result};
use hadal_config::Config;
use hadal_launcher::rack::{RackTable, normalized, run_script};
use hadal_proto::topology::ClientRacks;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

const HOSTS_MAX: usize = 65_536;
const QUEUED_MAX: usize = 4_096;
/// A result is refreshed after this long, and stays in use in the meantime.
const RESULT_TTL: Duration = Duration::from_secs(600);
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
struct RackCache {
    table: Arc<RackTable>,
    /// Each host's rack, and when its latest lookup was queued.
    hosts: HashMap<IpAddr, (Option<Arc<str>>, Instant)>,
    /// The keys of `hosts`, oldest first.
    order: VecDeque<IpAddr>,
}

impl RackCache {
    /// Returns what is known about a host, and queues a lookup if one is due.
    fn get(&mut self, ip: IpAddr, queue: &SyncSender<IpAddr>) -> Option<Arc<str>> {
        let known = self.hosts.get(&ip);
        let rack = known.and_then(|it| it.0.clone());
        if known.is_none_or(|it| it.1.elapsed() > RESULT_TTL) && queue.try_send(ip).is_ok() {
            if self
                .hosts
                .insert(ip, (rack.clone(), Instant::now()))
                .is_none()
            {
                self.order.push_back(ip);
            }
            if self.order.len() > HOSTS_MAX
                && let Some(oldest) = self.order.pop_front()
            {
                self.hosts.remove(&oldest);
            }
        }
        rack
    }
}

struct Resolver {
    script: Option<PathBuf>,
    table_file: PathBuf,
    /// Never locked during I/O.
    cache: Mutex<RackCache>,
}

impl Resolver {
    fn cache(&self) -> MutexGuard<'_, RackCache> {
        self.cache.lock()
    }

    fn rack_of(&self, ip: IpAddr, queue: &SyncSender<IpAddr>) -> Option<Arc<str>> {
        let mut cache = self.cache();
        let needs_lookup = self.script.is_some() || cache.table.has_names();
        cache
            .table
            .by_address(ip)
            .or_else(|| needs_lookup.then(|| cache.get(ip, queue))?)
            .or_else(|| cache.table.by_subnet(ip))
    }

    fn reload(&self) -> Result<()> {
        if self.script.is_none() {
            let table = Arc::new(RackTable::read(&self.table_file)?);
            let old = Arc::clone(&self.cache().table);
            if table != old {
                *self.cache() = RackCache {
                    table,
                    ..RackCache::default()
                };
            }
        }
        Ok(())
    }

    fn look_up(&self, ip: IpAddr) -> Result<()> {
        let table = Arc::clone(&self.cache().table);
        let rack = match &self.script {
            Some(script) => {
                let failed = || format!("datanode.rack_script {} failed", script.display());
                Some(normalized(&run_script(script, ip).with_context(failed)?).into())
            }
            None => table.by_reverse_lookup(ip),
        };
        if let Some(entry) = self.cache().hosts.get_mut(&ip) {
            entry.0 = rack;
        }
        Ok(())
    }

    /// `outcome` is the result of the first reload.
    fn run(&self, queue: &Receiver<IpAddr>, mut outcome: Result<()>) {
        let (mut loaded_at, mut warned_at) = (Instant::now(), None::<Instant>);
        loop {
            if let Err(error) = outcome
                && warned_at.is_none_or(|it| it.elapsed() > RESULT_TTL)
            {
                warned_at = Some(Instant::now());
                tracing::warn!("clients may be sent to distant DataNodes: {error:#}");
            }
            outcome = match queue.recv_timeout(RELOAD_INTERVAL) {
                Ok(ip) => self.look_up(ip),
                Err(RecvTimeoutError::Timeout) => Ok(()),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if loaded_at.elapsed() >= RELOAD_INTERVAL {
                loaded_at = Instant::now();
                outcome = outcome.and(self.reload());
            }
        }
    }
}

/// Starts looking up clients. A table or script that this host lacks causes only a warning.
pub(crate) fn start(config: &Config) -> Result<ClientRacks> {
    let section = &config.datanode;
    let script = Some(section.rack_script.clone()).filter(|it| !it.as_os_str().is_empty());
    if script.is_none() && section.rack_table.as_os_str().is_empty() {
        return Ok(ClientRacks::default());
    }
    let resolver = Arc::new(Resolver {
        script,
        table_file: section.rack_table.clone(),
        cache: Mutex::default(),
    });
    let (loaded, background) = (resolver.reload(), Arc::clone(&resolver));
    let (tx, rx) = mpsc::sync_channel(QUEUED_MAX);
    std::thread::Builder::new()
        .name("client racks".into())
        .spawn(move || background.run(&rx, loaded))
        .context("cannot start the thread that looks up the racks of clients")?;
    Ok(ClientRacks::new(move |ip| resolver.rack_of(ip, &tx)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_table_entry_wins() {
        let table = tempfile::NamedTempFile::new().unwrap();
        let text = "10.1.2.3 /c/1\n10.1.0.0/16 b/1\n10.0.0.0/8 /a/1\nfd00::/64 /d/1\n";
        std::fs::write(&table, text).unwrap();
        let mut config = Config::default();
        config.datanode.rack_table = table.path().into();
        let racks = start(&config).unwrap();
        for (ip, rack) in [
            ("10.1.2.3", Some("/c/1")),
            ("::ffff:10.1.2.4", Some("/b/1")),
            ("10.2.0.1", Some("/a/1")),
            ("fd00::7", Some("/d/1")),
            ("11.0.0.1", None),
        ] {
            assert_eq!(racks.rack_of(ip.parse().unwrap()).as_deref(), rack, "{ip}");
        }
    }

    #[test]
    fn the_script_runs_once_per_host_and_the_cache_is_bounded() {
        let resolver = Resolver {
            script: Some("echo".into()),
            table_file: PathBuf::new(),
            cache: Mutex::default(),
        };
        let ((tx, rx), ip) = (mpsc::sync_channel(1), IpAddr::from([10, 0, 0, 1]));
        assert_eq!(resolver.rack_of(ip, &tx), None);
        resolver.look_up(rx.try_recv().unwrap()).unwrap();
        assert_eq!(resolver.rack_of(ip, &tx).as_deref(), Some("/10.0.0.1"));
        assert!(rx.try_recv().is_err());
        for host in 0..HOSTS_MAX as u32 {
            resolver.rack_of(IpAddr::V4(host.into()), &tx);
            rx.try_recv().unwrap();
        }
        assert_eq!(resolver.cache().hosts.len(), HOSTS_MAX);
    }
}
