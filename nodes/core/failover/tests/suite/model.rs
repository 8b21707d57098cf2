//! Step-by-step replays of counterexamples that a model checker found in earlier versions of the
//! rules.

use crate::table::Table;
use crate::world::{TTL, controller_config, grantor_config, principal};
use hadal_failover::{Controller, Grantor, Output, Voter};
use hadal_proto::election::Refusal;
use hadal_types::{Epoch, Tick};

/// Two controllers and three grantors that share a clock. Messages are delivered immediately or not
/// at all.
struct Hand {
    now: u64,
    nns: Vec<Controller>,
    jns: Vec<Grantor>,
    promised: [u64; 3],
    /// Whether each NameNode can reach the JournalNodes.
    reach: [bool; 2],
    claims: [u32; 2],
    steps_down: [u32; 2],
}

impl Hand {
    fn new() -> Self {
        let controller = |nn: usize| Controller::new(controller_config(nn), nn as u64, Tick(0));
        Self {
            now: 0,
            nns: vec![controller(0), controller(1)],
            jns: (0..3)
                .map(|jn| Grantor::new(grantor_config(jn), Tick(0)))
                .collect(),
            promised: [0; 3],
            reach: [true, false],
            claims: [0; 2],
            steps_down: [0; 2],
        }
    }

    fn tick(&self) -> Tick {
        Tick::from_ms(self.now)
    }

    fn turn(&mut self, nn: usize) {
        let now = self.tick();
        while let Some(output) = self.nns[nn].poll_output() {
            match output {
                Output::Call { jn, id, request } if self.reach[nn] => {
                    let voter = Voter {
                        namespace_id: Some(0),
                        votes: true,
                        promised: Epoch(self.promised[jn]),
                    };
                    let from = principal(nn);
                    let outcome = self.jns[jn].handle_request(now, &from, &request, voter);
                    self.nns[nn].handle_reply(now, jn, id, outcome);
                }
                Output::StartClaim => self.claims[nn] += 1,
                Output::StepDown { .. } => self.steps_down[nn] += 1,
                _ => {}
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        let end = self.now + ms;
        while self.now < end {
            self.now += 5;
            for nn in 0..2 {
                let now = self.tick();
                self.nns[nn].handle_timeout(now);
                self.turn(nn);
            }
        }
    }

    /// Runs until the given NameNode holds the lease and is told to claim the journal.
    fn elected(&mut self, nn: usize) {
        let before = self.claims[nn];
        while self.claims[nn] == before {
            self.pass(5);
            assert!(self.now < 60_000, "never elected");
        }
    }

    fn claim_message(&mut self, nn: usize, epoch: u64) {
        let now = self.tick();
        self.nns[nn].handle_claiming(now, Epoch(epoch));
        self.turn(nn);
    }

    fn claim(&mut self, nn: usize, epoch: u64) {
        (0..3).for_each(|_| self.claim_message(nn, epoch));
        let now = self.tick();
        self.promised = [epoch; 3];
        self.nns[nn].handle_claimed(now, Epoch(epoch));
        self.turn(nn);
    }

    fn serve(&mut self, nn: usize, epoch: u64) -> bool {
        let now = self.tick();
        let serves = self.nns[nn].handle_serving(now, Epoch(epoch));
        self.turn(nn);
        serves && self.nns[nn].may_serve(now, Epoch(epoch))
    }
}

/// nn1's lease expires after a majority has promised it epoch 1. Then nn2 is elected, claims epoch
/// 2, writes and dies. Returns whether nn1 goes on to serve based on its old promises.
fn old_promises_serve() -> (bool, Hand) {
    let mut hand = Hand::new();
    hand.elected(0);
    hand.claim(0, 1);
    hand.reach = [false, true];
    hand.elected(1);
    hand.claim(1, 2);
    assert!(hand.serve(1, 2));
    hand.reach = [false, false];
    hand.pass(u64::from(TTL));
    hand.reach = [true, false];
    hand.pass(2 * u64::from(TTL));
    let serves = hand.serve(0, 1);
    (serves, hand)
}

#[test]
fn a_lapsed_claim_serves_nothing() {
    let (serves, mut hand) = old_promises_serve();
    assert!(!serves);
    assert_eq!(hand.steps_down[0], 1);
    // nn1 starts over in a new epoch.
    let now = hand.tick();
    hand.nns[0].handle_resigned(now);
    hand.elected(0);
    hand.claim(0, 3);
    assert!(hand.serve(0, 3));
    assert_eq!(hand.steps_down[0], 1);
}

/// Neither promising a higher epoch nor restarting causes a JournalNode to grant the lease while
/// another NameNode may still hold it.
#[test]
fn a_promise_takes_no_lease_over() {
    let mut table = Table::new();
    table.promised = 1;
    assert_eq!(table.lease(0, 1, 1), Ok(()));
    table.promised = 9;
    assert_eq!(table.lease(1, 1, 9), Err(Refusal::Held));
    // A restarted JournalNode remembers its promise but not the lease.
    let mut table = Table::started();
    table.promised = 9;
    assert_eq!(table.lease(1, 1, 9), Err(Refusal::Silence));
    // Its response says when to retry.
    let view = table.grantor.view(Tick(0), &principal(1), Epoch(9));
    assert_eq!((view.left_ms, view.free_in_ms), (0, TTL));
}

/// The check applies to a specific epoch, so a call evaluated in an earlier epoch is not served.
#[test]
fn an_earlier_epoch_answers_nothing() {
    let mut hand = Hand::new();
    hand.elected(0);
    hand.claim(0, 1);
    assert!(hand.serve(0, 1));
    hand.reach[0] = false;
    hand.pass(u64::from(TTL));
    assert_eq!(hand.steps_down[0], 1);
    let now = hand.tick();
    assert!(!hand.nns[0].may_serve(now, Epoch(1)));
    hand.nns[0].handle_resigned(now);
    hand.reach[0] = true;
    hand.elected(0);
    hand.claim(0, 2);
    let now = hand.tick();
    assert!(!hand.nns[0].may_serve(now, Epoch(2)), "not past recovery");
    assert!(hand.serve(0, 2));
    assert!(!hand.nns[0].may_serve(now, Epoch(1)));
    // The NameNode does not serve in epochs that it never claimed, either.
    assert!(!hand.nns[0].may_serve(now, Epoch(0)));
    assert!(!hand.nns[0].may_serve(now, Epoch(3)));
}

/// A candidate has no epoch yet, so it gets the lease even if another NameNode claimed a higher
/// epoch and died.
#[test]
fn a_candidate_is_granted_whatever_was_promised() {
    let mut hand = Hand::new();
    hand.elected(0);
    hand.claim(0, 7);
    hand.reach = [false, true];
    hand.elected(1);
    assert!(hand.now < 10 * u64::from(TTL));
    hand.claim(1, 8);
    assert!(hand.serve(1, 8));
}

/// After the claim is complete, the writer may still request a promise from a JournalNode that was
/// down. That does not affect the claim.
#[test]
fn late_promises_do_not_undo_a_claim() {
    let mut hand = Hand::new();
    hand.elected(0);
    hand.claim(0, 1);
    hand.claim_message(0, 1);
    assert!(hand.serve(0, 1));
    hand.claim_message(0, 1);
    assert!(hand.nns[0].may_serve(hand.tick(), Epoch(1)));
}

/// The lease is valid for 90% of its duration, measured from when the second most recent granted
/// request was sent.
#[test]
fn the_lease_counts_from_the_second_newest_acknowledged_send() {
    let mut hand = Hand::new();
    hand.elected(0);
    hand.claim(0, 1);
    assert!(hand.serve(0, 1));
    let last_sent = hand.now;
    hand.reach[0] = false;
    let end = hand.nns[0].lease_end().expect("it holds");
    assert!(end <= Tick::from_ms(last_sent + u64::from(TTL) * 9 / 10));
    let before = Tick(end.0 - 1);
    assert!(hand.nns[0].may_serve(before, Epoch(1)));
    assert!(!hand.nns[0].may_serve(end, Epoch(1)));
    // Once the lease has expired, it stays expired.
    let mut late = hand.nns[0].clone();
    late.handle_timeout(end);
    assert!(!late.may_serve(before, Epoch(1)));
}

#[cfg(planted_faults)]
mod planted {
    use super::old_promises_serve;
    use hadal_types::{Planted, plant};

    /// Two rules prevent a NameNode from serving based on old promises, and either one is
    /// sufficient.
    #[test]
    fn old_promises_serve_without_both_rules() {
        let serves = |faults: &[Planted]| {
            let _planted = plant(faults);
            old_promises_serve().0
        };
        let (resume, renew) = (Planted::ResumeAfterLapse, Planted::AcceptOldRenewals);
        assert!(!serves(&[resume]));
        assert!(!serves(&[renew]));
        assert!(serves(&[resume, renew]));
    }
}
