//! The namespace's list of erasure coding policies.

use alloc::string::ToString;
use alloc::vec::Vec;
use hadal_proto::erasure::{EcPolicy, PolicyInfo, PolicyState};
use rpds::RedBlackTreeMapSync;

/// The policy that an empty name selects. It is the only one that starts out enabled.
pub const DEFAULT_POLICY: EcPolicy = EcPolicy::SYSTEM[0];

/// The built-in and user-defined policies. A removed policy stays in the list, because files may
/// still use it.
#[derive(Clone, Default)]
pub struct EcPolicies {
    /// The policies that an edit has added or changed, by ID.
    edited: RedBlackTreeMapSync<u8, PolicyInfo>,
}

impl EcPolicies {
    pub(crate) fn put(&mut self, info: PolicyInfo) {
        self.edited.insert_mut(info.policy.id(), info);
    }

    /// Iterates over the entries that an image must store, in ID order.
    pub(crate) fn edited(&self) -> impl Iterator<Item = PolicyInfo> {
        self.edited.values().copied()
    }

    /// Iterates over all policies, including disabled and removed ones.
    pub fn iter(&self) -> impl Iterator<Item = PolicyInfo> {
        let initial = |policy: EcPolicy| PolicyInfo {
            policy,
            state: if policy == DEFAULT_POLICY {
                PolicyState::Enabled
            } else {
                PolicyState::Disabled
            },
        };
        EcPolicy::SYSTEM
            .into_iter()
            .filter(move |policy| !self.edited.contains_key(&policy.id()))
            .map(initial)
            .chain(self.edited())
    }

    /// Looks up a policy by ID, whatever its state.
    pub fn with_id(&self, id: u8) -> Option<EcPolicy> {
        self.iter().map(|it| it.policy).find(|it| it.id() == id)
    }

    /// Looks up a policy by its HDFS name, such as `RS-6-3-1024k`.
    pub fn named(&self, name: &str) -> Option<PolicyInfo> {
        self.iter().find(|it| it.policy.to_string() == name)
    }

    /// Returns all policies, sorted by name.
    pub fn sorted(&self) -> Vec<PolicyInfo> {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_by_cached_key(|it| it.policy.to_string());
        all
    }

    /// Returns the enabled policies, sorted by name.
    pub fn enabled(&self) -> Vec<EcPolicy> {
        let all = self.sorted().into_iter();
        all.filter(|it| it.state == PolicyState::Enabled)
            .map(|it| it.policy)
            .collect()
    }
}
