//! Reads the files that Apache HDFS keeps on disk.
#![forbid(unsafe_code)]
