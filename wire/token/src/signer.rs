//! Token signing, which runs on the NameNode.

use crate::content::{Access, Grant, encode_names};
use crate::{Credential, KeyedMac, keyed};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use hadal_proto::client::{BlockToken, DataEncryptionKey};
use hadal_proto::datanode::{BlockKey, KeySecret};
use hadal_types::{BlockId, GROUP_WIDTH_MAX, GenerationStamp, Tick};
use hmac::Mac;

/// How long a client should cache a data encryption key. A block key is lost once its NameNode and
/// a DataNode have both restarted, and hdfs-native replaces a rejected key only when it expires.
const ENCRYPTION_KEY_REFRESH_MS: u64 = 600_000;

/// Signs tokens with rotating keys. Each key is used for signing for `life_ms`, and its tokens
/// remain valid for another `life_ms` after that.
pub struct Signer {
    life_ms: u64,
    /// The keys, newest first: the next key, the current key, and older keys whose tokens are still
    /// valid.
    keys: VecDeque<Key>,
}

struct Key {
    id: u64,
    secret: KeySecret,
    keyed: KeyedMac,
    /// When this key starts signing.
    since: Tick,
}

impl Key {
    fn new(since: Tick, random: &mut impl FnMut() -> u64) -> Self {
        let id = random();
        let secret = KeySecret::generate(random);
        Self {
            id,
            secret,
            keyed: keyed(&secret),
            since,
        }
    }

    /// Returns when this key's tokens expire.
    fn end(&self, life_ms: u64) -> Tick {
        self.since.after_ms(life_ms.saturating_mul(2))
    }
}

impl Signer {
    /// Creates a signer with fresh keys. Each token is valid for between one and two times
    /// `life_ms`. `random` must return cryptographically secure random bits.
    #[must_use]
    pub fn new(now: Tick, life_ms: u64, mut random: impl FnMut() -> u64) -> Self {
        let mut signer = Self {
            life_ms: life_ms.max(1),
            keys: VecDeque::from([Key::new(now, &mut random)]),
        };
        signer.rotate(now, random);
        signer
    }

    /// Activates the next key at its scheduled time, and generates its successor. DataNodes thus
    /// have each key for a full `life_ms` before it signs anything. Call this before any other use
    /// of the signer.
    pub fn rotate(&mut self, now: Tick, mut random: impl FnMut() -> u64) {
        while let Some(newest) = self.keys.front().filter(|newest| newest.since <= now) {
            let since = newest.since.after_ms(self.life_ms);
            self.keys.push_front(Key::new(since, &mut random));
        }
        let life_ms = self.life_ms;
        self.keys.retain(|key| now < key.end(life_ms));
    }

    /// Returns when [`Self::rotate`] next needs to be called.
    #[must_use]
    pub fn rotates_at(&self) -> Tick {
        self.keys.front().map_or(Tick(0), |newest| newest.since)
    }

    /// Signs a token that lets `user` access `block`. The token cannot create replicas.
    #[must_use]
    pub fn sign(&self, now: Tick, user: &str, block: BlockId, access: Access) -> BlockToken {
        self.sign_grant(
            now,
            &Grant {
                user,
                block,
                access,
                datanodes: Vec::new(),
            },
        )
    }

    /// Signs a token that lets `user` create and write a new block's replicas, once on each of the
    /// given DataNodes.
    #[must_use]
    pub fn sign_new<'a>(
        &self,
        now: Tick,
        user: &str,
        (block, stamp): (BlockId, GenerationStamp),
        datanodes: impl IntoIterator<Item = &'a str>,
    ) -> BlockToken {
        self.sign_grant(
            now,
            &Grant {
                user,
                block,
                access: Access::Write(stamp),
                datanodes: encode_names(datanodes),
            },
        )
    }

    /// Signs a token that lets `user` write a striped group, and create each internal block on the
    /// DataNode that was chosen for its index. `members` pairs indices with DataNode names.
    #[must_use]
    pub fn sign_new_group<'a>(
        &self,
        now: Tick,
        user: &str,
        group: (BlockId, GenerationStamp),
        members: impl IntoIterator<Item = (u8, &'a str)>,
    ) -> BlockToken {
        let mut names = [""; GROUP_WIDTH_MAX as usize];
        for (index, name) in members {
            if let Some(slot) = names.get_mut(usize::from(index))
                && slot.is_empty()
            {
                *slot = name;
            }
        }
        self.sign_new(now, user, group, names)
    }

    /// Derives a data encryption key, which stays valid for as long as a token signed now.
    #[must_use]
    pub fn encryption_key(&self, now: Tick, mut random: impl FnMut() -> u64) -> DataEncryptionKey {
        let key = self.current_key(now);
        let nonce = [key.id, random(), random()].map(u64::to_le_bytes).concat();
        DataEncryptionKey {
            secret: Credential::EncryptionKey(nonce.clone()).password(&key.keyed),
            nonce: nonce.into(),
            refresh_ms: ENCRYPTION_KEY_REFRESH_MS.min(self.life_ms / 2),
        }
    }

    fn current_key(&self, now: Tick) -> &Key {
        let current = self.keys.iter().find(|key| key.since <= now);
        current.expect("there is always a current key")
    }

    fn sign_grant(&self, now: Tick, grant: &Grant<'_>) -> BlockToken {
        let key = self.current_key(now);
        let mut token = grant.encode_unsigned(key.id, key.end(self.life_ms).ms_since(now));
        let mac = key.keyed.clone().chain_update(&token).finalize();
        token.extend_from_slice(&mac.into_bytes());
        BlockToken {
            bytes: token.into(),
        }
    }

    /// Returns the keys to send to DataNodes: every key that has not expired, including the next
    /// key.
    #[must_use]
    pub fn keys(&self, now: Tick) -> Vec<BlockKey> {
        let keys = self.keys.iter().map(|key| BlockKey {
            id: key.id,
            secret: key.secret,
            left_ms: key.end(self.life_ms).ms_since(now),
        });
        keys.collect()
    }
}
