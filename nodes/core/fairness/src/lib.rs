//! Divides a node's resources among its users. A [`Pool`] limits what each user holds, and
//! [`Turns`] decides who is served next.
//!
//! This is a pure crate: locks, clocks and wakeups are up to the caller. Both types identify a user
//! by a key, which should be cheap to clone.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod pool;
mod turns;

pub use pool::{Exhausted, Pool};
pub use turns::Turns;
