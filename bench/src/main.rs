//! Usage: `hadal-bench BENCHMARK [--json FILE]` or `hadal-bench compare A.json B.json`.

use anyhow::{Context, Result, ensure};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use hadal_bench::environment::Environment;
use hadal_bench::hdfs::striped;
use hadal_bench::report::{BenchmarkResult, Document};
use hadal_bench::settings::{Settings, normalize};
use hadal_bench::text_table::{TextReport, TextTable};
use hadal_bench::{
    backends, background, block_report, compare, cores, curves, disk, edits, failover, fairness,
    flush, goals, hardware, hdfs, idle_peers, image, large_trees, memory, namespace, network,
    options, pipeline, quic, ranger, recovery, replicas, restart, s3, scratch_journal, small_files,
    snapshots,
};
use std::path::PathBuf;
use std::process::ExitCode;

/// The same allocator as in the `hadal` binary, so that in-process benchmarks are representative.
#[global_allocator]
static ALLOCATOR: hadal_shard::Allocator = hadal_shard::Allocator;

/// Exit codes, matching those of `hadal`.
const FAILED: u8 = 1;
const USAGE: u8 = 255;

/// The directory of the published results.
const PUBLISHED: &str = "bench/results";

/// Measures Hadal's throughput, latency and resource usage, and compares them with the limits of
/// the hardware.
#[derive(Parser)]
#[command(name = "hadal-bench", version)]
struct Arguments {
    #[command(subcommand)]
    benchmark: BenchCommand,
    #[command(flatten)]
    options: Options,
}

#[derive(Subcommand, Clone, Copy, PartialEq, Eq, Debug)]
enum Benchmark {
    /// Raw disk performance through a shard.
    Disk,
    /// QUIC transport performance on loopback.
    Quic,
    /// Writing one large file with three replicas and reading it back.
    Pipeline,
    /// Writing edits to a quorum of JournalNodes.
    Edits,
    /// NameNode metadata operations.
    Namespace,
    /// Creating, writing and closing 64 KiB files.
    SmallFiles,
    /// DataNode memory per replica, and restart time.
    Replicas,
    /// Memory and CPU time of an idle DataNode that has talked to 1,000 peers.
    IdlePeers,
    /// First and repeated block reports.
    BlockReport,
    /// Saving and loading the namespace.
    Image,
    /// NameNode core startup time, from loading the image to serving requests, with digest reports
    /// and with full reports.
    Restart,
    /// NameNode memory per file, where each file has one block and three replicas.
    Memory,
    /// Time from killing the active NameNode to the next successful write.
    Failover,
    /// Impact on other clients when one user runs counts, listings, renames and deletes on very
    /// large trees.
    LargeTrees,
    /// The life of a snapshot of a very large directory, and its impact on other clients.
    Snapshots,
    /// Appending records with a flush after each one.
    Flush,
    /// Re-replication and pipeline recovery after a DataNode failure.
    Recovery,
    /// Client latency while DataNodes replicate, move and scan blocks.
    Background,
    /// Work per CPU second of a daemon's busiest thread, with 1, 2 and 4 shards.
    Cores,
    /// NameNode CPU time per getFileInfo, with 10,000 Ranger policies and without Ranger.
    Ranger,
}

#[derive(Subcommand)]
enum BenchCommand {
    #[command(flatten)]
    One(Benchmark),
    /// Run all the benchmarks listed above.
    All,
    /// Find what limits each role on your hardware, and how large a cluster it can carry. Takes
    /// about six minutes, writes a page of charts to `--out`, and never uses existing nodes.
    Hardware(hardware::HardwareOptions),
    /// Internal: the program that `hardware` runs on other hosts.
    #[command(hide = true)]
    ScratchJournalnode,
    /// Measure how costs scale, and write tables and charts to `--out`.
    Curves,
    /// Compare results with the performance goals, and write a report to `--out`.
    Goals {
        /// Rewrite the report from the saved results instead of measuring.
        #[arg(long)]
        redraw: bool,
        /// The `hadal-bench` of the release that some goals name. Without it, those goals get no
        /// verdict.
        #[arg(long, value_name = "PROGRAM", conflicts_with = "redraw")]
        baseline: Option<PathBuf>,
    },
    /// Compare Hadal with Apache HDFS using the same Java programs, and write a report to `--out`.
    /// Requires root, iproute2, a JDK, Maven, a C compiler and libfuse3.
    Hdfs {
        /// Redraw the page and the chart from the saved results instead of measuring.
        #[arg(long, conflicts_with_all = ["tables", "shrink"])]
        redraw: bool,
        #[command(flatten)]
        plan: hdfs::Plan,
    },
    /// Compare the downtime of switching to Hadal in place and back with that of restarting HDFS,
    /// and write a report to `--out`. Requires root, iproute2, a JDK and Maven.
    Import {
        /// Number of replicas on each DataNode.
        #[arg(long, default_value_t = 1_000_000)]
        replicas: usize,
        /// Measure only the import, the export and the start of HDFS that follows it.
        #[arg(long)]
        round_trip_only: bool,
    },
    /// Measure CPU time per GiB between network namespaces and throughput on degraded links, and
    /// write a report to `--out`. Requires root, iproute2 and a C compiler.
    Network {
        /// Another `hadal` binary to compare against, in alternating runs.
        #[arg(long, value_name = "PROGRAM")]
        baseline: Option<PathBuf>,
    },
    /// Put real NameNodes through failovers, lost racks and other events, with thousands of fake
    /// DataNodes and clients, and write a report to `--out`. Fails if a goal is missed.
    LargeCluster {
        /// Measure restart, failover and rack loss on Apache HDFS instead, and compare them with
        /// Hadal's saved results for the same size.
        #[arg(long)]
        hdfs: bool,
        /// Report a slow cold start or failover without failing, for a size that saturates the
        /// machine.
        #[arg(long, conflicts_with = "hdfs")]
        allow_slow: bool,
    },
    /// Run one user's careless jobs against nodes with 512 MiB, and write a report to `--out`. Fails
    /// if a node or another user is harmed. Requires root, a C compiler and libfuse3.
    Fairness,
    /// Compare disk I/O on threads with io_uring, and write a report to `--out`.
    Backends,
    /// Compare the S3 gateway with SeaweedFS and MinIO, and write a report to `--out`. Requires
    /// root, and `weed` and `minio` on the PATH.
    S3,
    /// Time everyday operations through the library, the shell, Hadoop RPC, WebHDFS and S3, next
    /// to Apache HDFS, and write a report to `--out`. Requires root, iproute2, a JDK and Maven.
    Interfaces,
    /// Internal: the subprocess that `memory` spawns.
    #[command(hide = true)]
    Footprint,
    /// Compare two results and print their ratios.
    Compare {
        /// The baseline result.
        first: PathBuf,
        /// The result to compare with the baseline.
        second: PathBuf,
    },
}

#[derive(Parser)]
struct Options {
    /// Also write the result as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Output directory for the commands that write a report.
    #[arg(
        long,
        value_name = "DIR",
        default_value = PUBLISHED
    )]
    out: PathBuf,
    /// Measure only the in-process curves, without starting a cluster.
    #[arg(long)]
    core_only: bool,
    #[command(flatten)]
    settings: Settings,
}

impl Arguments {
    fn from_words(words: impl IntoIterator<Item = String>) -> Result<Self, clap::Error> {
        Self::from_arg_matches(&options::parse(Self::command(), words)?)
    }

    /// A median needs three runs. Rounds against HDFS are so slow that a subset may use fewer.
    fn has_enough_runs(&self) -> bool {
        let settings = &self.options.settings;
        settings.runs >= 3
            || match &self.benchmark {
                BenchCommand::Import { .. } => true,
                BenchCommand::Interfaces => !settings.operations.is_empty(),
                BenchCommand::Hdfs { plan, .. } => {
                    !settings.operations.is_empty() || !plan.tables.is_empty()
                }
                _ => false,
            }
    }
}

fn measure(benchmark: Benchmark, settings: &Settings) -> Result<BenchmarkResult> {
    match benchmark {
        Benchmark::Disk => disk::run(settings),
        Benchmark::Quic => quic::run(settings),
        Benchmark::Pipeline => pipeline::run(settings),
        Benchmark::Edits => edits::run(settings),
        Benchmark::Namespace => namespace::run(settings),
        Benchmark::SmallFiles => small_files::run(settings),
        Benchmark::Replicas => replicas::run(settings),
        Benchmark::IdlePeers => idle_peers::run(settings),
        Benchmark::BlockReport => block_report::run(settings),
        Benchmark::Image => image::run(settings),
        Benchmark::Restart => restart::run(settings),
        Benchmark::Memory => memory::run(settings),
        Benchmark::Failover => failover::run(settings),
        Benchmark::LargeTrees => large_trees::run(settings),
        Benchmark::Snapshots => snapshots::run(settings),
        Benchmark::Flush => flush::run(settings),
        Benchmark::Recovery => recovery::run(settings),
        Benchmark::Background => background::run(settings),
        Benchmark::Cores => cores::run(settings),
        Benchmark::Ranger => ranger::run(settings),
    }
}

/// The benchmarks that `all` runs, starting with the hardware limits.
const ALL: [Benchmark; 20] = [
    Benchmark::Disk,
    Benchmark::Quic,
    Benchmark::Edits,
    Benchmark::Namespace,
    Benchmark::SmallFiles,
    Benchmark::Pipeline,
    Benchmark::BlockReport,
    Benchmark::Image,
    Benchmark::Restart,
    Benchmark::Memory,
    Benchmark::Replicas,
    Benchmark::IdlePeers,
    Benchmark::Failover,
    Benchmark::LargeTrees,
    Benchmark::Snapshots,
    Benchmark::Flush,
    Benchmark::Recovery,
    Benchmark::Background,
    Benchmark::Cores,
    Benchmark::Ranger,
];

/// Prints a description of the hardware and software, and returns it.
fn print_environment(options: &Options) -> Environment {
    let environment = Environment::read(&options.settings.dir);
    println!("{}", environment.line());
    println!("Hadal uses {}.\n", hadal_shard::IoBackend::describe());
    if !environment.optimized {
        eprintln!(
            "hadal-bench: results from a debug build are meaningless; use cargo run --profile dist"
        );
    }
    environment
}

/// Writes the result to the file requested on the command line.
fn save_json(document: &Document, options: &Options) -> Result<()> {
    if let Some(path) = &options.json {
        document.save(path)?;
    }
    Ok(())
}

fn run_benchmarks(
    benchmarks: &[Benchmark],
    options: &Options,
    command: String,
) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = print_environment(options);
    let mut document = Document::new(environment, command, Vec::new());
    let mut failed = false;
    for benchmark in benchmarks {
        match measure(*benchmark, settings) {
            Ok(result) => {
                println!("{}", result.table());
                document.benchmarks.push(result);
            }
            Err(error) => {
                eprintln!("hadal-bench: {error:#}");
                failed = true;
            }
        }
    }
    if !document.benchmarks.is_empty() {
        save_json(&document, options)?;
    }
    Ok(if failed {
        ExitCode::from(FAILED)
    } else {
        ExitCode::SUCCESS
    })
}

fn run_hdfs(options: &Options, plan: &hdfs::Plan, command: &str) -> Result<ExitCode> {
    ensure!(
        plan.shrink == 1 || options.out != std::path::Path::new(PUBLISHED),
        "--shrink would overwrite the published results: choose another directory with --out"
    );
    let (mut settings, has_privacy) = (options.settings.clone(), plan.has_privacy);
    let environment = print_environment(options);
    let mut results = hdfs::Results::load(&options.out, has_privacy)?;
    let has_all_rows = settings.operations.is_empty();
    let is_full_run = has_all_rows && settings.mtu.is_none() && plan.tables.is_empty();
    let names_striped = settings
        .operations
        .iter()
        .any(|it| it == striped::OPERATION);
    ensure!(
        !(has_privacy && names_striped),
        "--privacy does not support --op striped"
    );
    settings.operations.retain(|it| it != striped::OPERATION);
    if !names_striped || !settings.operations.is_empty() {
        hdfs::run(&settings, plan, |id, table| {
            let section = results.insert(id, table, command, &environment);
            if table.rounds() == settings.runs {
                println!("{section}");
            }
            // A few rows must not replace a published table.
            if has_all_rows {
                results.save(&options.out)?;
            }
            Ok(())
        })?;
    }
    if (is_full_run && !has_privacy) || names_striped {
        let tables = print_tables(vec![striped::run(&settings)?]);
        let title = "Striped files compared with Apache HDFS 3.5.0";
        report(title, command, environment, tables).save(&options.out, "hdfs-striped")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_network(
    options: &Options,
    baseline: Option<&std::path::Path>,
    command: &str,
) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = print_environment(options);
    let benchmarks = network::run(settings, baseline)?;
    let tables = print_tables(benchmarks.iter().map(BenchmarkResult::to_text).collect());
    // A partial run must not overwrite the published results.
    if settings.operations.is_empty() {
        let title = "The transport on Ethernet";
        report(title, command, environment, tables).save(&options.out, "network")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_backends(options: &Options, command: &str) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = Environment::read(&settings.dir);
    let title = "Threads compared with io_uring";
    let report = report(title, command, environment, vec![backends::run(settings)?]);
    print!("{report}");
    // A partial run must not overwrite the published results.
    if settings.operations.is_empty() {
        report.save(&options.out, "backends")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_fairness(options: &Options, command: &str) -> Result<ExitCode> {
    let environment = print_environment(options);
    // A partial run must not overwrite the published results.
    let (out, is_published) = (&options.out, options.settings.operations.is_empty());
    if is_published {
        std::fs::create_dir_all(out).map_err(|error| {
            anyhow::anyhow!("cannot create {}: {error}; change --out", out.display())
        })?;
    }
    let (table, has_passed) = fairness::run(&options.settings)?;
    if is_published {
        let title = "One careless job on a shared cluster";
        report(title, command, environment, vec![table]).save(out, "fairness")?;
    }
    Ok(ExitCode::from(if has_passed { 0 } else { FAILED }))
}

fn run_s3(options: &Options, command: String) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = print_environment(options);
    let results = s3::run(settings)?;
    let mut tables = print_tables(results.iter().map(BenchmarkResult::to_text).collect());
    tables.insert(0, s3::summary(&results));
    println!("{}", tables[0]);
    // A partial run must not overwrite the published results.
    if settings.operations.is_empty() && settings.files.is_none() {
        let title = "S3 compared with SeaweedFS and MinIO";
        report(title, &command, environment.clone(), tables).save(&options.out, "s3")?;
    }
    save_json(&Document::new(environment, command, results), options)?;
    Ok(ExitCode::SUCCESS)
}

fn run_interfaces(options: &Options, command: &str) -> Result<ExitCode> {
    let environment = print_environment(options);
    let tables = print_tables(hdfs::interfaces::run(&options.settings)?);
    // A partial run must not overwrite the published results.
    if options.settings.operations.is_empty() {
        let title = "Every interface, compared with Apache HDFS";
        report(title, command, environment, tables).save(&options.out, "interfaces")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn run_import(
    options: &Options,
    replicas: usize,
    round_trip_only: bool,
    command: &str,
) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = print_environment(options);
    let result = hdfs::import::run(settings, replicas, round_trip_only)?;
    let tables = print_tables(vec![result.to_text()]);
    let title = "Switching to Hadal compared with restarting HDFS 3.5.0";
    report(title, command, environment, tables).save(&options.out, "import")?;
    Ok(ExitCode::SUCCESS)
}

fn print_tables(tables: Vec<TextTable>) -> Vec<TextTable> {
    for table in &tables {
        println!("{table}");
    }
    tables
}

fn report(
    title: &str,
    command: &str,
    environment: Environment,
    tables: Vec<TextTable>,
) -> TextReport {
    TextReport {
        title: title.into(),
        command: command.into(),
        environment,
        tables,
    }
}

fn run_curves(options: &Options, command: String) -> Result<ExitCode> {
    let settings = &options.settings;
    let environment = Environment::read(&settings.dir);
    println!("{}\n", environment.line());
    let mut benchmarks = curves::measure(curves::Part::Core, settings)?;
    let mut code = ExitCode::SUCCESS;
    if !options.core_only {
        match curves::measure(curves::Part::Cluster, settings) {
            Ok(cluster_results) => benchmarks.extend(cluster_results),
            Err(error) => {
                eprintln!("hadal-bench: {error:#}");
                code = ExitCode::from(FAILED);
            }
        }
    }
    let document = Document::new(environment, command, benchmarks);
    for benchmark in &document.benchmarks {
        println!("{}", benchmark.table());
    }
    curves::save(&document, &options.out)?;
    Ok(code)
}

fn run_goals(
    options: &Options,
    baseline: Option<&std::path::Path>,
    command: String,
) -> Result<ExitCode> {
    let settings = &options.settings;
    baseline.map_or(Ok(()), goals::check_baseline)?;
    let environment = print_environment(options);
    let document = Document::new(environment, command, goals::measure(settings, baseline));
    println!("{}", goals::table(&document));
    goals::save(&document, &options.out)?;
    save_json(&document, options)?;
    Ok(if goals::is_complete(&document, baseline.is_some()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(FAILED)
    })
}

fn run(arguments: &Arguments, command: String) -> Result<ExitCode> {
    ensure!(arguments.has_enough_runs(), "--runs must be at least 3");
    hadal_launcher::process::apply_disk_backend(
        &hadal_config::load(None, std::env::vars(), &[])?.config,
    );
    match &arguments.benchmark {
        BenchCommand::Hardware(options) => {
            let Options { settings, out, .. } = &arguments.options;
            let environment = print_environment(&arguments.options);
            let (document, has_passed) =
                hardware::run(settings, options, environment, command, out)?;
            save_json(&document, &arguments.options)?;
            Ok(ExitCode::from(if has_passed { 0 } else { FAILED }))
        }
        BenchCommand::ScratchJournalnode => scratch_journal::serve().map(|()| ExitCode::SUCCESS),
        BenchCommand::Backends => run_backends(&arguments.options, &command),
        BenchCommand::Fairness => run_fairness(&arguments.options, &command),
        BenchCommand::S3 => run_s3(&arguments.options, command),
        BenchCommand::Interfaces => run_interfaces(&arguments.options, &command),
        BenchCommand::One(benchmark) => run_benchmarks(&[*benchmark], &arguments.options, command),
        BenchCommand::All => run_benchmarks(&ALL, &arguments.options, command),
        BenchCommand::Goals { redraw: true, .. } => {
            let out = &arguments.options.out;
            goals::save(&Document::load(&out.join("goals.json"))?, out).map(|()| ExitCode::SUCCESS)
        }
        BenchCommand::Goals { baseline, .. } => {
            run_goals(&arguments.options, baseline.as_deref(), command)
        }
        BenchCommand::Hdfs {
            redraw: false,
            plan,
        } => run_hdfs(&arguments.options, plan, &command),
        BenchCommand::Hdfs { redraw: true, plan } => {
            let out = &arguments.options.out;
            hdfs::Results::load(out, plan.has_privacy)?.save(out)?;
            Ok(ExitCode::SUCCESS)
        }
        BenchCommand::Network { baseline } => {
            run_network(&arguments.options, baseline.as_deref(), &command)
        }
        BenchCommand::Import {
            replicas,
            round_trip_only,
        } => run_import(&arguments.options, *replicas, *round_trip_only, &command),
        BenchCommand::LargeCluster { hdfs, allow_slow } => {
            let Options { settings, out, .. } = &arguments.options;
            print_environment(&arguments.options);
            if *hdfs {
                hadal_bench::large_cluster::hdfs::run(settings, &command, out)?;
                return Ok(ExitCode::SUCCESS);
            }
            let has_passed = hadal_bench::large_cluster::run(settings, command, out, *allow_slow)?;
            Ok(ExitCode::from(if has_passed { 0 } else { FAILED }))
        }
        BenchCommand::Curves => run_curves(&arguments.options, command),
        BenchCommand::Footprint => {
            let files = arguments
                .options
                .settings
                .files
                .context("--files is missing")?;
            println!("{}", serde_json::to_string(&memory::footprint(files)?)?);
            Ok(ExitCode::SUCCESS)
        }
        BenchCommand::Compare { first, second } => {
            println!(
                "{}",
                compare::table(&Document::load(first)?, &Document::load(second)?)
            );
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().map(normalize).collect();
    let command = words[1..].join(" ");
    let arguments = match Arguments::from_words(words) {
        Ok(arguments) => arguments,
        Err(error) => {
            let code = if error.use_stderr() {
                ExitCode::from(USAGE)
            } else {
                ExitCode::SUCCESS
            };
            drop(error.print());
            return code;
        }
    };
    run(&arguments, command).unwrap_or_else(|error| {
        eprintln!("hadal-bench: {error:#}");
        ExitCode::from(FAILED)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        let words = std::iter::once("hadal-bench").chain(line.split(' '));
        Arguments::from_words(words.map(|word| normalize(word.into())))
    }

    #[test]
    fn hadoop_style_options_are_accepted() {
        let arguments =
            parse("namespace -op create,open -threads 1,64 -files 1000 -keepResults").unwrap();
        assert!(matches!(
            arguments.benchmark,
            BenchCommand::One(Benchmark::Namespace)
        ));
        let settings = arguments.options.settings;
        assert_eq!(settings.threads, [1, 64]);
        assert_eq!(settings.files, Some(1000));
        assert_eq!(settings.operations, ["create", "open"]);
        assert!(settings.keep_results && !settings.use_existing);
    }

    #[test]
    fn a_command_lists_the_options_that_it_uses_and_refuses_others() {
        let root = Arguments::command();
        let commands = root.get_subcommands().map(clap::Command::get_name);
        for (index, command) in commands.enumerate() {
            let help = parse(&format!("{command} --help"))
                .err()
                .unwrap()
                .to_string();
            let listed: Vec<_> = help
                .lines()
                .filter_map(|it| it.split_whitespace().next())
                .collect();
            let mut unused = Vec::new();
            for option in root.get_arguments() {
                let name = option.get_long().unwrap();
                let is_used = options::uses(command, name);
                assert_eq!(
                    listed.contains(&&*format!("--{name}")),
                    is_used,
                    "{command} {name}"
                );
                unused.extend((!is_used).then_some((name, option.get_action().takes_values())));
            }
            // Parsing is slow in a debug build, so the commands take turns with the options.
            let (name, has_value) = unused[index % unused.len()];
            let operands = if command == "compare" { " a b" } else { "" };
            let value = if has_value { " 3" } else { "" };
            let error = parse(&format!("{command}{operands} --{name}{value}"))
                .err()
                .unwrap();
            harness::assert_contains(
                &error.to_string(),
                &[&format!("{command} does not use --{name}")],
            );
        }
    }

    #[test]
    fn a_flag_changes_which_options_apply() {
        for (line, message) in [
            ("--threads 4 disk", "disk does not use --threads"),
            ("hardware --cluster x", "hardware does not use --cluster"),
            ("all --installed", "all does not use --installed"),
            (
                "namespace --installed --keep-results",
                "--keep-results with --installed",
            ),
            (
                "pipeline --cluster x --installed /tmp",
                "--cluster with --installed",
            ),
            ("pipeline --cluster x --mtu 0", "--mtu with --cluster"),
            (
                "small-files --max-seconds 5",
                "--max-seconds only with --installed",
            ),
            ("goals --redraw --runs 5", "--runs with --redraw"),
        ] {
            harness::assert_contains(&parse(line).err().unwrap().to_string(), &[message]);
        }
    }

    #[test]
    fn documented_command_lines_are_accepted() {
        for line in [
            "all --json a.json",
            "namespace --op create --keep-results --cluster DIR",
            "namespace --op open,fileStatus --use-existing --cluster DIR",
            "pipeline --installed --max-rate 100MiB",
            "hdfs --shrink 48 --out DIR --table defaults --runs 1",
            "import --files 10 --datanodes 2 --replicas 10 --runs 1 --out DIR",
            "large-cluster --hdfs --datanodes 500 --blocks 5000000",
            "large-cluster --blocks 5 --connections 5 --op scrapes --dir DIR --port-base 1 --inspect true",
            "curves --core-only --files 100 --out DIR",
        ] {
            assert_eq!(parse(line).err().map(|it| it.to_string()), None);
        }
        let settings = parse("--runs 5 hardware --files 100")
            .unwrap()
            .options
            .settings;
        assert_eq!((settings.runs, settings.files), (5, Some(100)));
    }

    #[test]
    fn fewer_than_three_runs_are_rejected() {
        assert!(!parse("disk --runs 2").unwrap().has_enough_runs());
        assert!(
            parse("hdfs --op striped --runs 1")
                .unwrap()
                .has_enough_runs()
        );
        assert_eq!(
            parse("disk --runs 5 --bytes 64MiB")
                .unwrap()
                .options
                .settings
                .bytes,
            Some(64 << 20)
        );
        assert!(parse("disk --bytes 64MB").is_err());
    }
}
