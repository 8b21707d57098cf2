//! Sets up a NameNode with a large image, along with diskless DataNodes that report its blocks.

use crate::cluster::Cluster;
use crate::fake_datanode::FakeDatanode;
use crate::image::{FILES_PER_DIR, build_with, save};
use crate::load::{Measured, run_closed_loop, split_evenly};
use crate::restart::spread;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hadal_namesystem::{Namesystem, Section};
use hadal_proto::admin::NamenodeStats;
use hadal_proto::datanode::{DatanodeProtocol, Request};
use hadal_proto::qjournal::LogDigest;
use hadal_quic::CallClient;
use hadal_shard::{ShardHandle, ShardOptions, run_on_this_thread};
use hadal_types::{HaState, NamespaceInfo};
use std::ops::Range;
use std::path::Path;
use store_fsimage::{ImageWriter, SectionId};
use tokio::task::JoinSet;

const NAMENODE: &str = "nn1";

/// The fake DataNodes for a NameNode that was started from a large image.
pub struct LargeNamespace {
    info: NamespaceInfo,
    files: usize,
    datanodes: Vec<FakeDatanode>,
}

impl LargeNamespace {
    /// Replaces the cluster's namespace with a large image and kills the cluster's real DataNode.
    /// The cluster must have one NameNode and one DataNode.
    ///
    /// # Errors
    /// Fails if the NameNode cannot load the image.
    pub fn install(
        cluster: &Cluster,
        info: NamespaceInfo,
        files: usize,
        datanodes: usize,
    ) -> Result<Self> {
        Self::install_with(cluster, info, files, FILES_PER_DIR, datanodes)
    }

    /// Like [`Self::install`], but with the given directory size. Any other NameNode must be stopped.
    pub(crate) fn install_with(
        cluster: &Cluster,
        info: NamespaceInfo,
        files: usize,
        files_per_dir: usize,
        datanodes: usize,
    ) -> Result<Self> {
        cluster.dev(&["kill", "dn1"])?;
        cluster.dev(&["stop", NAMENODE])?;
        let directory = cluster.nodes().data(NAMENODE).join("images");
        let namesystem = build_with(files, files_per_dir);
        write_image(&directory, &info, &namesystem, save(&namesystem)?)?;
        drop(namesystem);
        cluster.begin_journal(NAMENODE)?;
        cluster.restart_daemon(NAMENODE)?;
        Ok(Self {
            datanodes: spread(&info, files, datanodes)?,
            info,
            files,
        })
    }

    /// Returns the DataNodes, in the same order as their clients.
    pub(crate) fn datanodes(&self) -> &[FakeDatanode] {
        &self.datanodes
    }

    /// Returns the total number of replicas on all DataNodes.
    #[must_use]
    pub fn replicas(&self) -> usize {
        self.datanodes.iter().map(FakeDatanode::replicas).sum()
    }

    /// Restarts the NameNode so that it forgets all replicas, and then registers all DataNodes.
    /// Must be called from within a runtime.
    ///
    /// # Errors
    /// Fails if the NameNode does not start or rejects a DataNode.
    pub async fn register(&self, cluster: &Cluster) -> Result<Vec<CallClient<DatanodeProtocol>>> {
        tokio::task::block_in_place(|| {
            cluster.dev(&["stop", NAMENODE])?;
            cluster.restart_daemon(NAMENODE)
        })?;
        let admin = cluster.clients(1, true)?.remove(0);
        let loaded = |stats: &NamenodeStats| {
            stats.state == HaState::Active && stats.total_blocks == self.files as u64
        };
        cluster
            .await_stats(&admin, "waiting for the image to load", loaded)
            .await?;
        self.register_with(cluster, NAMENODE).await
    }

    /// Registers all DataNodes with a NameNode that has loaded the image.
    pub(crate) async fn register_with(
        &self,
        cluster: &Cluster,
        namenode: &str,
    ) -> Result<Vec<CallClient<DatanodeProtocol>>> {
        let mut clients = Vec::new();
        for datanode in &self.datanodes {
            let (_, client) = cluster.as_datanode(namenode, &datanode.name()).await?;
            client.call(&datanode.registration(&self.info)).await?;
            clients.push(client);
        }
        Ok(clients)
    }

    /// Sends `count` full reports from each DataNode, with all DataNodes reporting concurrently.
    ///
    /// # Errors
    /// Fails if a report is rejected.
    pub async fn report(
        &mut self,
        clients: &[CallClient<DatanodeProtocol>],
        count: usize,
    ) -> Result<()> {
        let mut reports = JoinSet::new();
        for (datanode, client) in self.datanodes.iter_mut().zip(clients) {
            let parts: Vec<_> = (0..count).flat_map(|_| datanode.full_report()).collect();
            reports.spawn(send(client.clone(), parts));
        }
        while let Some(report) = reports.join_next().await {
            report.context("a DataNode panicked")??;
        }
        Ok(())
    }

    /// Sends one full report from each of `nodes`, `concurrency` at a time.
    pub(crate) async fn timed_reports(
        &mut self,
        clients: &[CallClient<DatanodeProtocol>],
        nodes: Range<usize>,
        concurrency: usize,
    ) -> Result<Measured> {
        let reports = nodes.map(|node| (clients[node].clone(), self.datanodes[node].full_report()));
        let shares = split_evenly(reports.collect(), concurrency);
        run_closed_loop(shares, |_| (), |(), (client, parts)| send(client, parts)).await
    }

    /// Verifies that the NameNode has processed the reports.
    ///
    /// # Errors
    /// Fails if the NameNode does not know about every replica.
    pub async fn check(&self, cluster: &Cluster) -> Result<()> {
        let admin = cluster.clients(1, true)?.remove(0);
        let stats = cluster.namenode_stats(&admin, NAMENODE).await?;
        ensure!(
            (stats.safe_blocks, stats.under_replicated) == (self.files as u64, 0),
            "after all reports, {} of {} blocks are safe and {} are under-replicated",
            stats.safe_blocks,
            self.files,
            stats.under_replicated
        );
        Ok(())
    }
}

async fn send(client: CallClient<DatanodeProtocol>, parts: Vec<Request>) -> Result<()> {
    for part in parts {
        client.call(&part).await?;
    }
    Ok(())
}

/// Replaces the images in `directory` with one of `chunks`, using the layout in
/// `nodes/daemons/namenode/src/checkpoint/mod.rs`.
pub(crate) fn write_image(
    directory: &Path,
    info: &NamespaceInfo,
    namesystem: &Namesystem,
    chunks: Vec<(Section, Bytes)>,
) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    std::fs::create_dir(directory)?;
    let view = namesystem.view();
    run_on_this_thread(
        ShardOptions::new("bench-image"),
        |shard: ShardHandle| async move {
            let version = view.format_version();
            let disk = shard.disk();
            let mut writer =
                ImageWriter::create(disk, directory, info, view.txid(), version).await?;
            // An image starts with the journal digest. No journal precedes this image, so use the
            // default digest.
            writer.section(SectionId(0), false);
            let digest = LogDigest::default();
            writer.write(Bytes::copy_from_slice(&digest.0)).await?;
            let mut current = None;
            for (section, chunk) in chunks {
                if current != Some(section) {
                    writer.section(SectionId(u32::from(section as u8)), section.is_side());
                    current = Some(section);
                }
                let length = u32::try_from(chunk.len())?;
                writer
                    .write(Bytes::copy_from_slice(&length.to_le_bytes()))
                    .await?;
                writer.write(chunk).await?;
            }
            writer.finish().await?;
            anyhow::Ok(())
        },
    )?
}
