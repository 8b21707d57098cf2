//! The faults of a simulated disk, and counts of what it did.

use hadal_env::DiskOp;

/// Latencies and sizes of a disk. Pairs are the ends of a uniform distribution in microseconds.
#[derive(Clone, Debug)]
pub struct DiskConfig {
    /// Capacity in bytes.
    pub capacity: u64,
    /// Limit for the I/O buffers of one process, in bytes.
    pub pool_bytes: usize,
    /// A read.
    pub read_us: (u64, u64),
    /// A write into the page cache, or by `O_DIRECT` into the device's cache.
    pub write_us: (u64, u64),
    /// An `O_DSYNC` write.
    pub dsync_us: (u64, u64),
    /// A sync of a file or directory.
    pub sync_us: (u64, u64),
    /// Everything else.
    pub metadata_us: (u64, u64),
    /// Bytes moved per microsecond, on top of the latency.
    pub bytes_per_us: u64,
    /// One operation in this many takes 10 to 50 ms; 0: none does.
    pub hiccup_one_in: u64,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self {
            capacity: 64 << 30,
            pool_bytes: 64 << 20,
            read_us: (40, 120),
            write_us: (5, 120),
            dsync_us: (80, 200),
            sync_us: (80, 300),
            metadata_us: (2, 30),
            bytes_per_us: 1500,
            hiccup_one_in: 2000,
        }
    }
}

/// What happens to one chosen operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// It fails with an I/O error. After a failed sync the pages count as clean, though part of their bytes is lost.
    Eio,
    /// It fails for lack of space. A write may have written a part.
    Full,
    /// A write writes a part, then fails with an I/O error. Other operations just fail.
    Short,
    /// A write reaches the page cache, but the kernel fails to write it back. Only the next sync of
    /// the file reports that. Direct and synchronous writes are not affected.
    Writeback,
    /// A write is confirmed but never reaches the medium. Other operations are not affected.
    LostWrite,
    /// A write is confirmed but lands some pages away; a read returns the bytes of another page.
    Misdirected,
    /// The node crashes before the operation takes effect.
    CrashBefore(crate::Crash),
    /// The node crashes in the middle. The operation has taken effect wholly, partly (writes) or not at all, by seed.
    CrashDuring(crate::Crash),
    /// The node crashes after the operation took effect, but before it learns of that.
    CrashAfter(crate::Crash),
}

/// How often operations fail at random, per million.
#[derive(Clone, Copy, Default, Debug)]
pub struct FaultRates {
    /// Reads that fail.
    pub read_eio: u32,
    /// Writes that fail after writing a part. As many cached writes fail at their writeback.
    pub write_eio: u32,
    /// Syncs that fail.
    pub sync_eio: u32,
    /// Writes that fail for lack of space.
    pub write_full: u32,
    /// Writes that are confirmed but never done.
    pub lost_write: u32,
    /// Writes that land elsewhere on the medium.
    pub misdirected_write: u32,
    /// Reads that return another page's bytes.
    pub misdirected_read: u32,
}

/// Planted bugs below the storage code: the disk leaves out a step that it was asked for, as if nobody had asked. Every
/// scenario that names them must find them.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Omissions {
    /// `sync_data` returns without syncing.
    pub file_sync: bool,
    /// `sync_dir` returns without syncing.
    pub dir_sync: bool,
    /// `O_DSYNC` is ignored.
    pub dsync: bool,
    /// Failed writes and syncs are reported as done.
    pub write_errors: bool,
}

/// What a disk did, and which faults it suffered.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DiskCounters {
    /// Operations started that can be hit by faults.
    pub operations: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Syncs of files and directories that succeeded.
    pub syncs: u64,
    /// Operations failed with an I/O error.
    pub errors: u64,
    /// Operations failed for lack of space.
    pub full: u64,
    /// Writes confirmed but not done or done elsewhere, and reads from elsewhere.
    pub lies: u64,
    /// Bits flipped at rest.
    pub bit_flips: u64,
    /// Unsynced writes lost in power failures.
    pub writes_lost: u64,
    /// Unsynced writes that survived power failures.
    pub writes_kept: u64,
    /// Unsynced writes torn by power failures.
    pub writes_torn: u64,
    /// Power failures.
    pub power_failures: u64,
    /// How often it was replaced by an empty one.
    pub replacements: u64,
}

/// The faults that can hit this kind of operation, with their rates.
pub(super) fn rolls(rates: &FaultRates, op: DiskOp) -> [(u32, DiskFault); 5] {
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
