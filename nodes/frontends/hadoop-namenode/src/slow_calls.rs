//! Keeps a client with a short timeout waiting for a slow call.
//!
//! Hadoop's client times out when its connection is silent, and accepts nothing but the response to
//! a pending call. The front end therefore *defers* a call: it responds with `RetriableException`,
//! keeps the call running, and gives the result to the retry. A retry on another connection is an
//! ordinary one, which the NameNode's retry cache handles.

use crate::answer::CallResult;
use crate::router::{ClientIds, lacks_client_ids};
use hadal_hadoop::rpc::Call;
use hadal_namenode::Charge;
use hadal_types::Tick;
use std::rc::Rc;

/// Pings this close together identify a failover proxy with the settings from
/// `hadal client-config`. Other clients might not retry, so their calls are never deferred.
const PING_GAP_MS: u64 = 950;
/// How long a result waits for its retry. The client's backoff is at most 1.5 s.
const RESULT_KEPT_MS: u64 = 10_000;
/// The maximum number of results that wait for a retry. A client retries within about the time
/// between two deferrals.
const RESULTS_MAX: usize = 4;
/// The reads that can be slow on an idle NameNode.
const TREE_WALKS: [&str; 4] = [
    "getContentSummary",
    "getQuotaUsage",
    "getSnapshotDiffReport",
    "getSnapshotDiffReportListing",
];

/// A completed call and its result.
pub(crate) struct CompletedCall {
    pub(crate) call: Rc<Call>,
    pub(crate) answer: CallResult,
    /// The latest txid that the response reflects.
    pub(crate) state: Option<i64>,
    /// Pays for a large answer.
    pub(crate) charge: Option<Charge>,
}

/// What to do with a call that has arrived.
pub(crate) enum Arrival {
    Run(Rc<Call>),
    /// It is the retry of a call that is still running.
    Wait,
    Respond(CompletedCall),
}

enum Stage {
    /// The client is waiting for the response to this attempt.
    Awaited(Rc<Call>),
    Deferred,
    /// Completed at the given time, while it was deferred.
    Completed(Tick, Box<CompletedCall>),
}

struct OpenCall {
    call: Rc<Call>,
    stage: Stage,
    /// Whether the retry may have another call ID.
    is_renumbered: bool,
}

impl OpenCall {
    fn is_retried_by(&self, retry: &Call) -> bool {
        let call = &self.call;
        // This needs no trust in the Router, because all calls on a connection have the same user.
        let is_same_routed_call =
            || ClientIds::of(call).is_some_and(|it| Some(it) == ClientIds::of(retry));
        !matches!(self.stage, Stage::Awaited(_))
            && (call.header.call_id == retry.header.call_id
                || self.is_renumbered
                || is_same_routed_call())
            && call.header.client_id == retry.header.client_id
            && (&call.method, &call.body) == (&retry.method, &retry.body)
    }

    fn has_result(&self) -> bool {
        matches!(self.stage, Stage::Completed(..))
    }
}

/// The calls on one connection whose results have not been sent, oldest first.
#[derive(Default)]
pub(crate) struct OpenCalls {
    calls: Vec<OpenCall>,
    last_ping: Option<Tick>,
}

impl OpenCalls {
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(crate) fn handle_call(&mut self, call: Call) -> Arrival {
        let call = Rc::new(call);
        if call.header.retry_count > Some(0) && call.method.method_name == "msync" {
            // `ObserverReadProxyProvider` spends a read's call ID on the msync that precedes it.
            for open in &mut self.calls {
                open.is_renumbered = !matches!(open.stage, Stage::Awaited(_))
                    && TREE_WALKS.contains(&&*open.call.method.method_name);
            }
        }
        let stage = Stage::Awaited(Rc::clone(&call));
        let Some(index) = self.calls.iter().rposition(|it| it.is_retried_by(&call)) else {
            self.calls.push(OpenCall {
                call: Rc::clone(&call),
                stage,
                is_renumbered: false,
            });
            return Arrival::Run(call);
        };
        let open = &mut self.calls[index];
        open.is_renumbered = false;
        let Stage::Completed(_, completed) = std::mem::replace(&mut open.stage, stage) else {
            return Arrival::Wait;
        };
        self.calls.remove(index);
        Arrival::Respond(CompletedCall { call, ..*completed })
    }

    /// Returns the call to defer, if any. One response restarts the timeout of all calls.
    pub(crate) fn handle_ping(&mut self, now: Tick) -> Option<Rc<Call>> {
        if now.ms_since(self.last_ping.replace(now)?) >= PING_GAP_MS {
            return None;
        }
        self.last_ping = None;
        self.calls.iter_mut().find_map(|open| {
            let Stage::Awaited(attempt) = &open.stage else {
                return None;
            };
            if lacks_client_ids(attempt) {
                return None;
            }
            let attempt = Rc::clone(attempt);
            open.stage = Stage::Deferred;
            Some(attempt)
        })
    }

    /// Returns the response to send, unless it has to wait for a retry.
    pub(crate) fn handle_completed(
        &mut self,
        now: impl FnOnce() -> Tick,
        completed: CompletedCall,
    ) -> Option<CompletedCall> {
        let index = self
            .calls
            .iter()
            .position(|it| Rc::ptr_eq(&it.call, &completed.call));
        let index = index.expect("a running call is open");
        if let Stage::Awaited(attempt) = &self.calls[index].stage {
            let call = Rc::clone(attempt);
            self.calls.remove(index);
            return Some(CompletedCall { call, ..completed });
        }
        if self.calls.iter().filter(|it| it.has_result()).count() < RESULTS_MAX {
            self.calls[index].stage = Stage::Completed(now(), Box::new(completed));
        } else {
            self.calls.remove(index);
        }
        None
    }

    /// Drops the results that no retry has claimed.
    pub(crate) fn expire(&mut self, now: Tick) {
        self.calls.retain(|open| match open.stage {
            Stage::Completed(at, _) => now.ms_since(at) < RESULT_KEPT_MS,
            Stage::Awaited(_) | Stage::Deferred => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::router::tests::forwarded;

    fn call(method: &str, call_id: i32, retry: i32) -> Call {
        let mut call = Call {
            header: Default::default(),
            method: Default::default(),
            body: Default::default(),
        };
        (call.header.call_id, call.header.retry_count) = (call_id, Some(retry));
        call.method.method_name = method.into();
        call
    }

    /// Starts a call and has it deferred. Returns its eventual result.
    fn deferred(method: &str) -> (OpenCalls, CompletedCall) {
        let mut open = OpenCalls::default();
        let Arrival::Run(call) = open.handle_call(call(method, 1, 0)) else {
            panic!("a new call runs");
        };
        let defers =
            [0, 60_000, 61_000, 61_700].map(|ms| open.handle_ping(Tick::from_ms(ms)).is_some());
        assert_eq!(defers, [false, false, false, true]);
        (
            open,
            CompletedCall {
                call,
                answer: Ok(Vec::new()),
                state: None,
                charge: None,
            },
        )
    }

    #[test]
    fn deferred_call_runs_once_and_answers_its_retry() {
        let (mut open, result) = deferred("delete");
        assert!(matches!(
            open.handle_call(call("delete", 2, 0)),
            Arrival::Run(_)
        ));
        assert!(matches!(
            open.handle_call(call("delete", 1, 1)),
            Arrival::Wait
        ));
        let response = open.handle_completed(|| Tick(0), result).unwrap();
        assert_eq!(response.call.header.retry_count, Some(1));
    }

    #[test]
    fn routed_call_is_deferred_only_if_its_retry_can_be_recognized() {
        let routed = |call_id, ids: &str| {
            forwarded(
                call_id,
                format!("clientIp:10.0.0.2,clientPort:{call_id},{ids}").as_bytes(),
            )
        };
        let mut open = OpenCalls::default();
        open.handle_call(routed(1, "clientCallId:-2"));
        open.handle_call(routed(2, "clientId:ab,clientCallId:7"));
        open.handle_ping(Tick(0));
        assert_eq!(open.handle_ping(Tick(0)).unwrap().header.call_id, 2);
        let other = open.handle_call(routed(3, "clientId:cd,clientCallId:7"));
        assert!(matches!(other, Arrival::Run(_)));
        let retry = open.handle_call(routed(4, "clientId:ab,clientCallId:7"));
        assert!(matches!(retry, Arrival::Wait));
    }

    /// A second response to one attempt would crash the client's connection.
    #[test]
    fn result_waits_for_the_retry_until_it_expires() {
        for (ms, is_kept) in [(1_500, true), (RESULT_KEPT_MS, false)] {
            let (mut open, result) = deferred("delete");
            assert!(open.handle_completed(|| Tick(0), result).is_none());
            open.expire(Tick::from_ms(ms));
            let arrival = open.handle_call(call("delete", 1, 1));
            assert_eq!(matches!(arrival, Arrival::Respond(_)), is_kept);
        }
    }

    #[test]
    fn only_a_read_after_a_retried_msync_may_change_its_id() {
        for (method, retry, resumes) in [
            ("getContentSummary", 1, true),
            ("getContentSummary", 0, false),
            ("delete", 1, false),
        ] {
            let (mut open, _) = deferred(method);
            open.handle_call(call("msync", 0, retry));
            let arrival = open.handle_call(call(method, 2, 0));
            assert_eq!(matches!(arrival, Arrival::Wait), resumes);
        }
    }
}
