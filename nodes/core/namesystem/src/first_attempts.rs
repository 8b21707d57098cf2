//! Decides which of Hadoop's first attempts the retry cache's eviction marks apply to.
//!
//! Normally they apply to none, because a retry that overtook its first attempt has a pinned
//! outcome. The exception is a call that may have run on the previous active NameNode: as such a
//! retry, or as one of the copies that Hadoop's `RequestHedgingProxyProvider` sends to all
//! NameNodes. The attempt is then on a connection that the client opened before the failover.

use crate::config::NamesystemConfig;
use alloc::collections::VecDeque;
use hadal_namespace::state::retry::RetryCache;
use hadal_types::{Planted, Tick, TxId};

/// How long a client can consider itself connected before the server does (Linux's default
/// `tcp_synack_retries`).
const HANDSHAKE_MS: u64 = 64_000;
const SAMPLE_INTERVAL_MS: u64 = 8_000;
const SAMPLES: usize = (HANDSHAKE_MS / SAMPLE_INTERVAL_MS) as usize + 1;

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
    }

    /// Records that another NameNode may have run calls up to `last`.
    pub(crate) fn inherit(&mut self, now: Tick, last: TxId, config: &NamesystemConfig) {
        self.inherited = Some((last, now.after_ms(config.retry_cache_ms)));
    }

    /// Returns whether a first attempt, sent after the txid `sent_after`, can belong to a call that
    /// has already run without pinning its outcome.
    #[inline]
    pub(crate) fn may_be_late(&self, sent_after: TxId) -> bool {
        let predates_failover = self.inherited.is_some_and(|(last, _)| sent_after < last);
        predates_failover && !Planted::TrustFirstAttempts.is_on()
    }
}
