//! Takes over an HDFS cluster in place.
#![forbid(unsafe_code)]

pub mod namespace;

pub mod site;
