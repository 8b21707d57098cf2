//! The `dfsadmin` commands that configure directories: their quotas, and whether they allow
//! snapshots.

use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::common::global::Global;
use crate::common::{humanize, session};
use crate::shell::failure::Failure;
use crate::shell::fs::FileSystems;
use crate::shell::fs::path::PathData;
use clap::{Args, Subcommand};
use hadal_client_core::QuotaChange;
use hadal_proto::storage::StorageType;

/// The value that HDFS uses for a quota that a call leaves unchanged.
const UNCHANGED: u64 = i64::MAX.unsigned_abs();

#[derive(Subcommand, Clone, Debug)]
pub(crate) enum DirectoryCommand {
    /// Limit the number of files and directories in directory trees
    #[command(alias = "setQuota")]
    SetQuota {
        /// Maximum number of names, including the directory itself
        quota: String,
        #[command(flatten)]
        targets: Targets,
    },
    /// Remove the limit on the number of files and directories
    #[command(alias = "clrQuota")]
    ClrQuota {
        #[command(flatten)]
        targets: Targets,
    },
    /// Limit the disk space that directory trees use, counting every replica
    #[command(alias = "setSpaceQuota")]
    SetSpaceQuota {
        /// Maximum number of bytes, such as 500g or 2p
        quota: String,
        /// Set the quota for one storage type: SSD, DISK or ARCHIVE
        #[arg(long = "storageType", value_name = "TYPE")]
        storage_type: Option<String>,
        #[command(flatten)]
        targets: Targets,
    },
    /// Remove the limit on disk space
    #[command(alias = "clrSpaceQuota")]
    ClrSpaceQuota {
        /// Remove the quota for one storage type: SSD, DISK or ARCHIVE
        #[arg(long = "storageType", value_name = "TYPE")]
        storage_type: Option<String>,
        #[command(flatten)]
        targets: Targets,
    },
    /// Allow the owner of a directory to take snapshots of it
    #[command(alias = "allowSnapshot")]
    AllowSnapshot {
        /// A directory that has no snapshottable directory above or below it
        dir: String,
    },
    /// Stop allowing snapshots of a directory
    #[command(alias = "disallowSnapshot")]
    DisallowSnapshot {
        /// A directory that has no snapshots
        dir: String,
    },
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Targets {
    /// Directories, which may be given as glob patterns
    #[arg(required = true)]
    dirs: Vec<String>,
}

/// What a command does to each directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Names(QuotaChange),
    Space(QuotaChange),
    TypeSpace(StorageType, QuotaChange),
    Snapshots { allowed: bool },
}

impl DirectoryCommand {
    /// Returns the command's name as Hadoop spells it.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::SetQuota { .. } => "setQuota",
            Self::ClrQuota { .. } => "clrQuota",
            Self::SetSpaceQuota { .. } => "setSpaceQuota",
            Self::ClrSpaceQuota { .. } => "clrSpaceQuota",
            Self::AllowSnapshot { .. } => "allowSnapshot",
            Self::DisallowSnapshot { .. } => "disallowSnapshot",
        }
    }

    /// Validates the arguments, and returns the change and the directories to apply it to.
    fn validate(self) -> Result<(Change, Vec<String>), String> {
        Ok(match self {
            Self::SetQuota { quota, targets } => match parse_quota(&quota)? {
                QuotaChange::Set { limit: 0 } => {
                    return Err(format!("Invalid values for quota : 0 and {UNCHANGED}"));
                }
                quota => (Change::Names(quota), targets.dirs),
            },
            Self::ClrQuota { targets } => (Change::Names(QuotaChange::Clear), targets.dirs),
            Self::SetSpaceQuota {
                quota,
                storage_type,
                targets,
            } => (space(parse_quota(&quota)?, storage_type)?, targets.dirs),
            Self::ClrSpaceQuota {
                storage_type,
                targets,
            } => (space(QuotaChange::Clear, storage_type)?, targets.dirs),
            Self::AllowSnapshot { dir } => (Change::Snapshots { allowed: true }, vec![dir]),
            Self::DisallowSnapshot { dir } => (Change::Snapshots { allowed: false }, vec![dir]),
        })
    }
}

fn parse_quota(text: &str) -> Result<QuotaChange, String> {
    match humanize::parse_binary(text) {
        Some(UNCHANGED) => Ok(QuotaChange::Keep),
        Some(limit) => Ok(QuotaChange::Set { limit }),
        None => Err(format!("\"{text}\" is not a valid value for a quota.")),
    }
}

fn space(quota: QuotaChange, storage_type: Option<String>) -> Result<Change, String> {
    let Some(name) = storage_type else {
        return Ok(Change::Space(quota));
    };
    let Some(storage_type) = StorageType::from_hdfs_name(&name) else {
        let all = StorageType::ALL.map(StorageType::hdfs_name).join(", ");
        return Err(format!(
            "Storage type {name} is not available. Available storage types are [{all}]"
        ));
    };
    match quota {
        QuotaChange::Set { limit: 0 } => Err("Invalid values for quota :0".into()),
        _ => Ok(Change::TypeSpace(storage_type, quota)),
    }
}

/// Runs a command. As in HDFS, an error for one argument does not affect the others.
pub(super) fn run(
    global: &Global,
    console: &Console,
    command: DirectoryCommand,
) -> anyhow::Result<i32> {
    let name = command.name();
    let (change, arguments) = match command.validate() {
        Ok(valid) => valid,
        Err(problem) => {
            console.error(format!("{name}: {problem}"));
            return Ok(USAGE);
        }
    };
    let (config, default) = global.load_for_files(console)?;
    let file_systems = FileSystems::new(config, default);
    let runtime = session::runtime()?;
    let mut code = 0;
    for argument in &arguments {
        if let Err(failure) = runtime.block_on(execute(&file_systems, console, change, argument)) {
            console.error(format!("{name}: {}", failure.message()));
            code = USAGE;
            if failure.is_fatal() {
                break;
            }
        }
    }
    runtime.block_on(file_systems.close());
    console.flush();
    runtime.shutdown_background();
    Ok(code)
}

async fn execute(
    file_systems: &FileSystems,
    console: &Console,
    change: Change,
    argument: &str,
) -> Result<(), Failure> {
    // HDFS expands patterns only for the quota commands.
    if let Change::Snapshots { allowed } = change {
        apply(change, &file_systems.resolve(argument)?).await?;
        let action = if allowed { "Allowing" } else { "Disallowing" };
        console.entry(&format!("{action} snapshot on {argument} succeeded"));
        return Ok(());
    }
    // Only local matches can be skipped, and local directories have no quotas anyway.
    for directory in file_systems.expand(argument, &mut Vec::new()).await? {
        apply(change, &directory).await?;
    }
    Ok(())
}

async fn apply(change: Change, directory: &PathData) -> Result<(), Failure> {
    let Some(client) = directory.fs.client() else {
        let problem = "FileSystem file:/// is not an HDFS file system";
        return Err(Failure::Message(problem.into()));
    };
    let (dfs, path) = (client.dfs.core(), &directory.path);
    let outcome = match change {
        Change::Names(quota) => dfs.set_quota(path, quota, QuotaChange::Keep).await,
        Change::Space(quota) => dfs.set_quota(path, QuotaChange::Keep, quota).await,
        Change::TypeSpace(kind, quota) => dfs.set_type_quota(path, kind, quota).await,
        Change::Snapshots { allowed: true } => dfs.allow_snapshot(path).await,
        Change::Snapshots { allowed: false } => dfs.disallow_snapshot(path).await,
    };
    outcome.map_err(Failure::Client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_take_binary_prefixes_and_never_wrap_around() {
        for (text, limit) in [("0", 0), ("15", 15), ("1G", 1 << 30), ("3p", 3 << 50)] {
            assert_eq!(parse_quota(text), Ok(QuotaChange::Set { limit }));
        }
        for text in ["", "k", "a5", "1.5g", "-1", "8e", "17e"] {
            assert!(parse_quota(text).is_err(), "{text}");
        }
    }
}
