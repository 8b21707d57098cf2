//! Tests `wire/quic` on quinn, using the world's clock and simulated datagrams.

mod certificates;
mod cluster;
mod paths;

#[test]
fn calls_and_streams_uphold_invariants_on_unreliable_network() {
    crate::world::assert_sweep_passes("quic", 50, 1, &[]);
}
