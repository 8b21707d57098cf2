//! Passes on the weights and limits of users, and collects what they use and what is running out.

use super::Node;
use super::disk_space::DiskWatch;
use crate::calls::usage::CallUsage;
use hadal_admission::front_ends;
use hadal_env::Env;
use hadal_namesystem::Namesystem;
use hadal_proto::admin::{AdminProtocol, Response};
use hadal_proto::datanode::Heartbeat;
use hadal_proto::sharing::{NodeShortage, NodeUsage, Shortage, UserShares, shortened};
use hadal_proto::usage::LoadWindow;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::Responder;
use hadal_types::{HaState, Tick};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of calls that wait for one report.
const WAITING_MAX: usize = 64;
/// The maximum number of gateways whose shortages are kept.
const GATEWAYS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct Sharing {
    pub(super) disks: DiskWatch,
    pub(super) shares: RefCell<UserShares>,
    /// The namesystem's mark for `shares`.
    mark: Cell<Option<u64>>,
    pub(super) calls: RefCell<CallUsage>,
    /// Each DataNode's latest usage, and when it arrived. It is added up only on request.
    datanodes: RefCell<BTreeMap<String, (Tick, Arc<NodeUsage>)>>,
    /// The gateways that are short of something, and when they last said so.
    gateways: RefCell<BTreeMap<String, (Tick, Vec<Shortage>)>>,
    /// The calls that wait for the report that is being built.
    waiting: RefCell<Vec<Responder<AdminProtocol>>>,
}

impl Sharing {
    /// Replaces a gateway's shortages. Gateways can share a certificate, so their addresses name them.
    pub(super) fn note_gateway(
        &self,
        now: Tick,
        host: Option<IpAddr>,
        port: u16,
        shortages: &[Shortage],
    ) {
        let name = match host {
            Some(host) => format!("S3 gateway {}", SocketAddr::new(host.to_canonical(), port)),
            None => "an S3 gateway".into(),
        };
        let mut gateways = self.gateways.borrow_mut();
        gateways.remove(&name);
        if (1..=NodeUsage::ROWS_MAX).contains(&shortages.len()) && gateways.len() < GATEWAYS_MAX {
            let mut shortages = shortages.to_vec();
            for holder in shortages.iter_mut().filter_map(|it| it.holder.as_mut()) {
                holder.user = shortened(&holder.user).into();
            }
            gateways.insert(name, (now, shortages));
        }
    }

    /// Takes the usage out of a heartbeat. Returns whether the DataNode's shares are out of date.
    pub(super) fn note_heartbeat(&self, now: Tick, name: &str, heartbeat: &mut Heartbeat) -> bool {
        let is_bounded =
            |it: &NodeUsage| it.rows.len().max(it.shortages.len()) <= NodeUsage::ROWS_MAX;
        if let Some(usage) = heartbeat.usage.take().filter(|it| is_bounded(it)) {
            self.datanodes
                .borrow_mut()
                .insert(name.into(), (now, usage.into()));
        }
        heartbeat.shares_digest != self.shares.borrow().digest()
    }
}

impl<E: Env> Node<E> {
    /// Notices when an edit or a newly loaded namespace has changed the shares.
    pub(super) fn observe_shares(&self) {
        let (slot, sharing) = (self.namesystem.borrow(), &self.sharing);
        if slot.as_ref().is_none_or(|it| it.state() != HaState::Active) {
            sharing.calls.borrow_mut().forget_creators();
        }
        let Some(namesystem) = slot.as_ref() else {
            return;
        };
        let mark = Some(namesystem.shares_mark());
        if sharing.mark.replace(mark) != mark {
            let shares = namesystem.shares();
            self.apply_shares(&shares);
            front_ends::apply_shares(&shares);
            sharing.shares.replace(shares);
        }
    }

    fn apply_shares(&self, shares: &UserShares) {
        self.calls.accounts.apply_shares(shares);
    }

    /// Returns what this NameNode itself is short of.
    fn shortages(&self) -> Vec<Shortage> {
        let mut shortages = self.calls.accounts.totals.shortages(self.env.now());
        shortages.extend(
            self.namesystem
                .borrow()
                .as_ref()
                .and_then(Namesystem::memory_shortage),
        );
        shortages
    }

    fn forget_stale_usage(&self, now: Tick) {
        let mut datanodes = self.sharing.datanodes.borrow_mut();
        let is_fresh = |at: Tick| now.ms_since(at) <= self.config.blocks.stale_interval_ms;
        datanodes.retain(|_, (at, _)| is_fresh(*at));
        let mut gateways = self.sharing.gateways.borrow_mut();
        gateways.retain(|_, (at, _)| is_fresh(*at));
    }

    /// Returns the worst shortage of each resource. Only the active NameNode includes DataNodes and
    /// gateways, so that each is reported once.
    pub(super) fn worst_shortages(&self, state: HaState) -> Vec<NodeShortage> {
        self.forget_stale_usage(self.env.now());
        let own = [self.shortages(), front_ends::shortages()].concat();
        let datanodes = self.sharing.datanodes.borrow();
        let gateways = self.sharing.gateways.borrow();
        let nodes = datanodes
            .iter()
            .map(|(name, (_, usage))| (name, &usage.shortages))
            .chain(gateways.iter().map(|(name, (_, all))| (name, all)))
            .filter(|_| state == HaState::Active);
        let nodes = nodes.chain([(&self.config.name, &own)]);
        NodeShortage::worst(
            nodes.flat_map(|(name, all)| all.iter().map(move |it| (name.as_str(), it, 0))),
        )
    }

    /// Returns the busiest users and operations.
    pub(crate) fn top_users(&self) -> Vec<LoadWindow> {
        self.sharing.calls.borrow_mut().top_users(self.env.now())
    }

    /// Responds to `hadal top`. Another thread visits the open files and the DataNodes' rows.
    pub(crate) fn report_usage(self: &Rc<Self>, responder: Responder<AdminProtocol>) {
        let slot = self.namesystem.borrow();
        let Some(namesystem) = slot.as_ref() else {
            return responder.answer(Err(self.starting()));
        };
        let mut waiting = self.sharing.waiting.borrow_mut();
        if waiting.len() == WAITING_MAX {
            let message = "too many calls are waiting for the usage report; try again";
            return responder.answer(Err(Fault::new(FaultClass::Busy, message)));
        }
        waiting.push(responder);
        if waiting.len() > 1 {
            return;
        }
        drop(waiting);
        let now = self.env.now();
        self.forget_stale_usage(now);
        let datanodes = self.sharing.datanodes.borrow();
        let datanodes = Vec::from_iter(datanodes.values().map(|(_, it)| Arc::clone(it)));
        let live = namesystem.namenode_stats().live_datanodes;
        let calls = self.sharing.calls.borrow_mut().snapshot(now);
        let view = namesystem.view();
        let built = self.env.compute(move || {
            let transfers = datanodes.iter().flat_map(|it| &it.rows);
            let mut report = calls.report(view.open_file_users(), transfers);
            report.missing_datanodes = live.saturating_sub(datanodes.len() as u64);
            report
        });
        let node = Rc::clone(self);
        self.env.spawn("namenode usage report", async move {
            let built = built.await;
            for responder in node.sharing.waiting.take() {
                let report = Box::new(built.clone());
                responder.answer(Ok(Response::Top { report }));
            }
        });
    }
}
