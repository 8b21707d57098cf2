//! Calls about quotas, policies and snapshots that no other runtime needs.

use super::Dfs;
use crate::dfs::{call, unexpected};
use crate::error::ClientError;
use hadal_proto::client::{QuotaChange, Request, Response};
use hadal_proto::erasure::{ConversionRule, EcPolicy, PolicyInfo};
use hadal_proto::snapshot::{DiffEntry, SnapshotStatus, SnapshottableDirectory, diff_report};
use hadal_proto::storage::{StoragePolicy, StorageType};
use std::time::Duration;

impl Dfs {
    /// Changes a directory's quotas. Requires superuser privileges.
    ///
    /// `names` limits the number of files and directories, including the directory itself. `space`
    /// limits the number of bytes, counting every replica. A limit may be below the current usage.
    pub async fn set_quota(
        &self,
        path: &str,
        names: QuotaChange,
        space: QuotaChange,
    ) -> Result<(), ClientError> {
        let request = Request::SetQuota {
            path: path.into(),
            names,
            space,
        };
        call!(self, request, Response::Done => ())
    }

    /// Changes a directory's space quota for one storage type. Requires superuser privileges.
    pub async fn set_type_quota(
        &self,
        path: &str,
        storage_type: StorageType,
        space: QuotaChange,
    ) -> Result<(), ClientError> {
        let request = Request::SetTypeQuota {
            path: path.into(),
            storage_type,
            space,
        };
        call!(self, request, Response::Done => ())
    }

    /// Returns the policy that applies to a path: its own, its nearest ancestor's, or the default.
    pub async fn storage_policy(&self, path: &str) -> Result<StoragePolicy, ClientError> {
        match self
            .call(Request::GetStoragePolicy { path: path.into() })
            .await?
        {
            Response::FileInfo { status: Some(it) } => Ok(it.storage_policy.unwrap_or_default()),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the policy of a striped file, or the policy that new files in a directory get.
    /// `None` means replication.
    pub async fn ec_policy(&self, path: &str) -> Result<Option<EcPolicy>, ClientError> {
        Ok(self.erasure_coding(path).await?.0)
    }

    /// Returns the conversion rule that applies to a path, which may be inherited.
    pub async fn conversion_rule(&self, path: &str) -> Result<Option<ConversionRule>, ClientError> {
        Ok(self.erasure_coding(path).await?.1)
    }

    async fn erasure_coding(
        &self,
        path: &str,
    ) -> Result<(Option<EcPolicy>, Option<ConversionRule>), ClientError> {
        let request = Request::GetErasureCodingPolicy { path: path.into() };
        match self.call(request).await? {
            Response::ErasureCoding { policy, conversion } => Ok((policy, conversion)),
            Response::Done => Ok((None, None)),
            other => Err(unexpected(&other)),
        }
    }

    /// Makes a directory inherit its parent's policy.
    pub async fn unset_ec_policy(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::UnsetErasureCodingPolicy { path: path.into() }, Response::Done => ())
    }

    /// Lists the built-in and user-defined policies, sorted by name.
    pub async fn ec_policies(&self) -> Result<Vec<PolicyInfo>, ClientError> {
        let request = Request::ListErasureCodingPolicies;
        call!(self, request, Response::ErasureCodingPolicies { policies } => policies)
    }

    /// Returns whether the cluster has enough DataNodes and racks for the named policies, along
    /// with an explanation. If no policies are named, checks all enabled ones.
    pub async fn check_ec_topology(
        &self,
        policies: Vec<String>,
    ) -> Result<(bool, String), ClientError> {
        let request = Request::CheckErasureCodingTopology { policies };
        call!(self, request, Response::Topology { is_supported, message } => (is_supported, message))
    }

    /// Makes the cluster convert the files under a directory once they have been unmodified for
    /// `after`. An empty `policy` selects the default policy.
    pub async fn set_conversion_rule(
        &self,
        path: &str,
        policy: &str,
        after: Duration,
    ) -> Result<(), ClientError> {
        let request = Request::SetConversionRule {
            path: path.into(),
            policy: Some(policy.into()),
            after_ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
        };
        call!(self, request, Response::Done => ())
    }

    /// Removes a directory's conversion rule. Files that have been converted stay that way.
    pub async fn unset_conversion_rule(&self, path: &str) -> Result<(), ClientError> {
        let request = Request::SetConversionRule {
            path: path.into(),
            policy: None,
            after_ms: 0,
        };
        call!(self, request, Response::Done => ())
    }

    /// Disallows snapshots of a directory, which must not have any. Requires superuser privileges.
    pub async fn disallow_snapshot(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::DisallowSnapshot { path: path.into() }, Response::Done => ())
    }

    /// Renames one of a directory's snapshots.
    pub async fn rename_snapshot(
        &self,
        path: &str,
        from: &str,
        to: &str,
    ) -> Result<(), ClientError> {
        let request = Request::RenameSnapshot {
            path: path.into(),
            from: from.into(),
            to: to.into(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Lists this user's directories that allow snapshots. A superuser sees all of them.
    pub async fn list_snapshottable_directories(
        &self,
    ) -> Result<Vec<SnapshottableDirectory>, ClientError> {
        let request = Request::ListSnapshottableDirectories;
        call!(self, request, Response::SnapshottableDirectories { directories } => directories)
    }

    /// Lists a directory's snapshots, sorted by name.
    pub async fn list_snapshots(&self, path: &str) -> Result<Vec<SnapshotStatus>, ClientError> {
        let request = Request::ListSnapshots { path: path.into() };
        call!(self, request, Response::Snapshots { snapshots } => snapshots)
    }

    /// Returns the changes that turn snapshot `from` into snapshot `to`, in the order that HDFS
    /// reports them. `path` is a snapshottable directory or a directory under one.
    ///
    /// `None` stands for the current state. The report is fetched in pages, so it may include only
    /// some of the changes that clients make during the call.
    pub async fn snapshot_diff(
        &self,
        path: &str,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Vec<DiffEntry>, ClientError> {
        let mut entries = Vec::new();
        let mut start_after = String::new();
        loop {
            let request = Request::GetSnapshotDiff {
                path: path.into(),
                from: from.unwrap_or_default().into(),
                to: to.unwrap_or_default().into(),
                start_after,
            };
            let page = call!(self, request, Response::SnapshotDiff { page } => page)?;
            entries.extend(page.entries);
            match page.next {
                Some(next) => start_after = next,
                None => return Ok(diff_report(entries, page.is_forward)),
            }
        }
    }
}
