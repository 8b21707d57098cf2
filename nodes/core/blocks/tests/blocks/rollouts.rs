//! Tests for what writers are offered while DataNodes restart.

use crate::world::{World, config, sorted_names};
use hadal_blocks::PlacementRequest;

fn announce(w: &mut World, dn: usize) {
    w.dns[dn].is_restarting = true;
    w.heartbeat(dn);
    w.dns[dn].is_restarting = false;
}

fn come_back(w: &mut World, dn: usize) {
    w.register(dn);
    w.report(dn, &[]);
}

/// Asks for a replacement for dn0. Returns the number of nodes offered, or `None` to wait.
fn replace(w: &mut World, waited_ms: Option<u64>) -> Option<usize> {
    let request = PlacementRequest {
        count: 1,
        existing: &[w.dns[1].uuid, w.dns[2].uuid],
        exclude: &[w.dns[0].uuid],
        ..Default::default()
    };
    let offered = w.m.choose_replacements(w.now, &request, waited_ms);
    offered.map(|it| it.len())
}

#[test]
fn writer_waits_for_a_restart_but_not_for_a_crash() {
    let mut w = World::active(config(), &["/a"; 3]);
    assert_eq!(replace(&mut w, Some(0)), Some(0));
    announce(&mut w, 0);
    assert_eq!(replace(&mut w, Some(0)), None);
    assert_eq!(replace(&mut w, None), Some(0));
    come_back(&mut w, 0);
    assert_eq!(replace(&mut w, Some(100)), Some(1));
    // The node crashes soon after its restart.
    w.advance(config().heartbeat_interval_ms);
    assert_eq!(replace(&mut w, Some(0)), None);
    w.advance(7_000);
    assert_eq!(replace(&mut w, Some(7_000)), Some(0));
}

#[test]
fn new_block_avoids_restarting_nodes_and_falls_back_on_restarted_ones() {
    let mut w = World::active(config(), &["/a"; 3]);
    let request = PlacementRequest {
        count: 3,
        exclude: &[w.dns[0].uuid],
        ..Default::default()
    };
    announce(&mut w, 0);
    come_back(&mut w, 0);
    assert_eq!(
        sorted_names(w.m.choose_targets(&request).unwrap()),
        ["dn1", "dn2"]
    );
    announce(&mut w, 1);
    let targets = w.m.choose_targets(&request).unwrap();
    w.m.note_abandoned(&w.m.pipeline_members(&targets));
    assert_eq!(sorted_names(targets), ["dn0", "dn2"]);
    assert!(w.m.choose_targets(&request).unwrap_err().is_transient());
    w.heartbeat(0);
    assert_eq!(w.m.choose_targets(&request).unwrap().len(), 2);
}

#[test]
fn new_active_briefly_waits_for_a_second_node_during_a_rollout() {
    let mut w = World::active(config(), &["/a"; 2]);
    let request = PlacementRequest {
        count: 3,
        ..Default::default()
    };
    announce(&mut w, 0);
    assert!(w.m.choose_targets(&request).unwrap_err().is_transient());
    w.advance(10_000);
    w.heartbeat(1);
    assert_eq!(w.m.choose_targets(&request).unwrap().len(), 1);
}
