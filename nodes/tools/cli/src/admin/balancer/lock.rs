//! Ensures that only one balancer runs at a time. As in HDFS, the running balancer holds
//! `/system/balancer.id` open.

use anyhow::Result;
use hadal_client_core::{AppendOptions, CreateOptions, Dfs, EcChoice, FaultClass, Writer};

/// Path of the lock file.
const PATH: &str = "/system/balancer.id";

/// The message shown when another balancer holds the lock.
pub(super) const REMARK: &str = "balancer: /system/balancer.id is held by another balancer, which is still running or was killed less than a minute ago (namenode.lease_soft_limit)";

/// The lock, held while a balancer runs.
pub(super) struct Lock {
    dfs: Dfs,
    file: Writer,
}

impl Lock {
    /// Acquires the lock, or returns `None` if another balancer holds it. If a balancer is killed,
    /// its lock becomes available once the soft limit of its lease expires.
    pub(super) async fn take(dfs: &Dfs) -> Result<Option<Self>> {
        if dfs.try_file_status(PATH).await?.is_some() {
            match dfs.append(PATH, &AppendOptions::default()).await {
                Ok(mut abandoned_file) => {
                    abandoned_file.close().await?;
                    dfs.delete(PATH, false).await?;
                }
                Err(error) if error.class() == Some(FaultClass::AlreadyBeingCreated) => {
                    return Ok(None);
                }
                // The other balancer has just exited.
                Err(error) if error.class() == Some(FaultClass::NotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The append above would fail on a striped file.
        let options = CreateOptions {
            ec_policy: Some(EcChoice::Replicated),
            ..CreateOptions::default()
        };
        match dfs.create(PATH, &options).await {
            Ok(file) => Ok(Some(Self {
                dfs: dfs.clone(),
                file,
            })),
            Err(error)
                if matches!(
                    error.class(),
                    Some(FaultClass::AlreadyBeingCreated | FaultClass::AlreadyExists)
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Releases the lock.
    pub(super) async fn release(self) -> Result<()> {
        self.dfs.delete(PATH, false).await?;
        drop(self.file);
        Ok(())
    }
}
