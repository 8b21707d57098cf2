//! The interface between Hadal's drivers and the machine: clock, randomness, tasks, disk and network as traits.
//!
//! There are two implementations. `engine/shard` (with `wire/quic`) is the real machine; `tests/sim` is a deterministic
//! simulation that runs the same drivers and the same store.
//!
//! The traits have no `Send` bounds, because a shard is one thread. The client library must also run on multi-threaded
//! runtimes: there the compiler infers `Send`, as long as the code holds nothing thread-bound across an await.
#![forbid(unsafe_code)]

mod compute;
mod disk;
mod formats;
mod net;
mod notify;
mod sockets;
mod uptime;
mod waiting;

pub use compute::Compute;
pub use disk::{
    ALIGN, Create, DirEntry, Disk, DiskBuf, DiskError, DiskOp, File, OpenOptions, Space,
};
pub use formats::formats;
pub use net::{Conn, Expect, Net, NetError, NetErrorKind, RecvStream, SendStream};
pub use notify::Notify;
pub use sockets::{ACCEPT_PAUSE_MS, Sockets, TcpStream, linger, next_connection, write_all};
pub use uptime::uptime;
pub use waiting::{pause, until, within};

use bytes::Bytes;
use core::future::{Future, poll_fn, ready};
use core::net::IpAddr;
use core::pin::Pin;
use core::task::Poll;
use hadal_types::Tick;
use std::sync::Arc;

/// Time. The pure crates never use this: drivers read the clock and pass the values in.
pub trait Clock {
    /// Monotonic time (`CLOCK_BOOTTIME`: goes on through a suspend).
    fn now(&self) -> Tick;

    /// Wall time in milliseconds since 1970. Only for inode times and for people: it can jump, so no protocol depends on it.
    fn wall_ms(&self) -> u64;

    /// Resolves at `deadline` or as soon after it as the runtime gets to it.
    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()>;
}

/// Randomness. In the simulator a seeded stream.
pub trait Random {
    /// Sixty-four random bits, of cryptographic quality in production.
    fn random_u64(&self) -> u64;
}

/// What a client needs: time, randomness, network. `hadal_client::TokioRuntime` is the one of applications.
pub trait Runtime: Clock + Random + Clone + 'static {
    /// The network.
    type Net: Net;

    /// This node's endpoint.
    fn net(&self) -> &Self::Net;

    /// Whether this address belongs to this machine, so that its DataNode's files can be read directly. Always false in the
    /// simulator.
    fn is_here(&self, address: IpAddr) -> bool {
        let _ = address;
        false
    }

    /// Counts a rare event, such as a pipeline recovery, under the name `what`. The simulator reports the counts: runs in which
    /// an event never happened prove nothing about it. Does nothing on a real machine, which logs such events.
    fn count_event(&self, what: &'static str) {
        let _ = what;
    }

    /// Presents `ticket` at the Unix socket `socket` (a name in the abstract namespace), and receives
    /// the files of the replica that the ticket is for.
    fn open_local(&self, socket: &str, ticket: u128) -> Opening {
        let error = format!("{socket}: ticket {ticket:x}: there are no local files here");
        Box::pin(ready(Err(error)))
    }
}

/// Opens [`LocalFiles`]. The error is for a log.
pub type Opening = Pin<Box<dyn Future<Output = Result<LocalFiles, String>> + Send + Sync>>;
/// Reads from a [`LocalFile`]. The error is for a log.
pub type Reading = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send + Sync>>;

/// The two files of a replica on this machine.
pub struct LocalFiles {
    /// The bytes of the block.
    pub data: Arc<dyn LocalFile>,
    /// The `.meta` file: headers, tail records, and one CRC32C per chunk.
    pub meta: Arc<dyn LocalFile>,
}

/// A file of a DataNode on this machine, open for reading.
pub trait LocalFile: Send + Sync {
    /// Begins at once to read `length` bytes at `offset`. Returns fewer at the end of the file.
    fn read(&self, offset: u64, length: usize) -> Reading;

    /// Sets whether reads that begin from now on bypass the page cache. At first they do not. This is a hint: a file system
    /// without direct I/O ignores it.
    fn bypass_cache(&self, past: bool);
}

/// What a daemon's shard needs: a [`Runtime`], tasks, other cores for pure work, and a disk.
pub trait Env: Runtime + Compute {
    /// The disk.
    type Disk: Disk;

    /// The disk of this shard.
    fn disk(&self) -> &Self::Disk;

    /// Runs `task` on this shard. A panic in it stops the whole process with an exit code: it
    /// never leaves half a node serving. `name` is for logs and the simulator's trace.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static);

    /// Yields: all other ready tasks of this shard run first, and I/O is looked at. For a task that could otherwise run for
    /// long without an await that waits.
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

    /// Says that this node serves from now on, for the service manager that started it. Does nothing in the simulator.
    fn serves(&self) {}

    /// The name of a shard of this process that has not taken its turn for seconds, if there is one. In the simulator there never is.
    fn stuck_shard(&self) -> Option<String> {
        None
    }

    /// Logs the reason and ends the process with this exit code. The simulator crashes the node instead, and there the call
    /// returns: so callers must `return` right after it.
    fn stop(&self, exit_code: i32, reason: &str);

    /// Reports the length of a queue that accepts every push, because something else bounds it to `most` entries. The
    /// simulator fails a run in which the queue is longer.
    fn queue_length(&self, _queue: &'static str, _length: usize, _most: usize) {}
}
