//! `hadal mover`. The NameNode moves blocks by itself, so this command only waits for it. Scripts
//! written for HDFS can still rely on the blocks having moved when the command succeeds.

use super::balancer::NO_MOVE_PROGRESS;
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::operator::{self, Operator, unexpected};
use anyhow::{Result, bail};
use clap::Args;
use hadal_proto::admin::{Request, Response};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait without any progress before giving up.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Options for `mover`.
#[derive(Args, Debug)]
pub(crate) struct MoverArgs {
    /// Accepted for compatibility with HDFS. The command always waits for the whole namespace
    #[arg(short, num_args = 1..)]
    paths: Vec<String>,
    /// Accepted for compatibility with HDFS, like -p
    #[arg(short)]
    file: Option<PathBuf>,
}

/// Runs the command.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: &MoverArgs) -> Result<i32> {
    if !args.paths.is_empty() || args.file.is_some() {
        console.remark("mover: waiting for the whole namespace, not only for the given paths");
    }
    let path = args.paths.first().map(String::as_str);
    operator::run_on(global, console, path, async |operator| {
        wait(&operator).await
    })
}

async fn wait(operator: &Operator) -> Result<i32> {
    let console = &operator.console;
    let (mut remaining, mut changed_at) = (0, Instant::now());
    while changed_at.elapsed() < IDLE_TIMEOUT {
        let stats = match operator.ask_active(&Request::NamenodeStats).await? {
            Response::NamenodeStats { stats } => stats,
            other => bail!(unexpected(&other)),
        };
        if stats.misplaced_blocks == 0 && !stats.is_checking_policies {
            console.line(
                "Mover Successful: all blocks satisfy the specified storage policy. Exiting...",
            );
            return Ok(0);
        }
        if stats.misplaced_blocks != remaining {
            (remaining, changed_at) = (stats.misplaced_blocks, Instant::now());
            console.remark(format!("Blocks left for the NameNode to move: {remaining}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    console.error("mover: no progress; check for safe mode and for storage types that are full");
    Ok(NO_MOVE_PROGRESS)
}
