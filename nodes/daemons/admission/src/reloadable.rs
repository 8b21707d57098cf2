//! A value that is read from the configuration, and keeps its last good state.

use hadal_env::{Clock, LookupPool};
use hadal_proto::{Fault, FaultClass};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::sync::Arc;

type Load<T> = Box<dyn Fn() -> Result<T, String> + Send>;

/// Rules that can be reloaded. Share them in an [`Arc`].
pub struct Reloadable<T> {
    setting: &'static str,
    /// Locked throughout a reload, so that a slow one cannot overwrite the result of a later one.
    load: Mutex<Load<T>>,
    loaded: RwLock<Loaded<T>>,
    threads: LookupPool,
}

struct Loaded<T> {
    rules: Arc<T>,
    problem: Option<String>,
}

impl<T: Send + Sync + 'static> Reloadable<T> {
    /// Starts with `rules`. `load` may block, and `setting` names the rules in messages.
    pub fn new(
        setting: &'static str,
        rules: T,
        load: impl Fn() -> Result<T, String> + Send + 'static,
    ) -> Self {
        Self {
            setting,
            load: Mutex::new(Box::new(load)),
            loaded: RwLock::new(Loaded {
                rules: Arc::new(rules),
                problem: None,
            }),
            threads: LookupPool::new("reload"),
        }
    }

    fn loaded(&self) -> RwLockReadGuard<'_, Loaded<T>> {
        self.loaded.read()
    }

    /// Returns the rules in force, without waiting for a reload.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.loaded().rules)
    }

    /// Returns why the latest reload failed, if it did.
    pub fn problem(&self) -> Option<String> {
        self.loaded().problem.clone()
    }

    /// Reloads the rules on this thread, and logs the outcome.
    ///
    /// # Errors
    /// Returns the reason why the previous rules stay in force.
    pub fn reload_blocking(&self) -> Result<(), String> {
        let load = self.load.lock();
        let (rules, outcome) = match load() {
            Ok(rules) => (Arc::new(rules), Ok(())),
            Err(reason) => (self.current(), Err(self.log_failure(&reason))),
        };
        let problem = outcome.clone().err();
        *self.loaded.write() = Loaded { rules, problem };
        outcome.inspect(|()| tracing::info!("reloaded {}", self.setting))
    }

    /// Reloads the rules on another thread, because a disk or DNS may hang.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if the reload fails or times out.
    pub async fn reload(self: &Arc<Self>, clock: &impl Clock) -> Result<(), Fault> {
        let rules = Arc::clone(self);
        let reload = move || rules.reload_blocking();
        let outcome = self
            .threads
            .run_with_timeout(clock, self.setting, reload)
            .await;
        outcome
            .unwrap_or_else(|error| Err(self.log_failure(&error.to_string())))
            .map_err(|reason| Fault::new(FaultClass::InvalidArgument, reason))
    }

    fn log_failure(&self, reason: &str) -> String {
        let message = format!(
            "cannot reload {}, so the previous rules stay in force: {reason}",
            self.setting
        );
        tracing::error!("{message}");
        message
    }
}

/// Rules that never change and start no threads, for the simulator.
impl<T: Default + Send + Sync + 'static> Default for Reloadable<T> {
    fn default() -> Self {
        Self {
            threads: LookupPool::inline(),
            ..Self::new("the default rules", T::default(), || Ok(T::default()))
        }
    }
}
