//! The checks that must pass once faults have stopped.

use super::super::check::{compare_digests, stats};
use super::super::images::{self, send_request};
use super::super::nodes::{NAMENODE_DIR, datanode_address, datanode_name};
use super::testbed::Testbed;
use crate::node::Crash;
use crate::rng::Rng;
use futures_util::future::join_all;
use hadal_env::{Env, Expect};
use hadal_namenode::{image_name, read_image};
use hadal_proto::admin::{DatanodeState, NamenodeStats, Request, Response, SafeModeAction};
use hadal_proto::erasure::GroupStats;
use hadal_types::{Role, TxId};
use snapshot_model::Checked;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

impl Testbed {
    pub(super) async fn check_after_healing(self: Rc<Self>, mut rng: Rng) -> Checked {
        if rng.chance(1, 2) {
            // The groups must look the same to a NameNode that has only replayed their edits.
            let (active, _) = self.eventually(|| self.active()).await?;
            self.world
                .crash(self.cluster.namenodes[active], Crash::Process);
        }
        let intact = self.settle().await?;
        let all = self.paths("/");
        self.world
            .count("files beyond repair", (all.len() - intact.len()) as u64);
        self.world
            .count("DataNodes decommissioned", self.excluded().len() as u64);
        self.eventually(|| self.read_all(&all)).await?;
        self.check_namespace().await?;

        let mut victims = self.cluster.datanodes.clone();
        rng.shuffle(&mut victims);
        victims.truncate(usize::from(super::REPLICATION - 1).min(self.policy.parity().into()));
        for node in victims {
            self.kill(node);
        }
        if intact == all && rng.chance(1, 2) {
            for node in &self.cluster.namenodes {
                self.world.crash(*node, Crash::Process);
            }
            self.eventually(|| self.check_writable()).await?;
        }
        self.eventually(|| self.read_all(&intact)).await?;
        self.eventually(|| self.undo_everything()).await?;
        self.killed.borrow_mut().clear();
        self.check_nothing_leaks().await
    }

    async fn check_writable(&self) -> Checked {
        if self.active().await?.1.safe_mode {
            return Err("the NameNode is in safe mode although all data is readable".into());
        }
        Ok(())
    }

    /// Succeeds once no converted group is left, not even in a snapshot.
    async fn undo_everything(&self) -> Checked {
        let page = self.dfs.convert("/", None).await;
        match self.active().await?.1.groups.converted {
            0 => Ok(()),
            left => Err(format!("{left} groups are still converted: {page:?}")),
        }
    }

    /// Checks the NameNode's count of the groups that would not survive the loss of a rack.
    fn check_badly_distributed(&self, paths: &[String], reported: u64) -> Checked {
        let (model, excluded) = (self.model(), self.excluded());
        let groups = paths.iter().flat_map(|path| model.groups_of(path));
        let exposed = groups
            .filter(|it| it.block.length > 0 && !model.spread(it, &excluded).survives_any_rack());
        let exposed: BTreeSet<_> = exposed.map(|it| it.block).collect();
        if exposed.len() as u64 != reported {
            return Err(format!(
                "{exposed:?} are badly distributed, but the NameNode counts {reported}"
            ));
        }
        Ok(())
    }

    fn namenodes(&self) -> Vec<usize> {
        (0..self.cluster.namenodes.len()).collect()
    }

    async fn active(&self) -> Checked<(usize, NamenodeStats)> {
        stats(&self.dfs, &self.namenodes()).await
    }

    /// Waits until the cluster has repaired all it can. Returns the files in perfect condition.
    pub async fn settle(&self) -> Checked<Vec<String>> {
        self.eventually(|| self.refresh_nodes()).await?;
        let intact = self.eventually(|| self.check_settled()).await?;
        self.model().forget_damage();
        Ok(intact)
    }

    async fn check_settled(&self) -> Checked<Vec<String>> {
        let (active, mut stats) = self.active().await?;
        // The histograms would drown out the rest of a violation message.
        stats.calls.clear();
        let applied = self.model().applied;
        if applied < stats.committed.0 {
            return Err(format!(
                "the edit after txid {applied} is not on a majority"
            ));
        }
        let (paths, mut intact) = (self.paths("/"), Vec::new());
        for path in &paths {
            if self.check_file(path).await? {
                intact.push(path.clone());
            }
        }
        let is_all_intact = intact.len() == paths.len();
        let groups = stats.groups;
        let flaws =
            stats.under_replicated + stats.missing + groups.low_redundancy + groups.unverified;
        if stats.safe_mode || groups.converting > 0 || (is_all_intact && flaws > 0) {
            return Err(format!("the NameNode still reports {stats:?}"));
        }
        if is_all_intact {
            self.check_badly_distributed(&paths, groups.badly_distributed)?;
        }
        let report = self.command(active, Request::DatanodeReport).await?;
        let Response::Datanodes { nodes, .. } = report else {
            return Err(format!("DatanodeReport returned {report:?}"));
        };
        for name in (0..self.cluster.datanodes.len()).map(datanode_name) {
            let expected = match self.excluded().contains(&name) {
                false => DatanodeState::Live,
                true if is_all_intact => DatanodeState::Decommissioned,
                true => continue,
            };
            // A DataNode whose disk was replaced may be listed twice.
            let listed: Vec<_> = nodes.iter().filter(|it| it.name == name).collect();
            if !listed
                .iter()
                .any(|it| it.state == expected && !it.storages.is_empty())
            {
                return Err(format!("{name} is not {expected}: {listed:?}"));
            }
        }
        Ok(intact)
    }

    /// Returns `true` if a file is in perfect condition, and `false` if it is beyond repair.
    async fn check_file(&self, path: &str) -> Checked<bool> {
        let located = self.dfs.locations(path, 0, u64::MAX).await;
        let located = located.map_err(|error| format!("cannot locate {path}: {error}"))?;
        let model = self.model();
        let excluded = self.excluded();
        let mut is_intact = true;
        for part in &located.blocks {
            match &part.group {
                Some(group) => is_intact &= model.check_group(group, &excluded)?,
                None => model.check_replicated(part.block.id, &excluded)?,
            }
        }
        Ok(is_intact)
    }

    /// Reads files concurrently, so that the reads begin before dead DataNodes are replaced.
    pub async fn read_all(&self, paths: &[String]) -> Checked {
        let results = join_all(paths.iter().map(|path| self.read(&self.dfs, path, 0))).await;
        for (path, result) in paths.iter().zip(results) {
            if let Err(error) = result {
                let blocks = self.model().describe_file(path);
                return Err(format!("cannot read {path}: {error}{blocks}"));
            }
        }
        Ok(())
    }

    /// Checks that the NameNodes agree, and that the namespace is internally consistent.
    pub(super) async fn check_namespace(&self) -> Checked {
        let env = self.world.env_of(self.cluster.admin);
        compare_digests(&self.world, &self.dfs, &self.namenodes(), &env).await;
        let (active, _) = self.eventually(|| self.active()).await?;
        self.eventually(|| self.verify_image(active)).await?;
        self.world.count("images verified", 1);
        let action = SafeModeAction::Leave;
        self.eventually(|| self.command(active, Request::SafeMode { action }))
            .await?;
        Ok(())
    }

    async fn verify_image(&self, namenode: usize) -> Checked {
        let action = SafeModeAction::Enter;
        self.command(namenode, Request::SafeMode { action }).await?;
        self.command(namenode, Request::SaveNamespace).await?;
        let env = self.world.env_of(self.cluster.namenodes[namenode]);
        let dir = Path::new(NAMENODE_DIR);
        let txid = images::newest(env.disk(), dir).ok_or("no image was saved")?;
        let path = dir.join("images").join(image_name(TxId(txid)));
        let image = read_image(env.disk(), &env, &path).await;
        let image = image.map_err(|error| format!("cannot read image {txid}: {error}"))?;
        image.view.verify()
    }

    /// Deletes everything, and waits until no group and no replica is left.
    pub(super) async fn check_nothing_leaks(&self) -> Checked {
        self.model().files.clear();
        self.eventually(|| async move {
            let deleted = self.delete_everything().await;
            deleted.map_err(|error| format!("cannot delete the files: {error}"))
        })
        .await?;
        self.eventually(|| self.check_empty()).await
    }

    async fn delete_everything(&self) -> Result<(), hadal_client_core::ClientError> {
        for entry in self.dfs.list("/").await? {
            let root = format!("/{}", entry.name);
            for snapshot in self.dfs.list(&format!("{root}/.snapshot")).await? {
                self.dfs.delete_snapshot(&root, &snapshot.name).await?;
            }
            self.dfs.delete(&root, true).await?;
        }
        Ok(())
    }

    async fn check_empty(&self) -> Checked {
        let stats = self
            .dfs
            .fs_stats()
            .await
            .map_err(|error| error.to_string())?;
        // Deletions for a disk that was replaced are never confirmed.
        let groups = GroupStats {
            pending_deletion: 0,
            ..stats.groups
        };
        if stats.blocks > 0 || groups != GroupStats::default() {
            return Err(format!(
                "no file is left, but the NameNode reports {stats:?}"
            ));
        }
        let request = Request::Replicas {
            pool: None,
            after: 0,
            limit: 4,
        };
        for index in 0..self.cluster.datanodes.len() {
            let (name, address) = (datanode_name(index), datanode_address(index));
            let expect = Expect::node(Role::Datanode, name.clone());
            match send_request(&self.world, &self.dfs, address, &expect, &request).await {
                Some(Ok(Response::Replicas { replicas, .. })) if replicas.is_empty() => {}
                other => return Err(format!("no file is left, but {name} reports {other:?}")),
            }
        }
        Ok(())
    }
}
