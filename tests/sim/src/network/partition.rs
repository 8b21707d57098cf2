//! Controls for network faults.

use super::events::{close_untrusted_connections, end_side, links_healed, update_all_idle_timers};
use crate::node::NodeId;
use crate::report::Counters;
use crate::trace::Tag;
use crate::world::Handle;
use hadal_env::{NetError, NetErrorKind};
use hadal_types::FormatRange;
use std::net::SocketAddr;
use std::time::Duration;

impl Handle {
    /// Sets the format versions that a node supports on the wire and on disk, to simulate a
    /// different software version. The node must also be restarted.
    pub fn set_formats(&self, node: NodeId, formats: FormatRange) {
        self.shared.net.borrow_mut().formats.insert(node, formats);
    }

    fn cut_links(&self, pairs: &[(NodeId, NodeId)]) {
        {
            let mut net = self.shared.net.borrow_mut();
            for (from, to) in pairs {
                if from != to {
                    net.link(*from, *to).cut = true;
                }
            }
            net.counters.cuts += 1;
        }
        for (from, to) in pairs {
            self.shared.note(
                Tag::Link,
                u64::from(from.0),
                u64::from(to.0) | 1 << 32,
                || format!("cut {from:?} to {to:?}"),
            );
        }
        update_all_idle_timers(&self.shared);
    }

    pub(crate) fn all_nodes(&self) -> Vec<NodeId> {
        (0..self.shared.nodes.borrow().len())
            .map(|index| NodeId(index as u16))
            .collect()
    }

    /// Cuts the link between two nodes in one direction.
    pub fn cut_one_way(&self, from: NodeId, to: NodeId) {
        self.cut_links(&[(from, to)]);
    }

    /// Cuts the link between two nodes in both directions. Both can still reach all other nodes (a
    /// partial partition).
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.cut_links(&[(a, b), (b, a)]);
    }

    /// Like [`Self::cut`], but a NameNode `from` finds the ports of `to` closed, as it would behind a
    /// firewall that rejects packets.
    pub fn reject(&self, from: NodeId, to: NodeId) {
        self.cut(from, to);
        self.shared.net.borrow_mut().link(from, to).rejects = true;
    }

    /// Cuts a node off from all others.
    pub fn isolate(&self, node: NodeId) {
        let pairs: Vec<_> = self
            .all_nodes()
            .into_iter()
            .flat_map(|other| [(node, other), (other, node)])
            .collect();
        self.cut_links(&pairs);
    }

    /// Cuts this group off from all other nodes. Nodes within the group can still reach each other.
    pub fn split(&self, group: &[NodeId]) {
        let others: Vec<_> = self
            .all_nodes()
            .into_iter()
            .filter(|node| !group.contains(node))
            .collect();
        let pairs: Vec<_> = group
            .iter()
            .flat_map(|a| others.iter().flat_map(move |b| [(*a, *b), (*b, *a)]))
            .collect();
        self.cut_links(&pairs);
    }

    /// Repairs all links and removes any added delay and packet loss.
    pub fn heal(&self) {
        for link in self.shared.net.borrow_mut().all_links() {
            *link = super::state::Link::default();
        }
        self.shared
            .note(Tag::Link, u64::MAX, 0, || "all links healed".to_owned());
        links_healed(&self.shared);
    }

    /// Repairs the link between two nodes in both directions.
    pub fn heal_between(&self, a: NodeId, b: NodeId) {
        {
            let mut net = self.shared.net.borrow_mut();
            *net.link(a, b) = super::state::Link::default();
            *net.link(b, a) = super::state::Link::default();
        }
        self.shared
            .note(Tag::Link, u64::from(a.0), u64::from(b.0) | 2 << 32, || {
                format!("healed the link between {a:?} and {b:?}")
            });
        links_healed(&self.shared);
    }

    /// Returns whether the link is cut in this direction.
    #[must_use]
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.shared.net.borrow().is_cut(from, to)
    }

    /// Adds `extra` delay to messages from `from` to `to`. Pass zero to remove the delay.
    pub fn clog(&self, from: NodeId, to: NodeId, extra: Duration) {
        self.shared.net.borrow_mut().link(from, to).extra_ns = crate::world::nanos(extra);
    }

    /// Sets the packet loss rate from `from` to `to`, in parts per million. A lost message is
    /// retransmitted, so it still arrives, but late.
    pub fn set_loss(&self, from: NodeId, to: NodeId, loss_ppm: u32) {
        self.shared.net.borrow_mut().link(from, to).loss_ppm = loss_ppm;
    }

    /// Makes the next `count` dials to this node fail immediately.
    pub fn fail_dials(&self, to: NodeId, count: u32) {
        self.shared.net.borrow_mut().refusals.insert(to, count);
    }

    /// Revokes a node's certificate. All peers reject the node until it gets a new one.
    pub fn revoke(&self, node: NodeId) {
        self.shared.net.borrow_mut().revoked.push(node);
        close_untrusted_connections(&self.shared);
    }

    /// Issues a new certificate that the node uses for new connections. The certificate expires
    /// after `validity`, measured on the node's own clock. A node's initial certificate never
    /// expires.
    pub fn certify(&self, node: NodeId, validity: Duration) {
        let expires_at = self.shared.wall_ms(node) + validity.as_millis() as u64;
        let mut net = self.shared.net.borrow_mut();
        net.revoked.retain(|other| *other != node);
        net.certificates.insert(node, expires_at);
    }

    /// Immediately resets both sides of every connection between two nodes. Returns the number of
    /// connections.
    pub fn reset_connections(&self, a: NodeId, b: NodeId) -> usize {
        let mut net = self.shared.net.borrow_mut();
        let mut count = 0;
        for key in net.between(a, b) {
            count += 1;
            for side in 0..2 {
                let error = NetError::new(NetErrorKind::Lost, "reset (injected)");
                end_side(&self.shared, &mut net, key, side, error);
            }
        }
        drop(net);
        self.shared
            .note(Tag::Link, u64::from(a.0), u64::from(b.0) | 3 << 32, || {
                format!("reset {count} connections between {a:?} and {b:?}")
            });
        count
    }

    /// Moves a node's endpoint to another address without breaking its connections.
    ///
    /// # Panics
    /// Panics if the address is already in use.
    pub fn move_endpoint(&self, node: NodeId, shard: usize, addr: SocketAddr) {
        let endpoint = self.shared.nodes.borrow()[node.index()].endpoints[shard];
        let mut net = self.shared.net.borrow_mut();
        let old = net.endpoints[endpoint].addr;
        net.by_addr.remove(&old);
        let taken = net.by_addr.insert(addr, endpoint);
        assert!(taken.is_none(), "the address {addr} is already in use");
        net.endpoints[endpoint].addr = addr;
    }

    pub(crate) fn add_net_counters(&self, counters: &mut Counters) {
        let counts = self.shared.net.borrow().counters;
        counters.add("messages", counts.messages);
        counters.add("connections", counts.connections);
        counters.add("connections lost", counts.lost);
        counters.add("dials refused", counts.refused);
        counters.add("partitions", counts.cuts);
        counters.add("messages held by a cut", counts.stalls);
    }
}
