//! Keeps wrapped keys ready for new files, so that most creates in a zone do not wait for the KMS.
//!
//! Each zone key has its own queue and at most one fetch in flight, so a key that the KMS is slow
//! to serve delays no other. Nothing here is journaled: an unused key is simply forgotten.

use crate::KeyRequest;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::encryption::WrappedKey;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Planted, Tick};

/// Batches shrink once the queues in use would together hold more keys than this.
const KEYS_BUDGET: usize = 65_536;
/// The maximum number of requests that wait for one queue's next fetch.
const WAITING_MAX: usize = 1_024;
const SWEEP_INTERVAL_MS: u64 = 1_000;
/// How long to wait after a failed fetch, both for clients and for refills.
pub const KMS_RETRY_MS: u64 = 1_000;

/// A call to make to the KMS.
#[derive(Debug)]
pub struct KeyFetch {
    /// The name of the zone's key.
    pub key_name: String,
    /// Whether to check first that the key exists and has a supported cipher.
    pub is_new_zone: bool,
    /// How many keys to ask for, which is at least 1.
    pub count: usize,
    /// When the fetch was issued. Its keys age from then on, however slow the response is.
    pub started: Tick,
    /// The requests that arrived before `started`. No key of this fetch is too old for them.
    requests: Vec<KeyRequest>,
}

/// An action for the driver.
#[derive(Debug)]
pub enum KeyOutput {
    /// Call the KMS with a timeout, and pass the outcome to [`KeyQueues::handle_fetched`].
    Fetch(KeyFetch),
    /// Pass this to [`Namesystem::handle_key`](crate::Namesystem::handle_key).
    Answer(KeyRequest, Result<WrappedKey, Fault>),
}

/// A key's name, and whether the queue is for new zones. Such a queue keeps no keys, because a new
/// zone must prove that the KMS serves its key now.
type QueueId = (String, bool);

#[derive(Default)]
struct Queue {
    /// What is left of the latest batch.
    keys: Vec<WrappedKey>,
    expires: Tick,
    /// Refills that no request is waiting for are paused until then.
    paused_until: Tick,
    waiting: VecDeque<KeyRequest>,
    is_fetching: bool,
}

impl Queue {
    fn expire(&mut self, now: Tick) {
        if self.expires <= now && !Planted::KeepExpiredKeys.is_on() {
            self.keys.clear();
        }
    }
}

/// Answers each [`KeyRequest`] exactly once, and hands out each key at most once.
#[derive(Default)]
pub struct KeyQueues {
    queue_len: usize,
    expiry_ms: u64,
    queues: BTreeMap<QueueId, Queue>,
    next_sweep: Tick,
    outputs: VecDeque<KeyOutput>,
}

impl KeyQueues {
    /// Keeps up to `queue_len` keys per zone key. No request gets a key whose fetch started more
    /// than `expiry_ms` before the request arrived.
    #[must_use]
    pub fn new(queue_len: usize, expiry_ms: u64) -> Self {
        Self {
            queue_len,
            expiry_ms,
            ..Self::default()
        }
    }

    /// Returns the next action.
    pub fn poll_output(&mut self) -> Option<KeyOutput> {
        self.outputs.pop_front()
    }

    /// Accepts a request from [`Namesystem::poll_key_request`](crate::Namesystem::poll_key_request).
    pub fn handle_request(&mut self, now: Tick, request: KeyRequest) {
        self.sweep(now);
        // The name may belong to a new key, if the old one was deleted along with its zones.
        if request.is_new_zone
            && let Some(queue) = self.queues.get_mut(&(request.key_name.clone(), false))
        {
            queue.keys.clear();
        }
        let id = (request.key_name.clone(), request.is_new_zone);
        let queue = self.queues.entry(id.clone()).or_default();
        if queue.waiting.len() >= WAITING_MAX {
            let message = format!(
                "too many calls are waiting for the KMS to serve key {}; try again",
                id.0
            );
            let fault = Fault::new(FaultClass::Busy, message).with_value(KMS_RETRY_MS);
            return self
                .outputs
                .push_back(KeyOutput::Answer(request, Err(fault)));
        }
        queue.waiting.push_back(request);
        self.serve(now, id);
    }

    /// Accepts the outcome of a fetch. The KMS may return fewer keys than requested, but not none.
    pub fn handle_fetched(
        &mut self,
        now: Tick,
        fetch: KeyFetch,
        outcome: Result<Vec<WrappedKey>, Fault>,
    ) {
        let id = (fetch.key_name, fetch.is_new_zone);
        let queue = self
            .queues
            .get_mut(&id)
            .expect("a queue outlives its fetch");
        queue.is_fetching = false;
        match outcome {
            Ok(mut keys) => {
                debug_assert!((1..=fetch.count).contains(&keys.len()));
                let mut requests = fetch.requests.into_iter();
                let served = keys
                    .drain(..keys.len().min(requests.len()))
                    .zip(&mut requests);
                self.outputs
                    .extend(served.map(|(key, request)| KeyOutput::Answer(request, Ok(key))));
                queue.waiting = requests.chain(queue.waiting.drain(..)).collect();
                // Replacing the previous batch lets a rolled key take effect early.
                queue.keys = keys;
                queue.expires = fetch.started.after_ms(self.expiry_ms);
            }
            Err(fault) => {
                // The key may have been deleted, and then nobody could unwrap the remaining ones.
                if !fault.is_retriable() {
                    queue.keys.clear();
                }
                queue.paused_until = now.after_ms(KMS_RETRY_MS);
                let fail = |request| KeyOutput::Answer(request, Err(fault.clone()));
                self.outputs.extend(fetch.requests.into_iter().map(fail));
            }
        }
        // Only requests cause fetches, so an idle zone or a standby puts no load on the KMS.
        if !queue.waiting.is_empty() {
            self.serve(now, id);
        }
    }

    /// Answers the waiting requests that the queue has keys for, and starts a fetch if one is due.
    fn serve(&mut self, now: Tick, id: QueueId) {
        let batch = if id.1 || self.expiry_ms == 0 {
            0
        } else {
            self.queue_len.min(KEYS_BUDGET / self.queues.len())
        };
        let queue = self.queues.get_mut(&id).expect("a request is waiting");
        queue.expire(now);
        let ready = queue.keys.len().min(queue.waiting.len());
        for request in queue.waiting.drain(..ready) {
            let key = queue.keys.pop().expect("the keys were counted");
            if Planted::ReuseFileKeys.is_on() {
                queue.keys.push(key.clone());
            }
            self.outputs.push_back(KeyOutput::Answer(request, Ok(key)));
        }
        let is_ending =
            queue.keys.len() <= batch / 4 || queue.expires <= now.after_ms(self.expiry_ms / 2);
        let is_refill_due = batch > 0 && is_ending && queue.paused_until <= now;
        if !queue.is_fetching && (is_refill_due || !queue.waiting.is_empty()) {
            queue.is_fetching = true;
            self.outputs.push_back(KeyOutput::Fetch(KeyFetch {
                key_name: id.0,
                is_new_zone: id.1,
                count: batch.max(queue.waiting.len()),
                started: now,
                requests: core::mem::take(&mut queue.waiting).into(),
            }));
        }
    }

    /// Frees the queues that are no longer in use.
    fn sweep(&mut self, now: Tick) {
        if self.next_sweep <= now {
            self.next_sweep = now.after_ms(SWEEP_INTERVAL_MS);
            self.queues.retain(|_, queue| {
                debug_assert!(queue.is_fetching || queue.waiting.is_empty());
                queue.expire(now);
                queue.is_fetching || !queue.keys.is_empty()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[derive(Default)]
    struct Driver {
        queues: KeyQueues,
        now: Tick,
        fetches: VecDeque<KeyFetch>,
    }

    /// Each method returns the answers that it causes, as key versions and error messages.
    impl Driver {
        fn new(queue_len: usize, expiry_ms: u64) -> Self {
            Self {
                queues: KeyQueues::new(queue_len, expiry_ms),
                ..Self::default()
            }
        }

        fn request(&mut self, key_name: &str, is_new_zone: bool) -> Vec<String> {
            let request = KeyRequest {
                ticket: 0,
                key_name: key_name.into(),
                is_new_zone,
            };
            self.queues.handle_request(self.now, request);
            self.drain()
        }

        fn respond(&mut self, outcome: Result<&str, FaultClass>) -> Vec<String> {
            let fetch = self.fetches.pop_front().unwrap();
            let key = |version: &str| WrappedKey {
                version: version.into(),
                iv: [0; 16],
                material: vec![0; 16],
            };
            let keys = outcome
                .map(|it| vec![key(it); fetch.count])
                .map_err(|it| Fault::new(it, "failed"));
            self.queues.handle_fetched(self.now, fetch, keys);
            self.drain()
        }

        fn drain(&mut self) -> Vec<String> {
            let mut answers = Vec::new();
            while let Some(output) = self.queues.poll_output() {
                match output {
                    KeyOutput::Fetch(fetch) => self.fetches.push_back(fetch),
                    KeyOutput::Answer(_, key) => {
                        answers.push(key.map_or_else(|it| it.message, |it| it.version))
                    }
                }
            }
            answers
        }
    }

    #[test]
    fn zone_in_steady_use_waits_only_once() {
        for pause_ms in [0, 400] {
            let mut driver = Driver::new(8, 1_000);
            driver.request("k", false);
            for _ in 0..50 {
                if !driver.fetches.is_empty() {
                    driver.respond(Ok("k@0"));
                }
                driver.now = driver.now.after_ms(pause_ms);
                assert_eq!(driver.request("k", false), ["k@0"]);
            }
        }
    }

    #[test]
    fn slow_fetch_serves_only_the_requests_that_it_is_fresh_for() {
        for expiry_ms in [0, 1_000] {
            let mut driver = Driver::new(8, expiry_ms);
            driver.request("k", false);
            driver.now = driver.now.after_ms(expiry_ms);
            driver.request("k", false);
            assert_eq!(driver.respond(Ok("k@0")), ["k@0"]);
            assert_eq!(driver.respond(Ok("k@1")), ["k@1"]);
            assert!(driver.fetches.is_empty());
        }
    }

    #[test]
    fn keys_outlast_an_outage_but_not_a_refusal() {
        for (class, answers) in [(FaultClass::Busy, 1), (FaultClass::AccessDenied, 0)] {
            let mut driver = Driver::new(8, 1_000);
            driver.request("k", false);
            driver.respond(Ok("k@0"));
            driver.now = driver.now.after_ms(600);
            driver.request("k", false);
            driver.respond(Err(class));
            assert_eq!(driver.request("k", false).len(), answers);
        }
    }

    #[test]
    fn new_zone_always_asks_the_kms() {
        let mut driver = Driver::new(8, 1_000);
        for is_new_zone in [false, true, true, false] {
            assert!(driver.request("k", is_new_zone).is_empty());
            assert_eq!(driver.respond(Ok("k@0")), ["k@0"]);
        }
    }

    #[test]
    fn hung_key_fills_only_its_own_queue() {
        let mut driver = Driver::new(8, 1_000);
        for _ in 0..=WAITING_MAX {
            assert!(driver.request("hung", false).is_empty());
        }
        assert!(driver.request("hung", false)[0].contains("too many calls"));
        assert_eq!(driver.fetches.drain(..).count(), 1);
        driver.request("k", false);
        assert_eq!(driver.respond(Ok("k@0")), ["k@0"]);
    }
}
