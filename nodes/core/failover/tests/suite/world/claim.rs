//! Simulates a claim on the simplified journal. The NameNode queries the promised epochs, collects
//! promises for a higher one, and applies the edits.

use super::event::{ClaimId, Event};
use super::{MS, World};
use hadal_failover::controller::Jn;
use hadal_types::Epoch;
use std::collections::BTreeMap;

/// A claim in progress.
#[derive(Clone, Default)]
pub(super) struct Claim {
    number: u64,
    states: BTreeMap<Jn, u64>,
    epoch: u64,
    promises: Vec<Jn>,
}

impl Claim {
    pub(super) fn numbered(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }
}

impl World {
    pub(super) fn claim_step(&mut self, event: Event) {
        match event {
            Event::AskState { id, jn } => {
                if self.journalnodes[jn].reachable[id.nn] {
                    let promised = self.journalnodes[jn].promised;
                    self.send(Event::State { id, jn, promised });
                }
            }
            Event::State { id, jn, promised } => {
                let Some(claim) = self.current_claim(id) else {
                    return;
                };
                claim.states.insert(jn, promised);
                if claim.states.len() != 2 || claim.epoch > 0 {
                    return;
                }
                let epoch = claim
                    .states
                    .values()
                    .max()
                    .expect("two JournalNodes have responded")
                    + 1;
                claim.epoch = epoch;
                self.with(id.nn, |it, now| it.handle_claiming(now, Epoch(epoch)));
                for jn in 0..3 {
                    self.send(Event::NewEpoch { id, jn, epoch });
                }
            }
            Event::NewEpoch { id, jn, epoch } => {
                let it = &mut self.journalnodes[jn];
                if !it.reachable[id.nn] {
                    return;
                }
                let claimant = (id.nn, id.process, id.number);
                let ok =
                    epoch > it.promised || (epoch == it.promised && it.promised_to == claimant);
                if ok {
                    it.promised = epoch;
                    it.promised_to = claimant;
                }
                self.send(Event::Promised { id, jn, epoch, ok });
            }
            Event::Promised { id, jn, epoch, ok } => {
                let fail = self.claims_fail[id.nn];
                let Some(claim) = self.current_claim(id) else {
                    return;
                };
                if !ok {
                    self.end_claim(id.nn, "fenced");
                    return;
                }
                if claim.promises.contains(&jn) {
                    return;
                }
                claim.promises.push(jn);
                if claim.promises.len() == 2 {
                    if fail {
                        self.end_claim(id.nn, "the image is corrupt");
                        return;
                    }
                    // A majority has promised, so no older writer can commit and the log ends here.
                    self.namenodes[id.nn].driver.applied = self.committed;
                    self.with(id.nn, |it, now| it.handle_claimed(now, Epoch(epoch)));
                    let max_delay_ms = self.network.long_delay_ms + 1;
                    let after = self.rng.below(max_delay_ms) * MS;
                    self.at(after, Event::Applied { id, epoch });
                }
            }
            Event::ClaimTimeout { id } => {
                if self.current_claim(id).is_some() {
                    self.end_claim(id.nn, "a majority did not respond in time");
                }
            }
            Event::Applied { id, epoch } => {
                if self.current_claim(id).is_none() {
                    return;
                }
                self.namenodes[id.nn].driver.claim = None;
                let mut serves = false;
                self.with(id.nn, |it, now| {
                    serves = it.handle_serving(now, Epoch(epoch))
                });
                if serves {
                    self.namenodes[id.nn].driver.writes = Some(Epoch(epoch));
                    self.elections += 1;
                    self.last_active = Some(id.nn);
                }
            }
            _ => unreachable!("not a claim event"),
        }
    }

    fn end_claim(&mut self, nn: usize, reason: &str) {
        self.namenodes[nn].driver.claim = None;
        self.with(nn, |it, now| it.handle_claim_failed(now, reason));
    }

    fn current_claim(&mut self, id: ClaimId) -> Option<&mut Claim> {
        let claim = self.namenodes[id.nn].driver.claim.as_mut()?;
        (claim.number == id.number).then_some(claim)
    }
}
