//! Free ports and cleanup for the temporary clusters of `hadal demo`, the tests and the benchmarks.

mod ports;

pub use ports::Ports;
