//! `hadal`: the one binary. Daemons, shell, administration, development cluster.

mod admin;
mod balancer;
mod cli;
mod client_config;
mod console;
mod demo;
mod dev;
mod dialect;
mod doctor;
mod files;
mod fsck;
mod getconf;
#[cfg(test)]
mod handbook;
mod humanize;
mod oev;
mod oiv;
#[cfg(test)]
mod packaging;
mod pages;
mod session;
mod settings;
mod signals;
mod tls;
mod uri;
mod viewer;

use clap::{CommandFactory, Parser};
use cli::USAGE;
use std::ffi::OsString;

/// Calls make many small allocations. With this allocator and link-time optimisation, a mkdirs takes 12 % less
/// processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Exit code of a command that failed.
const FAILED: i32 = 1;

fn main() {
    std::process::exit(match parse(std::env::args_os()) {
        Ok(cli) => match cli::run(cli) {
            Ok(code) => code,
            Err(error) => {
                console::complain(&format!("hadal: {}", told(&error)));
                FAILED
            }
        },
        Err(code) => code,
    });
}

/// An error with its causes. A cause that the text already contains is left out.
fn told(error: &anyhow::Error) -> String {
    error
        .chain()
        .map(ToString::to_string)
        .fold(String::new(), |text, cause| match text.is_empty() {
            true => cause,
            false if text.contains(&cause) => text,
            false => format!("{text}: {cause}"),
        })
}

/// The parsed command line. The exit code, if it asked for help or is invalid.
fn parse(args: impl Iterator<Item = OsString>) -> Result<cli::Cli, i32> {
    let mut words = Vec::new();
    // The program may be called `hdfs`: its name does not matter.
    for arg in args.skip(1) {
        match arg.into_string() {
            Ok(word) => words.push(word),
            Err(arg) => {
                eprintln!(
                    "hadal: the argument `{}' is not valid UTF-8, as all names in Hadal are",
                    arg.to_string_lossy()
                );
                return Err(USAGE);
            }
        }
    }
    let words = dialect::normalise(words, &cli::Cli::command()).map_err(|refusal| {
        eprintln!("{}", refusal.0);
        USAGE
    })?;
    let program = std::iter::once("hadal".to_owned());
    cli::Cli::try_parse_from(program.chain(words)).map_err(|error| {
        // Help goes to standard output, errors to standard error. If that is closed, there is nobody to tell.
        drop(error.print());
        if error.use_stderr() { USAGE } else { 0 }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context, anyhow};

    #[test]
    fn causes_are_told_once() {
        let error = Err::<(), _>(anyhow!("no such file"))
            .context("cannot read x: no such file")
            .context("no configuration")
            .unwrap_err();
        assert_eq!(
            told(&error),
            "no configuration: cannot read x: no such file"
        );
    }
}
