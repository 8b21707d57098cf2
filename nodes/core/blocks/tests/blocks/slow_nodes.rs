//! Tests for detecting DataNodes with unusually slow networks or disks.

use crate::world::{World, config};
use hadal_proto::datanode::RoundTrip;

/// Returns the DataNodes that are considered slow, with the reasons.
fn slow(w: &mut World) -> Vec<(String, String)> {
    for dn in 0..w.dns.len() {
        w.heartbeat(dn);
    }
    let report = w.m.datanode_report(w.now).into_iter();
    report
        .filter(|node| !node.slow.is_empty())
        .map(|node| (node.name, node.slow.join("; ")))
        .collect()
}

fn to(dn: usize, ms: u32) -> RoundTrip {
    RoundTrip {
        to: format!("dn{dn}"),
        us: ms * 1_000,
    }
}

#[test]
fn slow_network_is_detected_from_peer_measurements() {
    let mut w = World::active(config(), &["/a"; 4]);
    assert!(slow(&mut w).is_empty(), "there are no measurements yet");
    w.dns[0].round_trips = vec![to(1, 1), to(2, 80), to(3, 2)];
    w.dns[1].round_trips = vec![to(2, 90), to(9, 900)];
    w.dns[3].round_trips = vec![to(2, 70)];
    let found = slow(&mut w);
    assert_eq!(found.len(), 1, "{found:?}");
    let (name, reason) = &found[0];
    assert_eq!(name, "dn2");
    assert!(reason.starts_with("network: "), "{reason}");
    assert!(reason.contains("70 ms"), "{reason}");
    // Now only one of dn2's connections is slow.
    w.dns[3].round_trips = vec![to(2, 2)];
    assert!(slow(&mut w).is_empty());
}

#[test]
fn slow_disk_is_detected() {
    let mut w = World::active(config(), &["/a"; 3]);
    (w.dns[0].sync_us, w.dns[1].sync_us) = (9_000, 400_000);
    assert!(slow(&mut w).is_empty(), "two disks are too few to compare");
    w.dns[2].sync_us = 11_000;
    let found = slow(&mut w);
    assert_eq!(found.len(), 1, "{found:?}");
    let (name, reason) = &found[0];
    assert_eq!(name, "dn1");
    assert!(reason.starts_with("disk: "), "{reason}");
    assert!(
        reason.contains("400 ms") && reason.contains("11 ms"),
        "{reason}"
    );
    w.dns[1].sync_us = 15_000;
    assert!(slow(&mut w).is_empty());
}
