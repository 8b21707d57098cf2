//! Waiting for the cluster to reach a state.

use super::console::Console;
use clap::Args;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Attempts slow down to this, because each can cost the NameNode a DataNode report.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often to say what the command is waiting for.
const REMARK_INTERVAL: Duration = Duration::from_secs(10);

/// The `--wait` option.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct WaitArg {
    /// Keep checking until the command succeeds, for up to this long (10m if no duration is given)
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "10m")]
    #[arg(value_parser = parse_timeout)]
    pub(crate) wait: Option<hadal_config::Duration>,
}

/// The duration is optional, so an ID that follows `--wait` ends up here.
fn parse_timeout(text: &str) -> Result<hadal_config::Duration, String> {
    text.parse::<hadal_config::Duration>()
        .map_err(|error| format!("{error}. If it is a node ID, put it before --wait"))
}

impl WaitArg {
    /// Starts the clock. Without `--wait`, the time is up right away.
    pub(crate) fn start(self) -> Wait {
        Wait::new(self.wait.unwrap_or_default())
    }
}

/// Paces repeated attempts until a timeout.
pub(crate) struct Wait {
    started: Instant,
    timeout: Duration,
    remarked: Option<Instant>,
}

impl Wait {
    pub(crate) fn new(timeout: hadal_config::Duration) -> Self {
        Self {
            started: Instant::now(),
            timeout: Duration::from_millis(timeout.0),
            remarked: None,
        }
    }

    /// Pauses after an attempt that failed for `reason`. Returns `false` if the time is up.
    pub(crate) async fn retry(&mut self, console: &Console, reason: &str) -> bool {
        let elapsed = self.started.elapsed();
        if elapsed >= self.timeout {
            return false;
        }
        if self
            .remarked
            .is_none_or(|at| at.elapsed() >= REMARK_INTERVAL)
        {
            console.remark(format!("waiting: {reason}"));
            self.remarked = Some(Instant::now());
        }
        tokio::time::sleep((elapsed / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        true
    }
}
