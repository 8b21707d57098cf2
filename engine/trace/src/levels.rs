//! Changes log levels while the process runs.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, Registry, reload};

const OVERRIDES_MAX: usize = 256;
const TARGET_BYTES_MAX: usize = 256;

static LEVELS: Mutex<Option<Levels>> = Mutex::new(None);

struct Levels {
    /// The filter that the process started with, in the syntax of `HADAL_LOG`.
    initial: String,
    overrides: BTreeMap<String, LevelFilter>,
    filter: reload::Handle<EnvFilter, Registry>,
}

fn levels() -> MutexGuard<'static, Option<Levels>> {
    LEVELS.lock()
}

/// Wraps the process's filter so that [`set_log_level`] can replace it. Disabled log statements
/// stay free, because `tracing` caches the filter's verdict for each.
pub(crate) fn adjustable(filter: EnvFilter) -> reload::Layer<EnvFilter, Registry> {
    let initial = filter.to_string();
    let (layer, filter) = reload::Layer::new(filter);
    levels().get_or_insert(Levels {
        initial,
        overrides: BTreeMap::new(),
        filter,
    });
    layer
}

/// Returns the level in effect for `target`, which is as for [`set_log_level`].
#[must_use]
pub fn log_level(target: &str) -> LevelFilter {
    let levels = levels();
    let Some(levels) = &*levels else {
        return LevelFilter::OFF;
    };
    let initial = levels.initial.split(',').filter_map(|directive| {
        let (prefix, level) = directive.rsplit_once('=').unwrap_or(("", directive));
        Some((prefix, level.parse().ok()?))
    });
    let overrides = levels.overrides.iter().map(|(it, level)| (&**it, *level));
    let matching = initial
        .chain(overrides)
        .filter(|(it, _)| target.starts_with(it));
    let longest = matching.max_by_key(|(prefix, _)| prefix.len());
    longest.map_or(LevelFilter::OFF, |(_, level)| level)
}

/// Sets the level of the modules whose paths start with `target`, until the process exits. The
/// longest matching target wins, so the empty one sets the default.
///
/// # Errors
/// Returns the reason if `target` is malformed, or if too many targets have their own level.
pub fn set_log_level(target: &str, level: LevelFilter) -> Result<(), String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "_:-".contains(c);
    if target.len() > TARGET_BYTES_MAX || !target.chars().all(is_valid) {
        return Err(format!(
            "{target:?} is not a module path, such as hadal_namenode::journal"
        ));
    }
    let mut levels = levels();
    let levels = levels.as_mut().ok_or("logging has not been started")?;
    if levels.overrides.len() == OVERRIDES_MAX && !levels.overrides.contains_key(target) {
        return Err(format!(
            "{OVERRIDES_MAX} loggers already have their own level; restart the node to reset them"
        ));
    }
    levels.overrides.insert(target.to_owned(), level);
    let mut directives = vec![levels.initial.clone()];
    directives.extend(
        levels
            .overrides
            .iter()
            .map(|(target, level)| match &**target {
                "" => level.to_string(),
                _ => format!("{target}={level}"),
            }),
    );
    let filter = EnvFilter::new(directives.join(","));
    levels
        .filter
        .reload(filter)
        .map_err(|error| error.to_string())
}
