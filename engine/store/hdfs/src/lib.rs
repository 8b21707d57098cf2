//! Reads and writes the files that Apache HDFS keeps on disk, and fences its daemons. All calls
//! block.
#![forbid(unsafe_code)]

pub mod durable;
pub mod edits;
mod error;
mod files;
pub mod image;
pub mod privilege;
mod release;
pub mod storage;
#[cfg(test)]
mod testing;

pub use error::{Error, Result};
pub use release::{Release, UnknownRelease};
