//! Measures how quickly each member of the journal responds. The keeper records, and the namespace
//! thread reports.

use hadal_proto::admin::JournalLatency;
use hadal_proto::latency::{Histogram, RecentLatency};
use hadal_qjournal::writer::Jn;
use hadal_types::{Tick, TxId};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
struct MemberTimes {
    name: String,
    /// The last txid of each batch that awaits an ack, and when it was sent. The writer's limit on
    /// batches in flight bounds this.
    in_flight: VecDeque<(TxId, Tick)>,
    writes: Histogram,
    recent: RecentLatency,
    round_trip: Option<Duration>,
}

/// The times of all members. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct MemberLatency(Arc<Mutex<Vec<MemberTimes>>>);

impl MemberLatency {
    /// Sets the members, which the other methods refer to by index.
    pub(super) fn start(&self, names: impl Iterator<Item = String>) {
        let member = |name| MemberTimes {
            name,
            ..MemberTimes::default()
        };
        *self.0.lock() = names.map(member).collect();
    }

    /// Forgets the batches of the previous stream, which will never be acknowledged.
    pub(super) fn handle_new_stream(&self, jn: Jn) {
        self.0.lock()[jn].in_flight.clear();
    }

    pub(super) fn handle_sent(&self, now: Tick, jn: Jn, last: TxId) {
        self.0.lock()[jn].in_flight.push_back((last, now));
    }

    pub(super) fn handle_ack(&self, now: Tick, jn: Jn, acked: TxId) {
        let member = &mut self.0.lock()[jn];
        while let Some((_, sent)) = member.in_flight.pop_front_if(|(last, _)| *last <= acked) {
            member.writes.record(now.us_since(sent));
            member.recent.record(now, now.us_since(sent));
        }
    }

    pub(super) fn set_round_trip(&self, jn: Jn, round_trip: Option<Duration>) {
        self.0.lock()[jn].round_trip = round_trip;
    }

    pub(crate) fn report(&self, now: Tick) -> Vec<JournalLatency> {
        let members = self.0.lock();
        let reports = members.iter().map(|it| JournalLatency {
            writes: it.writes.named(&it.name),
            write_us: it.recent.median_us(now),
            round_trip_us: it.round_trip.map(|it| it.as_micros() as u64),
        });
        reports.collect()
    }
}
