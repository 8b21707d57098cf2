//! Measures how quickly each member of the journal responds. The journal and lease keepers
//! record, and the namespace thread reports.

use hadal_proto::admin::JournalLatency;
use hadal_proto::latency::{Histogram, RecentLatency};
use hadal_qjournal::writer::Jn;
use hadal_types::{Tick, TxId};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Default)]
struct MemberTimes {
    name: String,
    /// The last txid of each batch that awaits an ack, and when it was sent. The writer's limit on
    /// batches in flight bounds this.
    in_flight: VecDeque<(TxId, Tick)>,
    writes: Histogram,
    recent: RecentLatency,
    round_trips: RecentLatency,
}

/// The times of all members. Clones share them.
#[derive(Clone)]
pub(crate) struct MemberLatency(Arc<Mutex<Vec<MemberTimes>>>);

impl MemberLatency {
    /// The other methods refer to the members by their index in `names`.
    pub(crate) fn new(names: impl Iterator<Item = String>) -> Self {
        let member = |name| MemberTimes {
            name,
            ..MemberTimes::default()
        };
        Self(Arc::new(Mutex::new(names.map(member).collect())))
    }

    /// Forgets the batches of the previous stream, which will never be acknowledged.
    pub(crate) fn handle_new_stream(&self, jn: Jn) {
        self.0.lock()[jn].in_flight.clear();
    }

    pub(crate) fn handle_sent(&self, now: Tick, jn: Jn, last: TxId) {
        self.0.lock()[jn].in_flight.push_back((last, now));
    }

    pub(crate) fn handle_ack(&self, now: Tick, jn: Jn, acked: TxId) {
        let member = &mut self.0.lock()[jn];
        while let Some((_, sent)) = member.in_flight.pop_front_if(|(last, _)| *last <= acked) {
            member.writes.record(now.us_since(sent));
            member.recent.record(now, now.us_since(sent));
        }
    }

    /// Records a call that the JournalNode answers from memory. QUIC's own estimate would not do,
    /// because one pause keeps it high for a long time on an idle connection.
    pub(crate) fn handle_round_trip(&self, now: Tick, jn: Jn, sent: Tick) {
        self.0.lock()[jn]
            .round_trips
            .record(now, now.us_since(sent));
    }

    pub(crate) fn report(&self, now: Tick) -> Vec<JournalLatency> {
        let members = self.0.lock();
        let reports = members.iter().map(|it| JournalLatency {
            writes: it.writes.named(&it.name),
            write_us: it.recent.median_us(now),
            round_trip_us: it.round_trips.median_us(now),
        });
        reports.collect()
    }
}
