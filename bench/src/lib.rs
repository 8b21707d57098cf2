//! Hadal's benchmarks. Every claim about Hadal's performance is backed by a row in one of their
//! tables.
//!
//! Each benchmark has its own module and returns a [`report::BenchmarkResult`]; `README.md` lists
//! them all. [`report`] prints and stores results, and [`compare`] compares two results.
//!
//! Each row shows the median and spread of at least three runs, following a warm-up. Latencies come
//! from HDR histograms. Loads are closed-loop: a caller sends its next request only after receiving
//! the previous response. A result therefore gives the throughput for a specific number of callers,
//! and the latency under exactly that load.
//!
//! To detect a small difference in CPU time on a noisy machine, run both clusters at the same time,
//! with both NameNodes pinned to one core and both clients to another. The ratio of their CPU times
//! is far more repeatable than the rates of alternating runs.
#![forbid(unsafe_code)]

pub mod backends;
pub mod background;
pub mod block_report;
mod chart;
pub mod cluster;
pub mod compare;
pub mod cores;
pub mod cpu;
pub mod curves;
mod device;
pub mod disk;
pub mod edits;
pub mod environment;
pub mod failover;
pub mod fairness;
pub mod fake_datanode;
pub mod fill;
pub mod flush;
pub mod goals;
pub mod growth;
pub mod hardware;
pub mod hdfs;
mod hosted;
mod hosts;
pub mod idle_peers;
pub mod image;
pub mod large_cluster;
pub mod large_namespace;
pub mod large_trees;
pub mod load;
pub mod memory;
pub mod namespace;
pub mod network;
pub mod options;
mod pacer;
pub mod performance;
pub mod pipeline;
pub mod quic;
pub mod ranger;
pub mod recovery;
pub mod replicas;
pub mod report;
pub mod restart;
pub mod s3;
pub mod scratch_journal;
pub mod settings;
pub mod small_files;
pub mod snapshots;
pub mod stats;
pub mod text_table;
mod workspace;
mod writers;
