//! Counts streams and bytes by user and client host, for the heartbeats.

use hadal_proto::sharing::StreamUsage;
use hadal_proto::usage::Traffic;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Beyond this many meters, further hosts are reported as unknown. Beyond twice as many, further
/// users are left out until the next heartbeat.
const METERS_MAX: usize = 4096;

type Meters = BTreeMap<(Arc<str>, Option<IpAddr>), Arc<Meter>>;

/// The bytes of one user and host since the last heartbeat. Each open stream holds one reference.
#[derive(Default)]
pub(crate) struct Meter {
    read: AtomicU64,
    written: AtomicU64,
}

impl Meter {
    pub(crate) fn add_read(&self, bytes: u64) {
        self.read.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn add_written(&self, bytes: u64) {
        self.written.fetch_add(bytes, Relaxed);
    }
}

/// The meters of all shards and nameservices.
#[derive(Default)]
pub(crate) struct Usage(Mutex<Meters>);

impl Usage {
    fn meters(&self) -> MutexGuard<'_, Meters> {
        self.0.lock()
    }

    /// Counts a stream until the result is dropped.
    pub(crate) fn open(&self, user: &Arc<str>, host: Option<IpAddr>) -> Arc<Meter> {
        let (mut meters, mut key) = (self.meters(), (Arc::clone(user), host));
        if meters.len() >= METERS_MAX && !meters.contains_key(&key) {
            key.1 = None;
            if meters.len() >= 2 * METERS_MAX {
                return meters.get(&key).cloned().unwrap_or_default();
            }
        }
        Arc::clone(meters.entry(key).or_default())
    }

    /// Returns the streams that are open now, and the traffic since the last call.
    pub(crate) fn take(&self) -> Vec<StreamUsage> {
        let mut rows = Vec::new();
        self.meters().retain(|(user, host), meter| {
            let streams = u32::try_from(Arc::strong_count(meter) - 1).unwrap_or(u32::MAX);
            let traffic = Traffic {
                read: meter.read.swap(0, Relaxed),
                written: meter.written.swap(0, Relaxed),
            };
            rows.push(StreamUsage {
                user: user.to_string(),
                host: *host,
                streams,
                traffic,
            });
            streams > 0
        });
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_reported_once_however_many_hosts_there_are() {
        let (usage, user) = (Usage::default(), Arc::from("ann"));
        let _open = usage.open(&user, None);
        for host in 0..5_000_u32 {
            usage
                .open(&user, Some(host.to_be_bytes().into()))
                .add_read(1);
        }
        for (length, bytes) in [(METERS_MAX, 5_000), (1, 0)] {
            let rows = usage.take();
            assert_eq!((rows.len(), rows[0].streams), (length, 1));
            assert_eq!(rows.iter().map(|it| it.traffic.read).sum::<u64>(), bytes);
        }
    }
}
