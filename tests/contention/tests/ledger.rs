//! Tests that the ledger reports real violations and has no false positives.

use contention::{Ledger, OperationMix, Outcome, SessionNumber, SharedLedger, ViolationKind};
use hadal_types::InodeId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const ONE: InodeId = InodeId(11);
const OTHER: InodeId = InodeId(12);

struct Scene {
    ledger: SharedLedger,
    broken: Rc<RefCell<Vec<ViolationKind>>>,
}

impl Scene {
    fn new() -> Self {
        let broken: Rc<RefCell<Vec<ViolationKind>>> = Rc::default();
        let reported = Rc::clone(&broken);
        let operation_mix = OperationMix::of(0, 1 << 10, 1_000);
        let ledger = Ledger::shared(operation_mix, move |what, _| {
            reported.borrow_mut().push(what)
        });
        Self { ledger, broken }
    }

    /// Opens a file at offset `start`, writes `length` bytes and acknowledges all of them.
    fn write(&self, inode: InodeId, start: u64, length: u64) -> (SessionNumber, Vec<u8>) {
        let mut ledger = self.ledger.borrow_mut();
        let (client, began) = (ledger.client(), ledger.now());
        let session = ledger.opened(client, inode, start, began);
        let bytes = ledger.hand(session, length);
        ledger.acknowledged(session, began);
        (session, bytes)
    }

    fn read(&self, bytes: &[u8]) {
        let mut ledger = self.ledger.borrow_mut();
        let mut reading = ledger.reading("/name", None);
        // Use a chunk size that splits marks at every possible offset.
        for piece in bytes.chunks(13) {
            ledger.read(&mut reading, piece);
        }
        ledger.read_whole(&reading, bytes.len() as u64);
    }

    fn cut(&self, length: u64, outcome: Outcome) {
        let mut ledger = self.ledger.borrow_mut();
        let cut = ledger.truncation_begins(length);
        ledger.truncation_ended(cut, outcome);
    }

    fn check_only_remaining(&self, inode: InodeId) {
        let existing = BTreeSet::from([inode]);
        self.ledger.borrow_mut().check_names(&existing);
    }

    fn broken(&self) -> Vec<ViolationKind> {
        self.broken.take()
    }
}

#[test]
fn reader_must_see_only_one_file() {
    let scene = Scene::new();
    let (_, one) = scene.write(ONE, 0, 80);
    let (_, other) = scene.write(OTHER, 0, 160);
    scene.read(&one);
    scene.read(&other);
    assert_eq!(scene.broken(), []);
    scene.read(&[&one[..], &other[80..]].concat());
    assert_eq!(scene.broken()[0], ViolationKind::WrongBytes);
    scene.read(&[0; 16]);
    assert_eq!(scene.broken()[0], ViolationKind::WrongBytes);
}

#[test]
fn only_a_matching_truncation_explains_missing_acknowledged_bytes() {
    for (cut, outcome, lost) in [
        (None, Outcome::Done, vec![ViolationKind::LostBytes]),
        (Some(40), Outcome::Done, vec![]),
        (Some(40), Outcome::Unknown, vec![]),
        (Some(40), Outcome::Refused, vec![ViolationKind::LostBytes]),
        (Some(48), Outcome::Done, vec![ViolationKind::LostBytes]),
    ] {
        let scene = Scene::new();
        let (_, bytes) = scene.write(ONE, 0, 80);
        if let Some(length) = cut {
            scene.cut(length, outcome);
        }
        scene.read(&bytes[..40]);
        assert_eq!(scene.broken(), lost, "{cut:?} {outcome:?}");
    }
}

#[test]
fn truncated_and_appended_file_holds_bytes_from_both_writers() {
    let scene = Scene::new();
    let (_, first) = scene.write(ONE, 0, 80);
    scene.cut(40, Outcome::Done);
    let (_, second) = scene.write(ONE, 40, 16);
    scene.read(&[&first[..40], &second].concat());
    assert_eq!(scene.broken(), []);
    scene.read(&first[..40]);
    assert_eq!(scene.broken(), [ViolationKind::LostBytes]);
}

#[test]
fn file_may_vanish_only_if_it_was_removed() {
    for (removals, outcome, lost) in [
        (0, Outcome::Done, vec![ViolationKind::LostBytes]),
        (1, Outcome::Done, vec![ViolationKind::LostBytes]),
        (2, Outcome::Refused, vec![ViolationKind::LostBytes]),
        (2, Outcome::Unknown, vec![]),
        (2, Outcome::Done, vec![]),
    ] {
        let scene = Scene::new();
        for inode in [ONE, OTHER, InodeId(13)] {
            scene.write(inode, 0, 8);
        }
        for _ in 0..removals {
            let mut ledger = scene.ledger.borrow_mut();
            let removal = ledger.removal_begins();
            ledger.removal_ended(removal, outcome);
        }
        scene.check_only_remaining(ONE);
        assert_eq!(scene.broken(), lost, "{removals} {outcome:?}");
    }
}

#[test]
fn creator_may_remove_only_its_own_bytes() {
    let scene = Scene::new();
    let (creator, _) = scene.write(ONE, 0, 8);
    scene.ledger.borrow_mut().gives_up(creator);
    scene.check_only_remaining(OTHER);
    assert_eq!(scene.broken(), []);
    scene.write(ONE, 8, 8);
    scene.check_only_remaining(OTHER);
    assert_eq!(scene.broken(), [ViolationKind::LostBytes]);
}
