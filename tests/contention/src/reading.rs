//! Checks the data that a reader sees as it reads through a file.

use crate::content::{MARK, parse};
use crate::ledger::{Ledger, Moment, SessionNumber, ViolationKind};
use hadal_types::InodeId;

/// A contiguous range of bytes written by one session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Run {
    pub(crate) session: SessionNumber,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// What a reader has seen since it opened a file.
#[derive(Clone, Debug)]
pub struct Reading {
    pub(crate) path: String,
    pub(crate) started: Moment,
    /// The file being read, as identified by its content.
    pub(crate) inode: Option<InodeId>,
    pub(crate) runs: Vec<Run>,
    position: u64,
    /// The leading bytes of a partially read mark.
    rest: Vec<u8>,
}

impl Ledger {
    /// Records that a reader is about to open this path. `inode` is the file at that path, if it is
    /// known for certain.
    pub fn reading(&mut self, path: &str, inode: Option<InodeId>) -> Reading {
        Reading {
            path: path.to_owned(),
            started: self.now(),
            inode,
            runs: Vec::new(),
            position: 0,
            rest: Vec::new(),
        }
    }

    /// Checks the next bytes that the reader received.
    pub fn read(&mut self, reading: &mut Reading, bytes: &[u8]) {
        let mut all = std::mem::take(&mut reading.rest);
        all.extend_from_slice(bytes);
        let (marks, rest) = all.as_chunks::<{ MARK as usize }>();
        for mark in marks {
            let (number, offset) = parse(*mark);
            if !self.read_mark(reading, SessionNumber(number), offset) {
                return;
            }
            reading.position += MARK;
        }
        reading.rest = rest.to_vec();
    }

    /// Returns whether this mark is valid at the reader's current position.
    fn read_mark(&mut self, reading: &mut Reading, number: SessionNumber, offset: u64) -> bool {
        let at = reading.position;
        let path = &reading.path;
        let session = self
            .session(number)
            .filter(|session| offset == at && session.start <= at && at < session.written_to);
        let Some(session) = session else {
            let message = format!(
                "a reader of {path} saw a mark from {number} for byte {offset} at byte {at}, which that writer never wrote there; the preceding runs were {:?}",
                reading.runs
            );
            self.violation(ViolationKind::WrongBytes, path, &message);
            return false;
        };
        if let Some(run) = reading.runs.last_mut().filter(|run| run.session == number) {
            run.to = at + MARK;
            return true;
        }
        let inode = session.inode;
        if let (Some(opened), Some(inode)) = (reading.inode, inode)
            && opened != inode
        {
            let message = format!(
                "a reader of {path} opened inode {opened} but saw bytes from inode {inode} starting at byte {at}"
            );
            self.violation(ViolationKind::WrongBytes, path, &message);
            return false;
        }
        reading.inode = reading.inode.or(inode);
        reading.runs.push(Run {
            session: number,
            from: at,
            to: at + MARK,
        });
        if let Some(inode) = reading.inode {
            self.bind_all(inode, &reading.runs);
        }
        true
    }

    /// Binds the sessions in `runs` to `inode`, since their bytes were all found in that file.
    fn bind_all(&mut self, inode: InodeId, runs: &[Run]) {
        for run in runs {
            let session = self.session(run.session);
            if session.is_some_and(|session| session.inode.is_none()) {
                self.bind(run.session, inode);
            }
        }
    }

    /// Records that the reader reached the end of the file, and checks that it received the full
    /// reported length.
    pub fn read_finished(&mut self, reading: &Reading, length: u64) {
        let end = reading.position + reading.rest.len() as u64;
        if end != length {
            let message = format!(
                "a reader of {} expected {length} bytes but read {end}",
                reading.path
            );
            return self.violation(ViolationKind::LostBytes, &reading.path, &message);
        }
        self.count_reading(length);
        let Some(inode) = reading.inode else { return };
        self.check_acked_bytes(inode, reading);
    }

    /// Records a read error. The error is checked at the end of the run, once it is known whether
    /// the file still exists.
    pub fn read_failed(&mut self, reading: Reading, is_removed: bool, message: String) {
        if let Some(inode) = reading.inode {
            let until = self.now();
            self.failed_readings.push(FailedReading {
                path: reading.path,
                inode,
                started: reading.started,
                until,
                is_removed,
                message,
            });
        }
    }
}

/// A read that failed before reaching the end of the file.
#[derive(Clone, Debug)]
pub(crate) struct FailedReading {
    pub(crate) path: String,
    pub(crate) inode: InodeId,
    pub(crate) started: Moment,
    pub(crate) until: Moment,
    /// Whether the error said that the file was replaced or deleted.
    pub(crate) is_removed: bool,
    pub(crate) message: String,
}
