//! The trace, which hashes all events and optionally writes them to a human-readable log.

use std::io::Write;

/// The kind of an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u64)]
pub(crate) enum Tag {
    Poll = 1,
    Node = 3,
    DiskOp = 4,
    Message = 5,
    Link = 6,
    Note = 7,
}

/// A hash of every scheduled task, message and disk operation. The same seed produces the same hash
/// in any process.
pub(crate) struct Trace {
    hash: u64,
    events: u64,
    log: Option<Box<dyn Write>>,
}

impl Trace {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            hash: crate::rng::scramble(seed),
            events: 0,
            log: None,
        }
    }

    #[inline]
    fn fold(&mut self, value: u64) {
        self.hash = (self.hash.rotate_left(5) ^ value).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Adds an event to the hash. `describe` is called only if logging is enabled.
    #[inline]
    pub(crate) fn event(
        &mut self,
        now: u64,
        tag: Tag,
        a: u64,
        b: u64,
        describe: impl FnOnce() -> String,
    ) {
        self.events += 1;
        self.fold(now);
        self.fold((tag as u64) << 56 ^ a);
        self.fold(b);
        if let Some(log) = &mut self.log {
            // Ignore write errors, because logging must not affect the run.
            let _ = writeln!(log, "{:>15.6} {:?} {}", now as f64 / 1e9, tag, describe());
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        crate::rng::scramble(self.hash ^ self.events)
    }

    pub(crate) fn log_to(&mut self, log: Option<Box<dyn Write>>) {
        if let Some(mut old) = std::mem::replace(&mut self.log, log) {
            let _ = old.flush();
        }
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.log_to(None);
    }
}

/// Returns a stable hash of a name (FNV-1a).
pub(crate) fn hash_name(name: &[u8]) -> u64 {
    name.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
