//! Tests what calls observe while long work runs in steps.

use crate::datanode::{Node, add, cluster, open_replicated, register_nodes, written};
use crate::support::{World, config, info, mkdirs};
use hadal_blocks::BlockConfig;
use hadal_namesystem::{Answer, Namesystem, NamesystemConfig};
use hadal_proto::nodes::NodeAction;
use hadal_proto::{FaultClass, admin};

fn step(world: &mut World) {
    assert!(world.ns.poll_timeout().is_some_and(|due| due <= world.now));
    world.ns.handle_timeout(world.now, world.wall_ms);
    world.pump();
}

/// Creates a cluster in which a step covers two blocks, six open blocks or one DataNode.
fn with_short_steps() -> (World, Vec<Node>) {
    let mut world = World::with(NamesystemConfig {
        replicas_per_step: 6,
        listing_limit: 6,
        ..config()
    });
    let nodes = register_nodes(&mut world, 3);
    (world, nodes)
}

/// Returns the number of steps until a call is answered.
fn steps_for(world: &mut World, ticket: u64) -> usize {
    world.pump();
    let mut steps = 0;
    while !world.answers.contains_key(&ticket) {
        step(world);
        steps += 1;
    }
    steps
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

#[test]
fn datanodes_are_listed_in_steps_and_only_the_report_survives_a_demotion() {
    let (mut world, _nodes) = with_short_steps();
    for (ticket, request) in [
        (1, admin::Request::DatanodeReport),
        (2, admin::Request::ListNodes),
    ] {
        world
            .ns
            .handle_admin(world.now, world.wall_ms, ticket, request);
    }
    for id in [1, 4] {
        Node::register_without_report(id, &mut world);
    }
    assert!(!world.ns.become_standby(world.now));
    assert_eq!([1, 2].map(|it| steps_for(&mut world, it)), [4, 1]);
    let Answer::Admin(Ok(admin::Response::Datanodes { nodes, .. })) = &world.answers[&1] else {
        panic!("{:?}", world.answers);
    };
    let names: Vec<_> = nodes.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["dn1", "dn2", "dn3", "dn4"]);
    assert!(
        matches!(&world.answers[&2], Answer::Admin(Err(it)) if it.class == FaultClass::Standby)
    );
}

#[test]
fn dead_datanode_is_decommissioned_only_after_all_open_blocks_were_searched() {
    let (mut world, _nodes) = with_short_steps();
    for file in 0..30 {
        let path = format!("/{file}");
        let inode = open_replicated(&mut world, &path);
        world.ok(add(&path, inode, None));
    }
    world.advance(2_000);
    let mut world = World::active(world.replayed(), 2);
    Node::register(2, &mut world);
    let request = admin::Request::ChangeNodes {
        names: vec!["dn1".into()],
        action: NodeAction::Decommission { force: true },
        dry_run: false,
    };
    world.ns.handle_admin(world.now, world.wall_ms, 1, request);
    // A report can finish while the change may not continue.
    world
        .ns
        .handle_admin(world.now, world.wall_ms, 2, admin::Request::DatanodeReport);
    while world.ns.has_datanode_report() {
        world.ns.continue_datanode_report(world.now, world.wall_ms);
    }
    assert_eq!(steps_for(&mut world, 2), 0);
    assert_eq!(world.ns.blocks().node_record_count(), 0);
    assert_eq!(steps_for(&mut world, 1), 4);
    assert_eq!(world.ns.blocks().node_record_count(), 1);
}
