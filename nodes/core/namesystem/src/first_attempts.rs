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
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use hadal_namespace::state::retry::RetryCache;
use hadal_types::{CallId, ClientId, Planted, Tick, TxId};

/// How long a client can consider itself connected before the server does (Linux's default
/// `tcp_synack_retries`).
const HANDSHAKE_MS: u64 = 64_000;
const SAMPLE_INTERVAL_MS: u64 = 8_000;
const SAMPLES: usize = (HANDSHAKE_MS / SAMPLE_INTERVAL_MS) as usize + 1;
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
    /// The samples of one retention period, oldest first, each with the time when it expires.
    unexpired: VecDeque<(Tick, TxId)>,
    expired: TxId,
    /// The last txid of the previous active NameNode, and when its outcomes expire.
    inherited: Option<(TxId, Tick)>,
    retried: BTreeSet<Call>,
    /// The calls in `retried`, oldest first, each with the hash of its user.
    expiries: VecDeque<(Tick, u32, Call)>,
    retries_by_user: BTreeMap<u32, usize>,
}

impl FirstAttempts {
    /// See [`crate::Namesystem::txid_before_new_connections`].
    pub(crate) fn txid_before_new_connections(&self) -> TxId {
        self.samples[0]
    }

    /// Returns a txid so old that no client still retries a call that ran at or before it. Unlike
    /// the cache's clock, this advances even if every call is rejected.
    pub(crate) fn txid_before_live_calls(&self) -> TxId {
        self.expired
    }

    /// Needs no timer of its own, because sampling late only makes the txids older.
    pub(crate) fn advance(
        &mut self,
        now: Tick,
        committed: TxId,
        cache: &RetryCache,
        retention_ms: u64,
    ) {
        if now >= self.next_sample {
            self.samples[0] = committed;
            self.samples.rotate_left(1);
            self.next_sample = now.after_ms(SAMPLE_INTERVAL_MS);
            self.unexpired
                .push_back((now.after_ms(retention_ms), committed));
            while let Some(&(_, txid)) = self.unexpired.front().filter(|it| it.0 < now) {
                self.expired = txid;
                self.unexpired.pop_front();
            }
        }
        if self.samples[..2].contains(&TxId(0)) {
            // This NameNode has just started, so rely on the timestamps of the edits.
            self.samples[0] = cache.txid_older_than(HANDSHAKE_MS).unwrap_or_default();
        }
        self.inherited.take_if(|(_, expiry)| *expiry < now);
        let expired = self.expiries.partition_point(|(expiry, ..)| *expiry < now);
        for (_, user, call) in self.expiries.drain(..expired.min(EXPIRED_PER_STEP)) {
            self.retried.remove(&call);
            if let Some(count @ 2..) = self.retries_by_user.remove(&user) {
                self.retries_by_user.insert(user, count - 1);
            }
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
        user: u32,
        call: Call,
        config: &NamesystemConfig,
    ) -> bool {
        if self.retried.contains(&call) {
            return true;
        }
        // Each user must leave as much room as they take.
        let own = self.retries_by_user.get(&user).copied().unwrap_or(0);
        if self.bytes() + own * RETRY_BYTES >= config.memory.retry_cache / 2 {
            return false;
        }
        let expiry = now.after_ms(config.retry_cache_ms);
        self.expiries.push_back((expiry, user, call));
        self.retries_by_user.insert(user, own + 1);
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
