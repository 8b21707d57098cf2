//! Turns a stopped Hadal cluster into directories on which Apache HDFS starts.
#![forbid(unsafe_code)]

pub mod volumes;
