//! The simulated disk.
//!
//! # Fault model
//!
//! Every file and directory has two versions: the one that programs see (the page cache) and the
//! one stored on the medium.
//!
//! * **Durability**: A file's data and length are durable once `sync_data` or an `O_DSYNC` write
//!   has returned. Creating, renaming or removing a file is durable once `sync_dir` on the parent
//!   directory has returned. New directories are durable once `create_dir_all` has returned.
//!   `O_DIRECT` alone makes nothing durable, because the device's cache is also volatile.
//! * **Process crash** ([`Crash::Process`](crate::Crash)): Completed operations are kept. Each
//!   in-flight operation is either applied or dropped. A write may also be partially applied, in 4
//!   KiB units.
//! * **Power failure** ([`Crash::Power`](crate::Crash)): For each failure, the seed decides which
//!   unsynced changes survive: none, all, those up to some point, or an arbitrary subset regardless
//!   of order. Writes may be torn at 512 B or 4 KiB sector boundaries. A file may grow without its
//!   new bytes being written, in which case they read as zero. An older write never overwrites a
//!   newer write to the same sector. Once a file has more than 512 unsynced changes or 4 MiB of
//!   unsynced data, the kernel writes back the oldest changes on its own.
//! * **Write buffers** ([`SimDisk::write_memory`]): Published buffers survive a process crash with
//!   the contents that they had at that instant. A power failure erases them.
//! * **Faults at rest**: Bits can flip ([`SimDisk::flip_bit`], [`SimDisk::rot`]), and the disk can
//!   be wiped ([`SimDisk::wipe`]) or restored from an old image ([`SimDisk::put_back`]).
//! * **Per-operation faults**, either planned ([`SimDisk::fail_op`]) or random
//!   ([`SimDisk::set_rates`]): These include I/O errors on read, write, writeback and sync; short
//!   writes; running out of space; a crash before, during or after the operation; lost writes,
//!   which are acknowledged but never performed; and misdirected reads and writes, which are off by
//!   a few pages. A failed sync marks pages as clean, so some of their bytes never reach the medium
//!   even if a later sync succeeds. Reads of those pages may also start returning the old bytes
//!   immediately.
//! * **Whole-disk faults**: The disk can be full ([`SimDisk::set_capacity`]), slow
//!   ([`SimDisk::set_slow`]), dead ([`SimDisk::set_dead`]) or hung ([`SimDisk::hang`]).
//!   A full disk also refuses every new name, whether of a file, a directory or a rename.
//! * **No preallocation** ([`SimDisk::refuse_reservations`]): The disk can reject space
//!   reservations, as many network file systems do.
//!
//! The seed determines each operation's latency. An operation takes effect when it completes, even
//! if the caller has stopped waiting for it. Concurrent operations can complete in any order.
//! Unaligned direct I/O is a bug in the caller and causes a panic. So does mixing direct and cached
//! I/O on a page without syncing after the write.

mod buf;
mod content;
mod control;
mod faults;
mod inode;
mod names;
mod op;
mod state;
#[cfg(test)]
mod tests;
mod tree;

pub use buf::SimBuf;
pub use control::DiskImage;
pub use faults::{DiskConfig, DiskCounters, DiskFault, FaultRates, Hang, Omissions};
pub(crate) use op::OpKey;

use crate::node::NodeId;
use crate::report::Counters;
use crate::rng::Stream;
use crate::trace::{Tag, hash_name};
use crate::world::{Fire, Handle, WorldState};
use buf::Pool;
use content::WriteOp;
use futures_util::future::select;
use hadal_env::{
    ALIGN, DirEntry, Disk, DiskError, File, Leftover, OpenOptions, Space, WriteBuffers,
};
use hadal_types::Planted;
use op::{Reply, Request};
use state::DiskState;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use test_support::WriteMemory;

/// A simulated disk, shared by all the nodes that use it.
#[derive(Debug)]
pub(crate) struct DiskCell {
    number: usize,
    state: RefCell<DiskState>,
    /// Counts completed operations and crashes, the only events that change the medium's contents.
    changes: Cell<u64>,
    /// Nonzero after [`SimDisk::serialize`].
    ns_per_byte: Cell<u64>,
    /// When the serialized transfers so far will have ended.
    idle_at: Cell<u64>,
}

impl DiskCell {
    pub(crate) fn new(seed: u64, number: usize, config: DiskConfig) -> Rc<Self> {
        let rng = Stream::Disk.rng(seed, number as u64);
        Rc::new(Self {
            number,
            state: RefCell::new(DiskState::new(config, rng)),
            changes: Cell::new(0),
            ns_per_byte: Cell::new(0),
            idle_at: Cell::new(0),
        })
    }

    pub(crate) fn process_ended(&self, node: NodeId, incarnation: u32) {
        let bufs = self.state.borrow_mut().process_ended(node, incarnation);
        drop(bufs);
    }

    pub(crate) fn power_failure(&self) {
        self.changes.set(self.changes.get() + 1);
        self.state.borrow_mut().power_failure();
    }

    pub(crate) fn add_counters(&self, counters: &mut Counters) {
        let counts = self.state.borrow().counters;
        counters.add("disk operations", counts.operations);
        let hit = counts.errors + counts.full + counts.lies;
        counters.add("disk faults hit", hit);
        counters.add("disk errors injected", counts.errors);
        counters.add("disk full", counts.full);
        counters.add("disk lies", counts.lies);
        counters.add("disk bit flips", counts.bit_flips);
        counters.add("unsynced writes lost", counts.writes_lost);
        counters.add("unsynced writes torn", counts.writes_torn);
        counters.add("power failures", counts.power_failures);
    }
}

/// Completes an operation whose latency has elapsed.
pub(crate) fn complete(handle: &Handle, cell: &DiskCell, op: OpKey) {
    cell.changes.set(cell.changes.get() + 1);
    let done = cell.state.borrow_mut().complete(op);
    let Some(done) = done else { return };
    drop(done.buf);
    if let Some(waker) = done.waker {
        waker.wake();
    }
    if let Some((node, crash)) = done.crash {
        handle.crash(node, crash);
    }
}

/// A node's handle to its disk, including the fault injection controls.
#[derive(Clone)]
pub struct SimDisk {
    shared: Rc<WorldState>,
    cell: Rc<DiskCell>,
    node: NodeId,
    incarnation: u32,
    pool: Arc<Pool>,
    reserve: Option<Arc<Pool>>,
    memory: WriteMemory,
}

/// The result of an operation, and the buffer that was lent to it.
type Outcome = (Result<Reply, DiskError>, Option<SimBuf>);

impl SimDisk {
    pub(crate) fn new(
        shared: Rc<WorldState>,
        cell: Rc<DiskCell>,
        node: NodeId,
        incarnation: u32,
    ) -> Self {
        let pool = cell.state.borrow_mut().pool(node, incarnation);
        let memory = cell.state.borrow_mut().memory(node).clone();
        Self {
            shared,
            cell,
            node,
            incarnation,
            pool,
            reserve: None,
            memory,
        }
    }

    /// Makes transfers queue for the device, so that they slow each other down. Reads always miss
    /// the page cache, and cached writes reach the device only in [`File::write_back`].
    pub fn serialize(&self, ns_per_byte: u64) {
        self.cell.ns_per_byte.set(ns_per_byte);
    }

    /// Queues a request's transfer, and returns the nanoseconds until it ends.
    fn occupy(&self, request: &Request) -> u64 {
        let bytes = match request {
            Request::Read { range, .. } => range.len() as u64,
            Request::Write {
                write,
                direct: true,
                ..
            } => write.length,
            Request::WriteBack { bytes } => *bytes,
            _ => return 0,
        };
        let (cell, now) = (&self.cell, self.shared.now.get());
        cell.idle_at
            .update(|it| it.max(now) + bytes * cell.ns_per_byte.get());
        cell.idle_at.get() - now
    }

    /// Submits an operation and waits for its result. Never returns if the calling process has
    /// exited.
    async fn perform_op(&self, path: &Path, request: Request, buf: Option<SimBuf>) -> Outcome {
        if !self.shared.alive(self.node, self.incarnation) {
            return std::future::pending().await;
        }
        let kind = request.op() as u64;
        self.shared.note(
            Tag::DiskOp,
            (self.cell.number as u64) << 8 | kind,
            hash_name(path.as_os_str().as_encoded_bytes()),
            || {
                format!("disk {} {request:?}", self.cell.number)
                    .chars()
                    .take(160)
                    .collect()
            },
        );
        let queued = self.occupy(&request);
        let (op, delay) = self.cell.state.borrow_mut().submit(
            self.node,
            self.incarnation,
            path.to_path_buf(),
            request,
            buf,
        );
        self.shared.arm_in(
            delay.saturating_add(queued),
            Fire::Disk {
                cell: Rc::clone(&self.cell),
                op,
            },
        );
        OpFuture {
            cell: Rc::clone(&self.cell),
            op: Some(op),
        }
        .await
    }

    /// Stops the whole node until the hang ends, if `path` is on a device with a full queue.
    fn submit_on_this_thread(&self, path: &Path) {
        let mut state = self.cell.state.borrow_mut();
        let mut hangs = state.hangs.iter();
        if hangs.any(|(dir, hang)| *hang == Hang::FullQueue && path.starts_with(dir)) {
            state.blocked.push(self.node);
            drop(state);
            self.handle().pause(self.node);
        }
    }

    fn handle(&self) -> Handle {
        let shared = Rc::clone(&self.shared);
        Handle { shared }
    }

    async fn done(&self, path: &Path, request: Request) -> Result<(), DiskError> {
        self.perform_op(path, request, None).await.0.map(|_| ())
    }
}

/// A future that waits for an operation. Dropping it does not cancel the operation.
struct OpFuture {
    cell: Rc<DiskCell>,
    op: Option<OpKey>,
}

impl Future for OpFuture {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let Some(op) = self.op else {
            return Poll::Pending;
        };
        let outcome = self.cell.state.borrow_mut().collect(op, cx.waker());
        match outcome {
            Some(outcome) => {
                self.op = None;
                Poll::Ready(outcome)
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for OpFuture {
    fn drop(&mut self) {
        if let Some(op) = self.op.take() {
            let buf = self.cell.state.borrow_mut().abandon(op);
            drop(buf);
        }
    }
}

/// Panics on a reply of the wrong kind, which indicates a bug in this module.
fn mismatch(reply: &Reply) -> ! {
    panic!("the simulated disk returned the wrong kind of reply: {reply:?}")
}

impl WriteBuffers<SimBuf> for SimDisk {
    fn take(&self, capacity: usize) -> Option<SimBuf> {
        let size = capacity.next_multiple_of(ALIGN);
        let tracker = self.memory.take(size)?;
        Some(SimBuf::new(size, None, tracker))
    }

    fn leftovers(&self, owner: u128) -> Vec<Leftover> {
        self.memory.leftovers(owner)
    }

    fn discard(&self, key: u64) {
        self.memory.discard(key);
    }

    fn is_intact(&self) -> bool {
        self.memory.is_intact()
    }

    fn claim(&self, owner: u128) -> Option<u64> {
        Some(self.memory.claim(owner, u64::from(self.node.0) << 48))
    }

    fn claims(&self, owner: u128) -> Vec<u64> {
        self.memory.claims(owner)
    }

    fn release(&self, owner: u128, nonce: u64) {
        self.memory.release(owner, nonce);
    }
}

impl Disk for SimDisk {
    type File = SimFile;
    type Buf = SimBuf;
    type Lock = SimLock;

    async fn buf(&self, capacity: usize) -> SimBuf {
        let size = capacity.max(1).next_multiple_of(ALIGN);
        let shared = pin!(self.pool.take(size));
        match &self.reserve {
            Some(reserve) => {
                select(shared, pin!(reserve.take(size)))
                    .await
                    .factor_first()
                    .0
            }
            None => shared.await,
        }
    }

    fn with_reserve(&self, bytes: usize) -> Self {
        Self {
            reserve: (bytes > 0).then(|| Pool::new(bytes)),
            ..self.clone()
        }
    }

    fn write_buffers(&self) -> Option<&dyn WriteBuffers<SimBuf>> {
        self.memory.is_offered().then_some(self)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<SimFile, DiskError> {
        let request = Request::Open {
            path: path.to_path_buf(),
            options,
        };
        match self.perform_op(path, request, None).await.0? {
            Reply::Opened(inode) => Ok(SimFile {
                disk: self.clone(),
                path: path.to_path_buf(),
                inode,
                options,
            }),
            other => mismatch(&other),
        }
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.done(
            path,
            Request::CreateDirAll {
                path: path.to_path_buf(),
            },
        )
        .await
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        match self
            .perform_op(
                path,
                Request::ReadDir {
                    path: path.to_path_buf(),
                },
                None,
            )
            .await
            .0?
        {
            Reply::Entries(entries) => Ok(entries),
            other => mismatch(&other),
        }
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.done(
            from,
            Request::Rename {
                from: from.to_path_buf(),
                to: to.to_path_buf(),
            },
        )
        .await
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.done(
            path,
            Request::RemoveFile {
                path: path.to_path_buf(),
            },
        )
        .await
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.done(
            path,
            Request::RemoveDirAll {
                path: path.to_path_buf(),
            },
        )
        .await
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.done(
            path,
            Request::SyncDir {
                path: path.to_path_buf(),
            },
        )
        .await
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        match self
            .perform_op(
                path,
                Request::Exists {
                    path: path.to_path_buf(),
                },
                None,
            )
            .await
            .0?
        {
            Reply::Exists(exists) => Ok(exists),
            other => mismatch(&other),
        }
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        match self.perform_op(path, Request::Space, None).await.0? {
            Reply::Space(space) => Ok(space),
            other => mismatch(&other),
        }
    }

    async fn is_rotational(&self, _: &Path) -> Result<bool, DiskError> {
        Ok(self.cell.state.borrow().config.rotational)
    }

    async fn mount_id(&self, _: &Path) -> Result<Option<u128>, DiskError> {
        Ok(Some(self.cell.state.borrow().mounts.into()))
    }

    async fn lock(&self, path: &Path) -> Result<SimLock, DiskError> {
        match self
            .perform_op(
                path,
                Request::Lock {
                    path: path.to_path_buf(),
                },
                None,
            )
            .await
            .0?
        {
            Reply::Locked(path) => Ok(SimLock {
                cell: Rc::clone(&self.cell),
                path,
                owner: (self.node, self.incarnation),
            }),
            other => mismatch(&other),
        }
    }
}

/// A held lock that is released on drop or when the process exits.
pub struct SimLock {
    cell: Rc<DiskCell>,
    path: PathBuf,
    owner: (NodeId, u32),
}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.cell.state.borrow_mut().unlock(&self.path, self.owner);
    }
}

/// An open file on a simulated disk.
pub struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    inode: u64,
    options: OpenOptions,
}

impl SimFile {
    fn check(&self, operation: &str, buf: &SimBuf, range: &Range<usize>, offset: u64) {
        let size = buf.as_ref().len();
        assert!(
            range.start <= range.end && range.end <= size,
            "{operation} of {}: range {range:?} is outside the buffer of {size} bytes",
            self.path.display()
        );
        let aligned = |value: u64| value.is_multiple_of(ALIGN as u64);
        assert!(
            !self.options.direct
                || (aligned(offset) && aligned(range.start as u64) && aligned(range.len() as u64)),
            "direct {operation} of {}: offset {offset}, range {range:?} must be multiples of {ALIGN}",
            self.path.display()
        );
        let (bytes, direct) = (offset..offset + range.len() as u64, self.options.direct);
        let mut state = self.disk.cell.state.borrow_mut();
        let Ok(inode) = state.inode(self.inode) else {
            return;
        };
        let is_mixed = inode.is_mixed(&bytes, direct);
        if operation == "write" && !self.options.dsync {
            inode.begin_write(&bytes, direct);
        }
        drop(state);
        let path = self.path.display();
        assert!(
            !is_mixed,
            "{operation} of {bytes:?} of {path} mixes direct and cached I/O without a sync"
        );
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.disk.cell.state.borrow_mut().close(self.inode);
    }
}

/// Takes back the buffer that was lent to an operation.
fn reclaim_buf(buf: Option<SimBuf>) -> SimBuf {
    buf.expect("an operation returns the buffer it was lent")
}

impl File for SimFile {
    type Buf = SimBuf;

    async fn read_at(
        &self,
        buf: SimBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, SimBuf) {
        self.check("read", &buf, &range, offset);
        if Planted::BlockShardOnDevice.is_on() {
            self.disk.submit_on_this_thread(&self.path);
        }
        let request = Request::Read {
            inode: self.inode,
            range,
            offset,
        };
        let (outcome, buf) = self.disk.perform_op(&self.path, request, Some(buf)).await;
        let outcome = outcome.map(|reply| match reply {
            Reply::Read(count) => count,
            other => mismatch(&other),
        });
        (outcome, reclaim_buf(buf))
    }

    async fn write_at(
        &self,
        buf: SimBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, SimBuf) {
        self.check("write", &buf, &range, offset);
        assert!(
            self.options.write,
            "write to {}: the file was opened read-only",
            self.path.display()
        );
        let write = WriteOp::new(offset, &buf.as_ref()[range]);
        let (direct, dsync) = (self.options.direct, self.options.dsync);
        let request = Request::Write {
            inode: self.inode,
            write,
            direct,
            dsync,
        };
        let (outcome, buf) = self.disk.perform_op(&self.path, request, Some(buf)).await;
        (outcome.map(|_| ()), reclaim_buf(buf))
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        self.disk
            .done(&self.path, Request::SyncData { inode: self.inode })
            .await
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        self.disk
            .done(
                &self.path,
                Request::Allocate {
                    inode: self.inode,
                    start: offset,
                    end: offset + length,
                },
            )
            .await
    }

    async fn punch_hole(&self, range: Range<u64>) -> Result<(), DiskError> {
        let inode = self.inode;
        self.disk
            .done(&self.path, Request::Punch { inode, range })
            .await
    }

    /// Returns a random result, because the kernel can evict pages at any time.
    fn is_cached(&self, _: Range<u64>) -> bool {
        self.disk.cell.ns_per_byte.get() == 0 && self.disk.cell.state.borrow_mut().rng.chance(2, 3)
    }

    async fn write_back(&self, range: Range<u64>) -> Result<(), DiskError> {
        if self.disk.cell.ns_per_byte.get() == 0 {
            return Ok(());
        }
        let bytes = range.end - range.start;
        self.disk
            .done(&self.path, Request::WriteBack { bytes })
            .await
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        self.disk
            .done(
                &self.path,
                Request::Truncate {
                    inode: self.inode,
                    length,
                },
            )
            .await
    }

    async fn length(&self) -> Result<u64, DiskError> {
        match self
            .disk
            .perform_op(&self.path, Request::Length { inode: self.inode }, None)
            .await
            .0?
        {
            Reply::Length(length) => Ok(length),
            other => mismatch(&other),
        }
    }
}
