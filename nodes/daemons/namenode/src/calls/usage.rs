//! Counts recent calls by user, host, caller context and operation. For `hadal top`, joins them
//! with open files and the DataNodes' reports.

mod operations;

use hadal_proto::client::{ClientCall, Request, RouterFields};
use hadal_proto::sharing::{
    StreamUsage, TopReport, USAGE_STEP_MS, USAGE_WINDOW_MS, Usage, UsageRow, shortened,
};
use hadal_proto::usage::{Load, LoadWindow};
use hadal_types::{BlockId, InodeId, Tick, mix};
use operations::Operations;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// The number of pairs of a source and an operation that can be counted without a search or an
/// allocation.
const SLOTS: usize = 1_024;
/// The maximum number of rows in each table of each step of the window.
const ROWS_MAX: usize = 256;
/// How many rows a report keeps for each column.
const LEADERS: usize = 20;
/// The maximum number of ranges of inodes whose creator is remembered.
const CREATORS_MAX: usize = 8_192;

/// Where a call comes from.
#[derive(Default, PartialEq, Eq)]
struct Source {
    user: Arc<str>,
    host: Option<IpAddr>,
    /// Empty if the call has none.
    context: Arc<str>,
}

/// A source's calls of one operation that have yet to be added to the tables.
#[derive(Clone, Default)]
struct Slot {
    source: Arc<Source>,
    operation: &'static str,
    load: Load,
    /// Whether any call was not a lease renewal. Clients renew leases outside of any context.
    has_work: bool,
}

#[derive(Clone, Default)]
struct Row {
    usage: Usage,
    /// The context that all calls had. Empty if they had none, or several.
    context: Option<Arc<str>>,
}

impl Row {
    fn add(&mut self, usage: Usage, context: Option<&Arc<str>>) {
        self.usage += usage;
        if let Some(context) = context
            && *self.context.get_or_insert_with(|| Arc::clone(context)) != *context
        {
            self.context = Some(Arc::default());
        }
    }
}

/// Rows by user and by `K`.
type Table<K> = BTreeMap<(Arc<str>, K), Row>;

#[derive(Clone, Default)]
struct Tables {
    total: Usage,
    users: Table<()>,
    hosts: Table<IpAddr>,
    contexts: Table<Arc<str>>,
}

impl Tables {
    fn add(&mut self, source: &Source, usage: Usage, has_work: bool) {
        self.total += usage;
        if source.user.is_empty() {
            return;
        }
        let user = || Arc::clone(&source.user);
        self.users.entry((user(), ())).or_default().usage += usage;
        if let Some(host) = source.host {
            let row = self.hosts.entry((user(), host)).or_default();
            row.add(usage, has_work.then_some(&source.context));
        }
        if !source.context.is_empty() {
            let key = (user(), Arc::clone(&source.context));
            self.contexts.entry(key).or_default().usage += usage;
        }
    }

    /// Moves a slot's calls to these tables and to `operations`.
    fn drain(&mut self, slot: &mut Slot, operations: &mut Operations) {
        let load @ Load { calls, busy_ns } = std::mem::take(&mut slot.load);
        if calls == 0 {
            return;
        }
        operations.add(&slot.source.user, slot.operation, load);
        let usage = Usage {
            calls,
            busy_ns,
            ..Usage::default()
        };
        self.add(&slot.source, usage, std::mem::take(&mut slot.has_work));
        trim(&mut self.users, &self.total);
        trim(&mut self.hosts, &self.total);
        trim(&mut self.contexts, &self.total);
    }
}

/// Drops the quieter half of a full table, so that a flood of names cannot hide a busy one.
fn trim<K: Ord>(table: &mut Table<K>, total: &Usage) {
    if table.len() > ROWS_MAX {
        let mut rows = Vec::from_iter(std::mem::take(table));
        rows.select_nth_unstable_by_key(ROWS_MAX / 2, |(_, it)| {
            Reverse(it.usage.dominant_share(total))
        });
        table.extend(rows.into_iter().take(ROWS_MAX / 2));
    }
}

fn merge<K: Ord + Clone>(sum: &mut Table<K>, part: &Table<K>) {
    for (key, row) in part {
        sum.entry(key.clone())
            .or_default()
            .add(row.usage, row.context.as_ref());
    }
}

fn leaders<K>(table: &Table<K>, total: &Usage, name: impl Fn(&K) -> String) -> Vec<UsageRow> {
    let (all, mut chosen) = (Vec::from_iter(table), BTreeSet::new());
    for column in 0..total.columns().len() {
        let value = |at: &usize| all[*at].1.usage.columns()[column];
        let mut ranking: Vec<usize> = (0..all.len()).filter(|at| value(at) > 0).collect();
        ranking.sort_by_key(|at| Reverse(value(at)));
        chosen.extend(ranking.into_iter().take(LEADERS));
    }
    let rows = chosen.into_iter().map(|at| {
        let ((user, key), row) = all[at];
        UsageRow {
            user: user.to_string(),
            name: name(key),
            usage: row.usage,
        }
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|it| Reverse(it.usage.dominant_share(total)));
    rows
}

/// Consecutive inodes that one source created.
#[derive(Clone)]
struct Creator {
    first: InodeId,
    last: InodeId,
    source: Arc<Source>,
}

/// The recent calls, and the sources of open files.
pub(crate) struct CallUsage {
    slots: Vec<Slot>,
    /// The slot of the call that is being evaluated.
    evaluating: usize,
    /// When the slots must be drained, because a step or a bucket of `operations` ends.
    due: Tick,
    operations: Operations,
    current: Tables,
    current_since: Tick,
    /// The earlier steps of the window, oldest first, and when each began.
    earlier: VecDeque<(Tick, Arc<Tables>)>,
    /// Sorted by inode ID.
    creators: Vec<Creator>,
    /// How many of `creators` had open files at the last check.
    creators_kept: usize,
}

impl Default for CallUsage {
    fn default() -> Self {
        Self {
            slots: vec![Slot::default(); SLOTS],
            evaluating: 0,
            due: Tick(0),
            operations: Operations::default(),
            current: Tables::default(),
            current_since: Tick(0),
            earlier: VecDeque::new(),
            creators: Vec::new(),
            creators_kept: 0,
        }
    }
}

impl CallUsage {
    /// Counts a call that is about to be evaluated. `peer` may be a node that relays it.
    pub(crate) fn begin(
        &mut self,
        now: Tick,
        user: &str,
        peer: Option<IpAddr>,
        operation: &'static str,
        call: &ClientCall,
    ) {
        let client = call.proxied.as_ref().and_then(|it| it.client.as_ref());
        let mut context = call.context.as_ref().map_or("", |it| it.text());
        if client.is_some_and(|it| it.router.is_some()) {
            // The Router's fields would give every call a row of its own.
            context = RouterFields::split(context).rest;
        }
        let host = client.map(|it| it.address).or(peer);
        let slot = self.count(now, user, host, context, operation);
        slot.has_work |= !matches!(
            call.request,
            Request::RenewLease { .. } | Request::RenewAllLeases
        );
    }

    fn count(
        &mut self,
        now: Tick,
        user: &str,
        host: Option<IpAddr>,
        context: &str,
        operation: &'static str,
    ) -> &mut Slot {
        if now >= self.due {
            self.advance(now);
        }
        let (user, context, host) = (
            shortened(user),
            shortened(context),
            host.map(|it| it.to_canonical()),
        );
        // Names tend to differ at the end, and a collision costs only time.
        let tail = |text: &str| match text.as_bytes().last_chunk() {
            Some(last) => u64::from(u32::from_le_bytes(*last)),
            None => text.bytes().fold(0, |all, it| (all << 8) | u64::from(it)),
        };
        let address: u64 = match host {
            Some(IpAddr::V4(it)) => it.to_bits().into(),
            Some(IpAddr::V6(it)) => it.to_bits() as u64,
            None => 0,
        };
        self.evaluating = mix(BlockId(
            address ^ (tail(operation) << 8) ^ (tail(user) << 16) ^ (tail(context) << 32),
        )) as usize
            % SLOTS;
        let slot = &mut self.slots[self.evaluating];
        let known = &slot.source;
        if known.host != host
            || *known.user != *user
            || *known.context != *context
            || slot.operation != operation
        {
            self.current.drain(slot, &mut self.operations);
            slot.operation = operation;
            let (user, context) = (user.into(), context.into());
            slot.source = Arc::new(Source {
                user,
                host,
                context,
            });
        }
        slot.load.calls += 1;
        slot
    }

    /// Records how long the call that began last took.
    pub(crate) fn end(&mut self, started: Tick, now: Tick) {
        self.slots[self.evaluating].load.busy_ns += now.0.saturating_sub(started.0);
    }

    /// Records that the same call created the inodes after `previous`, up to `last`. `next_open`
    /// returns the first open file at or after an ID.
    pub(crate) fn created(
        &mut self,
        previous: InodeId,
        last: InodeId,
        next_open: impl Fn(InodeId) -> Option<InodeId>,
    ) {
        let source = &self.slots[self.evaluating].source;
        if let Some(newest) = self.creators.last_mut()
            && newest.last == previous
            && newest.source == *source
        {
            newest.last = last;
            return;
        }
        if self.creators.len() >= (2 * self.creators_kept).max(ROWS_MAX) {
            self.creators
                .retain(|it| next_open(it.first).is_some_and(|open| open <= it.last));
            let excess = self.creators.len().saturating_sub(CREATORS_MAX / 2);
            self.creators.drain(..excess);
            self.creators_kept = self.creators.len();
        }
        let (first, source) = (InodeId(previous.0 + 1), Arc::clone(source));
        self.creators.push(Creator {
            first,
            last,
            source,
        });
    }

    /// Call this when edits may have been discarded, since their inode IDs are then reused.
    pub(crate) fn forget_creators(&mut self) {
        self.creators.clear();
    }

    /// Drains the slots, and ends the steps and buckets that are over.
    #[cold]
    fn advance(&mut self, now: Tick) {
        for slot in &mut self.slots {
            self.current.drain(slot, &mut self.operations);
        }
        self.operations.advance(now);
        if now >= self.current_since.after_ms(USAGE_STEP_MS) {
            let step = Arc::new(std::mem::take(&mut self.current));
            self.earlier.push_back((self.current_since, step));
            self.current_since = now;
        }
        self.earlier
            .retain(|(since, _)| now.ms_since(*since) < USAGE_WINDOW_MS);
        let step_end = self.current_since.after_ms(USAGE_STEP_MS);
        self.due = step_end.min(self.operations.bucket_end());
    }

    /// Returns the rankings of users and operations for each window, shortest first.
    pub(crate) fn top_users(&mut self, now: Tick) -> Vec<LoadWindow> {
        self.advance(now);
        self.operations.report()
    }

    pub(crate) fn snapshot(&mut self, now: Tick) -> UsageSnapshot {
        self.advance(now);
        let earlier = self.earlier.iter().map(|(_, it)| Arc::clone(it));
        UsageSnapshot {
            steps: earlier.chain([Arc::new(self.current.clone())]).collect(),
            creators: self.creators.clone(),
        }
    }
}

/// The calls of the last minute, from which another thread builds a report.
pub(crate) struct UsageSnapshot {
    steps: Vec<Arc<Tables>>,
    creators: Vec<Creator>,
}

impl UsageSnapshot {
    /// Builds the report. Each open file comes with its owner and its appender.
    pub(crate) fn report<'a>(
        self,
        open_files: impl Iterator<Item = (InodeId, &'a str, Option<&'a str>)>,
        transfers: impl Iterator<Item = &'a StreamUsage>,
    ) -> TopReport {
        let mut sum = Tables::default();
        for step in &self.steps {
            sum.total += step.total;
            merge(&mut sum.users, &step.users);
            merge(&mut sum.hosts, &step.hosts);
            merge(&mut sum.contexts, &step.contexts);
        }
        let one_file = Usage {
            open_files: 1,
            ..Usage::default()
        };
        for (inode, owner, appender) in open_files {
            let at = self.creators.partition_point(|it| it.last < inode);
            match self.creators.get(at) {
                Some(it) if it.first <= inode && appender.is_none() => {
                    sum.add(&it.source, one_file, true)
                }
                _ => {
                    let user = shortened(appender.unwrap_or(owner)).into();
                    sum.add(
                        &Source {
                            user,
                            ..Source::default()
                        },
                        one_file,
                        false,
                    );
                }
            }
        }
        for it in transfers {
            let (user, host) = (Arc::<str>::from(shortened(&it.user)), it.host);
            let row = host.and_then(|host| sum.hosts.get(&(Arc::clone(&user), host)));
            let context = row.and_then(|row| row.context.clone()).unwrap_or_default();
            let usage = Usage {
                read: it.traffic.read,
                written: it.traffic.written,
                streams: it.streams.into(),
                ..Usage::default()
            };
            sum.add(
                &Source {
                    user,
                    host,
                    context,
                },
                usage,
                false,
            );
        }
        TopReport {
            total: sum.total,
            users: leaders(&sum.users, &sum.total, |()| String::new()),
            hosts: leaders(&sum.hosts, &sum.total, ToString::to_string),
            contexts: leaders(&sum.contexts, &sum.total, ToString::to_string),
            missing_datanodes: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::empty;

    const NOW: Tick = Tick::from_ms(1_000_000);

    fn host(number: u32) -> Option<IpAddr> {
        Some(IpAddr::V4(number.into()))
    }

    #[test]
    fn calls_leave_each_window_in_turn() {
        let (mut usage, start) = (CallUsage::default(), Tick::from_ms(86_400_000));
        usage.count(start, "ann", None, "", "create");
        // This call shares the first one's step, but not its bucket.
        usage.count(start.after_ms(7_000), "ann", None, "", "create");
        for (seconds, expected) in [
            (53, [2, 2, 2]),
            (60, [1, 2, 2]),
            (66, [0, 2, 2]),
            (300, [0, 0, 2]),
            (9_000, [0; 3]),
        ] {
            let report = usage.top_users(start.after_ms(seconds * 1_000));
            let calls: Vec<_> = report.iter().map(|it| it.total.calls).collect();
            assert_eq!(calls, expected, "after {seconds} s");
        }
    }

    #[test]
    fn flood_of_sources_neither_grows_the_tables_nor_hides_a_busy_job() {
        let mut usage = CallUsage::default();
        for number in 0..5_000 {
            usage.count(NOW, "ann", host(number), &format!("task{number}"), "open");
            usage.count(NOW, "etl", host(number), "nightly", "open");
            assert!(usage.current.hosts.len().max(usage.current.contexts.len()) <= ROWS_MAX);
        }
        let report = usage.snapshot(NOW).report(empty(), empty());
        assert_eq!(report.total.calls, 10_000);
        let first = &report.contexts[0];
        assert_eq!((&*first.name, first.usage.calls), ("nightly", 5_000));
        let later = NOW.after_ms(USAGE_WINDOW_MS);
        assert_eq!(
            usage.snapshot(later).report(empty(), empty()),
            TopReport::default()
        );
    }

    #[test]
    fn transfers_count_toward_a_context_only_if_their_host_has_no_other() {
        let mut usage = CallUsage::default();
        for (number, context) in [(1, "a"), (2, "b"), (2, "c")] {
            usage
                .count(NOW, "ann", host(number), context, "open")
                .has_work = true;
        }
        let transfers = [1, 2].map(|number| StreamUsage {
            user: "ann".into(),
            host: host(number),
            streams: 5,
            traffic: Default::default(),
        });
        let report = usage.snapshot(NOW).report(empty(), transfers.iter());
        assert_eq!(report.users[0].usage.streams, 10);
        let streams = report
            .contexts
            .iter()
            .map(|it| (&*it.name, it.usage.streams));
        assert_eq!(Vec::from_iter(streams), [("a", 5), ("b", 0), ("c", 0)]);
    }

    #[test]
    fn creators_are_remembered_only_for_open_files() {
        let (mut usage, open) = (CallUsage::default(), InodeId(7));
        for number in 1..1_000 {
            usage.count(NOW, "ann", host(number), "", "create");
            let id = u64::from(number);
            usage.created(InodeId(id - 1), InodeId(id), |from| {
                (from <= open).then_some(open)
            });
            assert!(usage.creators.len() <= ROWS_MAX);
        }
        let report = usage
            .snapshot(NOW)
            .report([(open, "ann", None)].into_iter(), empty());
        let first = &report.hosts[0];
        assert_eq!((&*first.name, first.usage.open_files), ("0.0.0.7", 1));
    }
}
