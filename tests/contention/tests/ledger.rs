//! Tests that the ledger reports real violations and has no false positives.

use contention::{Ledger, OperationMix, Outcome, SessionNumber, SharedLedger, ViolationKind};
use hadal_types::InodeId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const ONE: InodeId = InodeId(11);
const OTHER: InodeId = InodeId(12);

struct Fixture {
    ledger: SharedLedger,
    violations: Rc<RefCell<Vec<ViolationKind>>>,
}

impl Fixture {
    fn new() -> Self {
        let violations: Rc<RefCell<Vec<ViolationKind>>> = Rc::default();
        let reported = Rc::clone(&violations);
        let operation_mix = OperationMix::of(0, 1 << 10, 1_000);
        let ledger = Ledger::shared(operation_mix, move |kind, _| {
            reported.borrow_mut().push(kind)
        });
        Self { ledger, violations }
    }

    /// Opens a file at offset `start`, writes `length` bytes and acknowledges all of them.
    fn write(&self, inode: InodeId, start: u64, length: u64) -> (SessionNumber, Vec<u8>) {
        let mut ledger = self.ledger.borrow_mut();
        let (client, started) = (ledger.client(), ledger.now());
        let session = ledger.opened(client, inode, start, started);
        let bytes = ledger.next_bytes(session, length);
        ledger.acknowledged(session, started);
        (session, bytes)
    }

    fn read(&self, bytes: &[u8]) {
        let mut ledger = self.ledger.borrow_mut();
        let mut reading = ledger.reading("/name", None);
        // Use a chunk size that splits marks at every possible offset.
        for piece in bytes.chunks(13) {
            ledger.read(&mut reading, piece);
        }
        ledger.read_finished(&reading, bytes.len() as u64);
    }

    fn truncate(&self, length: u64, outcome: Outcome) {
        let mut ledger = self.ledger.borrow_mut();
        let truncate = ledger.truncation_begins(length);
        ledger.truncation_ended(truncate, outcome);
    }

    fn observe(&self, inode: InodeId) {
        let mut ledger = self.ledger.borrow_mut();
        let started = ledger.now();
        ledger.observed(inode, started);
    }

    fn start_put(&self) -> SessionNumber {
        let mut ledger = self.ledger.borrow_mut();
        let client = ledger.client();
        ledger.opened_externally(client)
    }

    fn fail_put(&self, session: SessionNumber) {
        let mut ledger = self.ledger.borrow_mut();
        ledger.released(session, 0);
        ledger.discard_begins(session);
        ledger.discard_ended(session);
    }

    fn check_only_remaining(&self, inode: InodeId) {
        let existing = BTreeSet::from([inode]);
        self.ledger.borrow_mut().check_names(&existing);
    }

    fn violations(&self) -> Vec<ViolationKind> {
        self.violations.take()
    }
}

#[test]
fn reader_must_see_only_one_file() {
    let fixture = Fixture::new();
    let (_, one) = fixture.write(ONE, 0, 80);
    let (_, other) = fixture.write(OTHER, 0, 160);
    fixture.read(&one);
    fixture.read(&other);
    assert_eq!(fixture.violations(), []);
    fixture.read(&[&one[..], &other[80..]].concat());
    assert_eq!(fixture.violations()[0], ViolationKind::WrongBytes);
    fixture.read(&[0; 16]);
    assert_eq!(fixture.violations()[0], ViolationKind::WrongBytes);
}

#[test]
fn only_a_matching_truncation_explains_missing_acknowledged_bytes() {
    for (truncate, outcome, lost) in [
        (None, Outcome::Done, vec![ViolationKind::LostBytes]),
        (Some(40), Outcome::Done, vec![]),
        (Some(40), Outcome::Unknown, vec![]),
        (Some(40), Outcome::Refused, vec![ViolationKind::LostBytes]),
        (Some(48), Outcome::Done, vec![ViolationKind::LostBytes]),
    ] {
        let fixture = Fixture::new();
        let (_, bytes) = fixture.write(ONE, 0, 80);
        if let Some(length) = truncate {
            fixture.truncate(length, outcome);
        }
        fixture.read(&bytes[..40]);
        assert_eq!(fixture.violations(), lost, "{truncate:?} {outcome:?}");
    }
}

#[test]
fn truncated_and_appended_file_holds_bytes_from_both_writers() {
    let fixture = Fixture::new();
    let (_, first) = fixture.write(ONE, 0, 80);
    fixture.truncate(40, Outcome::Done);
    let (_, second) = fixture.write(ONE, 40, 16);
    fixture.read(&[&first[..40], &second].concat());
    assert_eq!(fixture.violations(), []);
    fixture.read(&first[..40]);
    assert_eq!(fixture.violations(), [ViolationKind::LostBytes]);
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
        let fixture = Fixture::new();
        for inode in [ONE, OTHER, InodeId(13)] {
            fixture.write(inode, 0, 8);
        }
        for _ in 0..removals {
            let mut ledger = fixture.ledger.borrow_mut();
            let removal = ledger.removal_begins();
            ledger.removal_ended(removal, outcome);
        }
        fixture.check_only_remaining(ONE);
        assert_eq!(fixture.violations(), lost, "{removals} {outcome:?}");
    }
}

#[test]
fn creator_may_remove_only_its_own_bytes() {
    let fixture = Fixture::new();
    let (creator, _) = fixture.write(ONE, 0, 8);
    fixture.ledger.borrow_mut().discard_begins(creator);
    fixture.check_only_remaining(OTHER);
    assert_eq!(fixture.violations(), []);
    fixture.write(ONE, 8, 8);
    fixture.check_only_remaining(OTHER);
    assert_eq!(fixture.violations(), [ViolationKind::LostBytes]);
    fixture.truncate(8, Outcome::Done);
    fixture.check_only_remaining(OTHER);
    assert_eq!(fixture.violations(), []);
}

#[test]
fn failed_external_writer_explains_one_file_without_acknowledged_bytes() {
    for (seen, appended, lost) in [
        (vec![ONE], false, vec![]),
        (vec![ONE], true, vec![ViolationKind::LostBytes]),
        (vec![ONE, OTHER], false, vec![ViolationKind::LostBytes]),
    ] {
        let fixture = Fixture::new();
        let session = fixture.start_put();
        for inode in &seen {
            fixture.observe(*inode);
        }
        if appended {
            fixture.write(ONE, 0, 8);
        }
        fixture.fail_put(session);
        fixture.check_only_remaining(InodeId(13));
        assert_eq!(fixture.violations(), lost, "{seen:?} {appended}");
    }
}

#[test]
fn truncation_does_not_excuse_an_earlier_discard() {
    for is_identified in [false, true] {
        for (truncates_first, lost) in [(true, vec![]), (false, vec![ViolationKind::LostBytes])] {
            let fixture = Fixture::new();
            let creator = if is_identified {
                fixture.write(ONE, 0, 8).0
            } else {
                fixture.start_put()
            };
            fixture.write(ONE, 8, 8);
            if truncates_first {
                fixture.truncate(8, Outcome::Done);
            }
            fixture.fail_put(creator);
            fixture.truncate(8, Outcome::Done);
            fixture.check_only_remaining(OTHER);
            assert_eq!(fixture.violations(), lost, "{is_identified}");
        }
    }
}

#[test]
fn failed_external_writer_does_not_explain_an_older_file() {
    for (is_older, lost) in [(false, vec![]), (true, vec![ViolationKind::LostBytes])] {
        let fixture = Fixture::new();
        if is_older {
            fixture.observe(ONE);
        }
        // A lookup that starts before the writer can still find the writer's file.
        let started = fixture.ledger.borrow_mut().now();
        let session = fixture.start_put();
        fixture.ledger.borrow_mut().observed(ONE, started);
        fixture.fail_put(session);
        fixture.check_only_remaining(OTHER);
        assert_eq!(fixture.violations(), lost);
    }
}

#[test]
fn overlapping_external_writers_each_explain_their_own_file() {
    let fixture = Fixture::new();
    let first = fixture.start_put();
    fixture.observe(ONE);
    let second = fixture.start_put();
    fixture.observe(OTHER);
    fixture.fail_put(first);
    fixture.fail_put(second);
    fixture.check_only_remaining(InodeId(13));
    assert_eq!(fixture.violations(), []);
}
