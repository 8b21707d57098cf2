//! What the tests of many crates share: a seeded random generator, an in-memory disk with fault
//! injection, an executor to run it on, and the length of random runs.
#![forbid(unsafe_code)]

mod disk;
pub mod effort;
mod executor;
mod rng;
mod write_memory;

pub use disk::{Fault, Keep, MemDisk};
pub use executor::{block_on, poll_and_drop};
pub use rng::Rng;
pub use write_memory::{BufTracker, GARBAGE, WriteMemory};
