//! Applies the weights and limits of users, and reports what they use and what is running out.

use super::BlockPoolService;
use hadal_admission::front_ends;
use hadal_blockpool::sharing::merge_shares;
use hadal_env::Env;
use hadal_proto::sharing::{NodeUsage, Shortage, UserShares};

/// Handles new shares from this nameservice's active NameNode.
pub(super) fn handle_shares<E: Env>(service: &BlockPoolService<E>, shares: UserShares) {
    service.shares.replace(shares);
    let all = service
        .all()
        .into_iter()
        .map(|it| it.shares.borrow().clone());
    let shares = merge_shares(all);
    front_ends::apply_shares(&shares);
    service.common.streams.budget().set_shares(shares);
    service.env.count_event("user share updates");
}

/// Returns the whole DataNode's usage, for a heartbeat.
pub(super) fn usage<E: Env>(service: &BlockPoolService<E>) -> NodeUsage {
    let first = service.all().into_iter().next();
    let mut recent = first
        .as_deref()
        .unwrap_or(service)
        .recent_usage
        .borrow_mut();
    NodeUsage {
        rows: recent.update(service.env.now(), service.common.usage.take()),
        shortages: [shortages(service), front_ends::shortages()].concat(),
    }
}

/// Returns what this DataNode is short of.
fn shortages<E: Env>(service: &BlockPoolService<E>) -> Vec<Shortage> {
    service.common.streams.budget().shortages(service.env.now())
}
