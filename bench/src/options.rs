//! Which of the shared options each command uses. One table yields both the command's help and the
//! refusal of every other option.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

/// Each line names a command and its options. A line that also names a flag applies instead when
/// that flag is given, and comes first. `NODES` stands for the options of a new cluster.
const USES: &str = "\
disk: runs dir json bytes
quic: runs seconds json
pipeline --installed: runs json bytes installed max-rate max-seconds
pipeline --cluster: runs dir json bytes cluster max-rate
pipeline: runs NODES json bytes max-rate
edits: runs seconds NODES json threads
namespace --installed: runs json threads connections files op installed max-rate max-seconds
namespace --cluster: runs dir json threads connections files op cluster max-rate keep-results use-existing non-super-user
namespace: runs NODES json threads connections files op max-rate keep-results non-super-user
small-files --installed: runs json threads connections files installed max-rate max-seconds
small-files --cluster: runs dir json threads connections files cluster max-rate
small-files: runs NODES json threads connections files max-rate
replicas: runs NODES json files
idle-peers: NODES json datanodes
block-report: runs json blocks datanodes reports
image: runs json files
restart: runs json files datanodes
memory: json files
failover: runs NODES json files
large-trees: runs seconds NODES json files rate
snapshots: seconds NODES json files rate op
flush --cluster: runs seconds dir json threads cluster
flush: runs seconds NODES json threads
recovery: runs NODES json files bytes
background: runs seconds NODES json bytes
cores: runs NODES json files
ranger: runs NODES json
all: runs seconds NODES json bytes threads connections files rate blocks datanodes reports op non-super-user
hardware: runs seconds NODES json out threads files bytes
curves: runs NODES out files core-only
goals --redraw: out
goals: runs seconds dir port-base json out
hdfs --redraw: out
hdfs: runs NODES out op
import: runs dir out files datanodes
network: runs seconds dir out op bytes
large-cluster --hdfs: dir port-base out datanodes blocks
large-cluster: NODES out op datanodes blocks connections keep-results use-existing previous-format inspect
fairness: seconds NODES out op
backends: runs seconds dir out op
s3: runs seconds NODES json out op files
interfaces: runs dir out op
footprint: files";

const NODES: [&str; 3] = ["dir", "port-base", "mtu"];

/// The help for options whose meaning depends on the command.
const HELP: &str = "\
namespace --op: Operations to measure: mkdirs, create, open, fileStatus, rename or delete
namespace --files: Number of operations per run
namespace --max-rate: Operations per second, or 0 for no limit. Defaults to 200 with --installed
small-files --max-rate: Files per second, or 0 for no limit. Defaults to 50 with --installed
pipeline --max-rate: Bytes per second, such as 100MiB, or 0 for no limit. Defaults to 32MiB with --installed
replicas --files: Number of replicas
idle-peers --datanodes: Number of peers
failover --files: Also measure with this many existing files
large-trees --files: Number of directories
snapshots --op: Layout of the files: flat (the default) or tree
flush --threads: Numbers of files that are written concurrently, one per row
recovery --files: Number of small blocks
recovery --bytes: Total size of the large blocks, such as 40GiB
background --bytes: Amount of data to copy, such as 2GiB
hardware --out: Output directory for hardware.html
hardware --threads: Numbers of concurrent callers that submit edits, such as 1,64
hardware --files: Number of blocks in the NameNode that receives the reports
curves --files: The largest number of files
hdfs --runs: Number of rounds. At least 3, except with --op or --table
hdfs --op: Names of the workloads to run
hdfs --mtu: Use only the network with this MTU: 1500 or 9000
import --runs: Number of rounds
network --op: Parts to run: cpu or links
large-cluster --op: Names of the events to run
large-cluster --blocks: Total number of blocks
large-cluster --connections: Number of Hadoop clients
large-cluster --keep-results: Keep the image and the logs
fairness --op: Jobs and protocols to run, and 2-shards or 8-shards
backends --op: Names of the benchmarks to run
s3 --op: Loads to run: 4KiB, 1MiB, 256MiB or list
s3 --files: The most objects per run and per bucket
interfaces --runs: Number of rounds. At least 3, except with --op
interfaces --op: Interfaces to measure: library, shell, rpc, webhdfs or s3";

/// Returns the lines of `table` for `command`, as the flag (or "") and the text after the colon.
fn lines<'a>(
    table: &'static str,
    command: &'a str,
) -> impl Iterator<Item = (&'static str, &'static str)> + 'a {
    table.lines().filter_map(move |line| {
        let (key, text) = line.split_once(": ")?;
        let (name, flag) = key.split_once(" --").unwrap_or((key, ""));
        (name == command).then_some((flag, text))
    })
}

fn lists(options: &str, option: &str) -> bool {
    (options.split(' ')).any(|it| it == option || it == "NODES" && NODES.contains(&option))
}

/// Returns whether `command` uses the shared `option`, with or without a flag.
#[must_use]
pub fn uses(command: &str, option: &str) -> bool {
    lines(USES, command).any(|(_, options)| lists(options, option))
}

fn long(option: &Arg) -> &str {
    option.get_long().unwrap_or_default()
}

/// Parses `words` for `root`, whose own options are the shared ones.
///
/// # Errors
/// Fails if the words are invalid, ask for help, or have an option that the command does not use.
pub fn parse(root: Command, words: impl IntoIterator<Item = String>) -> Result<ArgMatches, Error> {
    // The parser knows every option everywhere, so that an option may precede the command, and the
    // error for an unused one can be more specific than "unexpected argument".
    let root = root.mut_args(|option| option.global(true).hide(true));
    let shared: Vec<Arg> = root.get_arguments().cloned().collect();
    let mut root = root.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        let show = |option: &Arg| {
            let shown = option.clone().hide(false);
            match lines(HELP, &name).find(|it| it.0 == long(option)) {
                Some((_, help)) => shown.help(help).long_help(None),
                None => shown,
            }
        };
        // A command's own copy of a global option replaces the inherited one.
        command.args(shared.iter().filter(|it| uses(&name, long(it))).map(show))
    });
    let matches = root.try_get_matches_from_mut(words)?;
    let Some((name, given)) = matches.subcommand() else {
        return Ok(matches);
    };
    let command = root.find_subcommand_mut(name).expect("it was just parsed");
    let is_given =
        |it: &&Arg| given.value_source(it.get_id().as_str()) == Some(ValueSource::CommandLine);
    let flags: Vec<&str> = command.get_arguments().filter(is_given).map(long).collect();
    let line = lines(USES, name).find(|(flag, _)| flag.is_empty() || flags.contains(flag));
    let (flag, options) = line.unwrap_or_default();
    let mut given = shared.iter().filter(is_given).map(long);
    let Some(unused) = given.find(|it| !lists(options, it)) else {
        return Ok(matches);
    };
    let message = match lines(USES, name).find(|it| lists(it.1, unused)) {
        None => format!("{name} does not use --{unused}"),
        Some((needed, _)) if flag.is_empty() => {
            format!("{name} uses --{unused} only with --{needed}")
        }
        Some(_) => format!("{name} does not use --{unused} with --{flag}"),
    };
    Err(command.error(ErrorKind::ArgumentConflict, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;
    use clap::CommandFactory;

    #[test]
    fn the_tables_name_only_options_that_exist() {
        let settings = Settings::command();
        let mut known: Vec<&str> = settings.get_arguments().map(long).collect();
        known.extend(["NODES", "json", "out", "core-only"]);
        for line in USES.lines() {
            let (_, options) = line.split_once(": ").unwrap();
            assert!(options.split(' ').all(|it| known.contains(&it)), "{line}");
        }
        for line in HELP.lines() {
            let (key, _) = line.split_once(": ").unwrap();
            let (command, option) = key.split_once(" --").unwrap();
            assert!(uses(command, option), "{line}");
        }
    }
}
