//! Tests what calls observe while long work runs in steps.

use crate::datanode::{Node, cluster, written};
use crate::support::{World, config, info, mkdirs};
use hadal_blocks::BlockConfig;
use hadal_namesystem::Namesystem;
use hadal_proto::FaultClass;

fn step(world: &mut World) {
    assert!(world.ns.poll_timeout().is_some_and(|due| due <= world.now));
    world.ns.handle_timeout(world.now, world.wall_ms);
    world.pump();
}

#[test]
fn no_client_is_served_before_queued_reports_have_shown_stale_metadata() {
    let (mut newer, mut nodes) = cluster();
    let (_, blocks) = written(&mut newer, &mut nodes, "/f", &[10; 4]);
    let one_per_step = BlockConfig {
        scan_batch: 1,
        ..BlockConfig::default()
    };
    let mut world = World::standby(Namesystem::format(config(), one_per_step, 1));
    world.ns.start(world.now);
    Node::register_without_report(1, &mut world).report_all(1, &mut world, blocks);
    world.activate(2);
    for _ in 0..3 {
        for request in [info("/"), mkdirs("/d")] {
            world.assert_fails(request, FaultClass::Retry, "becoming active");
        }
        step(&mut world);
    }
    assert!(world.ns.has_stale_metadata());
}
