//! `hadal dfs`: files and directories, with the commands and messages of FsShell.

mod attributes;
mod copy;
mod failure;
mod find;
mod fs;
mod glob;
mod help;
mod interrupt;
mod length;
mod ls;
mod mode;
mod namespace;
pub(crate) mod path;
mod read;
mod shell;
mod space;
mod stat;
pub(crate) mod verbs;

use crate::console::Console;
use crate::exit::USAGE;
use crate::global::Global;
use crate::session;
use crate::signals::Signals;
use anyhow::Result;
use failure::Failure;
use fs::FileSystems;
use shell::Shell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use verbs::{DfsArgs, VerbArgs};

/// How long a command may clean up after a signal.
const TIDY_UP: Duration = Duration::from_secs(3);

/// Runs `hadal dfs`.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: DfsArgs) -> Result<i32> {
    let Some(args) = args.0 else {
        console.error(help::all_usages());
        return Ok(USAGE);
    };
    let verb = args.verb;
    match verb.name {
        "help" => return Ok(help::help(&console, &args.args)),
        "usage" => return Ok(help::usage(&console, &args.args)),
        _ => {}
    }
    if !verb.supported {
        let failure = Failure::unsupported(&format!("dfs -{}", verb.name));
        console.error(format!("{}: {}", verb.name, failure.message()));
        return Ok(1);
    }
    if let Some(problem) = check_count(&args) {
        console.error(verb.usage_error(&problem));
        return Ok(USAGE);
    }
    let (config, default) = global.load_for_files(&console)?;
    let shell = Arc::new(Shell::new(FileSystems::new(config, default), console, args));
    let runtime = session::runtime()?;
    let code = runtime.block_on(async {
        let code = until_signalled(&shell, Signals::listen()?).await;
        shell.file_systems.close().await;
        Ok(code)
    });
    // Do not wait for a thread that reads standard input.
    runtime.shutdown_background();
    code
}

/// Runs the verb until it is done or a signal arrives. After a signal, unfinished files are removed first. A second
/// signal ends the command at once.
async fn until_signalled(shell: &Arc<Shell>, mut signals: Signals) -> i32 {
    let mut work = pin!(run_verb(shell));
    let code = tokio::select! {
        code = &mut work => return code,
        code = signals.next() => code,
    };
    shell.console.flush();
    shell.interrupt.stop();
    // For files that are copied one after the other, `work` itself cleans up.
    let tidy = async {
        tokio::select! {
            () = shell.interrupt.tidy() => {}
            _ = &mut work => shell.interrupt.tidy().await,
        }
    };
    tokio::select! {
        () = tidy => {}
        code = signals.next() => std::process::exit(code),
        () = tokio::time::sleep(TIDY_UP) => shell
            .console
            .error("interrupted; temporary files may be left behind (.*._COPYING_)"),
    }
    code
}

/// The error message if the number of arguments is wrong.
fn check_count(args: &VerbArgs) -> Option<String> {
    let (verb, got) = (args.verb, args.args.len());
    if got < verb.min {
        Some(format!(
            "Not enough arguments: expected {} but got {got}",
            verb.min
        ))
    } else if got > verb.max {
        Some(format!(
            "Too many arguments: expected {} but got {got}",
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
        "appendToFile" => copy::append(shell).await,
        "cat" => read::print_all(shell, &shell.args.args, false).await,
        "checksum" => stat::checksum(shell).await,
        "chgrp" => attributes::chgrp(shell).await,
        "chmod" => attributes::chmod(shell).await,
        "chown" => attributes::chown(shell).await,
        "concat" => length::concat(shell).await,
        "count" => space::count(shell).await,
        "cp" => copy::cp(shell).await,
        "df" => space::df(shell).await,
        "du" | "dus" => space::du(shell).await,
        "find" => find::run(shell).await,
        "get" | "copyToLocal" => copy::get(shell, false).await,
        "getmerge" => copy::getmerge(shell).await,
        "head" => read::head(shell).await,
        "ls" | "lsr" => ls::run(shell).await,
        "mkdir" => namespace::mkdir(shell).await,
        "moveFromLocal" => copy::put(shell, true).await,
        "moveToLocal" => copy::get(shell, true).await,
        "mv" => namespace::mv(shell).await,
        "put" | "copyFromLocal" => copy::put(shell, false).await,
        "rm" | "rmr" => namespace::rm(shell).await,
        "rmdir" => namespace::rmdir(shell).await,
        "setrep" => attributes::setrep(shell).await,
        "stat" => stat::stat(shell).await,
        "tail" => read::tail(shell).await,
        "test" => stat::test(shell).await,
        "text" => read::print_all(shell, &shell.args.args, true).await,
        "touch" => namespace::touch(shell).await,
        "touchz" => namespace::touchz(shell).await,
        "truncate" => length::truncate(shell).await,
        name => Err(Failure::unsupported(&format!("dfs -{name}"))),
    };
    shell.report_error(outcome);
    if shell.console.json && has_json(shell.verb().name) {
        shell.console.json(&shell.take_rows());
    }
    shell.console.flush();
    shell.exit_code()
}

/// Verbs that can print JSON.
fn has_json(verb: &str) -> bool {
    matches!(
        verb,
        "ls" | "lsr" | "du" | "dus" | "df" | "count" | "stat" | "checksum" | "find"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_supported_verb_is_run_by_its_own_name() {
        let source = include_str!("mod.rs");
        for verb in verbs::VERBS.iter().filter(|verb| verb.supported) {
            let name = format!("\"{}\"", verb.name);
            let mut arms = source.lines().filter_map(|line| line.split_once(" => "));
            assert!(
                arms.any(|(names, _)| names.contains(&name)),
                "nothing runs -{}",
                verb.name
            );
        }
    }
}
