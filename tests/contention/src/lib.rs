//! A workload in which several clients contend for the same few paths, and a checker for what they
//! observe.
//!
//! File content identifies the session that wrote it and its offset ([`content`]), so a reader can
//! tell files apart even after they are renamed. The [`Ledger`] tracks which file (inode) each
//! session wrote to and what was acknowledged. It checks that:
//!
//! * a reader only sees bytes from the file it opened;
//! * acknowledged bytes persist until the file is truncated or removed;
//! * every existing file is readable;
//! * a writer that discards its unfinished file removes only its own bytes;
//! * a live writer keeps its lease, and a dead writer does not block other clients.
//!
//! The ledger does not model which file a path referred to during a call, because that is
//! impossible to know with several calls in flight. It only tracks what each call may have done.
//! For example, each file that vanishes must be matched by a separate removal call that ended after
//! the file was last seen.
//!
//! The [`Client`] is generic over the network and the clock. `tests/sim` runs it in the simulator,
//! and `tests/harness` runs it against real processes.
#![forbid(unsafe_code)]

mod client;
pub mod content;
mod lease;
mod ledger;
mod operation_mix;
mod reading;

pub use client::{Client, DIR};
pub use ledger::{
    ClientNumber, Ledger, Moment, Outcome, SessionNumber, SharedLedger, ViolationKind,
};
pub use operation_mix::OperationMix;
pub use reading::Reading;
