//! The interface between Hadal's drivers and the machine, with traits for the clock, randomness,
//! tasks, disk and network.
//!
//! There are two implementations. `engine/shard` (with `wire/quic`) runs on a real machine, and
//! `tests/sim` is a deterministic simulation that runs the same drivers and the same store.
//!
//! The traits have no `Send` bounds, because a shard is a single thread. The client library still
//! works on multi-threaded runtimes: the compiler infers that its futures are `Send`, as long as
//! they hold nothing thread-bound across an await.
#![forbid(unsafe_code)]

mod address;
mod ballast;
mod compute;
mod disk;
mod formats;
mod io_watch;
mod lookup_pool;
mod memory;
mod net;
mod notice_port;
mod notify;
mod resolver;
mod sockets;
pub mod text;
mod uptime;
mod waiting;
mod watched_disk;
mod write_buffers;

pub use address::{Address, InvalidAddress};
pub use ballast::Ballast;
pub use compute::Compute;
pub use disk::{
    ALIGN, Create, DirEntry, Disk, DiskBuf, DiskError, DiskOp, File, OpenOptions, Space, WriteAt,
    write_each,
};
pub use formats::formats;
pub use io_watch::{DiskHealth, IoWatch};
pub use lookup_pool::{LOOKUP_TIMEOUT_MS, LookupError, LookupPool, LookupSlot};
pub use memory::{available_memory, memory_limit};
pub use net::{Conn, Expect, Net, NetError, NetErrorKind, RecvStream, SendStream};
pub use notice_port::NoticePort;
pub use notify::Notify;
pub use resolver::{Lookup, Resolver, connect};
pub use sockets::{ACCEPT_PAUSE_MS, Sockets, TcpStream, linger, next_connection, write_all};
pub use uptime::uptime;
pub use waiting::{next_turn, pause, until, when_woken, within};
pub use watched_disk::{WatchedDisk, WatchedFile};
pub use write_buffers::{LABEL_BYTES, Label, Leftover, WriteBuffers};

use bytes::Bytes;
use core::future::{Future, poll_fn, ready};
use core::net::{IpAddr, SocketAddr};
use core::pin::Pin;
use core::task::Poll;
use core::time::Duration;
use hadal_types::Tick;
use std::sync::Arc;

/// A source of time. The pure crates never use it; drivers read the clock and pass the values in.
pub trait Clock {
    /// Returns the monotonic time. This is `CLOCK_BOOTTIME`, which keeps running while the machine
    /// is suspended.
    fn now(&self) -> Tick;

    /// Returns the wall-clock time in milliseconds since the Unix epoch. It can jump, so it is used
    /// only for inode times and display, and no protocol depends on it.
    fn wall_ms(&self) -> u64;

    /// Resolves at `deadline`, or as soon afterward as the runtime allows. If the deadline has
    /// passed, this does not yield, so a driver's loop must wait with [`next_turn`] instead.
    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()>;
}

/// A source of randomness. The simulator uses a seeded generator.
pub trait Random {
    /// Returns 64 random bits, which are cryptographically secure in production.
    fn random_u64(&self) -> u64;
}

/// Everything a client needs: time, randomness and a network. Applications use
/// `hadal_client_core::TokioRuntime`.
pub trait Runtime: Clock + Random + Clone + 'static {
    /// The network implementation.
    type Net: Net;

    /// This node's endpoint.
    fn net(&self) -> &Self::Net;

    /// Returns whether `address` belongs to this machine, in which case the DataNode's files can be
    /// read directly. Always false in the simulator.
    fn is_local_address(&self, address: IpAddr) -> bool {
        let _ = address;
        false
    }

    /// Counts a rare event, such as a pipeline recovery, under the name `event_name`. The simulator
    /// reports these counts to show which rare paths its runs actually exercised. Does nothing on a
    /// real machine, where such events are logged instead.
    fn count_event(&self, event_name: &'static str) {
        let _ = event_name;
    }

    /// Obtains a local replica's files by sending `ticket` to the Unix socket `socket`, which is a
    /// name in the abstract namespace.
    fn open_local(&self, socket: &str, ticket: u128) -> Opening {
        let error =
            format!("{socket}: ticket {ticket:x}: this runtime does not support local files");
        Box::pin(ready(Err(error)))
    }
}

/// A future that opens [`LocalFiles`]. The error is a message for the log.
pub type Opening = Pin<Box<dyn Future<Output = Result<LocalFiles, String>> + Send + Sync>>;
/// A future that reads from a [`LocalFile`]. The error is a message for the log.
pub type Reading = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send + Sync>>;

/// The two files of a replica on this machine.
pub struct LocalFiles {
    /// The block's data.
    pub data: Arc<dyn LocalFile>,
    /// The `.meta` file: headers, tail records, and one CRC32C per chunk.
    pub meta: Arc<dyn LocalFile>,
}

/// A local DataNode's file, opened for reading.
pub trait LocalFile: Send + Sync {
    /// Immediately starts reading `length` bytes at `offset`. Returns fewer bytes at the end of the
    /// file.
    fn read(&self, offset: u64, length: usize) -> Reading;

    /// Sets whether subsequent reads bypass the page cache. By default they do not. This is only a
    /// hint, and file systems without direct I/O ignore it.
    fn bypass_cache(&self, bypass: bool);
}

/// Receives the CPU time of a pass over a shard's ready tasks, and the elapsed time of the work in
/// that pass, by name. See [`Env::observe_passes`].
pub type PassObserver = Box<dyn FnMut(Duration, &[(&'static str, Duration)])>;

/// Everything a daemon's shard needs: a [`Runtime`], tasks, other cores for pure work, and a disk.
pub trait Env: Runtime + Compute {
    /// The disk implementation.
    type Disk: Disk;

    /// This shard's disk.
    fn disk(&self) -> &Self::Disk;

    /// Runs `task` on this shard. If the task panics, the whole process exits with an error code,
    /// so that a half-working node never keeps serving. `name` is used in logs and the simulator's
    /// trace.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static);

    /// Sends one datagram to another node's [`NoticePort`]. Never blocks, and the datagram may be
    /// lost.
    fn send_notice(&self, to: SocketAddr, payload: u128);

    /// Yields so that the shard can run its other ready tasks and poll for I/O. Use this in a task
    /// that could otherwise run for a long time without suspending.
    fn yield_now(&self) -> impl Future<Output = ()> {
        let mut yielded = false;
        poll_fn(move |cx| {
            if core::mem::replace(&mut yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Starts to measure this shard's passes. In a pass, every task that was ready at its start
    /// runs, so its CPU time shows how long work has to wait for the shard. Passes shorter than a
    /// millisecond are combined. Does nothing in the simulator, where computing takes no time.
    fn observe_passes(&self, _observer: PassObserver) {}

    /// Tells the [`PassObserver`] what the current task does from now until it suspends. By
    /// default, work has the name of its task.
    fn name_work(&self, _name: &'static str) {}

    /// Notifies the service manager that this node is ready to serve. Does nothing in the
    /// simulator.
    fn notify_ready(&self) {}

    /// Returns the name of a shard in this process that has been stalled for several seconds, if
    /// any. Always `None` in the simulator.
    fn stuck_shard(&self) -> Option<String> {
        None
    }

    /// Logs `reason` and exits the process with `exit_code`. In the simulator, this crashes the
    /// node instead and the call returns, so callers must `return` immediately afterward.
    fn stop(&self, exit_code: i32, reason: &str);

    /// Reports the length of a queue that has no bound of its own but should be limited by some
    /// other mechanism. The simulator fails the run if the length exceeds `_limit`.
    fn queue_length(&self, _queue: &'static str, _length: usize, _limit: usize) {}
}
