//! Tests for what heartbeats carry, and for the commands in their responses.

use crate::scene::{Plan, Scene, block, content};
use hadal_proto::admin::Histogram;
use hadal_proto::datanode::ChangeKind;
use std::time::Duration;

#[test]
fn heartbeats_and_reports_are_timed_for_each_namenode() {
    let scene = Scene::ready(&Plan::pair(1));
    scene.put(block(1, 1, 0), &content(1, 5_000), &[0]);
    scene.world.run_for(Duration::from_secs(5));
    let times = scene.report_times.borrow();
    let times = times.as_ref().expect("the DataNode has started")();
    let names: Vec<&str> = times.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["nn1", "nn2"]);
    for ((_, times), namenode) in times.iter().zip(&scene.namenodes) {
        assert!(namenode.reported("dn1", block(1, 1, 5_000), ChangeKind::Received));
        let check = |request: &str, histogram: &Histogram| {
            let timed = histogram.buckets.iter().sum::<u64>() as usize;
            // One response may still be on its way.
            let received = namenode.count("dn1", request);
            assert!((timed..=timed + 1).contains(&received), "{request}");
            assert!(histogram.total_us > 0, "{request}");
        };
        check("Heartbeat", &times.heartbeats);
        check("BlockReport", &times.full);
        check("DigestReport", &times.digest);
        check("IncrementalReport", &times.incremental);
    }
}
