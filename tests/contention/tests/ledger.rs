//! Tests that the ledger reports real violations and has no false positives.

use contention::{Broken, Habits, Ledger, Outcome, SessionNumber, SharedLedger};
use hadal_types::InodeId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const ONE: InodeId = InodeId(11);
const OTHER: InodeId = InodeId(12);

struct Scene {
    ledger: SharedLedger,
    broken: Rc<RefCell<Vec<Broken>>>,
}

impl Scene {
    fn new() -> Self {
        let broken: Rc<RefCell<Vec<Broken>>> = Rc::default();
        let told = Rc::clone(&broken);
        let habits = Habits::of(0, 1 << 10, 1_000);
        let ledger = Ledger::shared(habits, move |what, _| told.borrow_mut().push(what));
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
        let cut = ledger.cut_begins(length);
        ledger.cut_ended(cut, outcome);
    }

    fn only(&self, inode: InodeId) {
        let there = BTreeSet::from([inode]);
        self.ledger.borrow_mut().check_names(&there);
    }

    fn broken(&self) -> Vec<Broken> {
        self.broken.take()
    }
}

#[test]
fn a_reader_may_see_one_file_only() {
    let scene = Scene::new();
    let (_, one) = scene.write(ONE, 0, 80);
    let (_, other) = scene.write(OTHER, 0, 160);
    scene.read(&one);
    scene.read(&other);
    assert_eq!(scene.broken(), []);
    scene.read(&[&one[..], &other[80..]].concat());
    assert_eq!(scene.broken()[0], Broken::WrongBytes);
    scene.read(&[0; 16]);
    assert_eq!(scene.broken()[0], Broken::WrongBytes);
}

#[test]
fn acknowledged_bytes_may_go_only_by_a_cut_that_fits() {
    for (cut, outcome, lost) in [
        (None, Outcome::Done, vec![Broken::LostBytes]),
        (Some(40), Outcome::Done, vec![]),
        (Some(40), Outcome::Unknown, vec![]),
        (Some(40), Outcome::Refused, vec![Broken::LostBytes]),
        (Some(48), Outcome::Done, vec![Broken::LostBytes]),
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
fn what_was_cut_and_written_again_is_of_both_writers() {
    let scene = Scene::new();
    let (_, first) = scene.write(ONE, 0, 80);
    scene.cut(40, Outcome::Done);
    let (_, second) = scene.write(ONE, 40, 16);
    scene.read(&[&first[..40], &second].concat());
    assert_eq!(scene.broken(), []);
    scene.read(&first[..40]);
    assert_eq!(scene.broken(), [Broken::LostBytes]);
}

#[test]
fn a_file_may_vanish_only_if_somebody_removed_it() {
    for (removals, outcome, lost) in [
        (0, Outcome::Done, vec![Broken::LostBytes]),
        (1, Outcome::Done, vec![Broken::LostBytes]),
        (2, Outcome::Refused, vec![Broken::LostBytes]),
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
        scene.only(ONE);
        assert_eq!(scene.broken(), lost, "{removals} {outcome:?}");
    }
}

#[test]
fn a_maker_may_remove_its_own_bytes_and_no_others() {
    let scene = Scene::new();
    let (maker, _) = scene.write(ONE, 0, 8);
    scene.ledger.borrow_mut().gives_up(maker);
    scene.only(OTHER);
    assert_eq!(scene.broken(), []);
    scene.write(ONE, 8, 8);
    scene.only(OTHER);
    assert_eq!(scene.broken(), [Broken::LostBytes]);
}
