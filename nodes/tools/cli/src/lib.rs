//! The `hadal` command line: the daemons, the file system shell, the admin tools and the
//! development cluster.
//!
//! # Modules
//!
//! From the top layer to the bottom. A module imports only from modules listed below it.
//!
//! * `cli`: defines the command line for clap, and dispatches each command.
//! * `dialect`: converts Hadoop-style command lines into a form that clap can parse.
//! * `admin`: the admin tools (`dfsadmin`, `haadmin`, `fsck`, `balancer` and `debug`).
//! * `shell`: the file system shell (`dfs`).
//! * `export`: turns a cluster into directories for HDFS.
//! * `import`: takes over an HDFS cluster in place.
//! * `dev`: the development cluster (`dev` and `demo`).
//! * `setup`: the host setup commands (`tls`, `getconf`, `client-config` and `doctor`).
//! * `health`: surveys the cluster (`status` and `ok-to-stop`).
//! * `viewers`: the offline viewers (`oiv` and `oev`).
//! * `pages`: generates the top-level help, shell completions and man pages.
//! * `common`: global options, cluster connections, paths and output, shared by all commands.
//!
//! The `handbook` and `packaging` modules contain only tests.

mod admin;
mod cli;
mod common;
mod dev;
mod dialect;
mod export;
#[cfg(test)]
mod handbook;
mod health;
mod import;
#[cfg(test)]
mod packaging;
mod pages;
mod setup;
mod shell;
mod viewers;

pub use common::signals::Signals;
pub use dev::kdc::Kdc;

use anstream::eprintln;
use clap::{CommandFactory, FromArgMatches};
use common::exit::{FAILED, USAGE, print_failure};
use std::ffi::OsString;

/// Runs the command given in the process's arguments and returns its exit code.
#[must_use]
pub fn run() -> i32 {
    match parse(std::env::args_os()) {
        Ok(cli) => match cli::run(cli) {
            Ok(code) => code,
            Err(error) => {
                print_failure(&error);
                FAILED
            }
        },
        Err(code) => code,
    }
}

/// Parses the command line. If it requests help or is invalid, returns the exit code as the error.
fn parse(args: impl Iterator<Item = OsString>) -> Result<cli::Cli, i32> {
    let mut words = Vec::new();
    // Ignore the program name, which may be `hdfs`.
    for arg in args.skip(1) {
        match arg.into_string() {
            Ok(word) => words.push(word),
            Err(arg) => {
                eprintln!(
                    "hadal: argument `{}' is not valid UTF-8, which Hadal requires for all names",
                    arg.to_string_lossy()
                );
                return Err(USAGE);
            }
        }
    }
    let root = cli::Cli::command();
    let words = dialect::normalize(words, &root).map_err(|refusal| {
        eprintln!("{}", refusal.0);
        USAGE
    })?;
    // Unlike HDFS's other tools, its snapshot tools exit with 1 after a usage error.
    let usage_code = match words.iter().find_map(|word| root.find_subcommand(word)) {
        Some(command) if admin::snapshots::TOOLS.contains(&command.get_name()) => FAILED,
        _ => USAGE,
    };
    let program = std::iter::once("hadal".to_owned());
    let matches = pages::with_grouped_help(root).try_get_matches_from(program.chain(words));
    let parsed = matches.and_then(|matches| cli::Cli::from_arg_matches(&matches));
    parsed.map_err(|error| {
        // Help goes to standard output, and errors go to standard error. If the stream is closed,
        // there is nowhere to report the failure.
        drop(error.print());
        if error.use_stderr() { usage_code } else { 0 }
    })
}
