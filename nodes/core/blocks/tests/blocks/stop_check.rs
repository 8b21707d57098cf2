//! Tests for the check behind `hadal ok-to-stop`.

use crate::groups::RS_3_2;
use crate::world::{EPOCH, RACK, World, config};
use hadal_blocks::ConversionPhase;
use hadal_proto::admin::{StopCursor, StopStep};
use hadal_proto::datanode::{ChangeKind, OpenReplica};
use hadal_proto::edit::PipelineMember;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, Epoch, HaState, InodeId, ReplicaState};
use test_support::{Rng, effort};

const NODES: usize = 6;

impl World {
    /// Runs a whole check, with heartbeats from the running DataNodes.
    fn may_stop(&mut self, dns: &[usize]) -> Result<bool, Fault> {
        let names: Vec<_> = dns.iter().map(|dn| format!("dn{dn}")).collect();
        let (began, mut cursor) = (self.now, StopCursor::default());
        loop {
            let check = self.m.stop_check(self.now, self.now.ms_since(began));
            match check.step(&names, cursor, |it| it.block.to_string())? {
                StopStep::Wait => self.round(),
                StopStep::Continue { from } => cursor = from,
                StopStep::Safe => return Ok(true),
                StopStep::Unsafe { .. } => return Ok(false),
            }
        }
    }

    fn open_on(&mut self, dns: &[usize], is_striped: bool) -> Block {
        let block = if is_striped {
            let (block, txid) = (self.next_group(0), self.next_txid());
            self.m.allocated_striped(txid, block, RS_3_2, InodeId(7));
            block
        } else {
            self.allocate(3)
        };
        let pipeline = (0..).zip(dns).map(|(index, dn)| PipelineMember {
            datanode: self.dns[*dn].uuid,
            storage: self.dns[*dn].storages[0],
            name: self.dns[*dn].name.clone(),
            index: if is_striped { index } else { 0 },
        });
        self.m.set_pipeline(block.id, pipeline.collect());
        block
    }

    fn restart_with_open(&mut self, dn: usize, block: Block, state: ReplicaState) {
        self.register(dn);
        self.report_with(dn, &[], vec![OpenReplica { block, state }]);
    }
}

/// Stores random data. Returns the DataNodes that hold it, and how many of them it needs.
fn add_data(w: &mut World, rng: &mut Rng) -> (Vec<usize>, usize) {
    let mut dns = Vec::from_iter(0..NODES);
    rng.shuffle(&mut dns);
    let (few, many) = (1 + rng.index(3), 3 + rng.index(3));
    let (count, needed) = match rng.below(6) {
        0 => {
            let block = w.stored_on(4, &dns[..=few]);
            w.mark_corrupt(dns[few], block);
            (few, 1)
        }
        1 => {
            w.open_on(&dns[..few], false);
            (few, 1)
        }
        2 => {
            w.open_on(&dns[..many], true);
            (many, 4)
        }
        3 => {
            w.striped_on(10 << 20, &dns[..many]);
            (many, 3)
        }
        // A group with a single cell needs only one member.
        4 => {
            w.striped_on(100, &dns[..few]);
            (few, 1)
        }
        _ => {
            let data = dns[..3].iter().map(|dn| w.stored_on(1, &[*dn])).collect();
            let (group, txid) = (w.convert(data), w.next_txid());
            for ((_, parity), dn) in group.members().zip(&dns[..many]).skip(3) {
                w.received(*dn, parity);
            }
            w.m.converted(txid, &group, InodeId(7), ConversionPhase::Encoded);
            (many, 3)
        }
    };
    (dns[..count].to_vec(), needed)
}

#[test]
fn verdict_matches_brute_force_for_every_set_of_datanodes() {
    let mut verdicts = [0; 2];
    for seed in 0..effort::count(10, 60) {
        let mut rng = Rng::new(seed);
        let mut w = World::active(config(), &[RACK; NODES]);
        let data = [(); 2].map(|()| add_data(&mut w, &mut rng));
        for set in 1..1 << NODES {
            let stopping = Vec::from_iter((0..NODES).filter(|dn| set >> dn & 1 == 1));
            w.off.clear();
            w.round();
            // These die just before the check begins.
            w.off = (0..NODES).filter(|_| rng.chance(1, 8)).collect();
            let expected = data.iter().all(|(holders, needed)| {
                let left = holders
                    .iter()
                    .filter(|dn| !stopping.contains(dn) && !w.off.contains(dn));
                left.count() >= *needed || !holders.iter().any(|dn| stopping.contains(dn))
            });
            assert_eq!(
                w.may_stop(&stopping),
                Ok(expected),
                "wrong verdict for {stopping:?}: seed {seed}, {data:?}, off {:?}",
                w.off
            );
            verdicts[usize::from(expected)] += 1;
        }
    }
    assert!(
        verdicts.iter().all(|count| *count > effort::floor(300)),
        "{verdicts:?}"
    );
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "wrong verdict")]
fn planted_trust_in_a_silent_holder_allows_an_unsafe_stop() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::TrustSilentHolder]);
    verdict_matches_brute_force_for_every_set_of_datanodes();
}

#[test]
fn only_replicas_that_a_writer_can_continue_count() {
    let mut w = World::active(config(), &[RACK; 3]);
    let block = w.open_on(&[0, 1], false);
    w.change_now(2, ChangeKind::Receiving, block);
    assert_eq!(w.may_stop(&[0, 1]), Ok(false), "dn2 is not in the pipeline");
    w.restart_with_open(1, block, ReplicaState::Rbw);
    assert_eq!(w.may_stop(&[0]), Ok(true));
    w.restart_with_open(1, block, ReplicaState::Rwr);
    assert_eq!(w.may_stop(&[0]), Ok(false));

    let mut w = World::active(config(), &[RACK; 5]);
    let group = w.open_on(&[0, 1, 2, 3, 4], true);
    assert_eq!(w.may_stop(&[2]), Ok(true));
    w.restart_with_open(0, group, ReplicaState::Rbw);
    assert_eq!(w.may_stop(&[2]), Ok(false));
}

#[test]
fn idle_writer_does_not_hold_up_a_rollout() {
    let mut w = World::active(config(), &[RACK; 3]);
    let block = w.open_on(&[0, 1, 2], false);
    for dn in 0..3 {
        assert_eq!(w.may_stop(&[dn]), Ok(true));
        w.restart_with_open(dn, block, ReplicaState::Rbw);
    }
}

#[test]
fn unknown_is_never_safe() {
    let mut w = World::active(config(), &[RACK; 2]);
    let block = w.stored_on(2, &[0, 1]);
    assert_eq!(w.may_stop(&[9]).unwrap_err().class, FaultClass::NotFound);
    w.register(1);
    assert_eq!(w.may_stop(&[1]).unwrap_err().class, FaultClass::Retry);
    assert_eq!(w.may_stop(&[0]), Ok(false));
    w.report(1, &[block]);
    assert_eq!(w.may_stop(&[0]), Ok(true));
    // The previous active may have deleted the other replica.
    w.m.become_standby(w.now, HaState::Standby);
    w.m.become_active(w.now, Epoch(EPOCH.0 + 2));
    assert_eq!(w.may_stop(&[0]), Ok(false));
}

#[test]
fn datanode_that_is_already_down_can_be_stopped() {
    let mut w = World::active(config(), &[RACK; 2]);
    w.stored_on(1, &[0]);
    w.off = vec![0];
    w.m.handle_disconnected("dn0", w.dns[0].address);
    assert_eq!(w.may_stop(&[0]), Ok(true));
}

#[test]
fn large_datanode_is_checked_in_steps_that_miss_no_block() {
    let mut w = World::active(config(), &[RACK; 2]);
    let blocks = Vec::from_iter((0..5_000).map(|_| w.stored_on(2, &[0, 1])));
    let first =
        w.m.stop_check(w.now, 1)
            .step(&["dn0".into()], StopCursor::default(), |_| String::new());
    assert!(matches!(first, Ok(StopStep::Continue { from }) if from.key < u64::MAX / 3));
    assert_eq!(w.may_stop(&[0]), Ok(true));
    for block in blocks.into_iter().step_by(250) {
        w.deleted(1, block);
        assert_eq!(w.may_stop(&[0]), Ok(false));
        w.received(1, block);
    }
}
