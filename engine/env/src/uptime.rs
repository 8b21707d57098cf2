//! A clock for code that has no access to an [`Env`](crate::Env).

use hadal_types::Tick;
use std::sync::LazyLock;
use std::time::Instant;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the monotonic time since this function was first called in the process. Intended for
/// servers that run only on real machines; all other code should use its [`Clock`](crate::Clock).
#[must_use]
pub fn uptime() -> Tick {
    Tick::default() + START.elapsed()
}
