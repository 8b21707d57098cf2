//! The directory in which `namespace`, `small-files` and `pipeline` work, on a development cluster
//! or on an installed one.
//!
//! The directory is new, and is deleted at the end. No call may create missing parents, because one
//! that is still in flight after an interruption would bring the directory back.

use crate::cluster::Cluster;
use crate::device;
use crate::load::Measured;
use crate::pacer::Pacer;
use crate::report::{Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, anyhow, ensure};
use hadal_cli::Signals;
use hadal_client::ClientBuilder;
use hadal_client_core::Dfs;
use hadal_proto::trash::HOMES;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::runtime::Runtime;

/// Where `--keep-results` leaves its files for `--use-existing`.
const KEPT: &str = "/bench";
/// Under a rate limit, the default size of a run is what the limit admits in this time.
const LIMITED_RUN_SECONDS: u64 = 2;
/// The limit counts as having set a rate if callers waited for it during this share of the time.
const LIMITED_SHARE: f64 = 0.1;
const LIMITED: &str = "held back by --max-rate";

pub(crate) struct Workspace<'a> {
    settings: &'a Settings,
    /// `None` for an installed cluster.
    cluster: Option<&'a Cluster>,
    max_rate: Option<u64>,
    /// A client of the directory's owner.
    pub(crate) owner: Dfs,
    pub(crate) dir: String,
}

/// Runs `benchmark` in a workspace, and returns its rows and notes on the cluster. `safe_rate` is
/// the default of `--max-rate` for an installed cluster.
pub(crate) fn run(
    settings: &Settings,
    runtime: &Runtime,
    safe_rate: u64,
    benchmark: impl AsyncFnOnce(&Workspace<'_>) -> Result<Vec<Row>>,
) -> Result<(Vec<Row>, Vec<String>)> {
    let is_installed = settings.installed.is_some();
    let cluster = (!is_installed).then(|| Cluster::open(settings));
    let cluster = cluster.transpose()?;
    let max_rate = settings.max_rate.or(is_installed.then_some(safe_rate));
    runtime.block_on(async {
        let owner = connect(cluster.as_ref(), 1, true).await?.remove(0);
        let is_kept = settings.keep_results || settings.use_existing;
        assert!(
            !(is_kept && is_installed),
            "nothing stays on such a cluster"
        );
        let workspace = Workspace {
            settings,
            cluster: cluster.as_ref(),
            max_rate: max_rate.filter(|rate| *rate > 0),
            dir: if is_kept {
                KEPT.into()
            } else {
                unused_path(&owner, settings).await?
            },
            owner,
        };
        let work = benchmark(&workspace);
        let rows = if is_installed {
            workspace.supervise(work).await?
        } else {
            workspace.create().await?;
            let outcome = work.await;
            let cleanup = if is_kept {
                Ok(())
            } else {
                workspace.remove().await
            };
            and_cleanup(outcome, cleanup)?
        };
        let notes = workspace.notes(&rows)?;
        Ok((rows, notes))
    })
}

async fn connect(cluster: Option<&Cluster>, count: usize, as_superuser: bool) -> Result<Vec<Dfs>> {
    if let Some(cluster) = cluster {
        return cluster.clients(count, as_superuser);
    }
    let mut clients = Vec::new();
    for _ in 0..count {
        let builder = ClientBuilder::from_env().caller_context("hadal-bench");
        clients.push(builder.build().await?.core().clone());
    }
    Ok(clients)
}

async fn unused_path(owner: &Dfs, settings: &Settings) -> Result<String> {
    let parent = match &settings.installed {
        Some(Some(parent)) => parent.clone(),
        Some(None) => format!("{HOMES}/{}", owner.user()),
        None => "/".into(),
    };
    let status = owner.try_file_status(&parent).await;
    let status = status.with_context(|| format!("cannot look up {parent}"))?;
    ensure!(
        status.is_some_and(|it| it.is_dir),
        "{parent} is not a directory; name one that you can write to with --installed DIR"
    );
    // `mkdirs` accepts an existing directory, so only a random name keeps concurrent runs apart.
    let random = RandomState::new().hash_one(std::process::id());
    let path = format!("{}/hadal-bench-{random:016x}", parent.trim_end_matches('/'));
    let status = owner.try_file_status(&path).await?;
    ensure!(status.is_none(), "{path} already exists");
    Ok(path)
}

/// Creates the directories of `path` that are below `root`. Fails if `root` is gone.
pub(crate) async fn create_below(dfs: &Dfs, root: &str, path: &str) -> Result<()> {
    assert!(path.starts_with(root), "{path} is outside {root}");
    let ends = path.match_indices('/').map(|it| it.0).chain([path.len()]);
    for end in ends.filter(|end| *end > root.len()) {
        dfs.mkdirs(&path[..end], 0o777, false).await?;
    }
    Ok(())
}

fn and_cleanup<T>(outcome: Result<T>, cleanup: Result<()>) -> Result<T> {
    match (outcome, cleanup) {
        (Err(error), Err(cleanup)) => Err(anyhow!("{error:#}; {cleanup:#}")),
        (outcome, cleanup) => cleanup.and(outcome),
    }
}

async fn interrupted<T>(signals: &mut Signals) -> Result<T> {
    signals.next().await;
    Err(anyhow!("interrupted"))
}

impl Workspace<'_> {
    async fn create(&self) -> Result<()> {
        let (dir, is_shared) = (&self.dir, self.settings.non_super_user);
        let created = self.owner.mkdirs(dir, 0o700, false).await;
        created.with_context(|| format!("cannot create {dir}"))?;
        if is_shared {
            self.owner.set_permission(dir, 0o777).await?;
        }
        Ok(())
    }

    async fn remove(&self) -> Result<()> {
        let removed = self.owner.delete(&self.dir, true).await;
        removed.map(drop).with_context(|| self.cleanup_advice())
    }

    fn cleanup_advice(&self) -> String {
        format!(
            "to clean up, run `hadal dfs -rm -r -skipTrash {}'",
            self.dir
        )
    }

    /// Creates the directory, runs `work` until a signal or the time limit, and removes the
    /// directory. Signal handlers cannot be uninstalled, so the process should exit soon afterward.
    async fn supervise(&self, work: impl Future<Output = Result<Vec<Row>>>) -> Result<Vec<Row>> {
        let mut signals = Signals::listen()?;
        eprintln!("hadal-bench: working in {}", self.dir);
        // This is not interruptible, because the call could otherwise arrive after the cleanup.
        self.create().await?;
        let limit = self.settings.max_time;
        let outcome = tokio::select! {
            outcome = work => outcome,
            outcome = interrupted(&mut signals) => outcome,
            () = tokio::time::sleep(limit) => {
                Err(anyhow!("not finished after {limit:?}; measure less, or raise --max-seconds"))
            }
        };
        let cleanup = tokio::select! {
            cleanup = self.remove() => cleanup,
            cleanup = interrupted(&mut signals) => cleanup.with_context(|| self.cleanup_advice()),
        };
        self.owner.close().await;
        and_cleanup(outcome, cleanup)
    }

    fn notes(&self, rows: &[Row]) -> Result<Vec<String>> {
        let mut notes = match self.cluster {
            Some(cluster) => vec!["CPU time covers all processes".into(), cluster.values()?],
            None => vec![format!(
                "an installed cluster, as user {}; the machine described above is the client",
                self.owner.user()
            )],
        };
        if let Some(rate) = self.max_rate {
            notes.push(if rows.iter().any(|row| row.load.ends_with(LIMITED)) {
                format!("--max-rate {rate}, not the cluster, set the rate of the rows that are \"{LIMITED}\"; latencies exclude that wait")
            } else {
                format!("--max-rate {rate} held back no row")
            });
        }
        Ok(notes)
    }

    /// Returns the development cluster, or `None` for an installed cluster.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.cluster
    }

    /// Creates clients that each have their own connections.
    pub(crate) async fn clients(&self, count: usize) -> Result<Vec<Dfs>> {
        connect(self.cluster, count, !self.settings.non_super_user).await
    }

    /// Returns a rate limit for one load.
    pub(crate) fn pacer(&self) -> Pacer {
        Pacer::new(self.max_rate)
    }

    /// Reduces the default size of a run, so that a rate limit does not make it long.
    pub(crate) fn default_size(&self, unlimited: usize) -> usize {
        let admitted = self
            .max_rate
            .map(|it| it.saturating_mul(LIMITED_RUN_SECONDS));
        admitted.map_or(unlimited, |it| it.min(unlimited as u64) as usize)
    }

    /// Waits until a development cluster's device has finished the last run's writes.
    pub(crate) fn wait_for_disk(&self) -> Result<()> {
        self.cluster
            .map_or(Ok(()), |_| device::wait_until_idle(&self.settings.dir))
    }

    /// Measures one run of `load`, which must obey the pacer.
    pub(crate) async fn sample(
        &self,
        load: impl AsyncFnOnce(&Pacer) -> Result<Measured>,
    ) -> Result<Sample> {
        let cpu_seconds = || self.cluster.map(Cluster::cpu_seconds).transpose();
        let (before, pacer) = (cpu_seconds()?, self.pacer());
        let measured = load(&pacer).await?;
        Ok(Sample {
            cpu_seconds: cpu_seconds()?.zip(before).map(|(now, then)| now - then),
            waited: pacer.waited(),
            measured,
        })
    }
}

/// One run of a load.
pub(crate) struct Sample {
    measured: Measured,
    cpu_seconds: Option<f64>,
    /// The time spent waiting for the rate limit.
    waited: Duration,
}

/// The units of a row, each with the number of operations that it stands for.
pub(crate) struct Units {
    pub(crate) rate: (&'static str, f64),
    pub(crate) cpu: (&'static str, f64),
}

impl Units {
    /// Builds a row from `samples`, of which the first is the warm-up.
    pub(crate) fn row(&self, figure: &str, load: &str, samples: &[Sample]) -> Result<Row> {
        let samples = &samples[1..];
        let run = |Sample {
                       measured,
                       cpu_seconds,
                       ..
                   }: &Sample| Run {
            value: measured.per_second() / self.rate.1,
            cpu: cpu_seconds.map(|it| it / measured.operations as f64 * self.cpu.1),
            latencies: Some(measured.latencies.clone()),
        };
        let runs: Vec<Run> = samples.iter().map(run).collect();
        let is_limited = |it: &Sample| it.waited > it.measured.elapsed.mul_f64(LIMITED_SHARE);
        // The median is the cluster's own if most runs are.
        let load = if 2 * samples.iter().filter(|it| is_limited(it)).count() >= samples.len() {
            format!("{load}, {LIMITED}")
        } else {
            load.into()
        };
        Row::new(
            figure,
            load,
            (self.rate.0, Better::Higher),
            self.cpu.0,
            &runs,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::Latencies;

    #[test]
    fn a_row_says_when_the_limit_set_its_rate() {
        let load = |waits_ms: [u64; 4]| {
            let samples = waits_ms.map(|ms| Sample {
                measured: Measured {
                    operations: 100,
                    elapsed: Duration::from_secs(1),
                    latencies: Latencies::default(),
                },
                cpu_seconds: None,
                waited: Duration::from_millis(ms),
            });
            let (rate, cpu) = (("ops/s", 1.0), ("op", 1.0));
            Units { rate, cpu }
                .row("", "1 caller", &samples)
                .unwrap()
                .load
        };
        assert_eq!(load([0, 900, 200, 0]), "1 caller, held back by --max-rate");
        assert_eq!(load([900, 10, 10, 900]), "1 caller");
    }
}
