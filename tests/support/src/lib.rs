//! What the tests of many crates share: a seeded random generator, an in-memory disk with fault
//! injection, and an executor to run it on.
#![forbid(unsafe_code)]

mod disk;
mod executor;
mod rng;

pub use disk::{Fault, Keep, MemDisk};
pub use executor::{block_on, poll_and_drop};
pub use rng::Rng;
