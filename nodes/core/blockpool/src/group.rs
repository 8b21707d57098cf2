//! Decides which members of an erasure coding group to read, and whether to trust the result.
//!
//! A [`Plan`] proposes one [`Pass`] after another. The driver streams the pass's sources through it
//! and reports what happened, until the plan reaches an outcome.

mod pass;
mod plan;
mod silent_peers;
#[cfg(test)]
mod tests;

pub use pass::{Pass, Pieces};
pub use plan::{Goal, Plan};
pub use silent_peers::SilentPeers;
