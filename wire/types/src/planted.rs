//! Faults that tests plant in the code they test.
//!
//! A check is worth something only if it notices when a safety rule is missing. So builds with `--cfg planted_faults`
//! (`tests/sim/README.md`) can switch rules off, and the tests must then find the damage. All other builds have no such
//! switch: there [`Planted::is_on`] is always `false`, and the compiler removes what depends on it.

macro_rules! faults {
    ($($(#[doc = $text:literal])+ $fault:ident,)+) => {
        /// A safety rule that can be switched off, named after what goes wrong without it.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Planted {
            $($(#[doc = $text])+ $fault,)+
        }

        #[cfg(planted_faults)]
        impl Planted {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$fault),+];
        }
    };
}

// The journal: JournalNodes, and the active NameNode that writes.
faults! {
    /// Answers and acknowledgements of a JournalNode leave before its writes are durable.
    AckBeforePersist,
    /// Requests of lower epochs are obeyed.
    SkipEpochCheck,
    /// A promise is answered but not written down.
    ForgetPromise,
    /// An accepted recovery is answered but not written down.
    ForgetAcceptance,
    /// Recovery compares the lengths of logs and not their digests, as HDFS does.
    CompareLengths,
    /// A record that cannot be read counts as absent.
    DropDoubtful,
    /// The doubt about a bad record covers only that record, and not what may have followed it.
    BoundDoubtEarly,
    /// Records are served as committed without comparing the digest of the commit mark.
    TrustMarks,
    /// A writer counts an edit as committed when one JournalNode has it.
    CommitOnOne,
    /// Recovery prefers the longest log whatever its epoch.
    LongestWins,
    /// A claimant counts promises that a node made before it was wiped.
    CountOldIncarnations,
    /// A writer sends batches however many are on their way.
    SendAhead,
    /// A learner (a node that may have forgotten promises) votes.
    LearnerVotes,

    // The lease of the active role.
    /// A JournalNode grants although another NameNode's lease or reservation runs.
    GrantOverLease,
    /// A NameNode counts its lease from when the answer arrived, not from when the request was sent.
    CountFromReceive,
    /// A NameNode believes in its lease for the whole time to live.
    WholeTtl,
    /// A NameNode counts its lease from the newest granted request, not from the oldest of the newest majority.
    NewestAckCounts,
    /// A restarted JournalNode grants at once.
    NoSilence,
    /// A lapsed lease continues when it is granted again. Does no harm alone, because JournalNodes refuse renewals of an
    /// old epoch; combine it with [`Planted::AcceptOldRenewals`].
    ResumeAfterLapse,
    /// A JournalNode grants a renewal whose epoch is below its promise. Does no harm alone, because a NameNode never
    /// continues a lapsed lease; combine it with [`Planted::ResumeAfterLapse`].
    AcceptOldRenewals,
    /// A JournalNode obeys late and repeated messages about the lease.
    IgnoreOrder,
    /// A NameNode goes on serving while it hands over and has released its lease.
    ServeWhileReleasing,

    // The namespace.
    /// Answers to clients leave before the edits behind them are committed.
    SkipCommitBarrier,
    /// Answers to reads leave before the edits that they saw are committed.
    SkipReadBarrier,
    /// A repeated call runs again.
    ForgetRetries,
    /// Replayed edits add nothing to the retry cache.
    ForgetRetriesOnReplay,
    /// A replayed file creation adds no lease.
    ForgetLeasesOnReplay,
    /// Replay skips edits that set permissions, owners, times and replication.
    ForgetAttributesOnReplay,
    /// A standby answers reads at once, even if the client has seen newer edits or no replica is known here.
    StaleStandbyReads,
    /// The simulated NameNodes check no permissions.
    SkipPermissions,
    /// What DataNodes send to another shard than the first never reaches the first, which has the block map.
    LoseArrivals,
    /// The mailbox of a network shard drops the calls of its clients.
    LoseCalls,

    // The block map.
    /// Commands to DataNodes leave before the edit that caused them is committed.
    OrderBeforeCommit,
    /// A reported replica of a closed block counts whatever its generation stamp, length and state.
    AcceptStaleReplicas,
    /// Every digest report counts as equal, except a storage's first one.
    TrustAnyDigest,
    /// Locations from an image are used as soon as their DataNode registers.
    TrustRememberedLocations,
    /// An active NameNode does not notice that DataNodes know newer metadata.
    IgnoreNewer,
    /// Nothing is copied.
    SkipReplication,

    // DataNodes.
    /// New replicas are not reported until the next full report.
    ForgetReceived,
    /// Changes of replicas on other shards than the first never reach the first, which reports them.
    LoseNotices,
    /// The keys of block tokens are learnt when the DataNode registers, and not with heartbeats.
    ForgetNewKeys,
    /// An unregistered DataNode goes on as if it were registered.
    IgnoreRegister,
    /// Replicas are neither synced by `hsync` nor when they are finalised.
    SkipSync,
    /// `hsync` does not sync; finalised replicas are.
    SkipHsync,
    /// `hflush` is acknowledged while the bytes are in memory.
    SkipHflush,
    /// Packets of Hadoop's clients are acknowledged while their bytes are in memory.
    AckUnflushedPackets,
    /// Readers of an open replica do not see the last, partial chunk.
    HideTail,
    /// Readers of an open replica see what was received, acknowledged downstream or not.
    ShowUnacked,
    /// A DataNode acknowledges without waiting for the nodes downstream.
    AckBeforeDownstream,
    /// The block scanner finds rotten replicas and does not report them.
    SilentScanner,
    /// An append whose writer keeps the generation stamp gets no new one, as in HDFS.
    AppendUnderOldStamp,

    // Clients.
    /// Bytes are accepted without comparing their checksums.
    SkipVerify,
    /// Further block locations are asked for by the path that was opened, whatever file is there by now.
    ReadByPath,
}

#[cfg(not(planted_faults))]
impl Planted {
    /// Whether this fault is planted. Never in this build.
    #[must_use]
    #[inline]
    pub const fn is_on(self) -> bool {
        false
    }
}

#[cfg(planted_faults)]
pub use switches::{Planting, plant};

#[cfg(planted_faults)]
mod switches {
    use super::Planted;
    use core::cell::Cell;

    std::thread_local! {
        /// The faults of this thread, one bit each. A simulated cluster runs on one thread.
        static PLANTED: Cell<u64> = const { Cell::new(0) };
    }

    impl Planted {
        /// Whether this fault is planted on this thread.
        #[must_use]
        pub fn is_on(self) -> bool {
            PLANTED.get() & self.bit() != 0
        }

        const fn bit(self) -> u64 {
            1 << self as u32
        }
    }

    /// Faults are planted until this is dropped. See [`plant`].
    #[derive(Debug)]
    #[must_use]
    pub struct Planting {
        before: u64,
    }

    /// Plants these faults in whatever runs on this thread, until the result is dropped.
    pub fn plant(faults: &[Planted]) -> Planting {
        let before = PLANTED.get();
        let all = faults.iter().fold(before, |all, fault| all | fault.bit());
        PLANTED.set(all);
        Planting { before }
    }

    impl Drop for Planting {
        fn drop(&mut self) {
            PLANTED.set(self.before);
        }
    }
}
