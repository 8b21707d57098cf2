//! The real machine behind `hadal_env`. A shard is a thread with a tokio current-thread runtime and an io_uring; quinn runs
//! on the same thread, through [`udp::runtime`].
//!
//! [`Shard::spawn`] or [`run_on_this_thread`] starts one. Its main function gets a [`ShardHandle`]. With a
//! network, [`ShardHandle::env`] gives the [`ShardEnv`] that the drivers of a node run on. [`ShardDisk`] has the files; its
//! buffers come from a bounded [`Pool`] of huge pages.
//! Long computations run on other threads, through [`Cores`].
//!
//! A panic in any task of a shard ends the process with [`PANIC_EXIT_CODE`], so that half a node never goes on serving. A
//! shard that is stuck is named in the log, and systemd's watchdog restarts the process if that lasts.
//!
//! No other crate of the workspace uses tokio-uring or `unsafe`.

mod clock;
mod cores;
mod directory;
mod disk;
mod env;
mod file;
mod gentle;
mod page_cache;
mod panic;
mod pool;
mod region;
mod ring;
mod shared_words;
mod start;
mod systemd;
mod tcp;
mod thread;
pub mod udp;
mod watchdog;

pub use clock::ShardClock;
pub use cores::Cores;
pub use disk::{DirLock, ShardDisk};
pub use env::ShardEnv;
pub use file::ShardFile;
pub use panic::PANIC_EXIT_CODE;
pub use pool::{Pool, ShardBuf, pool_bytes_for};
pub use shared_words::SharedWords;
pub use start::StartError;
pub use tcp::{DetachedStream, ShardListener, ShardStream};
pub use thread::{
    DEFAULT_BUFFER_POOL_BYTES, Shard, ShardHandle, ShardOptions, machine_memory_bytes,
    run_on_this_thread,
};
