//! The holder's view of its lease: what each JournalNode granted, and until when the lease may be relied on.

use super::output::{CallTag, Jn};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::election::ActiveView;
use hadal_types::{Epoch, Planted, Tick};

/// Most calls in flight to one JournalNode. For one more the oldest is forgotten, and its answer will be ignored.
const CALLS_CAP: usize = 8;

/// One JournalNode as the controller sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Link {
    /// When the newest granted lease request of this term was sent.
    pub(super) acked: Option<Tick>,
    /// Whether it was asked for the lease in this term, so that it may hold a grant to release.
    pub(super) asked: bool,
    /// Whether it refused since its last grant in this term.
    pub(super) refused: bool,
    /// Whether it refused only because an old lease, a reservation or its start-up silence has not ended yet.
    pub(super) too_early: bool,
    /// When its last answer came, and what it said.
    pub(super) heard: Option<(Tick, ActiveView)>,
    /// Why its last call failed.
    pub(super) trouble: Option<String>,
}

/// A call in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Sent {
    pub(super) jn: Jn,
    pub(super) term: u64,
    /// When it was sent.
    pub(super) at: Tick,
    /// Whether it asks for the lease. Otherwise it is a release or a question.
    pub(super) lease: bool,
}

/// The lease of this NameNode: what was granted in its present term.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lease {
    pub(super) links: Vec<Link>,
    sent: BTreeMap<CallTag, Sent>,
    /// How long a grant counts here, in nanoseconds: 90 % of the lease's duration. If this clock runs 5 % slow and the JournalNode's
    /// 5 % fast, the limit is 0.95 / 1.05 = 90.5 %.
    counted_ns: u64,
}

impl Lease {
    pub(super) fn new(nodes: usize, ttl_ms: u32) -> Self {
        let percent = if Planted::WholeTtl.is_on() { 100 } else { 90 };
        Self {
            links: (0..nodes).map(|_| Link::default()).collect(),
            sent: BTreeMap::new(),
            counted_ns: u64::from(ttl_ms) * 10_000 * percent,
        }
    }

    pub(super) fn majority(&self) -> usize {
        self.links.len() / 2 + 1
    }

    /// Forgets all grants, at the start of a new term.
    pub(super) fn start_term(&mut self) {
        for link in &mut self.links {
            link.acked = None;
            link.asked = false;
            link.refused = false;
            link.too_early = false;
        }
    }

    pub(super) fn note_sent(&mut self, tag: CallTag, sent: Sent) {
        let to_jn = |it: &(&CallTag, &Sent)| it.1.jn == sent.jn;
        if self.sent.iter().filter(to_jn).count() >= CALLS_CAP {
            let oldest = self.sent.iter().find(to_jn).map(|(tag, _)| *tag);
            if let Some(oldest) = oldest {
                self.sent.remove(&oldest);
            }
        }
        self.links[sent.jn].asked |= sent.lease;
        self.sent.insert(tag, sent);
    }

    /// Removes and returns the call whose outcome arrived. `None` if it was forgotten or answered before.
    pub(super) fn take(&mut self, jn: Jn, tag: CallTag) -> Option<Sent> {
        if self.sent.get(&tag)?.jn != jn {
            return None;
        }
        self.sent.remove(&tag)
    }

    /// Notes a grant. It counts from when the request was sent, because the JournalNode granted it some time after that.
    pub(super) fn granted(&mut self, jn: Jn, sent_at: Tick) {
        let link = &mut self.links[jn];
        link.acked = link.acked.max(Some(sent_at));
        link.refused = false;
    }

    /// Until when the lease may be relied on; `None` without a majority of grants. It counts from the oldest grant of the newest
    /// majority. Until that one ends, a majority of JournalNodes grants nobody else.
    pub(super) fn end(&self) -> Option<Tick> {
        let mut acked: Vec<Tick> = self.links.iter().filter_map(|link| link.acked).collect();
        acked.sort_unstable_by(|a, b| b.cmp(a));
        let counted = *acked.get(self.majority() - 1)?;
        let counted = if Planted::NewestAckCounts.is_on() {
            acked[0]
        } else {
            counted
        };
        Some(Tick(counted.0.saturating_add(self.counted_ns)))
    }

    /// How many JournalNodes refused since their last grant.
    pub(super) fn refusals(&self) -> usize {
        self.links.iter().filter(|link| link.refused).count()
    }

    /// Whether all refusals came only because it was too early.
    pub(super) fn came_too_early(&self) -> bool {
        let mut refused = self.links.iter().filter(|link| link.refused);
        refused.all(|link| link.too_early)
    }

    /// The answers that are younger than `window_ms`, with the times they arrived.
    pub(super) fn fresh(
        &self,
        now: Tick,
        window_ms: u64,
    ) -> impl Iterator<Item = (Tick, &ActiveView)> {
        self.links.iter().filter_map(move |link| {
            let (at, view) = link.heard.as_ref()?;
            (now < at.after_ms(window_ms)).then_some((*at, view))
        })
    }

    /// The highest promised epoch in any answer.
    pub(super) fn promised(&self) -> Epoch {
        let promises = self.links.iter().filter_map(|link| link.heard.as_ref());
        promises
            .map(|(_, view)| view.promised)
            .max()
            .unwrap_or_default()
    }
}
