//! Checks a DataNode's disks without waiting for hung ones, and reloads `datanode.dirs`.

use anyhow::{Context, Result, ensure};
use futures_util::future::LocalBoxFuture;
use hadal_config::Config;
use hadal_datanode::{Admission, DiskConfig, DiskHost, Reloaded};
use hadal_env::{DiskHealth, IoWatch};
use hadal_launcher::data_dirs::data_dirs;
use hadal_launcher::process::{reload, warn_about_unknown_nameservices};
use hadal_launcher::{NodeArgs, import};
use hadal_migration::export::undone::UndoneExports;
use hadal_migration::{Node, Role};
use hadal_proto::admin::{DATA_DIRS_SETTING, SettingChange};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Logs the reason and returns false if an import from HDFS forbids starting. This runs before the
/// ports are bound, because HDFS may still hold them. If a disk hangs, only the checks of the
/// individual disks apply.
pub(crate) fn may_start(config: &Config) -> Result<bool> {
    let timeout = match config.datanode.disk_timeout.0 {
        0 => Duration::MAX,
        ms => Duration::from_millis(ms),
    };
    let (config, (tx, rx)) = (config.clone(), mpsc::sync_channel(1));
    let check =
        move || drop(tx.send(import::admit(&config, Role::DataNode).map(|it| it.is_some())));
    std::thread::Builder::new()
        .name("import check".into())
        .spawn(check)?;
    match rx.recv_timeout(timeout) {
        Err(RecvTimeoutError::Timeout) => Ok(true),
        outcome => outcome.context("cannot check the data directories")?,
    }
}

/// Logs the exports that were undone but not deleted. Nothing waits for this, and each disk has its
/// own thread, because a disk may hang.
pub(crate) fn warn_about_undone_exports(config: &Config) -> Result<()> {
    let node = Arc::new(import::node(config, Role::DataNode)?);
    for dir in node.dirs.clone() {
        let node = Arc::clone(&node);
        let check = move || match UndoneExports::find(&node, &dir) {
            Ok(None) => {}
            Ok(Some(it)) => tracing::warn!("{}; {}", it.describe(None), it.remedy()),
            Err(error) => tracing::warn!("cannot check for undone exports: {error}"),
        };
        std::thread::Builder::new()
            .name("export check".into())
            .spawn(check)?;
    }
    Ok(())
}

pub(crate) struct ProcessHost {
    args: NodeArgs,
    /// The configuration at startup, with the directories of the latest reload.
    node: RefCell<Node>,
    watches: Arc<Mutex<BTreeMap<PathBuf, IoWatch>>>,
}

impl ProcessHost {
    pub(crate) fn new(args: &NodeArgs, config: &Config) -> Result<Self> {
        let host = Self {
            args: args.clone(),
            node: RefCell::new(import::node(config, Role::DataNode)?),
            watches: Arc::default(),
        };
        let watches = Arc::clone(&host.watches);
        hadal_shard::release_at_exit(move || {
            let watches = watches.lock();
            let stuck = watches
                .iter()
                .filter(|(_, it)| it.health() >= DiskHealth::Stalled);
            stuck.map(|(dir, _)| dir.clone()).collect()
        });
        Ok(host)
    }

    async fn try_reload(&self) -> Result<Reloaded> {
        let loaded = reload(&self.args).await?;
        let (dirs, types) = data_dirs(&loaded.datanode)?;
        ensure!(
            !dirs.is_empty(),
            "datanode.dirs is empty: specify at least one data directory"
        );
        let mut node = self.node.borrow_mut();
        node.dirs = dirs;
        // This list pairs up with `datanode.dirs`, so the two change together.
        node.config
            .import
            .datanode_dirs
            .clone_from(&loaded.import.datanode_dirs);
        let (cluster, views) = (
            &node.config.cluster,
            node.config.cluster.nameservice_views(),
        );
        let disks = node
            .dirs
            .iter()
            .zip(types)
            .map(|(dir, storage_type)| DiskConfig {
                dirs: views
                    .iter()
                    .map(|it| cluster.dir_of(&it.nameservice, dir))
                    .collect(),
                storage_type,
            });
        Ok((disks.collect(), other_changes(&node.config, &loaded)))
    }
}

fn other_changes(running: &Config, loaded: &Config) -> Vec<SettingChange> {
    let mut before: BTreeMap<_, _> = running
        .settings()
        .into_iter()
        .map(|it| (it.key, it.value))
        .collect();
    let changes = loaded.settings().into_iter().filter_map(|setting| {
        let (key, to) = (setting.key, setting.value);
        let from = before.remove(&key).unwrap_or_default();
        // All roles on a host can share one file.
        let is_foreign = ["namenode.", "journalnode."]
            .iter()
            .any(|it| key.starts_with(it));
        let error = Some(format!(
            "{key} cannot be reconfigured: restart the DataNode to apply it"
        ));
        (from != to && key != DATA_DIRS_SETTING && !is_foreign).then_some(SettingChange {
            key,
            from,
            to,
            error,
        })
    });
    changes.collect()
}

impl DiskHost for ProcessHost {
    fn admit(&self, dir: &Path, watch: &IoWatch) -> LocalBoxFuture<'_, Result<Admission, String>> {
        let (node, dir) = (self.node.borrow().clone(), dir.to_owned());
        let mut watches = self.watches.lock();
        watches.insert(dir.clone(), watch.clone());
        Box::pin(async move {
            let roots = node.config.import.datanode_dirs.iter();
            for dir in roots.filter(|root| dir.starts_with(root)).chain([&dir]) {
                hadal_shard::isolate_disk(dir, node.dirs.len() > 1).await;
            }
            let admit = move |dir: &Path| {
                warn_about_unknown_nameservices(&node.config.cluster, dir);
                let (locks, left_imports) = node.admit_disk(dir).map_err(|it| it.to_string())?;
                Ok(Admission {
                    left_imports,
                    guard: Some(Box::new(locks)),
                })
            };
            hadal_shard::reading(&dir, admit).await
        })
    }

    fn reload(&self) -> LocalBoxFuture<'_, Result<Reloaded, String>> {
        Box::pin(async { self.try_reload().await.map_err(|it| format!("{it:#}")) })
    }
}
