//! Mutations that set an entry to the default state: no ACLs, quotas or snapshots, and the default
//! storage and erasure coding policies. Only the archivist's files are ever in another state, so
//! these calls must not change anything that the model tracks.

use super::Client;
use hadal_proto::client::{QuotaChange, REPLICATION_POLICY, Request};

impl Client {
    pub(super) async fn request_default_state(&mut self) {
        let Some(id) = self.random_entry() else {
            return;
        };
        if self.tree().entry(id).file.is_some() {
            return;
        }
        let path = self.tree().path(id);
        let request = match self.rng.below(9) {
            0 => Request::RemoveAclEntries {
                path,
                entries: Vec::new(),
            },
            1 => Request::RemoveDefaultAcl { path },
            2 => Request::RemoveAcl { path },
            3 => Request::SetStoragePolicy {
                path,
                policy: "HOT".into(),
            },
            4 => Request::UnsetStoragePolicy { path },
            5 | 6 => return self.set_and_unset_ec_policy(path).await,
            7 => Request::DisallowSnapshot { path },
            _ => Request::SetQuota {
                path,
                names: QuotaChange::Clear,
                space: QuotaChange::Clear,
            },
        };
        let description = format!("{request:?}");
        let needs_superuser = matches!(
            request,
            Request::DisallowSnapshot { .. } | Request::SetQuota { .. }
        );
        let work = self.dfs.call(request);
        if needs_superuser {
            self.expect_denial(description, work).await;
        } else {
            self.expect_success(description, work).await;
        }
    }

    /// Only a directory's own policy can be unset, so this sets one first.
    async fn set_and_unset_ec_policy(&self, path: String) {
        let set = Request::SetErasureCodingPolicy {
            path: path.clone(),
            policy: REPLICATION_POLICY.into(),
        };
        for request in [set, Request::UnsetErasureCodingPolicy { path }] {
            let description = format!("{request:?}");
            let work = self.dfs.call(request);
            if self.expect_success(description, work).await.is_none() {
                return;
            }
        }
    }
}
