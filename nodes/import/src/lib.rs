//! Takes over an HDFS cluster in place.
#![forbid(unsafe_code)]

pub mod namespace;

mod disks;
pub mod index;
pub mod site;
pub mod verify;
