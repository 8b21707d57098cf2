//! Lets streams and calls give up on a hung disk.
//!
//! A hang is not a failure. No write is lost, so the volume keeps its replicas and returns to
//! service when the disk responds again. Until then, work that changes a replica is detached rather
//! than canceled. The detached task keeps the replica locked, so nothing can overtake a write that
//! is still in the kernel.

use super::{Shard, ShardVolume};
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use hadal_blockpool::Isolation;
use hadal_env::{DiskHealth, Env};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{BlockId, StorageUuid};
use std::future::pending;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;

/// How long writers wait for a hung disk, in hang detector ticks. During this time, the DataNode
/// learns whether its peers' disks hang too. The peers may take a few ticks longer to detect a
/// hang.
pub(crate) const GRACE_TICKS: u64 = 5;

/// The disk that holds a replica. If the replica does not exist, no hang is ever reported.
pub(crate) struct ReplicaDisk<'a, E: Env> {
    shard: &'a Shard<E>,
    volume: Option<Rc<ShardVolume<E>>>,
}

impl<E: Env> Shard<E> {
    pub(crate) fn disk_of(&self, id: BlockId) -> ReplicaDisk<'_, E> {
        let replica = self.store().ok().and_then(|store| store.get(id));
        ReplicaDisk {
            shard: self,
            volume: replica.and_then(|it| self.volume(it.storage)),
        }
    }

    /// Resolves once writes to a storage hang.
    pub(crate) async fn writes_hang(&self, storage: StorageUuid) {
        let disk = ReplicaDisk {
            shard: self,
            volume: self.volume(storage),
        };
        disk.reaches(DiskHealth::WritesHang).await;
    }

    /// Runs `work` until it completes or `signal` resolves. If `signal` resolves first, returns its
    /// output and lets `work` finish in a separate task.
    pub(crate) async fn detach_on<T, S>(
        &self,
        signal: impl Future<Output = S>,
        work: impl Future<Output = T> + 'static,
    ) -> Result<T, S> {
        match select(Box::pin(work), pin!(signal)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right((output, work)) => {
                self.env.spawn("datanode detached", work.map(|_| ()));
                Err(output)
            }
        }
    }

    /// Returns the result of `work`, or cancels `work` if reads from the block's disk hang.
    pub(crate) async fn unless_reads_hang<T>(
        &self,
        id: BlockId,
        work: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        // The block is looked up only if `work` has to wait.
        let hang = async { self.disk_of(id).reaches(DiskHealth::ReadsHang).await };
        match select(pin!(work), pin!(hang)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right((fault, _)) => Err(fault),
        }
    }
}

impl<E: Env> ReplicaDisk<'_, E> {
    /// Returns the fault for a hung disk. Its class is `Retry`, which tells block recovery that the
    /// replica may still exist.
    fn fault(&self, dir: &Path) -> Fault {
        let (name, dir) = (&self.shard.config.name, dir.display());
        Fault::new(FaultClass::Retry, format!("{name}: volume {dir} is hung"))
    }

    /// Fails if the disk's health is `threshold` or worse.
    pub(crate) fn check(&self, threshold: DiskHealth) -> Result<(), Fault> {
        match &self.volume {
            Some(volume) if volume.device.watch.health() >= threshold => {
                Err(self.fault(&volume.dir))
            }
            _ => Ok(()),
        }
    }

    /// Resolves once the disk's health is `threshold` or worse.
    pub(crate) async fn reaches(&self, threshold: DiskHealth) -> Fault {
        let Some(volume) = &self.volume else {
            return pending().await;
        };
        volume.device.watch.reaches(threshold).await;
        self.fault(&volume.dir)
    }

    /// Runs `work`, which changes the replica, unless the disk is hung. Stops waiting for `work` if
    /// the disk hangs in the meantime.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T> + 'static) -> Result<T, Fault> {
        self.check(DiskHealth::WritesHang)?;
        let hang = self.reaches(DiskHealth::WritesHang);
        self.shard.detach_on(hang, work).await
    }

    /// Like [`Self::run`], but waits for a hung disk if the writer has no healthy DataNode to
    /// continue with, as in [`Self::evicts_writer`].
    pub(crate) async fn run_for_writer<T>(
        &self,
        is_only_node: bool,
        work: impl Future<Output = T> + 'static,
    ) -> Result<T, Fault> {
        // Boxed, so that this future does not hold several copies of `work`, which can be large.
        let work = Box::pin(work);
        if is_only_node || self.shard.common.links.get(Isolation::are_all_peers_hung) {
            return Ok(work.await);
        }
        self.run(work).await
    }

    /// Resolves once a writer should continue without this DataNode. The writer is better off
    /// waiting if this is the only node in its pipeline (`is_only_node`), or if every DataNode has
    /// the same problem.
    pub(crate) async fn evicts_writer(&self, is_only_node: bool) -> Fault {
        let Some(volume) = &self.volume else {
            return pending().await;
        };
        // Even an idle writer must leave a closed disk, because its files prevent unmounting.
        let closed = volume.device.watch.closed().map(|()| {
            let (name, dir) = (&self.shard.config.name, volume.dir.display());
            Fault::new(
                FaultClass::DiskFailed,
                format!("{name}: volume {dir} is out of service"),
            )
        });
        select(pin!(closed), pin!(self.outlasts_grace(is_only_node)))
            .await
            .factor_first()
            .0
    }

    async fn outlasts_grace(&self, is_only_node: bool) -> Fault {
        if is_only_node {
            return pending().await;
        }
        let Shard {
            env,
            config,
            common,
            ..
        } = self.shard;
        loop {
            self.reaches(DiskHealth::WritesHang).await;
            let grace_ms = GRACE_TICKS * config.disk_tick_ms();
            env.sleep_until(env.now().after_ms(grace_ms)).await;
            if let Err(fault) = self.check(DiskHealth::WritesHang)
                && !common.links.get(Isolation::are_all_peers_hung)
            {
                return fault;
            }
        }
    }
}
