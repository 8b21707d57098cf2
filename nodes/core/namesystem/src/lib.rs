//! The namespace of a NameNode: inodes, leases, edits, retry cache and commit barrier. It has no clock, no socket and
//! no file. `README.md` in this crate explains the rules.
//!
//! # How a driver uses it
//!
//! 1. Start-up: [`Namesystem::format`], or [`ImageLoader`] and [`Namesystem::load`]. Then [`Namesystem::replay`] for
//!    each committed edit, and [`Namesystem::start`]. From then on it is a standby, which goes on with
//!    [`Namesystem::replay`].
//! 2. Promotion: claim the epoch, recover the end of the journal, replay it, then call [`Namesystem::become_active`].
//! 3. Calls come in with the current time ([`Namesystem::handle_client`] and its siblings). Timers fire through
//!    [`Namesystem::handle_timeout`] at [`Namesystem::poll_timeout`]. After a burst of calls the driver carries out
//!    what [`Namesystem::poll_output`] yields, until it yields nothing: one batch of edits for the journal, and the
//!    replies that may leave. Long walks over the tree run on another core: [`Namesystem::poll_walk`], [`Walk::step`],
//!    [`Namesystem::handle_walked`].
//! 4. [`Namesystem::handle_committed`] reports progress of the journal and releases the replies that wait for it. While no majority
//!    of JournalNodes answers, [`Namesystem::read_committed`] answers reads.
//! 5. [`Namesystem::become_standby`] is allowed at any time. If it returns `true`, drop the namespace and load it again
//!    from image and journal.
//! 6. Checkpoints: [`Namesystem::view`] and [`ImageSource`], on any thread. Then [`LocationSource`], one chunk at a
//!    time.
//!
//! Every mutation is one [`hadal_proto::edit::Edit`]. Active, standby and replay apply edits with the same function,
//! and nothing else changes the tree.
//!
//! Operations check their arguments in HDFS's order and fail with HDFS's messages, because programs
//! match on both. `CHANGELOG.md` lists the deliberate differences.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod ancestors;
mod apply;
mod barrier;
mod call_index;
mod caller;
mod checkpointer;
mod children;
mod committed_view;
mod config;
mod context;
mod digest;
mod effect;
mod history;
mod holders;
mod image;
mod impersonation;
mod inode;
mod inode_page;
mod inode_view;
mod lease;
mod lease_monitor;
mod namesystem;
mod ops;
mod output;
mod owners;
mod packed;
mod path;
mod path_hints;
mod permission;
mod radix;
mod retry;
mod standby_reads;
mod state;
mod stats;
mod status;
mod tree;
mod upgrade;
mod walk;
mod walks;

pub use caller::Caller;
pub use checkpointer::{CheckpointConfig, CheckpointOrder, Checkpointer, Unwanted, UploadOutcome};
pub use config::NamesystemConfig;
pub use image::{
    ChunkDone, ChunkWork, ImageError, ImageLoader, ImagePiece, ImageSource, Loaded, LocationSource,
    Section,
};
pub use impersonation::{Allowed, ProxyUser};
pub use inode_view::{FileView, InodeView, LastIds};
pub use lease::{NAMENODE_HOLDER, TRUNCATE_HOLDER};
pub use namesystem::Namesystem;
pub use output::{Answer, Event, Output};
pub use state::View;
pub use stats::MemoryEstimate;
pub use walks::{Walk, Walked};
