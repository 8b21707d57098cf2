//! `hadal dfs`: manages files and directories with the same commands and messages as FsShell.

pub(crate) mod commands;
pub(crate) mod context;
pub(crate) mod failure;
pub(crate) mod fs;
mod glob;
mod interrupt;
mod overlap;
pub(crate) mod syntax;
mod walk;

use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::common::global::Global;
use crate::common::session;
use crate::common::signals::Signals;
use anyhow::Result;
use context::Shell;
use failure::Failure;
use fs::FileSystems;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use syntax::{DfsArgs, VerbArgs};

/// How long a command may spend cleaning up after a signal.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `hadal dfs`.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: DfsArgs) -> Result<i32> {
    let Some(args) = args.0 else {
        console.error(commands::help::all_usages());
        return Ok(USAGE);
    };
    let verb = args.verb;
    match verb.name {
        "help" => return Ok(commands::help::help(&console, &args.args)),
        "usage" => return Ok(commands::help::usage(&console, &args.args)),
        _ => {}
    }
    if let Some(problem) = check_argument_count(&args) {
        console.error(verb.usage_error(&problem));
        return Ok(USAGE);
    }
    let (mut config, default) = global.load_for_files(&console)?;
    // A source is removed only once its copy is on disk.
    config.client.sync_on_close |= verb.name == "moveFromLocal";
    let mut shell = Shell::new(FileSystems::new(config, default), console, args);
    if verb.name == "cp"
        && let Some(file) = shell.args.value("targetConfig")
    {
        let config = global.load_second(file.as_ref())?;
        shell.target_cluster = Some(FileSystems::new(config, None));
    }
    let shell = Arc::new(shell);
    let runtime = session::runtime()?;
    let code = runtime.block_on(async {
        let code = run_until_signal(&shell, Signals::listen()?).await;
        shell.file_systems.close().await;
        if let Some(cluster) = &shell.target_cluster {
            cluster.close().await;
        }
        Ok(code)
    });
    // Do not wait for a thread that is blocked reading standard input.
    runtime.shutdown_background();
    code
}

/// Runs the command until it completes or a signal arrives. After a signal, removes unfinished
/// files before returning. A second signal exits immediately.
async fn run_until_signal(shell: &Arc<Shell>, mut signals: Signals) -> i32 {
    let mut work = pin!(run_verb(shell));
    let code = tokio::select! {
        code = &mut work => return code,
        code = signals.next() => code,
    };
    shell.console.flush();
    shell.interrupt.stop();
    // Keep polling `work`. When files are copied sequentially, the cleanup runs inside that future
    // instead of in a separate task.
    let wait_for_cleanup = async {
        tokio::select! {
            () = shell.interrupt.wait_for_cleanup() => {}
            _ = &mut work => shell.interrupt.wait_for_cleanup().await,
        }
    };
    tokio::select! {
        () = wait_for_cleanup => {}
        code = signals.next() => std::process::exit(code),
        () = tokio::time::sleep(CLEANUP_TIMEOUT) => shell
            .console
            .error("interrupted; temporary files may be left behind (.*._COPYING_)"),
    }
    code
}

/// Returns an error message if the number of arguments is wrong.
fn check_argument_count(args: &VerbArgs) -> Option<String> {
    let (verb, count) = (args.verb, args.args.len());
    if count < verb.min {
        Some(format!(
            "Not enough arguments: expected {} but got {count}",
            verb.min
        ))
    } else if count > verb.max {
        Some(format!(
            "Too many arguments: expected {} but got {count}",
            verb.max
        ))
    } else {
        None
    }
}

async fn run_verb(shell: &Arc<Shell>) -> i32 {
    if let Some(deprecated) = shell.verb().deprecated() {
        let replacement = deprecated.replacement;
        shell.remark(&format!("DEPRECATED: Please use '{replacement}' instead."));
    }
    let outcome = match shell.verb().name {
        "appendToFile" => commands::copy::append(shell).await,
        "cat" => commands::read::print_all(shell, &shell.args.args, false).await,
        "checksum" => commands::stat::checksum(shell).await,
        "chgrp" => commands::attributes::chgrp(shell).await,
        "chmod" => commands::attributes::chmod(shell).await,
        "chown" => commands::attributes::chown(shell).await,
        "concat" => commands::length::concat(shell).await,
        "count" => commands::count::run(shell).await,
        "cp" => commands::copy::cp(shell).await,
        "createSnapshot" => commands::snapshot::create(shell).await,
        "deleteSnapshot" => commands::snapshot::delete(shell).await,
        "df" => commands::space::df(shell).await,
        "du" | "dus" => commands::space::du(shell).await,
        "expunge" => commands::trash::expunge(shell).await,
        "find" => commands::find::run(shell).await,
        "get" | "copyToLocal" => commands::copy::get(shell, false).await,
        "getfacl" => commands::acl::getfacl(shell).await,
        "getfattr" => commands::xattr::getfattr(shell).await,
        "getmerge" => commands::copy::getmerge(shell).await,
        "head" => commands::read::head(shell).await,
        "ls" | "lsr" => commands::ls::run(shell).await,
        "mkdir" => commands::namespace::mkdir(shell).await,
        "moveFromLocal" => commands::copy::put(shell, true).await,
        "moveToLocal" => commands::copy::get(shell, true).await,
        "mv" => commands::namespace::mv(shell).await,
        "put" | "copyFromLocal" => commands::copy::put(shell, false).await,
        "renameSnapshot" => commands::snapshot::rename(shell).await,
        "restore" => commands::trash::restore(shell).await,
        "rm" | "rmr" => commands::namespace::rm(shell).await,
        "rmdir" => commands::namespace::rmdir(shell).await,
        "setfacl" => commands::acl::setfacl(shell).await,
        "setfattr" => commands::xattr::setfattr(shell).await,
        "setrep" => commands::attributes::setrep(shell).await,
        "stat" => commands::stat::stat(shell).await,
        "tail" => commands::read::tail(shell).await,
        "test" => commands::stat::test(shell).await,
        "text" => commands::read::print_all(shell, &shell.args.args, true).await,
        "touch" => commands::namespace::touch(shell).await,
        "touchz" => commands::namespace::touchz(shell).await,
        "truncate" => commands::length::truncate(shell).await,
        "watch" => commands::watch::run(shell).await,
        name => Err(Failure::unsupported(&format!("dfs -{name}"))),
    };
    shell.report_error(outcome);
    if shell.console.json && supports_json(shell.verb().name) {
        shell.console.json(&shell.take_rows());
    }
    shell.console.flush();
    shell.exit_code()
}

/// Returns whether a command supports JSON output.
fn supports_json(verb: &str) -> bool {
    matches!(
        verb,
        "ls" | "lsr" | "du" | "dus" | "df" | "count" | "stat" | "checksum" | "find"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_has_a_handler() {
        let source = include_str!("mod.rs");
        for verb in crate::shell::syntax::VERBS {
            let name = format!("\"{}\"", verb.name);
            let mut arms = source.lines().filter_map(|line| line.split_once(" => "));
            assert!(
                arms.any(|(names, _)| names.contains(&name)),
                "no handler for -{}",
                verb.name
            );
        }
    }
}
