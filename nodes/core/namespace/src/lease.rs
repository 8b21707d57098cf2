//! Leases, which track the client that may write each file.

use crate::radix::{Radix, Sparse};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_blocks::Pipeline;
use hadal_types::{ClientId, GenerationStamp, InodeId, Tick};

/// The lease holder for files that the NameNode is recovering (`HDFS_NameNode` in HDFS).
pub const NAMENODE_HOLDER: ClientId = ClientId(u128::MAX);
/// The lease holder for files whose last block is being truncated. Like [`NAMENODE_HOLDER`], it
/// represents the NameNode, but it also tells block recovery to truncate to the recorded length.
/// The holder is stored in edits and images, so a pending truncation survives restarts and
/// failovers.
pub const TRUNCATE_HOLDER: ClientId = ClientId(u128::MAX - 1);
/// The lease holder for files that were open when they were imported from HDFS. It represents the
/// NameNode, and marks the last block as under construction even though its pipeline is unknown.
pub const IMPORT_HOLDER: ClientId = ClientId(u128::MAX - 2);

/// Returns whether `holder` is the NameNode itself rather than a client.
pub fn is_namenode(holder: ClientId) -> bool {
    matches!(holder, NAMENODE_HOLDER | TRUNCATE_HOLDER | IMPORT_HOLDER)
}

/// The bulk renewal table may hold two entries per open file, plus this many more. When the table
/// exceeds that size, clients that hold no lease are removed from it.
const IDLE_HOLDERS_MAX: usize = 1_000;
/// The number of open files that one bulk renewal visits to find the clients that hold a lease.
const FILES_PER_RENEWAL: usize = 256;
/// The number of bulk renewals that one lease check visits to drop the expired ones.
const HOLDERS_PER_CHECK: usize = 4_096;

/// The state of an open file that is persisted in edits and images.
#[derive(Clone)]
pub(crate) struct Lease {
    pub(crate) holder: ClientId,
    /// The pipeline of the last block. Empty unless a writer has that block open.
    pub(crate) pipeline: Pipeline,
    /// The old generation stamp of a reopened block. A holder that appended without requesting a
    /// new stamp keeps using this one. See the namesystem's `ops/kept_stamp.rs`.
    pub(crate) kept_stamp: Option<GenerationStamp>,
    /// The user who reopened the file, which the holder ID does not reveal. Format version 6 does
    /// not record this.
    pub(crate) appender: Option<String>,
}

/// The leases of all open files, keyed by inode ID.
pub(crate) type OpenFiles = Radix<Sparse<Lease>>;

/// The lease manager. Open files and their holders are part of the namespace and are stored in
/// edits and images. Renewal times are not, so a failover effectively renews every lease.
///
/// Each file has its own lease. In HDFS, a client has one lease for all its files, so an abandoned
/// file stays open for as long as the same program keeps writing other files.
#[derive(Default)]
pub struct Leases {
    open: OpenFiles,
    /// The last renewal time of each lease held by a client.
    renewed: BTreeMap<InodeId, Tick>,
    by_age: BTreeSet<(Tick, InodeId)>,
    /// Files that the NameNode is recovering. Their leases do not expire.
    recovering: BTreeSet<InodeId>,
    /// The time of the last bulk renewal, for clients that renew all their leases in one call.
    bulk_renewals: BTreeMap<ClientId, Tick>,
    /// While idle clients are being removed: the next open file to visit, and the earlier bulk
    /// renewals of the clients whose leases have not been found yet.
    pruning: Option<(u64, BTreeMap<ClientId, Tick>)>,
    /// Where the search for expired bulk renewals resumes.
    next_holder: u128,
    /// When this NameNode became active. Every lease is treated as renewed at this time or later.
    promoted_at: Tick,
    count: u64,
    now: Tick,
}

impl Leases {
    /// The inverse of [`Self::view`], without the renewal times.
    pub(crate) fn from_view(open: &OpenFiles) -> Self {
        let mut leases = Self::default();
        for (inode, lease) in open.range(0) {
            leases.insert(InodeId(inode), lease.clone());
        }
        leases
    }

    /// Returns a copy in constant time. It has the open files, but cannot tell which leases have
    /// expired or are being recovered.
    pub(crate) fn for_reads(&self) -> Self {
        Self {
            open: self.view(),
            count: self.count,
            ..Self::default()
        }
    }

    /// Sets the start time for leases created by subsequent edits.
    #[inline]
    pub fn set_now(&mut self, now: Tick) {
        self.now = self.now.max(now);
    }

    /// Opens a file for `holder`.
    pub(crate) fn add(&mut self, inode: InodeId, holder: ClientId) {
        let lease = Lease {
            holder,
            pipeline: Pipeline::default(),
            kept_stamp: None,
            appender: None,
        };
        self.insert(inode, lease);
    }

    /// Inserts an existing lease from an image or a view.
    pub(crate) fn insert(&mut self, inode: InodeId, lease: Lease) {
        let holder = lease.holder;
        assert!(
            self.open.insert(inode.0, lease).is_none(),
            "inode {inode} is already open"
        );
        self.count += 1;
        if is_namenode(holder) {
            self.recovering.insert(inode);
        } else {
            self.renewed.insert(inode, self.now);
            self.by_age.insert((self.now, inode));
        }
    }

    /// Releases a file's lease. Returns the holder if the file was open.
    pub(crate) fn remove(&mut self, inode: InodeId) -> Option<ClientId> {
        let holder = self.open.remove(inode.0)?.holder;
        self.count -= 1;
        match self.renewed.remove(&inode) {
            Some(renewed) => self.by_age.remove(&(renewed, inode)),
            None => self.recovering.remove(&inode),
        };
        Some(holder)
    }

    /// Returns the lease holder of an open file.
    pub fn holder(&self, inode: InodeId) -> Option<ClientId> {
        self.open.get(inode.0).map(|lease| lease.holder)
    }

    /// Returns the user who opened a file for append, if known.
    pub fn appender(&self, inode: InodeId) -> Option<&str> {
        self.open.get(inode.0)?.appender.as_deref()
    }

    pub(crate) fn set_appender(&mut self, inode: InodeId, user: Option<String>) {
        self.update(inode, |lease| lease.appender = user);
    }

    /// Transfers the lease of an open file to another holder.
    pub(crate) fn reassign(&mut self, inode: InodeId, holder: ClientId) {
        let pipeline = self.pipeline(inode);
        self.remove(inode);
        self.add(inode, holder);
        self.set_pipeline(inode, pipeline);
    }

    /// Returns the pipeline of an open file's last block.
    pub fn pipeline(&self, inode: InodeId) -> Pipeline {
        let lease = self.open.get(inode.0).expect("the file is open");
        lease.pipeline.clone()
    }

    pub(crate) fn set_pipeline(&mut self, inode: InodeId, pipeline: Pipeline) {
        self.update(inode, |lease| lease.pipeline = pipeline);
    }

    /// See `Lease::kept_stamp`.
    pub fn kept_stamp(&self, inode: InodeId) -> Option<GenerationStamp> {
        self.open.get(inode.0)?.kept_stamp
    }

    pub(crate) fn keep_stamp(&mut self, inode: InodeId, stamp: GenerationStamp) {
        self.update(inode, |lease| lease.kept_stamp = Some(stamp));
    }

    fn update(&mut self, inode: InodeId, change: impl FnOnce(&mut Lease)) {
        let mut lease = self.open.get(inode.0).expect("the file is open").clone();
        change(&mut lease);
        self.open.insert(inode.0, lease);
    }

    /// Renews the lease on `inode` if it belongs to `holder`.
    pub fn renew(&mut self, inode: InodeId, holder: ClientId, now: Tick) {
        if self.holder(inode) != Some(holder) {
            return;
        }
        // Files that the NameNode is recovering have no renewal time.
        let Some(renewed) = self.renewed.get_mut(&inode) else {
            return;
        };
        if *renewed < now {
            self.by_age.remove(&(*renewed, inode));
            self.by_age.insert((now, inode));
            *renewed = now;
        }
    }

    /// Renews all leases that belong to `holder`. If that finishes the removal of idle clients,
    /// returns their table, which can be too large to free in one step.
    pub fn renew_for_holder(
        &mut self,
        holder: ClientId,
        now: Tick,
    ) -> Option<BTreeMap<ClientId, Tick>> {
        self.bulk_renewals.insert(holder, now);
        let open = usize::try_from(self.count).unwrap_or(usize::MAX);
        if self.pruning.is_none()
            && self.bulk_renewals.len() > open.saturating_mul(2).saturating_add(IDLE_HOLDERS_MAX)
        {
            // Limit the size of the table, because clients can make up any number of IDs. It is
            // safe to forget clients without a lease, because a new lease counts as just renewed.
            self.pruning = Some((0, core::mem::take(&mut self.bulk_renewals)));
        }
        let (from, mut earlier) = self.pruning.take()?;
        let mut files = self.open.range(from);
        for (_, lease) in files.by_ref().take(FILES_PER_RENEWAL) {
            if let Some(renewed) = earlier.remove(&lease.holder) {
                self.bulk_renewals.entry(lease.holder).or_insert(renewed);
            }
        }
        let Some((next, _)) = files.next() else {
            return Some(earlier);
        };
        self.pruning = Some((next, earlier));
        None
    }

    /// Checks up to `max_checks` client leases, oldest first, and returns the files whose leases
    /// are older than `limit_ms`. Also returns whether the caller should check again soon. That is
    /// the case if the limit was reached and some of the checked leases had been renewed in bulk.
    pub fn expired(&mut self, now: Tick, limit_ms: u64, max_checks: usize) -> (Vec<InodeId>, bool) {
        let oldest = self.by_age.iter().take(max_checks);
        let candidates = oldest.take_while(|(renewed, _)| self.is_old(*renewed, now, limit_ms));
        let candidates: Vec<(Tick, InodeId)> = candidates.copied().collect();
        let (count, mut expired) = (candidates.len(), Vec::new());
        for (renewed, inode) in candidates {
            let later = self.last_renewal(renewed, inode);
            if self.is_old(later, now, limit_ms) {
                expired.push(inode);
            } else {
                // Requeue the lease so that later checks do not keep finding it first.
                self.by_age.remove(&(renewed, inode));
                self.by_age.insert((later, inode));
                self.renewed.insert(inode, later);
            }
        }
        let mut holders = self.bulk_renewals.range(ClientId(self.next_holder)..);
        let batch = holders.by_ref().take(HOLDERS_PER_CHECK);
        let old = batch.filter(|(_, renewed)| now.ms_since(**renewed) > limit_ms);
        let old: Vec<ClientId> = old.map(|(holder, _)| *holder).collect();
        self.next_holder = holders.next().map_or(0, |(holder, _)| holder.0);
        for holder in old {
            self.bulk_renewals.remove(&holder);
        }
        let has_more = count == max_checks && expired.len() < count;
        (expired, has_more)
    }

    /// Renews all leases when this NameNode becomes active. Clients could not renew them while no
    /// NameNode was active.
    pub fn renew_all(&mut self, now: Tick) {
        self.promoted_at = now;
    }

    /// Returns whether a file's lease is older than `limit_ms`, or `true` if the file has no lease.
    pub fn is_expired(&self, inode: InodeId, now: Tick, limit_ms: u64) -> bool {
        let renewed = self.renewed.get(&inode);
        renewed.is_none_or(|renewed| self.is_old(self.last_renewal(*renewed, inode), now, limit_ms))
    }

    /// Returns when a lease was last renewed, either individually or by its holder's bulk renewal.
    fn last_renewal(&self, renewed: Tick, inode: InodeId) -> Tick {
        let holder = self.holder(inode);
        let bulk_renewal = holder.and_then(|holder| {
            let latest = self.bulk_renewals.get(&holder);
            latest.or_else(|| self.pruning.as_ref()?.1.get(&holder))
        });
        bulk_renewal.map_or(renewed, |bulk| renewed.max(*bulk))
    }

    fn is_old(&self, renewed: Tick, now: Tick, limit_ms: u64) -> bool {
        now.ms_since(renewed.max(self.promoted_at)) > limit_ms
    }

    /// Iterates over the files that the NameNode is recovering, starting at `inode`.
    pub fn recovering_from(&self, inode: InodeId) -> impl Iterator<Item = InodeId> + '_ {
        self.recovering.range(inode..).copied()
    }

    /// Returns the number of files that the NameNode is recovering.
    pub fn recovering_count(&self) -> u64 {
        self.recovering.len() as u64
    }

    /// Iterates over open files in inode ID order, starting at `inode`.
    pub fn open_from(&self, inode: InodeId) -> impl Iterator<Item = (InodeId, ClientId)> + '_ {
        self.open
            .range(inode.0)
            .map(|(inode, lease)| (InodeId(inode), lease.holder))
    }

    /// Returns the number of open files.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns a snapshot of the open files.
    pub(crate) fn view(&self) -> OpenFiles {
        self.open.clone()
    }

    /// Returns the time that was last passed to [`Self::set_now`].
    pub fn now(&self) -> Tick {
        self.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ClientId = ClientId(1);
    const B: ClientId = ClientId(2);
    const ONE: InodeId = InodeId(10);
    const TWO: InodeId = InodeId(11);

    #[test]
    fn each_file_has_its_own_lease() {
        let mut leases = Leases::default();
        leases.add(ONE, A);
        leases.add(TWO, A);
        leases.renew(ONE, A, Tick::from_ms(500));
        leases.renew(TWO, B, Tick::from_ms(500));
        let now = Tick::from_ms(560);
        assert!(!leases.is_expired(ONE, now, 60));
        assert!(
            leases.is_expired(TWO, now, 60),
            "B does not hold the lease, so it cannot renew it"
        );
        assert_eq!(leases.expired(now, 60, 10).0, [TWO]);
        assert_eq!(leases.remove(TWO), Some(A));
        assert_eq!(leases.remove(TWO), None);
        assert!(
            leases.is_expired(TWO, Tick::from_ms(0), u64::MAX),
            "a closed file should count as expired"
        );
        leases.remove(ONE);
        assert!(leases.expired(Tick::NEVER, 0, 10).0.is_empty());
        assert_eq!(leases.count(), 0);
    }

    #[test]
    fn a_client_renews_all_its_leases_at_once() {
        let mut leases = Leases::default();
        leases.add(ONE, A);
        leases.add(TWO, B);
        leases.renew_for_holder(A, Tick::from_ms(500));
        let now = Tick::from_ms(560);
        assert!(!leases.is_expired(ONE, now, 60));
        // Check one lease per call. The first lease was renewed in bulk, so the first call reports
        // that there is more to check.
        assert_eq!(leases.expired(now, 60, 1), (Vec::new(), true));
        assert_eq!(leases.expired(now, 60, 1), (Vec::from([TWO]), false));
        let later = Tick::from_ms(600);
        assert_eq!(leases.expired(later, 60, 10).0, [TWO, ONE]);
        assert_eq!(
            leases.bulk_renewals.len(),
            0,
            "A should have been forgotten"
        );
    }

    #[test]
    fn copy_for_reads_builds_no_index_and_follows_edits() {
        let mut leases = Leases::default();
        leases.add(ONE, A);
        leases.add(TWO, B);
        let mut copy = leases.for_reads();
        assert!(copy.renewed.is_empty() && copy.by_age.is_empty());
        assert_eq!(copy.remove(ONE), Some(A));
        copy.reassign(TWO, A);
        assert_eq!((copy.count(), copy.holder(TWO)), (1, Some(A)));
        assert_eq!((leases.count(), leases.holder(TWO)), (2, Some(B)));
    }

    #[test]
    fn clients_without_leases_are_pruned() {
        let mut leases = Leases::default();
        leases.add(ONE, A);
        leases.renew_for_holder(A, Tick::from_ms(500));
        let renew = |client| leases.renew_for_holder(ClientId(client), Tick::from_ms(500));
        let returned: usize = (10..10_000).filter_map(renew).map(|it| it.len()).sum();
        assert_eq!(returned + leases.bulk_renewals.len(), 9_991);
        assert!(leases.bulk_renewals.len() <= IDLE_HOLDERS_MAX + 2);
        assert!(!leases.is_expired(ONE, Tick::from_ms(560), 60));
    }

    #[test]
    fn expired_bulk_renewals_are_dropped_in_steps() {
        let (mut leases, now) = (Leases::default(), Tick::from_ms(500));
        for client in 0..5_000 {
            let renewed = if client < 4_500 { now } else { Tick(0) };
            leases.bulk_renewals.insert(ClientId(client), renewed);
        }
        for left in [5_000, 4_500] {
            leases.expired(now, 60, 10);
            assert_eq!(leases.bulk_renewals.len(), left);
        }
    }

    #[test]
    fn renewal_counts_throughout_a_pruning_in_steps() {
        let (mut leases, last) = (Leases::default(), InodeId(1_000));
        (1..last.0).for_each(|it| leases.add(InodeId(it), B));
        leases.add(last, A);
        leases.renew_for_holder(A, Tick::from_ms(500));
        let mut steps = 0;
        for client in 10..4_000 {
            leases.renew_for_holder(ClientId(client), Tick::from_ms(500));
            steps += usize::from(leases.pruning.is_some());
            assert!(!leases.is_expired(last, Tick::from_ms(560), 60));
        }
        assert_eq!(steps, 1_000 / FILES_PER_RENEWAL);
    }

    #[test]
    fn leases_held_by_the_namenode_do_not_expire() {
        let mut leases = Leases::default();
        leases.add(ONE, NAMENODE_HOLDER);
        // A client cannot renew these leases, even if it claims the NameNode's ID.
        leases.renew(ONE, NAMENODE_HOLDER, Tick::from_ms(500));
        leases.add(TWO, A);
        assert_eq!(leases.expired(Tick::from_ms(100), 1, 10).0, [TWO]);
        assert_eq!(leases.recovering_from(ONE).collect::<Vec<_>>(), [ONE]);
    }

    /// Promotion renews every lease, because clients could not renew them while no NameNode was
    /// active.
    #[test]
    fn all_leases_are_renewed_at_promotion() {
        let mut leases = Leases::default();
        leases.add(ONE, A);
        leases.add(TWO, B);
        leases.renew_all(Tick::from_ms(9_000));
        assert!(leases.expired(Tick::from_ms(9_100), 100, 10).0.is_empty());
        assert_eq!(leases.expired(Tick::from_ms(9_101), 100, 10).0.len(), 2);
    }
}
