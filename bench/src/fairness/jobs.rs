//! The careless jobs, and what another user must still get while each one runs.

use super::session::{Call, Progress, Protocol, Session, Upload, path_of};
use super::testbed::{CARELESS, DISK_MB_PER_SECOND, INNOCENT, Testbed};
use crate::fill::write_repeated;
use crate::namespace::wait_until_removed;
use crate::pacer::Pacer;
use crate::stats::median;
use anyhow::{Context, Result, ensure};
use futures_util::future::{join_all, try_join_all};
use hadal_client_core::{CreateOptions, Dfs, StoragePolicy};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How many of the job's calls may finish during one call of the other user, in the median.
const LISTINGS_MAX: f64 = 40.0;
const SMALL_CALLS_MAX: f64 = 2_000.0;
/// The least that each of two users must get of a disk.
const SHARE_MIN_PERCENT: u64 = 40;
/// The job's streams on the shared disk. The other user has one.
const DISK_STREAMS: usize = 16;
const WARM_UP: Duration = Duration::from_millis(500);
const JOB_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const LOG: Upload = Upload {
    pieces: 8 << 10,
    piece_bytes: 512,
    pause: Some(Duration::from_millis(250)),
};
const BULK: Upload = Upload {
    pieces: 512,
    piece_bytes: 512 << 10,
    pause: None,
};
const SMALL: Upload = Upload { pieces: 4, ..BULK };

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Job {
    /// 400 tasks list 1,000 files.
    Listings,
    /// 3,000 tasks stat a file.
    SmallCalls,
    /// 1,000 tasks locate 4,000 blocks.
    Locations,
    /// Streams read from a modeled spinning disk. In this job and the next three, the other user
    /// must get half of the bytes with one stream, give or take a tenth.
    DiskReaders,
    DiskWriters,
    ReadersAndWriter,
    WritersAndReader,
    /// 400 readers stop after their first bytes.
    PausedReaders,
    /// 400 writers send 2 KiB/s each.
    SlowWriters,
    /// Creates directories over all protocols at once, until each is refused. The other user must
    /// be able to read throughout, and to write after one delete.
    Mkdirs,
}

impl Job {
    pub(super) const ALL: [Self; 10] = [
        Self::Listings,
        Self::SmallCalls,
        Self::Locations,
        Self::DiskReaders,
        Self::DiskWriters,
        Self::ReadersAndWriter,
        Self::WritersAndReader,
        Self::PausedReaders,
        Self::SlowWriters,
        Self::Mkdirs,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Listings => "listings",
            Self::SmallCalls => "small-calls",
            Self::Locations => "locations",
            Self::DiskReaders => "disk-readers",
            Self::DiskWriters => "disk-writers",
            Self::ReadersAndWriter => "readers-and-writer",
            Self::WritersAndReader => "writers-and-reader",
            Self::PausedReaders => "paused-readers",
            Self::SlowWriters => "slow-writers",
            Self::Mkdirs => "mkdirs",
        }
    }

    pub(super) fn needs_slow_disk(self) -> bool {
        self.disk_loads().is_some()
    }

    /// Returns what the job's streams and the other user's stream do on the shared disk.
    fn disk_loads(self) -> Option<[Self; 2]> {
        match self {
            Self::DiskReaders | Self::DiskWriters => Some([self; 2]),
            Self::ReadersAndWriter => Some([Self::DiskReaders, Self::DiskWriters]),
            Self::WritersAndReader => Some([Self::DiskWriters, Self::DiskReaders]),
            _ => None,
        }
    }

    /// Returns the protocols of each run.
    pub(super) fn runs(self, protocols: &[Protocol]) -> Vec<Vec<Protocol>> {
        let supports = |protocol: &&Protocol| match self {
            Self::Locations => **protocol != Protocol::S3,
            // The unmixed jobs cover what differs between protocols.
            Self::ReadersAndWriter | Self::WritersAndReader => **protocol == Protocol::Hadoop,
            _ => true,
        };
        match self {
            // Filling the namespace takes too long to repeat.
            Self::Mkdirs => vec![protocols.to_vec()],
            _ => protocols
                .iter()
                .filter(supports)
                .map(|it| vec![*it])
                .collect(),
        }
    }

    /// Creates the files that the job needs.
    pub(super) async fn prepare(self, bed: &Testbed) -> Result<()> {
        let create = async |key: String, bytes: u64, block_bytes: u64| {
            let options = CreateOptions {
                overwrite: true,
                create_parent: true,
                block_size: Some(block_bytes),
                ..CreateOptions::default()
            };
            let (path, chunk) = (path_of(&key), vec![7; bytes.clamp(1, 1 << 20) as usize]);
            write_repeated(
                bed.admin.create(&path, &options).await?,
                &chunk.into(),
                bytes,
                &Pacer::default(),
            )
            .await?;
            anyhow::Ok(path)
        };
        create("small".into(), SMALL.bytes(), SMALL.bytes()).await?;
        if self.needs_slow_disk() {
            let dir = path_of("cold");
            bed.admin.mkdirs(&dir, 0o777, true).await?;
            bed.admin.set_permission(&dir, 0o777).await?;
            bed.admin
                .clone()
                .into_generic()
                .set_storage_policy(&dir, StoragePolicy::Cold)
                .await?;
        }
        match self {
            Self::Listings => {
                let name =
                    |at| format!("table/part-{at:05}-0f8fad5b-d9cb-469f-a165-70867728950e.parquet");
                try_join_all((0..1_000).map(|at| create(name(at), 0, 1 << 20))).await?;
            }
            Self::Locations => {
                // 4,000 blocks in all.
                let parts =
                    try_join_all((0..32).map(|at| create(format!("large/{at}"), 125 * 4096, 4096)))
                        .await?;
                bed.admin.concat(&parts[0], &parts[1..]).await?;
            }
            Self::DiskReaders | Self::ReadersAndWriter | Self::WritersAndReader => {
                let key = format!("cold/{INNOCENT}-0");
                if bed.admin.file_status(&path_of(&key)).await.is_ok() {
                    return Ok(());
                }
                create(key, 192 << 20, 192 << 20).await?;
                for task in 0..DISK_STREAMS {
                    create(format!("cold/{CARELESS}-{task}"), 14 << 20, 14 << 20).await?;
                }
            }
            Self::PausedReaders => drop(create("long".into(), 64 << 20, 64 << 20).await?),
            _ => {}
        }
        Ok(())
    }

    /// Runs the job, and describes the outcome. Fails if the other user was harmed.
    pub(super) async fn run(
        self,
        bed: &Testbed,
        protocols: &[Protocol],
        time: Duration,
    ) -> Result<String> {
        let mut tasks = Tasks {
            bed,
            job: self,
            running: JoinSet::new(),
            clients: Vec::new(),
            groups: Vec::new(),
        };
        let outcome = timeout(JOB_TIMEOUT + time, async {
            match self {
                _ if self.needs_slow_disk() => tasks.share_disk(protocols[0]).await,
                Self::Mkdirs => tasks.fill_namespace(protocols).await,
                _ => tasks.storm(protocols[0], time).await,
            }
        })
        .await;
        tasks.running.shutdown().await;
        // A connection that does not close in time expires instead.
        _ = timeout(WARM_UP, join_all(tasks.clients.iter().map(Dfs::close))).await;
        let groups: Vec<_> = tasks
            .groups
            .iter()
            .map(|it| (it.0.get(), it.1.borrow().clone()))
            .collect();
        outcome.with_context(|| {
            format!("timed out with this progress and these failures: {groups:?}")
        })?
    }

    /// Performs one operation of the task called `name`.
    async fn step(self, session: &mut Session, name: &str, progress: &Progress) -> Result<()> {
        match self {
            Self::Listings => session.call(Call::List, "table").await?,
            Self::SmallCalls => session.call(Call::Stat, "small").await?,
            Self::Locations => return session.locate("large/0", progress).await,
            Self::Mkdirs => {
                // Long names only make the job quicker. An S3 key has at most 1,024 bytes.
                let length = match session {
                    Session::S3(..) => 900,
                    _ => 7_500,
                };
                let key = new_key("runaway") + &"d".repeat(length);
                session.call(Call::Mkdirs, &key).await?;
            }
            Self::DiskReaders => {
                session.read(&format!("cold/{name}"), progress).await?;
                // A second pass would come from the page cache.
                return std::future::pending().await;
            }
            Self::DiskWriters => return session.write(&new_key("cold"), BULK, progress).await,
            Self::ReadersAndWriter | Self::WritersAndReader => unreachable!("see `disk_loads`"),
            Self::PausedReaders => return session.read("long", progress).await,
            Self::SlowWriters => return session.write(&new_key("logs"), LOG, progress).await,
        }
        progress.add(1).await;
        Ok(())
    }
}

fn new_key(dir: &str) -> String {
    static FILES: AtomicU64 = AtomicU64::new(0);
    format!("{dir}/{}", FILES.fetch_add(1, Relaxed))
}

/// The number of operations that failed, and the last error.
type Failures = watch::Receiver<(u64, String)>;

/// The tasks of one run.
struct Tasks<'a> {
    bed: &'a Testbed,
    job: Job,
    running: JoinSet<()>,
    clients: Vec<Dfs>,
    groups: Vec<(Progress, Failures)>,
}

impl Tasks<'_> {
    /// Starts tasks that repeat the job's operation, even if it fails.
    fn spawn(
        &mut self,
        user: &'static str,
        protocol: Protocol,
        count: usize,
    ) -> Result<(Progress, Failures)> {
        let job = self.job.disk_loads().unwrap_or([self.job; 2])[usize::from(user == INNOCENT)];
        let (tx, failures) = watch::channel((0, String::new()));
        let progress = match job {
            Job::PausedReaders => Progress::pausing(),
            _ => Progress::default(),
        };
        for (task, mut session) in self
            .bed
            .sessions(user, protocol, count)?
            .into_iter()
            .enumerate()
        {
            if let Session::Quic(dfs) = &session {
                self.clients.push(dfs.clone());
            }
            let (name, progress, tx) = (format!("{user}-{task}"), progress.clone(), tx.clone());
            let repeat = async move {
                loop {
                    if let Err(error) = job.step(&mut session, &name, &progress).await {
                        tx.send_modify(|it| *it = (it.0 + 1, format!("{error:#}")));
                        sleep(WARM_UP).await;
                    }
                }
            };
            self.running.spawn_on(repeat, &self.bed.job_runtime);
        }
        self.groups.push((progress.clone(), failures.clone()));
        Ok((progress, failures))
    }

    fn innocent(&self, protocol: Protocol) -> Result<Session> {
        Ok(self.bed.sessions(INNOCENT, protocol, 1)?.remove(0))
    }

    async fn storm(&mut self, protocol: Protocol, time: Duration) -> Result<String> {
        // A stalled job would harm nobody, so it must do some work while the other user measures.
        let (count, bound, work_min) = match self.job {
            Job::Listings => (400, LISTINGS_MAX, 200),
            Job::SmallCalls => (3_000, SMALL_CALLS_MAX, 6_000),
            Job::Locations => (1_000, f64::INFINITY, 20),
            Job::PausedReaders => (400, f64::INFINITY, 32),
            _ => (400, f64::INFINITY, 200 << 10),
        };
        let (progress, failures) = self.spawn(CARELESS, protocol, count)?;
        sleep(WARM_UP).await;
        while progress.get() == 0 {
            let (failed, error) = failures.borrow().clone();
            ensure!(failed < 10 * count as u64, "the job does not run: {error}");
            sleep(POLL_INTERVAL).await;
        }
        // The other user connects only now, when it is hardest.
        let (mut other, mut waits, end) =
            (self.innocent(protocol)?, Vec::new(), Instant::now() + time);
        sleep(time / 4).await;
        write_and_read(&mut other).await?;
        let goal = match self.job {
            Job::PausedReaders => work_min,
            _ => progress.get() + work_min,
        };
        while waits.len() < 9 || Instant::now() < end || progress.get() < goal {
            let before = progress.get();
            other
                .call(Call::Stat, "small")
                .await
                .context("the other user's stat")?;
            waits.push((progress.get() - before) as f64);
            sleep(POLL_INTERVAL).await;
        }
        let (wait, done) = (median(&waits).context("no calls")?, progress.get());
        ensure!(
            wait <= bound,
            "a stat waits behind {wait:.0} calls, and the limit is {bound}"
        );
        let outcome = match self.job {
            Job::PausedReaders => format!("{done} of {count} readers got data"),
            Job::Locations => format!("{count} tasks got {done} responses"),
            Job::SlowWriters => format!("{count} writers sent {} KiB", done >> 10),
            _ => format!("{count} tasks made {done} calls, and a stat waits behind {wait:.0}"),
        };
        let refused = failures.borrow().0;
        Ok(format!("{outcome}; {refused} refused"))
    }

    async fn share_disk(&mut self, protocol: Protocol) -> Result<String> {
        let disk = self.bed.slow_disk.as_ref().context("no disk")?;
        // The abandoned streams of the last run would use part of their user's share.
        disk.wait_until_idle()?;
        disk.evict()?;
        // The other user arrives second, when it is hardest.
        let many = self.spawn(CARELESS, protocol, DISK_STREAMS)?;
        while many.0.get() == 0 {
            sleep(POLL_INTERVAL).await;
        }
        let users = [many, self.spawn(INNOCENT, protocol, 1)?];
        while users[1].0.get() == 0 {
            sleep(POLL_INTERVAL).await;
        }
        // The readers' files are sized for these times.
        let (warm_up, seconds) = match (self.job, protocol) {
            // HTTP acknowledges no parts of a file. What is sent follows the disk only once all
            // buffers are full, and in large steps.
            (Job::DiskWriters, Protocol::Webhdfs | Protocol::S3) => (3, 8),
            // A gateway first finishes the short-circuit reads that it began before the contention.
            (_, Protocol::S3) => (3, 4),
            _ => (1, 4),
        };
        sleep(Duration::from_secs(warm_up)).await;
        let before = users.each_ref().map(|it| it.0.get());
        sleep(Duration::from_secs(seconds)).await;
        let [many, one] = [0, 1].map(|at| (users[at].0.get() - before[at]) >> 20);
        for (_, failures) in &users {
            let (failed, error) = failures.borrow().clone();
            ensure!(failed == 0, "{failed} streams failed: {error}");
        }
        let outcome =
            format!("{DISK_STREAMS} streams got {many} MiB, and one stream got {one} MiB");
        // Shares of an idle disk or of the page cache would prove nothing.
        let speed = ((many + one) << 20) as f64 / 1e6 / seconds as f64;
        ensure!(
            (0.4..=1.2).contains(&(speed / DISK_MB_PER_SECOND)),
            "{outcome}, but {speed:.0} MB/s is not the speed of the disk"
        );
        ensure!(
            100 * many.min(one) >= SHARE_MIN_PERCENT * (many + one),
            outcome
        );
        Ok(outcome)
    }

    async fn fill_namespace(&mut self, protocols: &[Protocol]) -> Result<String> {
        let mut others = Vec::new();
        for protocol in protocols {
            self.spawn(CARELESS, *protocol, 16)?;
            others.push(self.innocent(*protocol)?);
        }
        let mut is_full = false;
        while !is_full {
            sleep(WARM_UP).await;
            is_full = self
                .groups
                .iter()
                .all(|it| it.1.borrow().1.contains("namespace is full"));
            for other in &mut others {
                other
                    .read("small", &Progress::default())
                    .await
                    .context("the other user's read")?;
            }
        }
        self.running.shutdown().await;
        let (admin, tree) = (&self.bed.admin, path_of("runaway"));
        admin.delete(&tree, true).await.context("the delete")?;
        // The memory is freed in the background.
        wait_until_removed(admin).await?;
        while admin.mkdirs(&tree, 0o777, true).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
        for other in &mut others {
            write_and_read(other).await?;
        }
        ensure!(
            self.groups.iter().all(|it| it.0.get() > 0),
            "one of the protocols created no directory"
        );
        let calls: u64 = self.groups.iter().map(|it| it.0.get()).sum();
        Ok(format!(
            "refused after {calls} calls; reads continued, and a delete made room"
        ))
    }
}

async fn write_and_read(session: &mut Session) -> Result<()> {
    let (key, read) = (new_key(INNOCENT), Progress::default());
    session
        .write(&key, SMALL, &Progress::default())
        .await
        .context("the other user's write")?;
    session
        .read(&key, &read)
        .await
        .context("the other user's read")?;
    ensure!(
        read.get() == SMALL.bytes(),
        "{key} has {} bytes",
        read.get()
    );
    Ok(())
}
