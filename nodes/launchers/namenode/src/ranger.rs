//! Keeps a NameNode's Ranger policies up to date, on a thread of their own.

mod admin;

use admin::Admin;
use anyhow::{Context, Result, bail};
use chrono::{Local, NaiveDateTime, TimeDelta, TimeZone, Utc};
use hadal_config::config::{Config, Member};
use hadal_launcher::security::namenode_login;
use hadal_namenode::{PolicySource, PolicyState};
use hadal_namesystem::Ranger;
use hadal_ranger::PolicySet;
use hadal_shard::Watch;
use parking_lot::{Mutex, MutexGuard};
use std::fs;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use store_hdfs::durable;

/// The file in `namenode.dir` that holds the last good download.
const CACHE_FILE: &str = "ranger-policies.json";
/// The longest interval between attempts while there are no policies, and users are waiting.
const FIRST_LOAD_RETRY: Duration = Duration::from_secs(2);
const DAY_MS: i64 = 86_400_000;

/// Loads the policy file or the cache, and starts following changes. Returns `None` if Ranger is
/// not configured. Missing policies are not an error here: the NameNode reports them.
pub(crate) fn start(config: &Config, member: &Member) -> Result<Option<PolicySource>> {
    if !config.ranger.is_enabled() {
        return Ok(None);
    }
    let published = Arc::<Mutex<Published>>::default();
    let mut loader = Loader {
        settings: config.ranger.clone(),
        published: Arc::clone(&published),
        sets: Vec::new(),
    };
    let thread = thread::Builder::new().name("ranger".into());
    let spawned = if config.ranger.admin_urls.is_empty() {
        let (tx, changes) = mpsc::sync_channel(1);
        Watch::new(vec![config.ranger.policy_file.clone()]).start(move || tx.send(()).is_ok());
        loader.reload_file();
        thread.spawn(move || loader.follow_file(&changes))
    } else {
        let mut admin = Admin::new(config, &member.id, namenode_login(config, member)?);
        let dir = config.namenode.dir.clone();
        match loader.load(&dir.join(CACHE_FILE)) {
            Ok(json) => admin.resume(&json),
            Err(error) => loader.report(Err(
                error.context("waiting for Ranger Admin, without a usable cache")
            )),
        }
        thread.spawn(move || loader.follow_admin(admin, &dir))
    };
    spawned.context("cannot start the thread for Ranger's policies")?;
    let falls_back = config.ranger.fall_back_to_modes;
    Ok(Some(Arc::new(move || {
        lock(&published).at(Utc::now().timestamp_millis(), falls_back)
    })))
}

/// Loads the policies once, without the cache, if Ranger is configured.
pub fn check(config: &Config, member: &Member) -> Result<()> {
    if !config.ranger.is_enabled() {
        return Ok(());
    }
    let mut loader = Loader::detached(config);
    if config.ranger.admin_urls.is_empty() {
        loader.load(&config.ranger.policy_file)?;
    } else {
        Admin::new(config, &member.id, namenode_login(config, member)?)
            .poll(|set, _| loader.publish(set))?;
    }
    if let Some(unsupported) = lock(&loader.published).state.unsupported.take() {
        bail!("{unsupported}");
    }
    Ok(())
}

/// Fails if `ranger.policy_file` would leave a NameNode without policies, and so without users.
pub fn check_file(config: &Config) -> Result<()> {
    let file = &config.ranger.policy_file;
    if !file.as_os_str().is_empty() {
        Loader::detached(config)
            .load(file)
            .context("ranger.policy_file")?;
    }
    Ok(())
}

/// What the loader hands to the NameNode.
#[derive(Default)]
struct Published {
    state: PolicyState,
    set: Option<Arc<PolicySet>>,
    /// The time as of which the state's authorizer decides.
    time_ms: i64,
}

impl Published {
    /// The NameNode calls this, so that a hung download cannot keep a policy from expiring.
    fn at(&mut self, now_ms: i64, falls_back: bool) -> PolicyState {
        if let Some(set) = &self.set
            && (self.state.authorizer.is_none() || set.changes_between(self.time_ms, now_ms))
        {
            let authorizer = Ranger::new(Arc::clone(set), falls_back, now_ms);
            self.state.authorizer = Some(Arc::new(authorizer));
            self.time_ms = now_ms;
        }
        self.state.clone()
    }
}

fn lock(published: &Mutex<Published>) -> MutexGuard<'_, Published> {
    published.lock()
}

struct Loader {
    settings: hadal_config::ranger::Ranger,
    published: Arc<Mutex<Published>>,
    /// The sets that may still be in use. Holding the last reference to each keeps the namespace
    /// thread from having to free one.
    sets: Vec<Arc<PolicySet>>,
}

impl Loader {
    /// Returns a loader whose policies nobody enforces.
    fn detached(config: &Config) -> Self {
        Self {
            settings: config.ranger.clone(),
            published: Arc::default(),
            sets: Vec::new(),
        }
    }

    fn follow_file(mut self, changes: &mpsc::Receiver<()>) {
        loop {
            let change = changes.recv_timeout(self.interval());
            self.free_unused();
            if change == Err(mpsc::RecvTimeoutError::Disconnected) {
                return self.report(Err(anyhow::anyhow!("cannot watch ranger.policy_file")));
            }
            // A read can also fail for reasons that go away without a change to the file.
            let has_failed = lock(&self.published).state.problem.is_some();
            if change.is_ok() || has_failed {
                self.reload_file();
            }
        }
    }

    fn reload_file(&mut self) {
        let path = self.settings.policy_file.clone();
        let outcome = self.load(&path).map(drop);
        self.report(outcome.context("ranger.policy_file"));
    }

    fn follow_admin(mut self, mut admin: Admin, dir: &Path) {
        let mut uncached = None;
        loop {
            let polled = admin.poll(|set, json| {
                self.publish(set)?;
                uncached = Some(json);
                Ok(())
            });
            let cached = uncached
                .as_deref()
                .map_or(Ok(()), |json| write_cache(dir, json));
            if cached.is_ok() {
                uncached = None;
            }
            self.report(polled.and(cached));
            thread::sleep(self.interval());
            self.free_unused();
        }
    }

    fn interval(&self) -> Duration {
        let interval = Duration::from_millis(self.settings.poll_interval.0);
        if self.sets.is_empty() {
            interval.min(FIRST_LOAD_RETRY)
        } else {
            interval
        }
    }

    fn free_unused(&mut self) {
        self.sets.retain(|set| Arc::strong_count(set) > 1);
    }

    /// Publishes the policies in a file, and returns its contents.
    fn load(&mut self, path: &Path) -> Result<Vec<u8>> {
        let json = hadal_env::text::read_up_to(path, PolicySet::JSON_MAX as u64)
            .map(String::into_bytes)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let set = PolicySet::parse_with(&json, &self.settings.ignored_tag_policies, local_ms)
            .with_context(|| format!("refused {}", path.display()))?;
        self.publish(set)?;
        Ok(json)
    }

    fn publish(&mut self, set: PolicySet) -> Result<()> {
        let expected = self.settings.service.as_str();
        if let Some(other) = set
            .service()
            .filter(|it| !expected.is_empty() && *it != expected)
        {
            bail!("the policies are for the service {other:?}, but ranger.service is {expected:?}");
        }
        let version = set.version().and_then(|it| u64::try_from(it).ok());
        tracing::info!(version, count = set.len(), "loaded the Ranger policies");
        for warning in set.warnings() {
            tracing::warn!("Ranger: {warning}");
        }
        for error in set.unsupported() {
            tracing::warn!("Ranger: failing closed for {error}");
        }
        let count = set.unsupported().len();
        let describe = |first| format!("{count} of Ranger's policies fail closed, such as {first}");
        let state = PolicyState {
            version,
            unsupported: set.unsupported().first().map(describe),
            ..PolicyState::default()
        };
        let set = Arc::new(set);
        self.sets.push(Arc::clone(&set));
        *lock(&self.published) = Published {
            state,
            set: Some(set),
            time_ms: 0,
        };
        Ok(())
    }

    fn report(&self, outcome: Result<()>) {
        let problem = outcome.err().map(|error| format!("{error:#}"));
        let previous = std::mem::replace(&mut lock(&self.published).state.problem, problem.clone());
        // The health check logs only the first of several problems in a row.
        if let Some((old, new)) = previous.zip(problem)
            && old != new
        {
            tracing::warn!("{new}");
        }
    }
}

/// Returns when this host's clock first shows `time`, or when it skips that time.
fn local_ms(time: NaiveDateTime) -> i64 {
    // Some zones skip midnight. The offset of the previous day then applies.
    let earlier_by = |days: i64| {
        let earlier = time.checked_sub_signed(TimeDelta::days(days))?;
        let found = Local.from_local_datetime(&earlier).earliest()?;
        Some(found.timestamp_millis() + days * DAY_MS)
    };
    // No zone is more than a day ahead of UTC.
    let soonest = time.and_utc().timestamp_millis() - DAY_MS;
    (0..2).find_map(earlier_by).unwrap_or(soonest)
}

fn write_cache(dir: &Path, json: &[u8]) -> Result<()> {
    let written = fs::read_dir(dir).and_then(|mut entries| match entries.next() {
        Some(_) => durable::write(dir, CACHE_FILE, json),
        // The directory is not formatted, so the NameNode is about to exit.
        None => Ok(()),
    });
    written.with_context(|| format!("cannot cache the policies in {}", dir.display()))
}
