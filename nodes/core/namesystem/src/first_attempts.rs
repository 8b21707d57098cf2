//! Decides which of Hadoop's first attempts the retry cache's eviction marks apply to.
//!
//! Normally they apply to none, because a retry that overtook its first attempt has a pinned
//! outcome. There are two exceptions:
//!
//! * Before format version 8, an edit cannot pin its outcome, so the active NameNode keeps its own
//!   record of the retries that it has received.
//! * The call may have run on the previous active NameNode: as such a retry, or as one of the
//!   copies that Hadoop's `RequestHedgingProxyProvider` sends to all NameNodes. The attempt is
//!   then on a connection that the client opened before the failover.

use crate::config::NamesystemConfig;
use alloc::collections::{BTreeSet, VecDeque};
use hadal_types::{CallId, ClientId, Planted, Tick, TxId};

/// The oldest sample is at least 64 s old. A client can consider itself connected for that long
/// before the server does (Linux's default `tcp_synack_retries`).
const SAMPLES: usize = 9;
const SAMPLE_INTERVAL_MS: u64 = 8_000;
/// The memory for one retry, assuming that the collections are half full.
const RETRY_BYTES: usize = 160;
/// Keeps a step short if a burst of retries expires together.
const EXPIRED_PER_STEP: usize = 4_096;

type Call = (ClientId, CallId);

#[derive(Default)]
pub(crate) struct FirstAttempts {
    /// Recently committed txids, oldest first.
    samples: [TxId; SAMPLES],
    next_sample: Tick,
    /// The last txid of the previous active NameNode, and when its outcomes expire.
    inherited: Option<(TxId, Tick)>,
    retried: BTreeSet<Call>,
    expiries: VecDeque<(Tick, Call)>,
}

impl FirstAttempts {
    /// See [`crate::Namesystem::txid_before_new_connections`].
    pub(crate) fn txid_before_new_connections(&self) -> TxId {
        self.samples[0]
    }

    /// Needs no timer of its own, because sampling late only makes the txids older.
    pub(crate) fn advance(&mut self, now: Tick, committed: TxId) {
        if now >= self.next_sample {
            self.samples[0] = committed;
            self.samples.rotate_left(1);
            self.next_sample = now.after_ms(SAMPLE_INTERVAL_MS);
        }
        self.inherited.take_if(|(_, expiry)| *expiry < now);
        let expired = self.expiries.partition_point(|(expiry, _)| *expiry < now);
        for (_, call) in self.expiries.drain(..expired.min(EXPIRED_PER_STEP)) {
            self.retried.remove(&call);
        }
    }

    /// Records that another NameNode may have run calls up to `last`.
    pub(crate) fn inherit(&mut self, now: Tick, last: TxId, config: &NamesystemConfig) {
        self.inherited = Some((last, now.after_ms(config.retry_cache_ms)));
    }

    /// Records a retry whose outcome cannot be pinned. Returns `false` if there is no room.
    pub(crate) fn record_retry(
        &mut self,
        now: Tick,
        call: Call,
        config: &NamesystemConfig,
    ) -> bool {
        if self.retried.contains(&call) {
            return true;
        }
        if self.bytes() >= config.memory.retry_cache / 2 {
            return false;
        }
        let expiry = now.after_ms(config.retry_cache_ms);
        self.expiries.push_back((expiry, call));
        self.retried.insert(call)
    }

    /// Returns whether a first attempt, sent after the txid `sent_after`, can belong to a call that
    /// has already run without pinning its outcome.
    #[inline]
    pub(crate) fn may_be_late(&self, call: Call, sent_after: TxId) -> bool {
        let predates_failover = self.inherited.is_some_and(|(last, _)| sent_after < last);
        (predates_failover || self.retried.contains(&call)) && !Planted::TrustFirstAttempts.is_on()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.retried.len() * RETRY_BYTES
    }
}
