//! Tests for how the active role moves, using two controllers and three grantors.

use crate::world::{MS, TTL, World};
use hadal_failover::{Command, CommandId, Controller, ControllerConfig, Output};
use hadal_types::{Epoch, HaState, Tick};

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
    let peer = crate::world::names()[to].to_string();
    run_command(
        world,
        from,
        Command::FailoverTo {
            peer,
            force_active: false,
        },
    )
}

const ACTIVE: Command = Command::TransitionToActive { force: false };

/// Disconnects a NameNode from every JournalNode, or reconnects it.
fn partition(world: &mut World, nn: usize, partition: bool) {
    (0..3).for_each(|jn| world.set_reachable(nn, jn, !partition));
}

/// An active NameNode that cannot reach any JournalNode stops serving before its lease expires, and
/// therefore before another NameNode can start.
#[test]
fn partitioned_active_stops_before_lease_expires() {
    for seed in 0..30 {
        let mut world = world(seed);
        let old = run_until_elected(&mut world);
        partition(&mut world, old, true);
        world.run_for(u64::from(TTL));
        assert_eq!(world.violation, None, "seed {seed}");
        assert!(
            !world.serving().contains(&old),
            "seed {seed}: the partitioned NameNode is still serving"
        );
        run_until_serving(&mut world, 1 - old);
        let hint = world.controller(1 - old).active_hint(world.local(1 - old));
        assert_eq!(
            hint.expect("the new active should report itself as active")
                .name,
            crate::world::names()[1 - old]
        );
        // Once it reconnects, the old active learns which NameNode is now active.
        partition(&mut world, old, false);
        world.run_for(1_000);
        let hint = world
            .controller(old)
            .active_hint(world.local(old))
            .expect("the old active should know which NameNode is active");
        assert_eq!(
            (hint.name.as_str(), hint.serving),
            (crate::world::names()[1 - old], true)
        );
        assert_eq!(world.controller(old).state(), HaState::Standby);
    }
}

/// The lease is renewed by a different thread than the one that serves requests. The role must
/// still move if the serving thread hangs.
#[test]
fn an_active_that_hangs_loses_the_role() {
    for seed in 0..20 {
        let mut world = world(seed);
        let old = run_until_elected(&mut world);
        world.stuck[old] = true;
        world.run_for(5_000);
        assert_eq!(
            world.serving(),
            [old],
            "seed {seed}: a short pause must not cause a failover"
        );
        run_until_serving(&mut world, 1 - old);
    }
}

/// Each NameNode loses the lease twice. Finally, the driver reports that the active has been
/// fenced. Each of these events causes exactly one election.
#[test]
fn losing_the_lease_causes_a_failover() {
    let mut world = world(3);
    let mut active = run_until_elected(&mut world);
    for _ in 0..4 {
        partition(&mut world, active, true);
        run_until_serving(&mut world, 1 - active);
        partition(&mut world, active, false);
        world.run_for(2_000);
        active = 1 - active;
        assert_eq!(world.serving(), [active]);
    }
    let elections = world.elections;
    world.fence(active);
    assert!(world.serving().is_empty());
    assert!(world.run_until(5_000, |world| !world.serving().is_empty()));
    assert_eq!(world.elections, elections + 1);
    assert_eq!(world.violation, None);
}

/// A majority of the JournalNodes, or all of them, are unreachable for a long time and may restart.
/// Afterward, a single election makes the same NameNode active again.
#[test]
fn journalnode_outage_does_not_change_roles() {
    for seed in 0..40 {
        for restart in [false, true] {
            for down_count in [2, 3] {
                let mut world = world(seed);
                let active = run_until_elected(&mut world);
                let elections = world.elections;
                for jn in 0..down_count {
                    (0..2).for_each(|nn| world.set_reachable(nn, jn, false));
                }
                // Health checks cover the journal, so they fail during the outage and for up to a
                // second afterward.
                world.healthy = [false; 2];
                world.run_for(7_000);
                world.healthy = [true; 2];
                assert!(world.serving().is_empty());
                assert!(!world.controller(0).journal_reachable(world.local(0)));
                assert_eq!(
                    world
                        .controller(0)
                        .silent_journalnodes(world.local(0))
                        .len(),
                    down_count
                );
                for jn in 0..down_count {
                    if restart {
                        world.restart_journalnode(jn);
                    }
                    (0..2).for_each(|nn| world.set_reachable(nn, jn, true));
                }
                run_until_serving(&mut world, active);
                world.run_for(5_000);
                assert_eq!(world.serving(), [active], "seed {seed}");
                assert_eq!(
                    world.elections,
                    elections + 1,
                    "seed {seed}: extra failovers"
                );
            }
        }
    }
}

/// The active becomes unhealthy and the standby takes over. When the new active dies, the original
/// takes over again once it is healthy.
#[test]
fn unhealthy_active_hands_over_and_can_return() {
    let mut world = world(5);
    let flaky = run_until_elected(&mut world);
    world.healthy[flaky] = false;
    run_until_serving(&mut world, 1 - flaky);
    assert_eq!(world.handovers, 1);
    world.run_for(20_000);
    assert_eq!(
        world.serving(),
        [1 - flaky],
        "an unhealthy NameNode does not stand for election"
    );
    world.crash(1 - flaky);
    world.run_for(5_000);
    assert!(world.serving().is_empty());
    world.healthy[flaky] = true;
    run_until_serving(&mut world, flaky);
}

/// The role moves only after three consecutive failed health checks, and only to a peer that is
/// ready.
#[test]
fn only_persistent_health_failures_move_the_role() {
    let mut world = world(6);
    let active = run_until_elected(&mut world);
    for _ in 0..5 {
        world.healthy[active] = false;
        world.run_for(2_000);
        world.healthy[active] = true;
        world.run_for(1_500);
    }
    assert_eq!((world.handovers, world.serving()), (0, vec![active]));
    // The peer is not ready.
    world.ready[1 - active] = Err("in safe mode");
    world.healthy[active] = false;
    world.run_for(10_000);
    assert_eq!((world.handovers, world.serving()), (0, vec![active]));
    world.ready[1 - active] = Ok(());
    run_until_serving(&mut world, 1 - active);
}

/// The more often a NameNode has been unhealthy, the longer its rejoin delay. This test kills the
/// only peer and measures the time until takeover. During the rejoin delay, the NameNode takes the
/// role only after the lease has been free for two lease durations. After the delay, it takes over
/// immediately.
#[test]
fn rejoin_delay_grows_for_a_repeatedly_unhealthy_namenode() {
    let mut world = world(24);
    let flaky = run_until_elected(&mut world);
    // The successive rejoin delays are 10, 20, 40 and 60 s.
    for (recovery_ms, is_delayed) in [
        (11_000, false),
        (11_000, true),
        (21_000, true),
        (65_000, false),
    ] {
        world.healthy[flaky] = false;
        run_until_serving(&mut world, 1 - flaky);
        world.healthy[flaky] = true;
        world.run_for(recovery_ms);
        world.crash(1 - flaky);
        let crashed_at = world.now;
        run_until_serving(&mut world, flaky);
        let takeover_ms = (world.now - crashed_at) / MS;
        assert_eq!(
            takeover_ms >= 2 * u64::from(TTL),
            is_delayed,
            "{takeover_ms} ms after {recovery_ms} ms"
        );
        world.start(1 - flaky);
        world.run_for(3_000);
    }
}

/// A NameNode that has stepped down does not wait out its full rejoin delay if no other NameNode is
/// serving.
#[test]
fn demoted_namenode_takes_over_if_no_other_is_serving() {
    let mut world = world(7);
    let active = run_until_elected(&mut world);
    assert_eq!(
        run_command(&mut world, active, Command::TransitionToStandby),
        Ok(())
    );
    run_until_serving(&mut world, 1 - active);
    // The new active dies, which cuts the 10 s delay short.
    world.crash(1 - active);
    let before = world.now;
    run_until_serving(&mut world, active);
    assert!(world.now - before < 6_000 * MS);
}

/// The active loses its lease while the standby is unhealthy. The standby does not take over, and
/// the old active regains the role.
#[test]
fn unhealthy_standby_does_not_take_over() {
    let mut world = world(8);
    let active = run_until_elected(&mut world);
    world.healthy[1 - active] = false;
    world.run_for(4_000);
    partition(&mut world, active, true);
    world.run_for(5_000);
    assert!(world.serving().is_empty());
    partition(&mut world, active, false);
    run_until_serving(&mut world, active);
}

/// A standby that cannot claim the journal releases the lease, so the old active can reacquire it.
#[test]
fn a_failed_promotion_releases_the_lease() {
    let mut world = world(9);
    let active = run_until_elected(&mut world);
    world.claims_fail[1 - active] = true;
    world.crash(active);
    world.run_for(6_000);
    assert!(world.serving().is_empty());
    world.start(active);
    run_until_serving(&mut world, active);
}

/// An active that is told to become a standby confirms within a second. Its peer takes over, and
/// the old active remains a standby.
#[test]
fn transition_to_standby_lets_the_peer_take_over() {
    let mut world = world(10);
    let active = run_until_elected(&mut world);
    let before = world.now;
    assert_eq!(
        run_command(&mut world, active, Command::TransitionToStandby),
        Ok(())
    );
    assert!(world.now - before < 1_000 * MS);
    run_until_serving(&mut world, 1 - active);
    world.run_for(15_000);
    assert_eq!(world.states()[active], Some(HaState::Standby));
    world.crash(1 - active);
    run_until_serving(&mut world, active);
}

/// Manual failover and failback work in both automatic and manual mode, without any lease expiring.
#[test]
fn manual_failover_and_failback_succeed() {
    for automatic in [true, false] {
        let mut world = World::new(11, automatic);
        if !automatic {
            assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
        }
        let active = run_until_elected(&mut world);
        let elections = world.elections;
        world.run_for(2_000);
        assert_eq!(failover(&mut world, active, 1 - active), Ok(()));
        run_until_serving(&mut world, 1 - active);
        world.run_for(2_000);
        assert_eq!(failover(&mut world, 1 - active, active), Ok(()));
        run_until_serving(&mut world, active);
        world.run_for(30_000);
        assert_eq!(world.serving(), [active]);
        assert_eq!((world.elections - elections, world.handovers), (2, 2));
        assert_eq!(world.lapses, 0, "a lease expired during a handover");
    }
}

/// Failing over to a target that is not ready changes nothing. If the target's claim fails, one of
/// the NameNodes starts serving again.
#[test]
fn failed_handover_leaves_a_namenode_serving() {
    let mut world = world(12);
    let active = run_until_elected(&mut world);
    world.ready[1 - active] = Err("in safe mode");
    let error =
        failover(&mut world, active, 1 - active).expect_err("the failover should be rejected");
    assert!(
        error.ends_with("is not ready to become active: in safe mode"),
        "{error}"
    );
    assert_eq!(world.serving(), [active]);
    world.ready[1 - active] = Ok(());
    world.claims_fail[1 - active] = true;
    let id = world.command(
        active,
        Command::FailoverTo {
            peer: crate::world::names()[1 - active].into(),
            force_active: false,
        },
    );
    assert!(world.run_until(30_000, |world| world.outcome(id).is_some()));
    let error = world
        .outcome(id)
        .expect("the command has finished")
        .clone()
        .expect_err("the handover should fail");
    assert!(error.contains("did not become active"), "{error}");
    world.claims_fail[1 - active] = false;
    assert!(world.run_until(15_000, |world| !world.serving().is_empty()));
    // In manual mode, the old active must be the one that resumes, because no other NameNode can
    // stand for election.
    let mut world = manual_world(12);
    assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
    world.claims_fail[1] = true;
    assert!(failover(&mut world, 0, 1).is_err());
    run_until_serving(&mut world, 0);
}

/// If the successor dies during a handover, the old active takes the role back.
#[test]
fn the_old_active_returns_when_its_successor_dies() {
    for seed in 0..20 {
        let mut world = world(seed);
        let active = run_until_elected(&mut world);
        let id = world.command(
            active,
            Command::FailoverTo {
                peer: crate::world::names()[1 - active].into(),
                force_active: false,
            },
        );
        assert!(world.run_until(5_000, |world| world.serving().is_empty()));
        world.run_for(seed * 10);
        world.crash(1 - active);
        run_until_serving(&mut world, active);
        assert!(world.run_until(25_000, |world| world.outcome(id).is_some()));
    }
}

/// If a handover's final edits are never committed, the command fails with that reason and one of
/// the NameNodes starts serving again.
#[test]
fn stuck_handover_is_abandoned() {
    for automatic in [true, false] {
        let mut world = World::new(21, automatic);
        if !automatic {
            assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
        }
        let active = run_until_elected(&mut world);
        world.run_for(2_000);
        world.handovers_hang[active] = true;
        let error =
            failover(&mut world, active, 1 - active).expect_err("the handover should be abandoned");
        assert!(error.contains("not committed in time"), "{error}");
        assert!(world.run_until(5_000, |world| !world.serving().is_empty()));
        assert_eq!(world.violation, None);
        if !automatic {
            assert_eq!(world.serving(), [active]);
        }
    }
}

/// A NameNode does not become active after its activation has been reported as failed.
#[test]
fn timed_out_activation_is_abandoned() {
    let mut world = manual_world(22);
    world.run_for(2_000);
    world.claims_hang[0] = true;
    let error = run_command(&mut world, 0, ACTIVE).expect_err("the activation should time out");
    assert!(error.starts_with("timed out after 13000 ms"), "{error}");
    world.run_for(1_000);
    assert!(world.resigned(0));
    let now = world.local(0);
    assert!(
        !world.controller(0).holds_lease(now),
        "the lease was not released"
    );
    assert!(!world.controller(0).is_candidate());
    world.claims_hang[0] = false;
    world.run_for(10_000);
    assert!(
        world.serving().is_empty(),
        "a NameNode became active without a command"
    );
    assert_eq!(run_command(&mut world, 1, ACTIVE), Ok(()));
    assert_eq!(world.serving(), [1]);
}

/// The journal stalls after a handover is requested but before it starts. The role moves
/// immediately, and the command fails.
#[test]
fn journal_stall_preempts_a_requested_handover() {
    let mut world = world(23);
    let active = run_until_elected(&mut world);
    world.run_for(2_000);
    let id = world.command(
        active,
        Command::FailoverTo {
            peer: crate::world::names()[1 - active].into(),
            force_active: false,
        },
    );
    world.stall(active);
    assert!(world.serving().is_empty(), "the stall was ignored");
    let error = world.outcome(id).expect("the command has finished").clone();
    assert!(
        error
            .expect_err("the command should fail as busy")
            .contains("in progress")
    );
    run_until_serving(&mut world, 1 - active);
}

/// A standby can become an observer and switch back, but there is no direct transition between
/// active and observer. Repeating a transition has no effect.
#[test]
fn an_observer_never_becomes_active_directly() {
    let mut world = manual_world(13);
    world.run_for(2_000);
    assert_eq!(world.states(), [Some(HaState::Standby); 2]);
    for (command, state) in [
        (Command::TransitionToStandby, HaState::Standby),
        (Command::TransitionToObserver, HaState::Observer),
        (Command::TransitionToObserver, HaState::Observer),
    ] {
        assert_eq!(run_command(&mut world, 0, command), Ok(()));
        assert_eq!(world.states()[0], Some(state));
    }
    let error =
        run_command(&mut world, 0, ACTIVE).expect_err("an observer should not become active");
    assert!(error.contains("observer cannot become active"), "{error}");
    assert_eq!(
        run_command(&mut world, 0, Command::TransitionToStandby),
        Ok(())
    );
    for _ in 0..2 {
        assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
        assert_eq!(world.states()[0], Some(HaState::Active));
    }
    let error = run_command(&mut world, 0, Command::TransitionToObserver)
        .expect_err("an active should not become an observer");
    assert!(error.contains("active cannot become observer"), "{error}");
    assert_eq!(world.states()[0], Some(HaState::Active));
    assert_eq!(world.elections, 1);
}

/// A NameNode that is told to become active cannot take the lease from another NameNode, even by
/// force. It can acquire the lease once the holder is down.
#[test]
fn transition_to_active_does_not_steal_the_lease() {
    let mut world = manual_world(14);
    assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
    let error = run_command(&mut world, 1, Command::TransitionToActive { force: true })
        .expect_err("the transition should fail while the lease is held");
    assert!(error.starts_with("nn1 is active"), "{error}");
    assert_eq!(world.serving(), [0]);
    world.crash(0);
    assert_eq!(
        run_command(&mut world, 1, Command::TransitionToActive { force: true }),
        Ok(())
    );
    world.start(0);
    world.run_for(10_000);
    assert_eq!(world.serving(), [1]);
    // In automatic mode, a transition must be forced.
    let mut world = self::world(14);
    let active = run_until_elected(&mut world);
    let error = run_command(&mut world, 1 - active, ACTIVE)
        .expect_err("an unforced transition should fail in automatic mode");
    assert!(error.contains("ha.automatic"), "{error}");
}

/// In manual mode, no NameNode stands for election on its own, except that the manually activated
/// one resumes after an outage.
#[test]
fn manual_mode_keeps_the_chosen_active() {
    let mut world = manual_world(15);
    world.run_for(10_000);
    assert!(world.serving().is_empty());
    assert_eq!(run_command(&mut world, 1, ACTIVE), Ok(()));
    partition(&mut world, 1, true);
    world.run_for(5_000);
    assert!(
        world.serving().is_empty(),
        "the other NameNode was never activated"
    );
    partition(&mut world, 1, false);
    run_until_serving(&mut world, 1);
    // If an operator activates the other NameNode during the outage, the original stays a standby.
    partition(&mut world, 1, true);
    world.run_for(2_000);
    assert_eq!(run_command(&mut world, 0, ACTIVE), Ok(()));
    partition(&mut world, 1, false);
    world.run_for(2_000);
    world.crash(0);
    world.run_for(10_000);
    assert!(world.serving().is_empty());
}

/// A standby rejects a handover request with an error that names the active NameNode. A request
/// with an unknown target fails with an error that names the target.
#[test]
fn only_the_active_hands_over() {
    let mut world = world(16);
    let active = run_until_elected(&mut world);
    let error =
        failover(&mut world, 1 - active, active).expect_err("a standby should reject the handover");
    assert!(error.contains("is not active, nn"), "{error}");
    let error = run_command(
        &mut world,
        active,
        Command::FailoverTo {
            peer: "nn7".into(),
            force_active: true,
        },
    );
    assert!(
        error
            .expect_err("an unknown peer should be rejected")
            .contains("nn7")
    );
}

/// A NameNode that has lost its start count skips past the term that the JournalNodes remember for
/// it, so that they accept its requests again.
#[test]
fn namenode_recovers_from_a_lost_start_count() {
    let mut world = world(17);
    let active = run_until_elected(&mut world);
    world.crash(1 - active);
    world.crash(active);
    world.forget_starts(active);
    world.start(active);
    run_until_serving(&mut world, active);
}

/// This simulates a CPU-starved host. The role moves each time the lease expires, and the log
/// message suggests a fix.
#[test]
fn repeated_lease_expiration_suggests_a_fix() {
    let mut world = world(40);
    let mut active = run_until_elected(&mut world);
    for _ in 0..6 {
        partition(&mut world, active, true);
        run_until_serving(&mut world, 1 - active);
        partition(&mut world, active, false);
        world.run_for(1_000);
        active = 1 - active;
    }
    let message = world.last_lapse.expect("a lease expired").to_string();
    assert!(message.contains("3 times"), "{message}");
    assert!(message.contains("ha.lease_ttl"), "{message}");
}

/// A cluster's only NameNode claims the journal immediately, without requesting a lease.
#[test]
fn single_namenode_claims_immediately_without_a_lease() {
    let config = ControllerConfig::new("nn1".into(), vec![], vec!["jn1".into()]);
    assert!(config.alone);
    let now = Tick::from_ms(5);
    let mut alone = Controller::new(config, 1, now);
    assert_eq!(alone.poll_output(), Some(Output::StartClaim));
    assert_eq!(alone.poll_output(), None);
    alone.handle_claiming(now, Epoch(3));
    alone.handle_claim_failed(now, "no majority");
    let retry_at = alone.poll_timeout();
    assert!(retry_at > now && retry_at <= now.after_ms(u64::from(TTL) + 1));
    alone.handle_timeout(retry_at);
    assert_eq!(alone.poll_output(), Some(Output::StartClaim));
    alone.handle_claiming(retry_at, Epoch(4));
    alone.handle_claimed(retry_at, Epoch(4));
    assert!(alone.handle_serving(retry_at, Epoch(4)));
    let late = retry_at.after_ms(86_400_000);
    assert!(alone.may_serve(late, Epoch(4)) && !alone.may_serve(late, Epoch(3)));
    assert!(alone.holds_lease(late));
    assert_eq!(alone.state(), HaState::Active);
    // After being fenced, it claims the journal again.
    alone.handle_resigned(late);
    assert!(!alone.may_serve(late, Epoch(4)));
    alone.handle_timeout(alone.poll_timeout());
    assert_eq!(alone.poll_output(), Some(Output::StartClaim));
    alone.handle_command(late, CommandId(1), Command::TransitionToObserver);
    assert!(matches!(
        alone.poll_output(),
        Some(Output::CommandDone {
            outcome: Err(_),
            ..
        })
    ));
}

/// The JournalNodes keep renewing the lease but do not acknowledge any edits. The role moves to the
/// peer immediately, without waiting for the final edits. If the peer is not ready, the same
/// NameNode stands for election again.
#[test]
fn a_stalled_journal_moves_the_role_to_a_ready_peer() {
    let mut world = world(18);
    let active = run_until_elected(&mut world);
    world.run_for(2_000);
    world.stall(active);
    assert!(world.serving().is_empty());
    assert_eq!(world.handovers, 0);
    run_until_serving(&mut world, 1 - active);
    world.run_for(2_000);
    world.ready[active] = Err("in safe mode");
    world.run_for(2_000);
    world.stall(1 - active);
    world.crash(active);
    run_until_serving(&mut world, 1 - active);
    // In manual mode, only an operator can move the role.
    let mut world = manual_world(18);
    assert_eq!(run_command(&mut world, 1, ACTIVE), Ok(()));
    world.run_for(3_000);
    world.stall(1);
    run_until_serving(&mut world, 1);
    world.healthy[1] = false;
    world.run_for(10_000);
    assert_eq!(world.serving(), [1]);
}

/// A handover takes tens of milliseconds rather than a full lease duration.
#[test]
fn handover_does_not_wait_for_the_lease_to_expire() {
    for seed in 0..20 {
        let mut world = world(seed);
        let active = run_until_elected(&mut world);
        world.run_for(2_000);
        let peer = crate::world::names()[1 - active].to_string();
        let command = Command::FailoverTo {
            peer,
            force_active: false,
        };
        world.command(active, command);
        assert!(world.run_until(5_000, |world| world.serving().is_empty()));
        assert!(world.run_until(5_000, |world| world.resigned(active)));
        let before = world.now;
        run_until_serving(&mut world, 1 - active);
        let handover_ms = (world.now - before) / MS;
        assert!(
            handover_ms < 150,
            "seed {seed}: the handover took {handover_ms} ms"
        );
    }
}

/// A NameNode that is still loading its namespace does not request the lease, even if it is told to
/// become active.
#[test]
fn a_loading_namenode_does_not_stand_for_election() {
    let mut world = world(19);
    let active = run_until_elected(&mut world);
    world.set_loaded(active, false);
    world.run_for(2_000);
    assert_eq!(
        world.serving(),
        [active],
        "an active NameNode keeps its role"
    );
    world.fence(active);
    run_until_serving(&mut world, 1 - active);
    world.crash(1 - active);
    world.run_for(10_000);
    assert!(world.serving().is_empty());
    world.set_loaded(active, true);
    run_until_serving(&mut world, active);
    let mut world = manual_world(19);
    world.set_loaded(0, false);
    let id = world.command(0, ACTIVE);
    world.run_for(5_000);
    assert_eq!(world.outcome(id), None);
    world.set_loaded(0, true);
    run_until_serving(&mut world, 0);
    assert_eq!(world.outcome(id), Some(&Ok(())));
}

/// A NameNode that is barred from becoming active rejects every command to do so, forced or not,
/// and the attempt changes nothing. If it is already active, it stays active.
#[test]
fn a_barred_namenode_never_becomes_active() {
    let mut world = world(20);
    let active = run_until_elected(&mut world);
    let other = 1 - active;
    world.run_for(2_000);
    world.set_barred(other, Some("in safe mode"));
    let elections = world.elections;
    let forced = Command::TransitionToActive { force: true };
    let error = run_command(&mut world, other, forced.clone())
        .expect_err("a barred NameNode should reject the transition");
    assert!(error.contains("in safe mode"), "{error}");
    let peer = crate::world::names()[other].to_string();
    let hand_over = Command::FailoverTo {
        peer,
        force_active: true,
    };
    let error = run_command(&mut world, active, hand_over)
        .expect_err("a handover to a barred NameNode should fail");
    assert!(error.contains("in safe mode"), "{error}");
    run_until_serving(&mut world, active);
    world.crash(active);
    world.run_for(10_000);
    assert!(
        world.serving().is_empty(),
        "a barred NameNode does not stand for election"
    );
    assert_eq!(world.states()[other], Some(HaState::Standby));
    world.set_barred(other, None);
    run_until_serving(&mut world, other);
    assert!(world.elections <= elections + 2);
    // Barring a NameNode that is already active does not take its role away.
    world.set_barred(other, Some("in safe mode"));
    world.run_for(5_000);
    assert_eq!(world.serving(), [other]);
}

/// Each NameNode notices the start and the end of a shared fault at a slightly different time.
#[test]
fn a_fault_that_both_namenodes_share_causes_no_failover() {
    for seed in 0..20 {
        let mut world = world(seed);
        let active = run_until_elected(&mut world);
        world.impaired[active] = true;
        world.run_for(1_500);
        world.impaired[1 - active] = true;
        world.run_for(20_000);
        world.impaired[1 - active] = false;
        world.run_for(5_000);
        world.impaired[active] = false;
        world.run_for(20_000);
        assert_eq!(
            (world.handovers, world.serving()),
            (0, vec![active]),
            "seed {seed}"
        );
    }
}

#[test]
fn an_impaired_namenode_yields_but_serves_as_a_last_resort() {
    let mut world = world(30);
    let impaired = run_until_elected(&mut world);
    world.impaired[impaired] = true;
    run_until_serving(&mut world, 1 - impaired);
    world.run_for(70_000);
    assert_eq!(world.serving(), [1 - impaired]);
    world.crash(1 - impaired);
    run_until_serving(&mut world, impaired);
}

#[test]
fn an_impaired_namenode_backs_off_from_a_peer_that_fails_to_take_over() {
    let mut world = world(33);
    let active = run_until_elected(&mut world);
    (world.impaired[active], world.claims_fail[1 - active]) = (true, true);
    let mut seconds_served = 0;
    for _ in 0..300 {
        world.run_for(1_000);
        seconds_served += world.serving().len();
    }
    assert!(seconds_served > 150, "served for {seconds_served} s");
    world.claims_fail[1 - active] = false;
    assert!(world.run_until(90_000, |world| world.serving() == [1 - active]));
    assert_eq!(world.violation, None);
}

/// The thread that requests the lease keeps running when the serving thread hangs.
#[test]
fn a_hung_standby_does_not_keep_the_lease() {
    for hung_for_ms in [1_000, 12_000] {
        let mut world = world(31);
        let active = run_until_elected(&mut world);
        (world.stuck[1 - active], world.claims_hang[1 - active]) = (true, true);
        world.run_for(hung_for_ms);
        world.crash(active);
        world.run_for(2_000);
        world.start(active);
        run_until_serving(&mut world, active);
    }
}

#[test]
fn elections_succeed_when_the_round_trip_takes_most_of_the_lease() {
    for seed in 0..20 {
        let mut world = world(seed);
        world.extra_reply_delay_ms = [u64::from(TTL) * 2 / 3; 2];
        assert!(
            world.run_until(60_000, |world| !world.serving().is_empty()),
            "seed {seed}"
        );
        let active = world.serving()[0];
        world.run_for(30_000);
        assert_eq!(
            (world.lapses, world.serving()),
            (0, vec![active]),
            "seed {seed}"
        );
        world.crash(active);
        run_until_serving(&mut world, 1 - active);
    }
}

#[test]
fn failed_election_names_the_round_trip_and_the_remedy() {
    let mut world = world(32);
    world.extra_reply_delay_ms = [u64::from(TTL) + 100; 2];
    world.run_for(10_000);
    assert!(world.serving().is_empty());
    let reason = world
        .last_failed_election
        .expect("a failed election is reported");
    for text in ["the round trip", "raise ha.lease_ttl to at least"] {
        assert!(reason.contains(text), "{reason}");
    }
}

#[test]
fn standby_notices_that_it_is_cut_off_but_tolerates_a_short_silence() {
    let mut world = world(34);
    let standby = 1 - run_until_elected(&mut world);
    for (reachable, ms, expected) in [
        (false, 1_000, false),
        (false, 1_500, true),
        (true, 500, false),
    ] {
        (0..2).for_each(|jn| world.set_reachable(standby, jn, reachable));
        world.run_for(ms);
        let now = world.local(standby);
        assert_eq!(world.controller(standby).lacks_grantors(now), expected);
    }
}

#[test]
fn standby_notices_that_its_lease_is_too_long_for_a_majority() {
    let mut controller = Controller::new(crate::world::controller_config(0), 1, Tick(0));
    let ttl_ms = u64::from(TTL);
    controller.handle_lease_limit(0, ttl_ms - 1);
    assert_eq!(controller.lease_mismatch(), None);
    controller.handle_lease_limit(1, ttl_ms - 1);
    assert!(controller.lease_mismatch().is_some());
    controller.handle_lease_limit(0, ttl_ms);
    assert_eq!(controller.lease_mismatch(), None);
}
