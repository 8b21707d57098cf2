//! Notices, which are single datagrams. Unlike other messages, they are not retransmitted.

use crate::env::SimEnv;
use crate::node::NodeId;
use crate::world::Handle;
use hadal_env::{Net, NoticePort, Runtime};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The number of datagrams that a socket holds. Later ones are dropped.
const BUFFERED_MAX: usize = 128;

/// One process's socket for notices. It keeps receiving while the process is paused.
pub(crate) struct NoticeBuffer {
    port: u16,
    /// Identifies the process, and is the first half of every payload.
    prefix: u64,
    issued: AtomicU64,
    received: Mutex<VecDeque<u128>>,
}

impl NoticeBuffer {
    fn received(&self) -> MutexGuard<'_, VecDeque<u128>> {
        self.received.lock().expect("there is only one thread")
    }
}

impl NoticePort for NoticeBuffer {
    fn address(&self) -> SocketAddr {
        (Ipv4Addr::UNSPECIFIED, self.port).into()
    }

    fn new_payload(&self) -> u128 {
        (u128::from(self.prefix) << 64) | u128::from(self.issued.fetch_add(1, Ordering::Relaxed))
    }

    fn try_recv(&self) -> Option<u128> {
        self.received().pop_front()
    }
}

impl SimEnv {
    /// Opens this process's notice port.
    pub(crate) fn bind_notice_port(&self) -> Arc<dyn NoticePort> {
        let buffer = Arc::new(NoticeBuffer {
            port: self.net().local_addr().port(),
            prefix: (u64::from(self.node.0) << 32) | u64::from(self.incarnation),
            issued: AtomicU64::new(0),
            received: Mutex::default(),
        });
        let mut net = self.shared.net.borrow_mut();
        net.notice_ports.insert(self.node, Arc::clone(&buffer));
        buffer
    }
}

impl Handle {
    pub(crate) fn send_notice(&self, from: NodeId, to: SocketAddr, payload: u128) {
        let mut net = self.shared.net.borrow_mut();
        let Some(to) = net.by_addr.get(&to).map(|it| net.endpoints[*it].node) else {
            return;
        };
        let link = *net.link(from, to);
        let port = net.notice_ports.get(&to).map(Arc::clone);
        let Some(port) = port.filter(|it| u128::from(it.prefix) == payload >> 64) else {
            return;
        };
        if link.cut || link.loss_ppm > 0 && net.rng.chance(link.loss_ppm.into(), 1_000_000) {
            return;
        }
        let delay = Duration::from_nanos(net.config.latency_us.1 * 1000 + link.extra_ns);
        drop(net);
        self.at(delay, move |_| {
            let mut received = port.received();
            if received.len() < BUFFERED_MAX {
                received.push_back(payload);
            }
        });
    }
}
