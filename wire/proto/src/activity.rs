//! Counters of the work that a node has done since it started.

use crate::admin::Histogram;
use crate::wire_struct;
use core::ops::AddAssign;
use core::time::Duration;
use hadal_types::FormatVersion;

/// How a DataNode has acknowledged `hflush`. The counts are updated every few seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushCounts {
    /// Acknowledgments that did not wait for a disk write.
    pub buffered: u64,
    /// Acknowledgments that did.
    pub written: u64,
    /// The oldest format that a nameservice is known to have. Write buffers need format 8.
    pub format: Option<FormatVersion>,
}

wire_struct! {
    /// How a NameNode uses its memory, in bytes.
    #[derive(Copy, Default)]
    pub struct MemoryStats {
        /// The limit of the process.
        pub limit: u64,
        /// The namespace's footprint, which includes what a restart needs.
        pub namespace: u64,
        /// The footprint that fits on every NameNode. Growth stops at 90% of it.
        pub namespace_budget: u64,
        /// The approximate size of the retry cache.
        pub retry_cache: u64,
    }
}

wire_struct! {
    /// How often an operation has run, and for how long.
    #[derive(Copy, Default)]
    pub struct Timing {
        /// The number of operations that have ended.
        pub count: u64,
        /// The sum of their durations, in microseconds.
        pub total_us: u64,
    }
}

impl Timing {
    /// Counts one operation.
    pub fn record(&mut self, elapsed: Duration) {
        self.count += 1;
        self.total_us += elapsed.as_micros() as u64;
    }
}

impl AddAssign for Timing {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.total_us += other.total_us;
    }
}

impl From<&Histogram> for Timing {
    fn from(histogram: &Histogram) -> Self {
        Self {
            count: histogram.buckets.iter().sum(),
            total_us: histogram.total_us,
        }
    }
}

wire_struct! {
    /// The client calls that wait for a NameNode's namespace thread.
    #[derive(Copy, Default)]
    pub struct CallQueueStats {
        /// The calls that are waiting now, for their turn or for a failover.
        pub length: u64,
        /// The time from each call's arrival until it was evaluated.
        pub waits: Timing,
        /// The bytes charged for clients' connections, requests and responses.
        pub memory: u64,
    }
}

wire_struct! {
    /// A NameNode's counters, apart from those for each kind of call.
    #[derive(Copy, Default)]
    pub struct NamenodeActivity {
        /// Files and directories created while this NameNode was active.
        pub inodes_created: u64,
        /// Files and directories freed while this NameNode was active.
        pub inodes_deleted: u64,
        /// Entries returned in directory listings.
        pub entries_listed: u64,
        /// Edits written, and the time spent evaluating the client calls that made them.
        pub edits: Timing,
        /// Batches of edits, each timed from when it was sent until it was committed.
        pub syncs: Timing,
        /// Messages of full and digest block reports, each timed until its response.
        pub block_reports: Timing,
        /// Incremental block reports received.
        pub incremental_reports: u64,
        /// Milliseconds from startup until the image was loaded. `None` until then.
        pub load_ms: Option<u64>,
        /// Milliseconds from startup until safe mode first ended. `None` until then.
        pub safe_mode_ms: Option<u64>,
        /// Requests to the KMS for a batch of wrapped keys, each timed across all hosts it tried.
        pub key_fetches: Timing,
        /// Those of `key_fetches` that failed.
        pub failed_key_fetches: u64,
    }
}

wire_struct! {
    /// Figures about a NameNode's namespace and block map that only monitoring needs.
    #[derive(Copy, Default)]
    pub struct Inventory {
        /// Whether missing and under-replicated blocks and damaged groups have been counted. Only
        /// an active NameNode that has left startup safe mode does that.
        pub knows_redundancy: bool,
        /// Blocks with a surplus replica that has yet to be deleted.
        pub excess_blocks: u64,
        /// Storages that have sent no block report since the last failover.
        pub stale_storages: u64,
        /// Snapshots of all directories.
        pub snapshots: u64,
        /// Directories that allow snapshots.
        pub snapshottable_directories: u64,
    }
}

/// Declares a struct of counters that can be added up field by field.
macro_rules! counters {
    ($(#[$about:meta])+ pub struct $Name:ident { $($(#[$doc:meta])+ pub $field:ident: $Type:ty,)+ }) => {
        $(#[$about])+
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct $Name {
            $($(#[$doc])+ pub $field: $Type,)+
        }

        impl AddAssign for $Name {
            fn add_assign(&mut self, other: Self) {
                $(self.$field += other.$field;)+
            }
        }
    };
}

counters! {
    /// Requests, by where they came from.
    pub struct Origins {
        /// From the node's own host.
        pub local: u64,
        /// From other hosts.
        pub remote: u64,
    }
}

impl Origins {
    /// Counts one request.
    pub fn record(&mut self, is_local: bool) {
        self.local += u64::from(is_local);
        self.remote += u64::from(!is_local);
    }
}

counters! {
    /// A DataNode's counters. Reads and writes include those of other DataNodes, but not
    /// other processes' short-circuit reads, which bypass the DataNode.
    pub struct DatanodeActivity {
        /// Block data served to readers, without checksums.
        pub bytes_read: u64,
        /// Block data received, without checksums.
        pub bytes_written: u64,
        /// The part of `bytes_read` that is not for copies and repairs.
        pub client_bytes_read: u64,
        /// The same part of `bytes_written`. Each node of a pipeline counts it.
        pub client_bytes_written: u64,
        /// The time from forwarding a frame until the next node's ack, for one frame at a time.
        pub downstream_acks: Histogram,
        /// Read streams that were opened successfully and have ended.
        pub reads: Timing,
        /// Write streams that were completed.
        pub writes: Timing,
        /// Requests to read a block.
        pub readers: Origins,
        /// Requests to write a block.
        pub writers: Origins,
        /// Writes to the operating system that a writer has asked for.
        pub flushes: Timing,
        /// Syncs to disk, for `hsync` or at the end of a block.
        pub syncs: Timing,
        /// Replicas copied to other DataNodes for a NameNode.
        pub replicated: u64,
        /// Replicas deleted for a NameNode.
        pub removed: u64,
        /// Replicas that the scanner found intact.
        pub verified: u64,
        /// Replicas that the scanner found corrupt.
        pub verification_failures: u64,
        /// Attempts to rebuild members of an erasure coding group.
        pub rebuilds: u64,
        /// Those of `rebuilds` that failed.
        pub failed_rebuilds: u64,
        /// Write streams that were broken off, typically because a peer was lost.
        pub broken_streams: u64,
    }
}
