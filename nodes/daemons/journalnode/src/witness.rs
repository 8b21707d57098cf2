//! Probes the NameNodes' client ports on request. [`hadal_failover::Reachability`] judges the
//! results.

use crate::config::ProbeTarget;
use futures_util::future::{LocalBoxFuture, join_all};
use hadal_env::{Clock, Expect, Net, within};
use hadal_failover::PROBE_TIMEOUT_MS;
use hadal_proto::election::Probe;
use hadal_types::Role;

/// Opens a new connection to a port, and returns whether the NameNode answered. It needs no timeout.
pub type Prober = Box<dyn Fn(ProbeTarget) -> LocalBoxFuture<'static, bool>>;

/// Returns a prober for QUIC ports that dials from the node's own endpoint.
pub(crate) fn endpoint_prober(net: impl Net) -> Prober {
    Box::new(move |target| {
        let (net, expect) = (net.clone(), Expect::node(Role::Namenode, target.namenode));
        Box::pin(async move { net.connect(target.address, &expect).await.is_ok() })
    })
}

/// Probes the NameNode `caller`, and the other NameNodes too if a comparison is needed.
pub(crate) async fn probe(
    clock: &impl Clock,
    prober: &Prober,
    targets: &[ProbeTarget],
    caller: &str,
) -> Vec<Probe> {
    let round = |is_caller| {
        let chosen = targets
            .iter()
            .filter(|it| (it.namenode == caller) == is_caller);
        join_all(chosen.map(async |target| Probe {
            namenode: target.namenode.clone(),
            port: target.port,
            answered: within(clock, PROBE_TIMEOUT_MS, prober(target.clone())).await == Some(true),
        }))
    };
    let mut probes = round(true).await;
    if probes.iter().any(|it| !it.answered) {
        probes.extend(round(false).await);
    }
    probes
}
