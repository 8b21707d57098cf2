//! Tests `wire/quic` on quinn, using the world's clock and simulated datagrams.

mod certificates;
mod cluster;
mod paths;

use sim::runner::sweep;
use sim::scenario::find;

/// Runs 50 seeds of one virtual minute each, which takes about 39 CPU seconds. Set
/// `HADAL_S12_SEEDS` to change the number of seeds. For a longer run, use `cargo run --release -p
/// sim -- --scenario quic --seeds 0..2000 --minutes 2 --record`.
#[test]
fn calls_and_streams_uphold_invariants_on_unreliable_network() {
    let seeds = std::env::var("HADAL_S12_SEEDS")
        .map_or(50, |n| n.parse().expect("HADAL_S12_SEEDS must be a number"));
    let quic = find(Some("quic")).expect("the quic scenario exists");
    let summary = sweep(quic, 0..seeds, 1, None, false, 2, &|failure| {
        eprintln!("{}: {}", failure.seed, failure.violation)
    });
    println!(
        "{:.2} CPU s per seed; {}",
        summary.busy_seconds / seeds as f64,
        summary.counters
    );
    assert!(summary.failures.is_empty());
    for name in quic.floors() {
        assert!(
            summary.counters.get(name) > 0,
            "the counter `{name}` should be nonzero"
        );
    }
}
