//! The workload for access keys, which runs in the `tokens` scenario (P14).

use super::nodes::{Cluster, Dfs};
use crate::daemons;
use crate::report::Invariant;
use crate::rng::Rng;
use crate::world::Handle;
use hadal_client_core::FaultClass;
use hadal_proto::access_key::{AccessKey, KeyRestrictions};
use hadal_proto::client::{Request, Response};
use hadal_types::Role;

/// What the acknowledged calls imply about a token or a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    Valid,
    /// A cancellation got no response, so it can still take effect at any time.
    Unknown,
    Cancelled,
}

pub(super) struct AccessKeys {
    world: Handle,
    admin: Dfs,
    gateway: Dfs,
    keys: Vec<(AccessKey, Expected)>,
}

impl AccessKeys {
    pub(super) fn new(world: &Handle, cluster: &Cluster) -> Self {
        let connect = |node| {
            let options = daemons::client_options(0..cluster.namenodes.len());
            daemons::connect(&world.env_of(node), options)
        };
        Self {
            world: world.clone(),
            admin: connect(cluster.admin),
            gateway: connect(world.add_caller("gateway", Role::Gateway)),
            keys: Vec::new(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.keys.len()
    }

    pub(super) async fn step(&mut self, rng: &mut Rng) {
        if self.keys.is_empty() || rng.below(3) == 0 {
            return self.create().await;
        }
        let index = rng.below(self.keys.len() as u64) as usize;
        if rng.below(3) == 0 {
            self.revoke(index).await;
        }
        self.verify(index).await;
    }

    async fn create(&mut self) {
        let (user, comment) = (format!("user{}", self.keys.len()), String::new());
        let request = match self.keys.len() % 2 {
            0 => Request::CreateAccessKey { user, comment },
            _ => Request::CreateRestrictedKey {
                user,
                comment,
                restrictions: Box::new(KeyRestrictions {
                    is_read_only: true,
                    ..KeyRestrictions::default()
                }),
            },
        };
        if let Ok(Response::AccessKey { key }) = self.admin.call(request).await {
            self.keys.push((*key, Expected::Valid));
        }
    }

    async fn revoke(&mut self, index: usize) {
        let (key, expected) = &mut self.keys[index];
        let request = Request::RevokeAccessKey { id: key.info.id };
        *expected = match (*expected, self.admin.call(request).await) {
            (Expected::Cancelled, _) | (_, Ok(_)) => Expected::Cancelled,
            // If the key should have existed, the next lookup reports its loss.
            (same, Err(error)) if error.class() == Some(FaultClass::NotFound) => same,
            (_, Err(_)) => Expected::Unknown,
        };
    }

    /// Compares a gateway's lookup with the model. Returns whether the NameNode answered.
    pub(super) async fn verify(&mut self, index: usize) -> bool {
        let (key, expected) = &mut self.keys[index];
        let request = Request::LookUpAccessKey { id: key.info.id };
        let Ok(response) = self.gateway.call(request).await else {
            return false;
        };
        match (*expected, &response) {
            (Expected::Valid | Expected::Unknown, Response::AccessKey { key: found })
                if **found == *key => {}
            (Expected::Cancelled | Expected::Unknown, Response::Done) => {
                *expected = Expected::Cancelled;
                self.world.count("revoked keys refused", 1);
            }
            _ => {
                let message = format!("{key:?} is {expected:?}, but a gateway got {response:?}");
                self.world.violate(Invariant::P14, message);
            }
        }
        true
    }
}
