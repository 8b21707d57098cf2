//! The `hadal` binary.
//!
//! The command line is implemented in a library so that Cargo can compile it in parallel with code
//! generation for the daemon crates. A binary cannot be compiled until all of its dependencies are
//! fully built.

use hadal_features as _;

/// Handling a call involves many small allocations. mimalloc serves them with less CPU time than
/// the system allocator.
#[global_allocator]
static ALLOCATOR: hadal_shard::Allocator = hadal_shard::Allocator;

fn main() {
    hadal_shard::skip_library_destructors();
    std::process::exit(hadal_cli::run());
}
