//! The `hadal` binary.
//!
//! The command line is a library so that Cargo can compile it while it is still generating code for
//! the daemons. A binary has to wait for all of its dependencies.

/// Calls make many small allocations. Together with link-time optimization, mimalloc saves 12% of
/// the CPU time of a `mkdirs`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    std::process::exit(hadal_cli::run());
}
