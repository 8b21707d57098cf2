//! The simulated DNS server.

use super::ModelNet;
use crate::node::NodeId;
use crate::world::Handle;
use hadal_env::{Lookup, NetError, Resolver};
use hadal_types::Tick;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Default)]
pub(super) struct Dns {
    records: BTreeMap<String, Vec<IpAddr>>,
    /// The lookups that are waiting for a hung server, or `None` if the server is not hung.
    hung: Option<Vec<Lookup>>,
    /// The resolver of each process, by node and incarnation. A restart clears the cached
    /// addresses.
    resolvers: BTreeMap<(NodeId, u32), Resolver>,
}

impl Handle {
    /// Sets the addresses of a host name. A name without addresses does not resolve.
    pub fn set_dns_record(&self, name: &str, addresses: &[IpAddr]) {
        let records = &mut self.shared.net.borrow_mut().dns.records;
        records.insert(name.to_owned(), addresses.to_vec());
    }

    /// Makes the DNS server stop responding until [`Handle::resume_dns`] is called.
    pub fn hang_dns(&self) {
        let dns = &mut self.shared.net.borrow_mut().dns;
        dns.hung.get_or_insert_default();
    }

    /// Makes the DNS server respond again, starting with the lookups that are waiting.
    pub fn resume_dns(&self) {
        let waiting = self.shared.net.borrow_mut().dns.hung.take();
        for lookup in waiting.into_iter().flatten() {
            self.query_dns(lookup);
        }
    }

    fn query_dns(&self, lookup: Lookup) {
        let found = {
            let dns = &mut self.shared.net.borrow_mut().dns;
            if let Some(waiting) = &mut dns.hung {
                return waiting.push(lookup);
            }
            dns.records.get(lookup.name()).cloned()
        };
        let found = found.filter(|addresses| !addresses.is_empty());
        lookup.finish(found.ok_or_else(|| "no such host".into()));
    }
}

impl ModelNet {
    pub(super) async fn query_dns(&self, name: &str) -> Result<Vec<IpAddr>, NetError> {
        let resolver = {
            let resolvers = &mut self.shared.net.borrow_mut().dns.resolvers;
            let process = (self.node, self.incarnation);
            resolvers.entry(process).or_default().clone()
        };
        let world = Handle {
            shared: self.shared.clone(),
        };
        let now = Tick(self.shared.now.get());
        let start = |lookup| world.query_dns(lookup);
        resolver.resolve(self, now, name, start).await
    }
}
