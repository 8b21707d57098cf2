//! The command line: what clap knows, and which module runs it.

use crate::admin::balancer::{self, BalancerArgs};
use crate::admin::debug::Debug;
use crate::admin::dfsadmin::Dfsadmin;
use crate::admin::fsck;
use crate::admin::fsck::FsckArgs;
use crate::admin::haadmin::Haadmin;
use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::common::global::Global;
use crate::common::unsupported;
use crate::dev::demo::{self, DemoArgs};
use crate::dev::{self, UpArgs};
use crate::setup::client_config::ClientConfigArgs;
use crate::setup::doctor::DoctorArgs;
use crate::setup::getconf::GetconfArgs;
use crate::setup::tls::Tls;
use crate::setup::{client_config, doctor, getconf, tls};
use crate::shell::syntax::DfsArgs;
use crate::viewers::oev::OevArgs;
use crate::viewers::oiv::OivArgs;
use crate::viewers::{oev, oiv};
use crate::{admin, pages, shell};
use anyhow::Result;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use hadal_launcher::FormatArgs;
use std::path::PathBuf;

/// HDFS with high availability, rebuilt.
#[derive(Parser, Debug)]
#[command(
    name = "hadal",
    version,
    about = "A distributed file system with HDFS's semantics and commands",
    long_about = "A distributed file system with HDFS's semantics and commands.\n\n\
        `alias hdfs=hadal' runs existing scripts: `hadal dfs -ls /', `hadal dfsadmin -report', `hadal fsck / -files'.\n\
        `hadal dev' starts a cluster on this machine, `hadal demo' shows what it can do, `hadal doctor' checks the machine."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// All commands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Files and directories, with the verbs of `hdfs dfs`
    #[command(visible_alias = "fs")]
    Dfs(DfsArgs),
    /// Administer the cluster
    #[command(subcommand, disable_help_subcommand = true)]
    Dfsadmin(Dfsadmin),
    /// Administer high availability
    #[command(subcommand)]
    Haadmin(Haadmin),
    /// Check which files are whole
    Fsck(FsckArgs),
    /// Look into nodes; for tests and emergencies
    #[command(subcommand)]
    Debug(Debug),
    /// Print the configuration in force and where it came from
    Getconf(GetconfArgs),
    /// Make, renew and revoke certificates
    #[command(subcommand)]
    Tls(Tls),
    /// Check this host and its nodes, and say how to mend them
    Doctor(DoctorArgs),
    /// A cluster on this machine
    Dev(DevArgs),
    /// Show a cluster at work, and crash it
    Demo(DemoCommand),
    /// Run or format a NameNode
    Namenode(NamenodeArgs),
    /// Run a JournalNode
    Journalnode(NodeOptions),
    /// Run a DataNode
    Datanode(DatanodeArgs),
    /// Print a completion script
    Completions {
        /// For this shell
        shell: clap_complete::Shell,
    },
    /// Print the manual page
    Man {
        /// Write one page per command into this directory instead
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Print the version
    Version,
    /// Print the configuration for programs written for HDFS
    ClientConfig(ClientConfigArgs),
    /// Move blocks from full DataNodes to empty ones
    Balancer(BalancerArgs),
    /// Show the namespace in an image file
    Oiv(OivArgs),
    /// Show the edits of a segment file
    Oev(OevArgs),
}

/// Which node to run.
#[derive(Args, Debug)]
pub(crate) struct NodeOptions {
    /// Node id; may be left out when the configuration names one node of the role
    #[arg(long)]
    id: Option<String>,
    /// What Hadoop has besides
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    rest: Vec<String>,
}

/// Start-up options of Hadoop's daemons that Hadal does not have.
const DAEMON_OPTIONS: [&str; 9] = [
    "backup",
    "checkpoint",
    "genclusterid",
    "importCheckpoint",
    "metadataVersion",
    "regular",
    "rollback",
    "upgrade",
    "upgradeOnly",
];

impl NodeOptions {
    /// Refuses options that do not exist, and returns the exit code.
    fn refusal(&self, console: &Console, command: &str) -> Option<i32> {
        let word = self.rest.first()?;
        let bare = word.trim_start_matches('-');
        if DAEMON_OPTIONS.contains(&bare) {
            return Some(unsupported::missing(console, &format!("{command} -{bare}")));
        }
        console.error(format!(
            "{command}: Illegal option {word}\n`hadal {command} --help' lists the options"
        ));
        Some(USAGE)
    }
}

/// A NameNode's start-up options.
#[derive(Args, Debug)]
pub(crate) struct NamenodeArgs {
    /// Make a new namespace
    #[arg(long)]
    format: bool,
    /// Join the namespace that another NameNode of the configuration serves
    #[arg(
        long = "bootstrapStandby",
        alias = "bootstrap-standby",
        conflicts_with = "format"
    )]
    bootstrap_standby: bool,
    /// Begin a new journal behind the newest image here, on the JournalNodes or in the shared directory configured
    #[arg(
        long = "initializeSharedEdits",
        alias = "initialize-shared-edits",
        conflicts_with_all = ["format", "bootstrap_standby"]
    )]
    initialize_shared_edits: bool,
    /// Read a damaged journal up to the damage, and begin a new one there; says what is lost, and asks
    #[arg(
        long,
        conflicts_with_all = ["format", "bootstrap_standby", "initialize_shared_edits"]
    )]
    recover: bool,
    /// After `dfsadmin -rollingUpgrade prepare': go back to the namespace as it was then
    #[arg(
        long = "rollingUpgrade",
        alias = "rolling-upgrade",
        value_name = "WAY",
        conflicts_with_all = ["format", "bootstrap_standby", "initialize_shared_edits", "recover"]
    )]
    rolling_upgrade: Option<UpgradeStart>,
    /// Name of the cluster to format
    #[arg(long = "clusterid", alias = "cluster-id", value_name = "NAME")]
    cluster_id: Option<String>,
    /// Format or join although there is a namespace in the directory: all its data there is lost. With -recover: do not ask
    #[arg(long)]
    force: bool,
    /// Never ask: fail where a question would be
    #[arg(long = "nonInteractive", alias = "non-interactive")]
    non_interactive: bool,
    #[command(flatten)]
    node: NodeOptions,
}

/// How to start during a rolling upgrade.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UpgradeStart {
    /// Do not run: take the upgrade back, with all that was written since
    Rollback,
    /// Run as always
    Started,
}

/// A DataNode's start-up options.
#[derive(Args, Debug)]
pub(crate) struct DatanodeArgs {
    /// Do not run: take an empty data directory for the new disk it is, in place of the volume it held
    #[arg(long = "acceptVolume", alias = "accept-volume", value_name = "DIR")]
    accept_volume: Vec<PathBuf>,
    #[command(flatten)]
    node: NodeOptions,
}

/// `hadal dev`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = false)]
pub(crate) struct DevArgs {
    /// Where the cluster lives
    #[arg(long, default_value = "hadal-dev", global = true)]
    dir: PathBuf,
    /// Nameservices of a new cluster [default: 1]; all are on the same DataNodes
    #[arg(long)]
    nameservices: Option<u16>,
    /// NameNodes of a new cluster [default: 2]; one that is there keeps its own
    #[arg(long)]
    namenodes: Option<u16>,
    /// JournalNodes of a new cluster [default: 3]
    #[arg(long)]
    journalnodes: Option<u16>,
    /// DataNodes of a new cluster [default: 3]; more than a cluster has: the others are added
    #[arg(long)]
    datanodes: Option<u16>,
    /// Threads of each DataNode of a new cluster [default: 1]
    #[arg(long)]
    shards: Option<u16>,
    /// First port of a new cluster [default: 18000]
    #[arg(long)]
    port_base: Option<u16>,
    /// Throw away what is in the directory
    #[arg(long)]
    fresh: bool,
    /// Return once the cluster is ready; it runs on
    #[arg(long)]
    detach: bool,
    #[command(subcommand)]
    verb: Option<DevVerb>,
}

/// What to do with a development cluster.
#[derive(Subcommand, Debug)]
pub(crate) enum DevVerb {
    /// Show its processes
    Status,
    /// SIGKILL one process
    Kill {
        /// Node id
        id: String,
    },
    /// SIGTERM one process
    Stop {
        /// Node id
        id: String,
    },
    /// Start one process again
    Start {
        /// Node id
        id: String,
    },
    /// Stop all
    Down,
}

/// `hadal demo`.
#[derive(Args, Debug)]
pub(crate) struct DemoCommand {
    /// The tree to write [default: the Rust toolchain's directory or the cargo registry]
    #[arg(long, value_name = "PATH")]
    tree: Option<PathBuf>,
    /// All of it, not only 5 000 files and 600 MB
    #[arg(long)]
    full: bool,
    /// Leave the cluster's directory behind
    #[arg(long)]
    keep: bool,
}

/// Runs a command line and returns its exit code.
pub(crate) fn run(cli: Cli) -> Result<i32> {
    let Cli { global, command } = cli;
    let console = global.console();
    let (level, service) = match command {
        Command::Namenode(_) => ("info", "hadal-namenode"),
        Command::Journalnode(_) => ("info", "hadal-journalnode"),
        Command::Datanode(_) => ("info", "hadal-datanode"),
        // Commands print their own messages. `HADAL_LOG` shows more.
        _ => ("error", "hadal"),
    };
    let _exporter = hadal_trace::init_logging(level, service);
    match command {
        Command::Dfs(args) => {
            hadal_trace::span!(None, "hadal dfs").in_scope(|| shell::run(&global, console, args))
        }
        Command::Dfsadmin(Dfsadmin::Help { command }) => Ok(admin::dfsadmin::help::run(
            &console,
            Cli::command(),
            command.as_deref(),
        )),
        Command::Dfsadmin(verb) => admin::dfsadmin::run(&global, console, verb),
        Command::Haadmin(verb) => admin::haadmin::run(&global, console, verb),
        Command::Debug(verb) => admin::debug::run(&global, console, verb),
        Command::Fsck(args) => fsck::run(&global, console, args),
        Command::Getconf(args) => getconf::run(&global, &console, &args),
        Command::Tls(verb) => tls::run(&console, &verb),
        Command::Doctor(args) => doctor::run(&global, console, &args),
        Command::Dev(args) => run_dev(&global, args),
        Command::Demo(args) => demo::run(&DemoArgs {
            tree: args.tree,
            full: args.full,
            keep: args.keep,
        }),
        Command::Namenode(args) => run_namenode(&global, &console, args),
        Command::Journalnode(args) => match args.refusal(&console, "journalnode") {
            Some(code) => Ok(code),
            None => hadal_launcher::journalnode(&global.daemon(args.id)?),
        },
        Command::Datanode(args) => match args.node.refusal(&console, "datanode") {
            Some(code) => Ok(code),
            None if !args.accept_volume.is_empty() => {
                hadal_launcher::accept_volumes(&global.daemon(args.node.id)?, &args.accept_volume)
            }
            None => hadal_launcher::datanode(&global.daemon(args.node.id)?),
        },
        Command::Completions { shell } => pages::completions(&console, Cli::command(), shell),
        Command::Man { dir } => pages::manual(&console, Cli::command(), dir.as_deref()),
        Command::Version => {
            console.line(format!("Hadal {}", env!("CARGO_PKG_VERSION")));
            console.flush();
            Ok(0)
        }
        Command::ClientConfig(args) => client_config::run(&global, &console, &args),
        Command::Balancer(args) => balancer::run(&global, console, args),
        Command::Oiv(args) => oiv::run(&console, args),
        Command::Oev(args) => oev::run(&console, &args),
    }
}

fn run_namenode(global: &Global, console: &Console, args: NamenodeArgs) -> Result<i32> {
    if let Some(code) = args.node.refusal(console, "namenode") {
        return Ok(code);
    }
    let daemon = global.daemon(args.node.id)?;
    if args.bootstrap_standby {
        return hadal_launcher::bootstrap_standby(&daemon, args.force, args.non_interactive);
    }
    if args.initialize_shared_edits {
        return hadal_launcher::initialize_shared_edits(&daemon, args.force);
    }
    if args.recover {
        return hadal_launcher::recover(&daemon, args.force, args.non_interactive);
    }
    if args.rolling_upgrade == Some(UpgradeStart::Rollback) {
        return hadal_launcher::roll_back(&daemon);
    }
    if args.format {
        hadal_launcher::format(
            &daemon,
            &FormatArgs {
                cluster_id: args.cluster_id,
                force: args.force,
                non_interactive: args.non_interactive,
            },
        )
    } else {
        hadal_launcher::namenode(&daemon)
    }
}

fn run_dev(global: &Global, args: DevArgs) -> Result<i32> {
    let dir = &args.dir;
    match args.verb {
        None => dev::up(&UpArgs {
            dir: args.dir,
            nameservices: args.nameservices,
            namenodes: args.namenodes,
            journalnodes: args.journalnodes,
            datanodes: args.datanodes,
            shards: args.shards,
            port_base: args.port_base,
            fresh: args.fresh,
            detach: args.detach,
        }),
        Some(DevVerb::Status) => dev::status(dir, global.json),
        Some(DevVerb::Kill { id }) => dev::kill(dir, &id),
        Some(DevVerb::Stop { id }) => dev::stop(dir, &id),
        Some(DevVerb::Start { id }) => dev::start(dir, &id),
        Some(DevVerb::Down) => dev::down(dir),
    }
}

#[cfg(test)]
impl Cli {
    /// Whether this exists here, and not only in Hadoop.
    pub(crate) fn is_supported(&self) -> bool {
        match &self.command {
            Command::Dfs(args) => args.0.as_ref().is_none_or(|args| args.verb.supported),
            Command::Dfsadmin(Dfsadmin::Other(_))
            | Command::Haadmin(Haadmin::Other(_))
            | Command::Debug(Debug::Other(_)) => false,
            Command::Namenode(NamenodeArgs { node, .. })
            | Command::Datanode(DatanodeArgs { node, .. })
            | Command::Journalnode(node) => node.rest.is_empty(),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_tree_is_sound() {
        Cli::command().debug_assert();
    }
}
