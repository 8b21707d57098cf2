//! Reads the files that Apache HDFS keeps on disk, and fences its daemons. All calls block.
#![forbid(unsafe_code)]

pub mod edits;
mod error;
mod files;
pub mod image;
pub mod storage;
#[cfg(test)]
mod testing;

pub use error::{Error, Result};
