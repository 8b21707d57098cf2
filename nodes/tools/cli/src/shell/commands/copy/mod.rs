//! Commands that copy data between any two file systems.

mod access;
mod append;
mod compare;
mod destination;
mod jobs;
mod local_target;
mod local_writer;
mod merge;
mod progress;
mod source;
mod target_file;
mod totals;
mod tree;

pub(crate) use append::run as append;
pub(crate) use merge::run as getmerge;
pub(crate) use tree::{cp, get, put};
