//! Fault types and counters for the simulated disk.

use hadal_env::DiskOp;

/// A disk's latencies and sizes. Each latency is given as the minimum and maximum of a uniform
/// distribution, in microseconds.
#[derive(Clone, Debug)]
pub struct DiskConfig {
    /// Capacity in bytes.
    pub capacity: u64,
    /// Limit on the total size of one process's I/O buffers, in bytes.
    pub pool_bytes: usize,
    /// Limit on the total size of one node's write buffers, in bytes, or `None` if it has none.
    pub write_buffer_bytes: Option<usize>,
    /// Latency of a read.
    pub read_us: (u64, u64),
    /// Latency of a write to the page cache, or of an `O_DIRECT` write to the device's cache.
    pub write_us: (u64, u64),
    /// Latency of an `O_DSYNC` write.
    pub dsync_us: (u64, u64),
    /// Latency of syncing a file or directory.
    pub sync_us: (u64, u64),
    /// Latency of all other operations.
    pub metadata_us: (u64, u64),
    /// Throughput in bytes per microsecond. The transfer time is added to the latency.
    pub bytes_per_us: u64,
    /// On average, one in this many operations takes an extra 10 to 50 ms. Set to 0 to disable
    /// these delays.
    pub hiccup_one_in: u64,
    /// Whether the disk claims to be a spinning disk. This does not change its latencies.
    pub rotational: bool,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self {
            capacity: 64 << 30,
            pool_bytes: 64 << 20,
            write_buffer_bytes: Some(64 << 20),
            read_us: (40, 120),
            write_us: (5, 120),
            dsync_us: (80, 200),
            sync_us: (80, 300),
            metadata_us: (2, 30),
            bytes_per_us: 1500,
            hiccup_one_in: 2000,
            rotational: false,
        }
    }
}

/// A fault to inject into a single operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The operation fails with an I/O error. After a failed sync, the pages are marked clean even
    /// though some of their bytes are lost.
    Eio,
    /// The operation fails because the disk is full. A write may be partially applied. A write to
    /// reserved space is not affected.
    Full,
    /// Like [`Self::Full`], but even a write to reserved space fails, as on ZFS or Btrfs.
    FullEvenIfReserved,
    /// A write is partially applied and then fails with an I/O error. Other operations simply fail.
    Short,
    /// A write reaches the page cache, but writeback fails. The error is only reported by the
    /// file's next sync. Direct and synchronous writes are not affected.
    Writeback,
    /// A write is acknowledged but never reaches the medium. Other operations are not affected.
    LostWrite,
    /// A write is acknowledged but lands a few pages off, or a read returns data from the wrong
    /// page.
    Misdirected,
    /// The node crashes before the operation takes effect.
    CrashBefore(crate::Crash),
    /// The node crashes during the operation. The seed decides whether the operation is applied or
    /// dropped. A write may also be partially applied.
    CrashDuring(crate::Crash),
    /// The node crashes after the operation takes effect, but before the caller sees the result.
    CrashAfter(crate::Crash),
}

/// Selects which operations block on a hung disk. They neither take effect nor fail until the disk
/// recovers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hang {
    /// Everything that changes the disk, including syncs, as on a frozen file system.
    Writes,
    /// Reads of file contents.
    Reads,
    /// Every operation, as on an unresponsive network file system.
    Everything,
    /// Every operation that needs the device, as when the device's queue is full. Cached metadata
    /// is still served. A thread that submits a read itself blocks, even if it asks not to wait.
    FullQueue,
}

/// Rates of random faults, per million operations.
#[derive(Clone, Copy, Default, Debug)]
pub struct FaultRates {
    /// Reads that fail.
    pub read_eio: u32,
    /// Writes that fail after being partially applied. Cached writes also fail during writeback at
    /// this rate.
    pub write_eio: u32,
    /// Syncs that fail.
    pub sync_eio: u32,
    /// Writes that fail because the disk is full.
    pub write_full: u32,
    /// Writes that are acknowledged but never performed.
    pub lost_write: u32,
    /// Writes that land at the wrong position on the medium.
    pub misdirected_write: u32,
    /// Reads that return data from the wrong page.
    pub misdirected_read: u32,
}

/// Planted faults in the disk that imitate bugs in the storage code. The disk skips a step, as if
/// the code had never requested it. Any scenario that lists one of these faults must detect it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Omissions {
    /// `sync_data` returns without syncing.
    pub file_sync: bool,
    /// `sync_dir` returns without syncing.
    pub dir_sync: bool,
    /// `O_DSYNC` is ignored.
    pub dsync: bool,
    /// Failed writes and syncs are reported as successful.
    pub write_errors: bool,
}

/// Counts of a disk's operations and the faults it experienced.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DiskCounters {
    /// Fault-eligible operations that were started.
    pub operations: u64,
    /// Total number of bytes read.
    pub bytes_read: u64,
    /// Total number of bytes written.
    pub bytes_written: u64,
    /// Successful file and directory syncs.
    pub syncs: u64,
    /// Operations that failed with an I/O error.
    pub errors: u64,
    /// Operations that failed because the disk was full.
    pub full: u64,
    /// Lost writes, misdirected writes and misdirected reads.
    pub lies: u64,
    /// Bits flipped at rest.
    pub bit_flips: u64,
    /// Unsynced writes lost in power failures.
    pub writes_lost: u64,
    /// Unsynced writes that survived power failures.
    pub writes_kept: u64,
    /// Unsynced writes torn by power failures.
    pub writes_torn: u64,
    /// Power failures that hit the disk's machine.
    pub power_failures: u64,
    /// The number of times the disk was replaced with an empty one.
    pub replacements: u64,
}

/// Returns the faults that apply to this kind of operation, along with their rates.
pub(super) fn applicable_faults(rates: &FaultRates, op: DiskOp) -> [(u32, DiskFault); 5] {
    match op {
        DiskOp::Read => [
            (rates.read_eio, DiskFault::Eio),
            (rates.misdirected_read, DiskFault::Misdirected),
            (0, DiskFault::Eio),
            (0, DiskFault::Eio),
            (0, DiskFault::Eio),
        ],
        DiskOp::Write | DiskOp::Allocate => [
            (rates.write_eio, DiskFault::Short),
            (rates.write_eio, DiskFault::Writeback),
            (rates.write_full, DiskFault::Full),
            (rates.lost_write, DiskFault::LostWrite),
            (rates.misdirected_write, DiskFault::Misdirected),
        ],
        DiskOp::Sync => [
            (rates.sync_eio, DiskFault::Eio),
            (0, DiskFault::Eio),
            (0, DiskFault::Eio),
            (0, DiskFault::Eio),
            (0, DiskFault::Eio),
        ],
        _ => [(0, DiskFault::Eio); 5],
    }
}
