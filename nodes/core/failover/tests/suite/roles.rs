//! Tests for how the active role moves, using two controllers and three grantors.

mod commands;
mod election;
mod handover;
mod health;
mod hiccups;
mod safe_mode;

use crate::world::{World, failover_to};
use hadal_failover::Command;

fn world(seed: u64) -> World {
    World::new(seed, true)
}

fn manual_world(seed: u64) -> World {
    World::new(seed, false)
}

/// Runs until the given NameNode is the only one serving.
fn run_until_serving(world: &mut World, nn: usize) {
    let served = world.run_until(15_000, |world| world.serving() == [nn]);
    assert_eq!(world.violation, None);
    let lines = [0, 1].map(|nn| {
        world
            .is_up(nn)
            .then(|| world.controller(nn).state_line(world.local(nn)))
    });
    assert!(served, "{lines:?}");
}

/// Runs until a NameNode is elected and returns its index.
fn run_until_elected(world: &mut World) -> usize {
    assert!(world.run_until(8_000, |world| !world.serving().is_empty()));
    world.run_for(1_000);
    world.serving()[0]
}

fn run_command(world: &mut World, nn: usize, command: Command) -> Result<(), String> {
    let id = world.command(nn, command);
    assert!(world.run_until(30_000, |world| world.outcome(id).is_some()));
    assert_eq!(world.violation, None);
    world.outcome(id).expect("the command has finished").clone()
}

fn failover(world: &mut World, from: usize, to: usize) -> Result<(), String> {
    run_command(world, from, failover_to(to, false))
}

const ACTIVE: Command = Command::TransitionToActive { force: false };

/// Disconnects a NameNode from every JournalNode, or reconnects it.
fn partition(world: &mut World, nn: usize, partition: bool) {
    (0..3).for_each(|jn| world.set_reachable(nn, jn, !partition));
}
