//! A KMS that remembers every key that it has generated, and can go away.

use crate::rng::Rng;
use crate::world::Handle;
use futures_util::FutureExt;
use hadal_namenode::KmsSettings;
use hadal_namesystem::{KMS_RETRY_MS, KeyFetch};
use hadal_proto::encryption::WrappedKey;
use hadal_proto::{Fault, FaultClass};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(super) const EXPIRY: Duration = Duration::from_secs(2);
/// How long a NameNode's KMS client waits for a hung KMS.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Default)]
pub(super) enum Health {
    #[default]
    Up,
    Down,
    /// Requests for this key time out.
    Hung(&'static str),
}

#[derive(Default)]
pub(super) struct Kms {
    pub(super) health: Cell<Health>,
    /// Each key and when it was generated. A key's IV is its index.
    generated: RefCell<Vec<(WrappedKey, Duration)>>,
}

impl Kms {
    /// Starts serving, and returns the settings for the NameNodes.
    pub(super) fn start(self: Rc<Self>, world: &Handle, mut rng: Rng) -> KmsSettings {
        // A NameNode's settings must be `Send`, so they reach the world through a channel.
        let (requests, incoming) = async_channel::unbounded();
        let settings = KmsSettings {
            source: Arc::new(move |fetch: &KeyFetch| {
                let (tx, rx) = async_channel::bounded::<Vec<WrappedKey>>(1);
                drop(requests.try_send((fetch.key_name.clone(), fetch.count, tx)));
                let fault =
                    Fault::new(FaultClass::Busy, "the KMS is away").with_value(KMS_RETRY_MS);
                async move { rx.recv().await.map_err(|_| fault) }.boxed()
            }),
            queue_len: *rng.one_of(&[0, 4, 64]),
            expiry_ms: EXPIRY.as_millis() as u64,
        };
        let handle = world.clone();
        world.spawn("kms", async move {
            while let Ok((name, count, tx)) = incoming.recv().await {
                let latency = Duration::from_millis(rng.range(1, 200));
                let (delay, keys) = match self.health.get() {
                    Health::Down => (latency, None),
                    Health::Hung(hung) if hung == name => (TIMEOUT, None),
                    Health::Up | Health::Hung(_) => {
                        let keys =
                            (0..=rng.index(count)).map(|_| self.generate(&name, handle.now()));
                        (latency, Some(keys.collect()))
                    }
                };
                handle.at(delay, move |world| match keys {
                    Some(keys) => drop(tx.try_send(keys)),
                    None => world.count("failed key fetches", 1),
                });
            }
        });
        settings
    }

    fn generate(&self, name: &str, now: Duration) -> WrappedKey {
        let mut generated = self.generated.borrow_mut();
        let index = generated.len() as u128;
        let key = WrappedKey {
            // Every key is rolled once a second.
            version: format!("{name}@{}", now.as_secs()),
            iv: index.to_be_bytes(),
            material: index.to_le_bytes().into(),
        };
        generated.push((key.clone(), now));
        key
    }

    /// Returns when `key` was generated, or `None` unless the zone key `name` wraps it.
    pub(super) fn generated_at(&self, name: &str, key: &WrappedKey) -> Option<Duration> {
        let generated = self.generated.borrow();
        let (original, at) = generated.get(u128::from_be_bytes(key.iv) as usize)?;
        (original == key && key.version.starts_with(name)).then_some(*at)
    }
}
