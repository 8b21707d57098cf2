//! Allows only one balancer at a time: the running one holds a file open (HDFS's `/system/balancer.id`).

use anyhow::Result;
use hadal_client::{
    AppendOptions, ClientError, CreateOptions, Dfs, DfsOutputStream, FaultClass, TokioRuntime,
};

/// The file.
const PATH: &str = "/system/balancer.id";

/// Message if another balancer holds the lock.
pub(super) const REMARK: &str = "balancer: /system/balancer.id is held by another one, or by one that was killed less than a minute ago (namenode.lease_soft_limit)";

/// The lock, held while a balancer runs.
pub(super) struct Lock {
    dfs: Dfs,
    file: DfsOutputStream<TokioRuntime>,
}

fn class(error: &ClientError) -> Option<FaultClass> {
    error.class()
}

impl Lock {
    /// Takes the lock; `None` if another balancer has it. The lock of a balancer that was killed can be taken once
    /// its lease has passed the soft limit.
    pub(super) async fn take(dfs: &Dfs) -> Result<Option<Self>> {
        if dfs.try_file_status(PATH).await?.is_some() {
            match dfs.append(PATH, &AppendOptions::default()).await {
                Ok(mut left) => {
                    left.close().await?;
                    dfs.delete(PATH, false).await?;
                }
                Err(error) if class(&error) == Some(FaultClass::AlreadyBeingCreated) => {
                    return Ok(None);
                }
                // The other balancer has just ended.
                Err(error) if class(&error) == Some(FaultClass::NotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
        match dfs.create(PATH, &CreateOptions::default()).await {
            Ok(file) => Ok(Some(Self {
                dfs: dfs.clone(),
                file,
            })),
            Err(error)
                if matches!(
                    class(&error),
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
