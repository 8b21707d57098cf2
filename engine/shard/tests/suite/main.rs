//! Tests for a shard on the real operating system. Those that start processes are in their own
//! binary, because a child briefly inherits the file locks of every test in its parent.

mod common;
mod disk;
mod passes;
mod quic;
mod starvation;
mod yield_now;
