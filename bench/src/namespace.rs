//! `namespace`: NameNode operations over QUIC from one client process. Operation names follow
//! Hadoop's NNThroughputBenchmark.
//!
//! By default, all callers share one connection. `--connections 16` matches how HDFS was measured.

use crate::cluster::one_worker;
use crate::load::{Measured, run_paced, split_evenly};
use crate::pacer::Pacer;
use crate::report::{BenchmarkResult, Row};
use crate::settings::{Settings, values_or_default};
use crate::workspace::{self, Units, Workspace, create_below};
use anyhow::{Context, Result, bail, ensure};
use hadal_client_core::{CreateOptions, Dfs};
use std::time::Duration;

/// The number of connections that the callers share. The default is one, because callers in the
/// same process share a file system client. The HDFS client also opens only one connection per
/// server and user. (HDFS was measured with 64 callers on 16 connections, because it performs
/// better that way.)
const CONNECTIONS: usize = 1;
/// The caller counts to measure. Three is included to cover an uneven split of the work, and 64 is
/// the count used in the performance goals.
const THREADS: [usize; 3] = [1, 3, 64];
/// Operations per run.
const FILES: usize = 20_000;
/// The default limit on operations per caller in each run. Without it, a single caller would have
/// to perform all 20,000 operations.
const FILES_PER_THREAD: usize = 2_000;
/// The number of files per directory.
const FILES_PER_DIR: usize = 100;
/// The default limit on operations per second for an installed cluster.
const SAFE_RATE: u64 = 200;
const UNITS: Units = Units {
    rate: ("ops/s", 1.0),
    cpu: ("1000 ops", 1e3),
};
/// How often to check whether the NameNode is still removing inodes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A NameNode operation to measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Creates a directory under an existing parent.
    Mkdirs,
    /// Creates and completes a file.
    Create,
    /// Gets block locations, as opening a file does.
    Open,
    /// Calls `getFileInfo`.
    FileStatus,
    /// Renames a file within its directory.
    Rename,
    /// Deletes a file.
    Delete,
}

impl Operation {
    /// All operations, in the order they run. Later operations depend on the results of earlier
    /// ones.
    pub const ALL: [Self; 6] = [
        Self::Mkdirs,
        Self::Create,
        Self::Open,
        Self::FileStatus,
        Self::Rename,
        Self::Delete,
    ];

    /// Returns the operation's name in NNThroughputBenchmark.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Mkdirs => "mkdirs",
            Self::Create => "create",
            Self::Open => "open",
            Self::FileStatus => "fileStatus",
            Self::Rename => "rename",
            Self::Delete => "delete",
        }
    }

    /// Parses an operation name.
    ///
    /// # Errors
    /// Fails if the name is unknown. The error lists the valid names. If the name is an
    /// NNThroughputBenchmark operation that this benchmark does not support, the error says so.
    pub fn parse(name: &str) -> Result<Self> {
        if let Some(operation) = Self::ALL
            .into_iter()
            .find(|operation| operation.name() == name)
        {
            return Ok(operation);
        }
        let known: Vec<&str> = Self::ALL.into_iter().map(Self::name).collect();
        if ["append", "blockReport", "replication", "clean"].contains(&name) {
            bail!(
                "UnsupportedOperation: {name} is not supported in this version; valid operations are: {}",
                known.join(", ")
            );
        }
        bail!(
            "unknown operation `{name}'; valid operations are: {}",
            known.join(", ")
        )
    }

    /// Returns whether the operation needs existing files.
    fn needs_files(self) -> bool {
        !matches!(self, Self::Mkdirs | Self::Create)
    }
}

/// Generates the paths for one run: the directories, and one name per operation.
pub(crate) struct Paths {
    root: String,
    base: String,
    files: usize,
}

impl Paths {
    /// `root` is an existing directory, without a slash at the end.
    pub(crate) fn new(root: &str, threads: usize, run: usize, files: usize) -> Self {
        Self {
            root: root.into(),
            base: format!("{root}/namespace/t{threads}/r{run}"),
            files,
        }
    }

    fn directories(&self) -> impl Iterator<Item = String> {
        (0..self.files.div_ceil(FILES_PER_DIR)).map(|number| format!("{}/d{number}", self.base))
    }

    fn names(&self, prefix: &str) -> impl Iterator<Item = String> {
        (0..self.files).map(move |number| {
            format!("{}/d{}/{prefix}{number}", self.base, number / FILES_PER_DIR)
        })
    }

    /// Returns the inputs for an operation: a path and, for a rename, the destination. Set
    /// `renamed` if an earlier operation has already renamed the files.
    pub(crate) fn inputs(&self, operation: Operation, renamed: bool) -> Vec<(String, String)> {
        let name_prefix = match operation {
            Operation::Mkdirs => "sub",
            Operation::Delete if renamed => "moved",
            _ => "file",
        };
        let paths = self.names(name_prefix);
        match operation {
            Operation::Rename => paths.zip(self.names("moved")).collect(),
            _ => paths.map(|path| (path, String::new())).collect(),
        }
    }
}

/// Runs the benchmark on a new cluster, or on the one named in `settings`.
///
/// # Errors
/// Returns an error if the cluster does not start or an operation fails.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let operations = operations(settings)?;
    let threads = values_or_default(&settings.threads, &THREADS);
    ensure!(
        !threads.contains(&0),
        "--threads 0: at least one caller is needed"
    );
    ensure!(
        settings.files != Some(0),
        "--files 0: there is nothing to measure"
    );
    ensure!(
        settings.connections != Some(0),
        "--connections 0: at least one connection is needed"
    );
    let (rows, cluster_notes) =
        workspace::run(settings, &one_worker()?, SAFE_RATE, async |workspace| {
            let mut rows = Vec::new();
            for threads in threads {
                rows.extend(measure_rows(workspace, settings, *threads, &operations).await?);
            }
            Ok(rows)
        })?;
    let user = match (&settings.installed, settings.non_super_user) {
        (Some(_), _) => "",
        (None, true) => "running as an unprivileged user, with permission checks; ",
        (None, false) => "running as the superuser; ",
    };
    let mut notes = vec![
        format!(
            "{user}every mutation is durable on a majority of JournalNodes before it is acknowledged"
        ),
        "create is two calls, create + complete, for an empty file; open is getBlockLocations"
            .into(),
    ];
    notes.extend(cluster_notes);
    Ok(BenchmarkResult {
        name: "namespace".into(),
        notes,
        rows,
    })
}

fn operations(settings: &Settings) -> Result<Vec<Operation>> {
    let requested: Result<Vec<Operation>> = settings
        .operations
        .iter()
        .map(|name| Operation::parse(name))
        .collect();
    let requested = requested?;
    if settings.use_existing
        && (requested.is_empty()
            || requested
                .iter()
                .any(|op| *op != Operation::Open && *op != Operation::FileStatus))
    {
        bail!(
            "--use-existing requires --op open or --op fileStatus, because the other operations create or modify files"
        );
    }
    let all = Operation::ALL.into_iter();
    Ok(all
        .filter(|operation| requested.is_empty() || requested.contains(operation))
        .collect())
}

async fn measure_rows(
    workspace: &Workspace<'_>,
    settings: &Settings,
    threads: usize,
    operations: &[Operation],
) -> Result<Vec<Row>> {
    let default = workspace.default_size(FILES.min(threads * FILES_PER_THREAD));
    let files = settings.files.unwrap_or(default);
    let connections = settings.connections.unwrap_or(CONNECTIONS).min(threads);
    let clients = workspace.clients(connections).await?;
    let mut measured: Vec<_> = operations.iter().map(|_| Vec::new()).collect();
    for round in 0..=settings.runs {
        // The first round is a warm-up with a quarter of the files.
        let count = if round == 0 { files.div_ceil(4) } else { files };
        let paths = Paths::new(&workspace.dir, threads, round, count);
        if !settings.use_existing {
            remove(&workspace.owner, &paths).await?;
            prepare(&clients, &paths, operations, &workspace.pacer()).await?;
        }
        let mut renamed = false;
        for (operation, samples) in operations.iter().zip(&mut measured) {
            let inputs = split_evenly(paths.inputs(*operation, renamed), threads);
            let sample =
                workspace.sample(async |pacer| load(*operation, inputs, &clients, pacer).await);
            let context = || format!("{} with {threads} callers", operation.name());
            samples.push(sample.await.with_context(context)?);
            renamed |= *operation == Operation::Rename;
        }
        if !settings.keep_results && !settings.use_existing {
            remove(&workspace.owner, &paths).await?;
        }
    }
    let label = format!("{threads} callers, {connections} connections, {files} ops");
    let rows = operations.iter().zip(&measured);
    rows.map(|(operation, samples)| UNITS.row(operation.name(), &label, samples))
        .collect()
}

/// Deletes everything that a run created, and waits so that the cleanup does not spill into the
/// next run.
async fn remove(admin: &Dfs, paths: &Paths) -> Result<()> {
    if admin.delete(&paths.base, true).await? {
        wait_until_removed(admin).await?;
    }
    Ok(())
}

/// Waits until the inode count stops falling. The NameNode replies to a delete first, and then
/// removes the tree incrementally.
pub(crate) async fn wait_until_removed(dfs: &Dfs) -> Result<()> {
    let mut last = u64::MAX;
    loop {
        let remaining = dfs.fs_stats().await?.inodes;
        if remaining >= last {
            return Ok(());
        }
        last = remaining;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Creates the directories that the operations need, before measurement starts. Also creates the
/// files, unless a measured operation will create them.
pub(crate) async fn prepare(
    clients: &[Dfs],
    paths: &Paths,
    operations: &[Operation],
    pacer: &Pacer,
) -> Result<()> {
    const PREPARERS: usize = 64;
    create_below(&clients[0], &paths.root, &paths.base).await?;
    let directories = paths
        .directories()
        .map(|path| (path, String::new()))
        .collect();
    load(
        Operation::Mkdirs,
        split_evenly(directories, PREPARERS),
        clients,
        pacer,
    )
    .await?;
    if operations.iter().any(|operation| operation.needs_files())
        && !operations.contains(&Operation::Create)
    {
        let inputs = paths.inputs(Operation::Create, false);
        load(
            Operation::Create,
            split_evenly(inputs, PREPARERS),
            clients,
            pacer,
        )
        .await?;
        // A client that reads from an observer may not see the others' files yet.
        for client in clients {
            client.msync().await?;
        }
    }
    Ok(())
}

/// Runs an operation on all inputs. `inputs` holds one list per caller.
pub(crate) async fn load(
    operation: Operation,
    inputs: Vec<Vec<(String, String)>>,
    clients: &[Dfs],
    pacer: &Pacer,
) -> Result<Measured> {
    let client = |caller: usize| clients[caller % clients.len()].clone();
    run_paced(
        inputs,
        pacer,
        client,
        move |dfs: Dfs, (path, destination)| async move {
            match operation {
                Operation::Mkdirs => ensure!(
                    dfs.mkdirs(&path, 0o755, false).await?,
                    "{path} was not created"
                ),
                Operation::Create => {
                    let options = CreateOptions {
                        create_parent: false,
                        ..CreateOptions::default()
                    };
                    dfs.create(&path, &options).await?.close().await?;
                }
                Operation::Open => drop(dfs.locations(&path, 0, u64::MAX).await?),
                Operation::FileStatus => drop(dfs.file_status(&path).await?),
                Operation::Rename => dfs.rename(&path, &destination, false).await?,
                Operation::Delete => {
                    ensure!(dfs.delete(&path, false).await?, "{path} does not exist")
                }
            }
            Ok(())
        },
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Inputs are generated before measurement starts and contain no duplicates, whatever the
    /// number of callers.
    #[test]
    fn inputs_are_distinct_and_inside_prepared_directories() {
        let paths = Paths::new("/files", 64, 1, 1001);
        let directories: BTreeSet<String> = paths.directories().collect();
        assert_eq!(directories.len(), 11);
        for operation in Operation::ALL {
            let inputs = paths.inputs(operation, false);
            let distinct: BTreeSet<&String> = inputs.iter().map(|(path, _)| path).collect();
            assert_eq!(distinct.len(), 1001);
            let parent = |path: &str| path.rsplit_once('/').unwrap().0.to_owned();
            assert!(
                distinct
                    .iter()
                    .all(|path| directories.contains(&parent(path)))
            );
        }
    }

    #[test]
    fn delete_uses_renamed_paths() {
        let paths = Paths::new("/files", 1, 1, 5);
        let moved: Vec<String> = paths
            .inputs(Operation::Rename, false)
            .into_iter()
            .map(|(_, destination)| destination)
            .collect();
        let deleted = |renamed| {
            paths
                .inputs(Operation::Delete, renamed)
                .into_iter()
                .map(|(path, _)| path)
        };
        assert!(deleted(true).eq(moved));
        assert!(deleted(false).eq(paths.names("file")));
    }

    #[test]
    fn operations_parse_from_hadoop_names() {
        for operation in Operation::ALL {
            assert_eq!(Operation::parse(operation.name()).unwrap(), operation);
        }
        let unsupported = Operation::parse("blockReport").unwrap_err().to_string();
        assert!(
            unsupported.starts_with("UnsupportedOperation: blockReport"),
            "{unsupported}"
        );
        assert!(
            Operation::parse("bogus")
                .unwrap_err()
                .to_string()
                .contains("fileStatus")
        );
    }

    #[test]
    fn use_existing_allows_only_read_operations() {
        let mut settings = Settings::new(std::env::temp_dir());
        settings.use_existing = true;
        assert!(operations(&settings).is_err());
        settings.operations = vec!["delete".into()];
        assert!(operations(&settings).is_err());
        settings.operations = vec!["fileStatus".into(), "open".into()];
        assert_eq!(
            operations(&settings).unwrap(),
            [Operation::Open, Operation::FileStatus]
        );
    }
}
