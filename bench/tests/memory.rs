//! Measures the NameNode's memory use per file with an instrumented allocator. This is a separate
//! test binary because a process can have only one global allocator.

use hadal_bench::memory::{grown, reload_from_image};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Enough files to make fixed costs negligible. `hadal-bench memory` measures 1 M and 10 M files.
const FILES: usize = 100_000;
/// Upper bounds on bytes per file. The test fails if any data structure grows beyond them. The
/// bounds assume one block, three locations, 13-byte names and a hundred files per directory.
/// The index by storage and the digests account for about 15 bytes per file.
const GROWN_MAX: f64 = 140.0;
const LOADED_MAX: f64 = 130.0;

fn allocated() -> f64 {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated as f64 - stats.bytes_deallocated as f64
}

/// Checks bytes per file after replaying edits and after a restart. The numbers that the NameNode
/// reports must agree with the allocator's.
#[test]
fn bytes_per_file_are_bounded_and_reported_accurately() {
    let before = allocated();
    let namesystem = grown(FILES).unwrap();
    let grown = (allocated() - before) / FILES as f64;
    let counted = namesystem.memory_estimate().tree_bytes + namesystem.blocks().map_bytes();
    let reported = counted as f64 / FILES as f64;
    eprintln!("grown: {grown:.1} B/file, {reported:.1} reported");
    assert!(
        grown <= GROWN_MAX,
        "too much memory after replaying edits: {grown:.1} B/file"
    );
    assert!(
        (reported / grown - 1.0).abs() < 0.1,
        "the NameNode reports {reported:.1} B/file, but allocated {grown:.1}"
    );

    let footprint = namesystem.namenode_stats().memory.unwrap().namespace as f64 / FILES as f64;
    assert!(
        (1.1..1.5).contains(&(footprint / grown)),
        "the footprint is {footprint:.1} B/file, but {grown:.1} are allocated"
    );

    let namesystem = reload_from_image(namesystem, FILES).unwrap();
    let loaded = (allocated() - before) / FILES as f64;
    let counted = namesystem.memory_estimate().tree_bytes + namesystem.blocks().map_bytes();
    let reported = counted as f64 / FILES as f64;
    eprintln!("loaded: {loaded:.1} B/file, {reported:.1} reported");
    assert!(
        loaded <= LOADED_MAX,
        "too much memory after a restart: {loaded:.1} B/file"
    );
    assert!(
        (reported / loaded - 1.0).abs() < 0.05,
        "the NameNode reports {reported:.1} B/file, but allocated {loaded:.1}"
    );
}
