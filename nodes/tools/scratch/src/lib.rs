//! Free ports and cleanup for the temporary clusters of `hadal demo`, the tests and the benchmarks.

mod ports;
mod reaper;

pub use ports::Ports;
pub use reaper::Reaper;
