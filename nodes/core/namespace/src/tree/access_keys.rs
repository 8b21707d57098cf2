//! The table of access keys. Only edits and image loading modify it.

use alloc::string::String;
use hadal_proto::access_key::{AccessKey, AccessKeyId};
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

/// Clones are cheap, because they share all entries.
#[derive(Clone, Default)]
pub struct AccessKeys {
    keys: Map<AccessKeyId, AccessKey>,
    by_user: Set<(String, AccessKeyId)>,
}

impl AccessKeys {
    /// Returns the number of keys of all users.
    pub fn count(&self) -> usize {
        self.keys.size()
    }

    /// Returns `None` if the key was revoked or never existed.
    pub fn get(&self, id: AccessKeyId) -> Option<&AccessKey> {
        self.keys.get(&id)
    }

    /// Iterates over the keys of all users in ID order, starting at `from`.
    pub fn all(&self, from: AccessKeyId) -> impl Iterator<Item = &AccessKey> {
        self.keys.range(from..).map(|(_, key)| key)
    }

    /// Like [`Self::all`], for the keys of one user.
    pub fn of_user(&self, user: &str, from: AccessKeyId) -> impl Iterator<Item = &AccessKey> {
        self.by_user
            .range((String::from(user), from)..)
            .take_while(move |(holder, _)| holder == user)
            .map(|(_, id)| &self.keys[id])
    }

    pub(crate) fn insert(&mut self, key: AccessKey) {
        let id = key.info.id;
        assert!(self.get(id).is_none(), "the access key {id} already exists");
        self.by_user.insert_mut((key.info.user.clone(), id));
        self.keys.insert_mut(id, key);
    }

    pub(crate) fn remove(&mut self, id: AccessKeyId) {
        let Some(key) = self.keys.get(&id) else {
            panic!("an edit refers to the unknown access key {id}");
        };
        self.by_user.remove_mut(&(key.info.user.clone(), id));
        self.keys.remove_mut(&id);
    }
}
