//! The production implementation of `hadal_env`. A shard is a thread with a tokio current-thread
//! runtime and an io_uring. quinn runs on the same thread, through [`udp::runtime`]. Where io_uring
//! is unavailable, disk I/O falls back to threads ([`IoBackend`]).
//!
//! Start a shard with [`Shard::spawn`] or [`run_on_this_thread`]. Its main function receives a
//! [`ShardHandle`], and [`ShardHandle::env`] combines that with a network to form the [`ShardEnv`]
//! that a node's drivers run on. [`ShardDisk`] provides file access, with buffers from a bounded
//! [`Pool`] of huge pages. [`Cores`] runs long computations on other threads. [`Resources`] sizes
//! shards and pools to fit the machine or container. [`TmpfsBuffers`] outlive the process.
//!
//! A panic in any of a shard's tasks terminates the process with [`PANIC_EXIT_CODE`], so that a
//! half-working node never keeps serving. A stuck shard is reported in the log, and if it stays
//! stuck, systemd's watchdog restarts the process.
//!
//! No other crate in the workspace uses io-uring or tokio-uring, and only `hadal_gssapi` also
//! uses `unsafe`.

mod allocator;
mod backend;
mod buf;
mod clock;
mod cores;
mod disk;
mod env;
mod exit;
mod gentle;
mod lock;
mod notices;
mod panic;
mod passes;
mod peer_owner;
mod pinning;
mod pool;
mod region;
mod resources;
mod shared_words;
mod start;
mod systemd;
mod tcp;
mod thread;
pub mod udp;
mod watch;
mod watchdog;
mod write_buffers;

pub use allocator::{Allocator, fit_allocator};
pub use backend::IoBackend;
pub use buf::ShardBuf;
pub use clock::ShardClock;
pub use cores::Cores;
pub use disk::file::ShardFile;
pub use disk::ring::{RingError, probe as probe_ring};
pub use disk::route::Route;
pub use disk::volume::{Traffic, close_file, disk_latencies, isolate_disk, reading, register_disk};
pub use disk::{ShardDisk, is_copy_on_write};
pub use env::ShardEnv;
pub use exit::skip_library_destructors;
pub use lock::{DirLock, release_at_exit};
pub use notices::NoticeSocket;
pub use panic::{PANIC_EXIT_CODE, exit_within};
pub use peer_owner::is_peer_privileged;
pub use pinning::{CpuClaim, can_pin, cpus_by_core};
pub use pool::Pool;
pub use resources::{POOL_BYTES_MIN, Resources};
pub use shared_words::SharedWords;
pub use start::StartError;
pub use tcp::{DetachedStream, ShardListener, ShardStream};
pub use thread::{Shard, ShardHandle, ShardOptions, run_on_this_thread};
pub use watch::Watch;
pub use write_buffers::{LiveBuffers, TmpfsBuffers, WriteBufferError};
