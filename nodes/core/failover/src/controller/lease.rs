//! The holder's view of its lease, including what each JournalNode has granted and how long the
//! lease can be relied on.

use super::output::{CallTag, Jn};
use crate::timing::VALIDITY_PERCENT;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::election::ActiveView;
use hadal_types::{Epoch, Planted, Tick};

/// Maximum number of calls in flight to one JournalNode. Beyond this limit, the oldest call is
/// forgotten and its response is ignored. At the default intervals, the limit covers a round trip
/// of more than a second.
const CALLS_MAX: usize = 128;
/// The length of the windows in which the shortest round trip is tracked.
const ROUND_TRIP_WINDOW_MS: u64 = 1_000;

/// The shortest round trip in the last one or two windows. Unlike an average, this is not inflated
/// by the late responses that arrive after a process has been paused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct RoundTrip {
    window_start: Tick,
    current_ms: u64,
    previous_ms: u64,
}

impl RoundTrip {
    fn with_sample(known: Option<Self>, now: Tick, sample_ms: u64) -> Self {
        match known {
            Some(known) if now < known.window_start.after_ms(ROUND_TRIP_WINDOW_MS) => Self {
                current_ms: known.current_ms.min(sample_ms),
                ..known
            },
            _ => Self {
                window_start: now,
                current_ms: sample_ms,
                previous_ms: known.map_or(sample_ms, |known| known.current_ms),
            },
        }
    }

    fn ms(self) -> u64 {
        self.current_ms.min(self.previous_ms)
    }
}

/// The controller's view of one JournalNode.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Link {
    /// The send time of the latest lease request that this node granted in the current term.
    pub(super) acked: Option<Tick>,
    /// The tag of that request.
    acked_tag: Option<CallTag>,
    /// Whether the lease was requested from this node in this term, in which case the node may hold
    /// a grant that must be released.
    pub(super) requested: bool,
    /// Whether the node has rejected a request since its last grant in this term.
    pub(super) refused: bool,
    /// Whether the request was rejected only because it came too early, while an old lease, a
    /// reservation or the node's startup quiet period was still in effect.
    pub(super) too_early: bool,
    /// The arrival time and contents of the node's last response.
    pub(super) last_response: Option<(Tick, ActiveView)>,
    /// Why the last call to the node failed.
    pub(super) last_error: Option<String>,
    /// The longest lease that the node grants, if known.
    pub(super) limit_ms: Option<u64>,
    round_trip: Option<RoundTrip>,
}

impl Link {
    /// Records that the response to a call sent at `sent_at` has arrived.
    pub(super) fn note_round_trip(&mut self, now: Tick, sent_at: Tick) {
        let sample_ms = now.ms_since(sent_at);
        self.round_trip = Some(RoundTrip::with_sample(self.round_trip, now, sample_ms));
    }
}

/// A call in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Sent {
    pub(super) jn: Jn,
    pub(super) term: u64,
    /// When the call was sent.
    pub(super) at: Tick,
    /// Whether the call is a lease request, as opposed to a release or a query.
    pub(super) lease: bool,
}

/// This NameNode's lease, made up of the grants in its current term.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lease {
    pub(super) links: Vec<Link>,
    sent: BTreeMap<CallTag, Sent>,
    /// How long the holder treats a grant as valid, in nanoseconds.
    validity_ns: u64,
    /// The notice payloads of recent requests, oldest first, each with the time at which its grant
    /// stops counting.
    payloads: VecDeque<(u128, Tick)>,
}

impl Lease {
    pub(super) fn new(nodes: usize, ttl_ms: u32) -> Self {
        let percent = if Planted::WholeTtl.is_on() {
            100
        } else {
            VALIDITY_PERCENT
        };
        Self {
            links: (0..nodes).map(|_| Link::default()).collect(),
            sent: BTreeMap::new(),
            validity_ns: u64::from(ttl_ms) * 10_000 * percent,
            payloads: VecDeque::new(),
        }
    }

    pub(super) fn majority(&self) -> usize {
        self.links.len() / 2 + 1
    }

    /// Discards all grants at the start of a new term.
    pub(super) fn start_term(&mut self) {
        for link in &mut self.links {
            link.acked = None;
            link.acked_tag = None;
            link.requested = false;
            link.refused = false;
            link.too_early = false;
        }
        self.payloads.clear();
    }

    /// Records the notice payload of a request that is sent at `now`.
    pub(super) fn note_payload(&mut self, now: Tick, payload: u128) {
        while self.payloads.front().is_some_and(|(_, end)| *end <= now) {
            self.payloads.pop_front();
        }
        let end = Tick(now.0.saturating_add(self.validity_ns));
        self.payloads.push_back((payload, end));
    }

    /// Returns whether `payload` belongs to a request whose grant would still count.
    pub(super) fn relies_on(&self, now: Tick, payload: u128) -> bool {
        let mut payloads = self.payloads.iter();
        payloads.any(|(it, end)| *it == payload && now < *end)
    }

    /// Discards all grants, including those that are still on their way.
    pub(super) fn void(&mut self) {
        for link in &mut self.links {
            (link.acked, link.acked_tag) = (None, None);
        }
        for sent in self.sent.values_mut() {
            sent.lease = false;
        }
        self.payloads.clear();
    }

    /// Discards the grant of a JournalNode that answered the later call `tag` with another holder.
    pub(super) fn superseded(&mut self, jn: Jn, tag: CallTag) {
        let link = &mut self.links[jn];
        if link.acked_tag < Some(tag) {
            (link.acked, link.acked_tag) = (None, None);
        }
    }

    pub(super) fn note_sent(&mut self, tag: CallTag, sent: Sent) {
        let to_jn = |it: &(&CallTag, &Sent)| it.1.jn == sent.jn;
        if self.sent.iter().filter(to_jn).count() >= CALLS_MAX {
            let oldest = self.sent.iter().find(to_jn).map(|(tag, _)| *tag);
            if let Some(oldest) = oldest {
                self.sent.remove(&oldest);
            }
        }
        self.links[sent.jn].requested |= sent.lease;
        self.sent.insert(tag, sent);
    }

    /// Removes and returns the call that an outcome belongs to, or `None` if the call was forgotten
    /// or already answered.
    pub(super) fn take(&mut self, jn: Jn, tag: CallTag) -> Option<Sent> {
        if self.sent.get(&tag)?.jn != jn {
            return None;
        }
        self.sent.remove(&tag)
    }

    /// Records a grant. The grant is timed from when the request was sent, because the JournalNode
    /// cannot have granted it any earlier.
    pub(super) fn granted(&mut self, jn: Jn, tag: CallTag, sent_at: Tick) {
        let link = &mut self.links[jn];
        link.acked = link.acked.max(Some(sent_at));
        link.acked_tag = link.acked_tag.max(Some(tag));
        link.refused = false;
    }

    /// Returns the time until which the lease can be relied on, or `None` if no majority has
    /// granted it. The lease ends when fewer than a majority of the grants are still valid. Until
    /// then, no other NameNode can get the lease from a majority.
    pub(super) fn end(&self) -> Option<Tick> {
        let mut acked: Vec<Tick> = self.links.iter().filter_map(|link| link.acked).collect();
        acked.sort_unstable_by(|a, b| b.cmp(a));
        let granted_at = *acked.get(self.majority() - 1)?;
        let granted_at = if Planted::NewestAckCounts.is_on() {
            acked[0]
        } else {
            granted_at
        };
        Some(Tick(granted_at.0.saturating_add(self.validity_ns)))
    }

    /// Returns whether a majority has granted the request `first` or a later one.
    pub(super) fn is_granted_since(&self, first: CallTag) -> bool {
        let grants = self.links.iter().filter(|it| it.acked_tag >= Some(first));
        grants.count() >= self.majority()
    }

    /// Returns how many JournalNodes have rejected a request since their last grant.
    pub(super) fn refusals(&self) -> usize {
        self.links.iter().filter(|link| link.refused).count()
    }

    /// Returns whether every rejection was only because the request came too early.
    pub(super) fn came_too_early(&self) -> bool {
        let mut refused = self.links.iter().filter(|link| link.refused);
        refused.all(|link| link.too_early)
    }

    /// Returns the responses received within the last `window_ms`, along with their arrival times.
    pub(super) fn fresh(
        &self,
        now: Tick,
        window_ms: u64,
    ) -> impl Iterator<Item = (Tick, &ActiveView)> {
        self.links.iter().filter_map(move |link| {
            let (at, view) = link.last_response.as_ref()?;
            (now < at.after_ms(window_ms)).then_some((*at, view))
        })
    }

    /// Returns how long a majority takes to respond to a call, or `None` if no majority has
    /// responded within the last `window_ms`.
    pub(super) fn round_trip_ms(&self, now: Tick, window_ms: u64) -> Option<u64> {
        let measured = |link: &Link| {
            let (at, _) = link.last_response.as_ref()?;
            link.round_trip.filter(|_| now < at.after_ms(window_ms))
        };
        let mut all: Vec<u64> = self
            .links
            .iter()
            .filter_map(measured)
            .map(RoundTrip::ms)
            .collect();
        all.sort_unstable();
        all.get(self.majority() - 1).copied()
    }

    /// Returns the longest lease that a majority might grant.
    pub(super) fn limit_ms(&self) -> u64 {
        let limit = |link: &Link| link.limit_ms.unwrap_or(u64::MAX);
        let mut limits: Vec<u64> = self.links.iter().map(limit).collect();
        limits.sort_unstable();
        limits[limits.len() - self.majority()]
    }

    /// Returns the highest promised epoch in any response.
    pub(super) fn promised(&self) -> Epoch {
        let promises = self
            .links
            .iter()
            .filter_map(|link| link.last_response.as_ref());
        promises
            .map(|(_, view)| view.promised)
            .max()
            .unwrap_or_default()
    }
}
