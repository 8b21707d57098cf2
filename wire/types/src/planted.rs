//! Faults that tests plant in the code under test.
//!
//! A test is useful only if it fails when a safety rule is broken. To verify that, builds with
//! `--cfg planted_faults` (`tests/sim/README.md`) can disable individual rules, and the tests must
//! then detect the damage. In all other builds, [`Planted::is_on`] is always `false`, and the
//! compiler removes the code that depends on it.

macro_rules! faults {
    ($($(#[doc = $text:literal])+ $fault:ident,)+) => {
        /// A safety rule that can be disabled. Each is named after what goes wrong without it.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Planted {
            $($(#[doc = $text])+ $fault,)+
        }

        impl Planted {
            /// Every fault that can be planted.
            pub const ALL: &[Self] = &[$(Self::$fault),+];
        }
    };
}

// The journal: JournalNodes and the active NameNode that writes to them.
faults! {
    /// A JournalNode sends responses and acknowledgments before its writes are durable.
    AckBeforePersist,
    /// A JournalNode accepts requests from older epochs.
    SkipEpochCheck,
    /// A JournalNode makes a promise without persisting it.
    ForgetPromise,
    /// A JournalNode accepts a recovery without persisting it.
    ForgetAcceptance,
    /// Recovery compares logs by length, as HDFS does, instead of by digest.
    CompareLengths,
    /// An unreadable record is treated as absent.
    DropDoubtful,
    /// An unreadable record is treated as possibly acknowledged, but any records that may have
    /// followed it are ignored.
    BoundDoubtEarly,
    /// Records are served as committed without checking the commit mark's digest.
    TrustMarks,
    /// A writer treats an edit as committed as soon as one JournalNode has it.
    CommitOnOne,
    /// Recovery prefers the longest log regardless of its epoch.
    LongestWins,
    /// A NameNode that is claiming the journal counts promises from a JournalNode that has since
    /// been wiped.
    CountOldIncarnations,
    /// A NameNode formats a new cluster although only some JournalNodes hold the request for it.
    TrustLingeringRequest,
    /// A writer sends batches without limiting how many are in flight.
    SendAhead,
    /// A learner (a node that may have forgotten promises) votes.
    LearnerVotes,

    // Drivers.
    /// A driver does not yield to other tasks while one of its timers is due.
    SpinOnDueTimer,

    // The active lease.
    /// A JournalNode grants the lease while another NameNode holds it or has it reserved.
    GrantOverLease,
    /// A NameNode measures its lease from when the response arrived instead of from when the
    /// request was sent.
    CountFromReceive,
    /// A NameNode relies on its lease for the full TTL.
    WholeTtl,
    /// A NameNode measures its lease from the newest request that any single JournalNode granted.
    /// It should measure from the oldest of the requests that make up its latest majority.
    NewestAckCounts,
    /// A restarted JournalNode grants leases immediately.
    NoSilence,
    /// A NameNode ignores that its lease has expired, and continues when it is granted again. This
    /// is rarely harmful on its own, because JournalNodes reject renewals for an old epoch. Combine
    /// it with [`Planted::AcceptOldRenewals`].
    ResumeAfterLapse,
    /// A JournalNode grants a renewal whose epoch is lower than the promised epoch. This is
    /// harmless on its own, because a suspended NameNode checks the promises too. Combine it with
    /// [`Planted::ResumeAfterLapse`].
    AcceptOldRenewals,
    /// A JournalNode acts on delayed and duplicated lease messages.
    IgnoreOrder,
    /// A NameNode keeps serving during a handover, after it has released its lease.
    ServeWhileReleasing,
    /// An active NameNode keeps its role even though it is unhealthy and a peer is ready.
    NeverYield,
    /// A suspended NameNode resumes on the first majority of grants, without a second round.
    ResumeUnconfirmed,
    /// An active NameNode leaves its role as soon as its lease lapses.
    StepDownOnLapse,
    /// A standby replaces a silent active NameNode as soon as the lease has expired.
    NoGraceForSilence,
    /// An active NameNode in startup safe mode keeps its role even though a peer is ready.
    KeepRoleInSafeMode,
    /// One JournalNode that cannot connect to the active NameNode is enough to depose it.
    TrustOneWitness,
    /// A NameNode answers reads without looking for a notice that it has a successor.
    IgnoreDeposalNotice,

    // The namespace.
    /// Responses to clients are sent before the edits they depend on are committed.
    SkipCommitBarrier,
    /// Responses to reads are sent before the edits that the reads observed are committed.
    SkipReadBarrier,
    /// Reads do not wait for a rename that they saw.
    ShowUncommittedRename,
    /// Reads do not wait for a delete that they saw.
    ShowUncommittedDelete,
    /// Reads do not wait for a change of permissions that they saw.
    ShowUncommittedPermission,
    /// Reads do not wait for a new block that they saw.
    ShowUncommittedBlock,
    /// A lookup of a missing name does not wait for changes to its directory.
    ShowUncommittedAbsence,
    /// A listing does not wait for changes within the directories that it lists.
    ShowUncommittedEntry,
    /// A deposed NameNode assumes that the journal has its own edits under their txids.
    TrustUnconfirmedEdits,
    /// An active NameNode saves an image without waiting for its edits to commit.
    ImageBeforeCommit,
    /// The active NameNode lets the namespace outgrow the memory of another NameNode.
    IgnorePeerMemory,
    /// One user's backlog of edits or deletions makes all users retry.
    ThrottleAllUsers,
    /// A retried call is executed again.
    ForgetRetries,
    /// Replies treat every directory as one that the caller may list.
    RevealNames,
    /// A user who may not read a file learns its MD5.
    RevealDigests,
    /// A publish or a delete succeeds even though its condition does not hold.
    IgnoreConditions,
    /// Undoing an append also removes what another writer has appended since.
    UndoLaterAppends,
    /// A publish replaces a file that the caller may not write.
    ReplaceReadOnlyFiles,
    /// Deleting an object prunes directories that have a mode or an ACL of their own.
    PruneAnyMode,
    /// A published file appears in the snapshots that were taken while it was staged.
    PublishIntoSnapshots,
    /// A part that is uploaded again keeps its old blocks.
    LeakReplacedParts,
    /// A listing in key order does not search a large directory for names with colons.
    SkipColonsInListings,
    /// A policy that denies a path does not cover the path's copies in snapshots.
    IgnoreDenialsInSnapshots,
    /// A rename may move an inode out from under a policy that denies it.
    RenameOutOfDenials,
    /// A rename may trade a deny for one that ends sooner.
    RenameIntoExpiringDenials,
    /// An override policy beats a tag policy's deny even where it does not in Ranger.
    OverrideAllTagDenials,
    /// Replayed edits are not added to the retry cache.
    ForgetRetriesOnReplay,
    /// The retry cache keeps no trace of the outcomes that it evicts.
    ForgetEvictions,
    /// The retry cache evicts the outcome of a retry whose first attempt may still arrive.
    EvictPinnedOutcomes,
    /// A Hadoop client's first attempt is assumed to arrive before any other that is not pinned.
    TrustFirstAttempts,
    /// A call from Hadoop's Router is assumed to be new if it has no cached outcome.
    TrustRoutedCalls,
    /// A Router's user may report a client's address from any host.
    TrustAnyRouterHost,
    /// Every account on a node's host may act as the superuser.
    TrustLocalAddresses,
    /// Replaying a file creation does not add a lease.
    ForgetLeasesOnReplay,
    /// Replay skips edits that set permissions, owners, times and replication.
    ForgetAttributesOnReplay,
    /// Replay skips edits that cancel delegation tokens.
    ForgetCancellationsOnReplay,
    /// Replay skips edits that revoke access keys.
    ForgetRevocationsOnReplay,
    /// A key that is limited to a bucket can read any of its holder's files by inode ID.
    EscapeBucketByInode,
    /// As in HDFS, an inode ID leads through directories that the caller may not list.
    GuessInodeNumbers,
    /// Access keys survive a restore or a rollback.
    ReviveAccessKeys,
    /// DataNodes are not told of revocations, so they cannot reveal that a restore lost one.
    HideRevocations,
    /// The rollback image keeps the keys and tokens that are revoked during the upgrade.
    KeepRevokedInRollbackImage,
    /// Replay skips edits that take DataNodes out of service.
    ForgetNodeStatesOnReplay,
    /// A NameNode skips the edits that set users' weights and limits when it replays the journal.
    ForgetSharesOnReplay,
    /// Replay drops the keys of new encrypted files.
    ForgetKeysOnReplay,
    /// A replaced key is dropped even though delegation tokens still use it.
    DropTokenKeysEarly,
    /// An inode changes without its old state being saved for the snapshots that contain it.
    SkipSnapshotCopy,
    /// A snapshot takes the recorded lengths of open files, without asking their DataNodes.
    SnapshotWithoutSurvey,
    /// Deleting a file frees its blocks, even if a snapshot contains the file.
    FreeSnapshotBlocks,
    /// Deleting a snapshot does not free the blocks that only that snapshot needed.
    LeakSnapshotBlocks,
    /// A replaced file is removed at once, even though clients may still be reading it.
    SkipGracePeriod,
    /// The end of a replaced file's grace period does not free its blocks.
    LeakRetiredBlocks,
    /// A rename does not charge the destination directory for what it receives.
    ForgetUsageOnRename,
    /// A moved inode's old parent is charged for more than its snapshot shows.
    OverchargeMoves,
    /// The replicas of deleted files follow the storage policy of the trash.
    MoveTrashedBlocks,
    /// A standby serves reads immediately, even if the client has seen newer edits or the standby
    /// knows of no replicas.
    StaleStandbyReads,
    /// The simulated NameNodes skip permission checks.
    SkipPermissions,
    /// The trash emptier believes a wall clock that has jumped forward.
    TrustClockJumps,
    /// DataNode messages that arrive on other shards are not forwarded to the first shard, which
    /// owns the block map.
    LoseArrivals,
    /// The change feed skips the edit that follows each page.
    SkipFeedEdit,
    /// A network shard's mailbox drops client calls.
    LoseCalls,
    /// A NameNode builds responses however many its network shards have yet to send.
    IgnoreCallWindow,
    /// A NameNode lets a user's connections, requests and responses take any amount of memory.
    IgnoreCallMemory,

    // The block map.
    /// Commands are sent to DataNodes before the edit that caused them is committed.
    CommandBeforeCommit,
    /// A reported replica of a closed block is accepted regardless of its generation stamp, length
    /// and state.
    AcceptStaleReplicas,
    /// After a storage's first report, every digest report is treated as a match.
    TrustAnyDigest,
    /// Locations loaded from an image are used as soon as their DataNode registers.
    TrustRememberedLocations,
    /// The NameNode does not roll back the remembered locations whose digest did not match.
    KeepRefutedLocations,
    /// An active NameNode fails to notice that DataNodes have seen newer metadata.
    IgnoreNewer,
    /// A NameNode that becomes active continues with the next block ID and generation stamp.
    ReuseIds,
    /// A NameNode treats the generation stamps that it skipped as its own.
    TrustForeignStamps,
    /// A single DataNode may acknowledge the bytes of a file that should have more replicas.
    AckSingleReplica,
    /// Blocks are never re-replicated.
    SkipReplication,
    /// Outdated replicas are deleted before their replacements are complete.
    DeleteBeforeReplacement,
    /// A file keeps a last block of which no replica holds any byte.
    KeepLostTail,
    /// A standby does not flag the blocks that will need work once it is active.
    SkipStandbyFlags,
    /// A new active NameNode serves clients before it has replayed its queued reports.
    ServeDuringPromotion,
    /// A new active NameNode copies and deletes replicas before its promotion has finished.
    DecideDuringPromotion,
    /// During a promotion, a new report overtakes the queued reports of the same replica.
    OvertakeQueuedReports,
    /// A file that is located in steps keeps the locations of blocks that it no longer has.
    ReuseOldLookup,
    /// The safe mode extension ends while storages are still sending their first reports.
    IgnoreLateReports,
    /// All silent DataNodes are declared dead at once.
    UnlimitedDepartures,
    /// A DataNode that misses its heartbeats counts as healthy until it is stale.
    IgnoreSilence,
    /// A silent DataNode is still avoided after its heartbeats resume.
    KeepSilence,
    /// A readable replica is deleted in favor of one whose DataNode is about to be declared dead.
    TrustOverdueDatanode,
    /// `ok-to-stop` relies on a DataNode that has died, but is not stale yet.
    TrustSilentHolder,
    /// An excess replica counts as live again after it moves to another volume of its DataNode.
    ForgetExcessOnMove,
    /// Moves between storage types may use all of a volume's space.
    FillTiers,
    /// DataNodes are told to finalize an import before that decision is committed.
    FinalizeImportBeforeCommit,

    // Erasure coding.
    /// A group's excess replicas are chosen without regard to their indices.
    DeleteLastOfIndex,
    /// A striped file closes as soon as it can be decoded.
    CloseWithoutRedundancy,
    /// A DataNode stores a rebuilt block without verifying it.
    TrustRebuiltBlocks,
    /// A DataNode reports parity as verified without comparing it with the data.
    SkipParityCheck,
    /// A conversion drops replicas before the parity is verified.
    DropReplicasEarly,
    /// Undoing a conversion drops the parity before the replicas are restored.
    DropParityEarly,
    /// A group loses the extra replicas that it needs to survive the loss of a rack.
    DropRackSpares,
    /// New replicas are placed without regard to availability zones.
    PlaceIgnoringZones,
    /// Excess replicas are chosen without regard to availability zones.
    TrimIgnoringZones,
    /// A pipeline is filled up with silent DataNodes although it could do without them.
    FillWithSilentNodes,
    /// Startup safe mode waits for a group's missing members although they can be decoded.
    AwaitEveryMember,
    /// Undoing a conversion waits for a silent DataNode instead of decoding its block.
    AwaitSilentHolder,

    // DataNodes.
    /// New replicas are not reported until the next full report.
    ForgetReceived,
    /// Replica changes on other shards are not forwarded to the first shard, which reports them to
    /// the NameNodes.
    LoseNotices,
    /// A disk serves streams in order of arrival, regardless of their users.
    IgnoreDiskTurns,
    /// A DataNode takes block token keys only at registration and ignores those in heartbeat
    /// responses.
    ForgetNewKeys,
    /// A disk that is added to a running DataNode gets no copy of the acknowledged epoch.
    SkipEpochOnNewDisk,
    /// Block recovery is told that there is no replica although a volume has not been loaded yet.
    DenyUnloadedReplicas,
    /// Block recovery lets a replica limit the length although it may have missed bytes.
    RecoverToShortest,
    /// Block recovery leaves out the shorter replicas instead of extending them.
    DropShorterReplicas,
    /// Block recovery waits for a replica on a failed or removed disk without a limit.
    AwaitFailedVolume,
    /// Block recovery overlooks a removed disk unless the NameNode knew that the replica was on it.
    OverlookRemovedVolume,
    /// Block recovery waits for silent DataNodes although a replica has every acknowledged byte.
    AwaitDespiteProof,
    /// A replica claims to have every acknowledged byte although its host has lost power.
    TrustReplicasAfterReboot,
    /// A DataNode with a paused disk leaves its pipeline although no healthy replica remains.
    EvictPausedPipeline,
    /// A shard waits for a device whose queue is full.
    BlockShardOnDevice,
    /// A shard's ring carries writes to several disks at once.
    MixDisksOnRing,
    /// An unregistered DataNode continues as if it were registered.
    IgnoreRegister,
    /// Replicas are not synced, either on `hsync` or when they are finalized.
    SkipSync,
    /// `hsync` does not sync, although finalizing a replica still does.
    SkipHsync,
    /// An `hsync` that changes only the tail record leaves it in the page cache.
    SkipTailSync,
    /// The blocks of a batch are acknowledged without a sync.
    SkipBatchSync,
    /// `hflush` is acknowledged while the data is still only in memory.
    SkipHflush,
    /// Packets from Hadoop clients are acknowledged while their data is still only in memory.
    AckUnflushedPackets,
    /// A DataNode acknowledges frames before it has flushed or synced them.
    AckQueuedFrames,
    /// Startup discards leftover write buffers instead of writing them out.
    ForgetWriteBuffers,
    /// Startup writes out leftover write buffers although the volume has been used without them.
    ReplayStaleBuffers,
    /// Bytes are acknowledged from a write buffer although no disk space is reserved for them.
    SkipReservation,
    /// A DataNode keeps acknowledging from write buffers whose file has been removed.
    TrustRemovedBuffers,
    /// A volume fails if a write into reserved space runs out of space.
    FailOnFullRewrite,
    /// A DataNode charges the streams of all clients to one user.
    PoolAllUsers,
    /// A writer keeps its buffer between frames although its user has no memory left.
    KeepUnchargedBuffer,
    /// A DataNode admits a writer without memory for its receive window.
    AdmitWithoutWindow,
    /// A DataNode that is short of memory refuses a rebuilt pipeline as it would a new one.
    RefuseRebuiltPipelines,
    /// Frames wait for memory in one queue, wherever they are in their pipelines.
    WaitForAnyFrame,
    /// Readers of an open replica do not see the final partial chunk.
    HideTail,
    /// A JournalNode reports that its disk takes no time.
    HideSlowJournalDisk,
    /// Readers of an open replica see all received data, even if downstream nodes have not
    /// acknowledged it.
    ShowUnacked,
    /// A DataNode acknowledges packets without waiting for downstream nodes.
    AckBeforeDownstream,
    /// The block scanner does not report the corrupt replicas that it finds.
    SilentScanner,
    /// A DataNode drops the block recoveries that it cannot start at once.
    DropRecoveries,
    /// A replica changes before its removal from the restart index is durable.
    SkipIndexSync,
    /// A volume fails if its directory has no room for a rename.
    FailOnFullRename,
    /// A slot whose space was returned to the file system is used without allocating it again.
    ReuseHoles,
    /// As in HDFS, a block gets no new generation stamp on append unless the writer requests one.
    AppendUnderOldStamp,
    /// A block token for writing also allows reading.
    WritersMayRead,
    /// A block token also allows reading what was appended after it was issued.
    ReadPastToken,
    /// The reader of a snapshot gets the file descriptors of replicas that can still grow.
    LendSnapshotReplicas,
    /// A DataNode reopens a finalized replica without asking whether its block is being written.
    ReopenClosedBlocks,

    // Keys for encryption zones.
    /// A wrapped key stays in its queue after a file has received it.
    ReuseFileKeys,
    /// Wrapped keys never expire, so a key that was rolled stays in use.
    KeepExpiredKeys,

    // Silent DataNodes.
    /// A stalled stream gives up on a DataNode that answers its probes.
    SlowIsSilent,
    /// A stalled stream never probes its peer, and waits for the whole stream timeout.
    NeverProbe,

    // Graceful restarts.
    /// A writer that needs a restarting DataNode is told that there is no replacement.
    IgnoreRestarts,
    /// A DataNode stops while writers are still rebuilding their pipelines around its replicas.
    SkipDrain,

    // Imports from HDFS.
    /// Every import keeps HDFS's namespace ID, so leftovers of one pass as part of the next.
    ReuseImportIdentity,
    /// A rollback assumes that HDFS can use any live replica, even one in Hadal's format.
    CountCopiesAsOriginals,
    /// Only DataNodes know about a finalization that ran on another host.
    OverlookFinalization,
    /// An export takes a NameNode's newest image without the edits that follow it.
    ExportCheckpointOnly,
    /// Undoing an export lets Hadal in without shutting HDFS out.
    UndoExportWithoutFence,

    // Clients.
    /// Data is accepted without verifying its checksums.
    SkipVerify,
    /// A reader fetches further block locations by path, even if the path now refers to a different
    /// file.
    ReadByPath,
    /// An object that is open for writing ends at the length that the NameNode has recorded.
    IgnoreFlushedLength,
}

#[cfg(not(planted_faults))]
impl Planted {
    /// Returns whether this fault is planted, which is never the case in this build.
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

    type Bits = [u64; Planted::ALL.len().div_ceil(64)];

    fn with(mut bits: Bits, fault: &Planted) -> Bits {
        let (word, mask) = fault.bit();
        bits[word] |= mask;
        bits
    }

    std::thread_local! {
        /// The faults planted on this thread, one bit each. A simulated cluster runs on a single
        /// thread.
        static PLANTED: Cell<Bits> = Cell::new(from_environment());
    }

    /// Tests with real processes name a fault in `PLANTED_FAULT`, which applies to all threads.
    fn from_environment() -> Bits {
        std::env::var("PLANTED_FAULT").map_or(Bits::default(), |name| {
            let found = Planted::ALL
                .iter()
                .find(|it| std::format!("{it:?}") == name);
            with(Bits::default(), found.expect("PLANTED_FAULT names a fault"))
        })
    }

    impl Planted {
        /// Returns whether this fault is planted on the current thread.
        #[must_use]
        pub fn is_on(self) -> bool {
            let (word, mask) = self.bit();
            PLANTED.get()[word] & mask != 0
        }

        const fn bit(self) -> (usize, u64) {
            (self as usize / 64, 1 << (self as usize % 64))
        }
    }

    /// A guard that keeps faults planted until it is dropped. See [`plant`].
    #[derive(Debug)]
    #[must_use]
    pub struct Planting {
        previous: Bits,
    }

    /// Plants `faults` in all code that runs on the current thread, until the returned guard is
    /// dropped.
    pub fn plant(faults: &[Planted]) -> Planting {
        let previous = PLANTED.get();
        let all = faults.iter().fold(previous, with);
        PLANTED.set(all);
        Planting { previous }
    }

    impl Drop for Planting {
        fn drop(&mut self) {
            PLANTED.set(self.previous);
        }
    }
}
