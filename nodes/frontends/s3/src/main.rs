//! An S3 gateway to a Hadal cluster.
#![forbid(unsafe_code)]

fn main() {}
