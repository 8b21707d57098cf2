//! `hadal storagepolicies`, with the same output and exit codes as HDFS.

use crate::common::console::Console;
use crate::common::exit::error_report;
use crate::common::global::Global;
use crate::common::operator::{self, Operator};
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use hadal_proto::client::Request;
use hadal_proto::storage::StoragePolicy;
use serde_json::json;
use std::sync::Arc;

const MISSING_OPTION: i32 = 1;
const CALL_FAILED: i32 = 2;

/// The `storagepolicies` commands. Required options are checked by hand, to get HDFS's exit code.
#[derive(Subcommand, Debug)]
pub(crate) enum Storagepolicies {
    /// List all storage policies
    #[command(name = "listPolicies")]
    List,
    /// Set the storage policy of a file or directory. Existing blocks move in the background
    #[command(name = "setStoragePolicy")]
    Set {
        #[command(flatten)]
        target: Target,
        /// HOT, WARM, COLD, ONE_SSD or ALL_SSD
        #[arg(long)]
        policy: Option<String>,
    },
    /// Print the storage policy of a file or directory
    #[command(name = "getStoragePolicy")]
    Get(Target),
    /// Make a file or directory inherit its parent's storage policy
    #[command(name = "unsetStoragePolicy")]
    Unset(Target),
    /// Never needed, because the NameNode schedules moves automatically
    #[command(name = "satisfyStoragePolicy")]
    Satisfy(Target),
}

/// The path that a command applies to.
#[derive(Args, Debug)]
pub(crate) struct Target {
    /// The file or directory
    #[arg(long)]
    path: Option<String>,
}

/// Runs the command.
pub(crate) fn run(global: &Global, console: Arc<Console>, verb: &Storagepolicies) -> Result<i32> {
    use Storagepolicies::{Get, List, Satisfy, Set, Unset};
    let (target, purpose) = match verb {
        List => {
            list(&console);
            return Ok(0);
        }
        Get(target) => (target, "with -path"),
        Unset(target) => (target, "from which the storage policy will be unset"),
        Set { target, .. } | Satisfy(target) => (target, "for setting the storage policy"),
    };
    let Some(input) = target.path.as_deref() else {
        console.error(format!("Please specify the path {purpose}."));
        return Ok(MISSING_OPTION);
    };
    if matches!(verb, Set { policy: None, .. }) {
        console.error("Please specify the policy name.");
        return Ok(MISSING_OPTION);
    }
    operator::run_on(global, console, Some(input), async |operator| {
        let Err(error) = execute(&operator, verb, input).await else {
            return Ok(0);
        };
        operator
            .console
            .error(error_report(&operator::name_unsupported(error)));
        Ok(CALL_FAILED)
    })
}

fn list(console: &Console) {
    if console.json {
        console.json(&json!(StoragePolicy::ALL.map(StoragePolicy::hdfs_name)));
    } else {
        console.line("Block Storage Policies:");
        for policy in StoragePolicy::ALL {
            console.line(format!("\t{policy}"));
        }
    }
    console.flush();
}

async fn execute(operator: &Operator, verb: &Storagepolicies, input: &str) -> Result<()> {
    let path = operator.path(input)?;
    let (request, message) = match verb {
        Storagepolicies::Set { policy, .. } => {
            let policy = policy.clone().unwrap_or_default();
            let message = format!("Set storage policy {policy} on {input}");
            (Request::SetStoragePolicy { path, policy }, message)
        }
        Storagepolicies::Unset(_) => (
            Request::UnsetStoragePolicy { path },
            format!("Unset storage policy from {input}"),
        ),
        Storagepolicies::Satisfy(_) => (
            Request::SatisfyStoragePolicy { path },
            format!("Scheduled blocks to move based on the current storage policy on {input}"),
        ),
        Storagepolicies::Get(_) => return get(operator, &path, input).await,
        Storagepolicies::List => unreachable!("listing the policies needs no connection"),
    };
    operator.dfs.call(request).await?;
    if !operator.console.json {
        operator.console.line(message);
    }
    Ok(())
}

async fn get(operator: &Operator, path: &str, input: &str) -> Result<()> {
    let status = operator.dfs.try_file_status(path).await?;
    let status = status.with_context(|| format!("File/Directory does not exist: {input}"))?;
    let console = &operator.console;
    match status.storage_policy {
        policy if console.json => {
            let name = policy.map(StoragePolicy::hdfs_name);
            console.json(&json!({ "path": path, "policy": name }));
        }
        Some(policy) => console.line(format!("The storage policy of {input}:\n{policy}")),
        None => console.line(format!("The storage policy of {input} is unspecified")),
    }
    Ok(())
}
