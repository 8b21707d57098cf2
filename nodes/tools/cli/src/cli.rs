//! Defines the command line for clap, and dispatches each command to its module.

use crate::admin::access::{self, Access};
use crate::admin::balancer::{self, BalancerArgs};
use crate::admin::bucket::{self, Bucket};
use crate::admin::crypto::{self, CryptoArgs};
use crate::admin::debug::Debug;
use crate::admin::dfsadmin::Dfsadmin;
use crate::admin::ec::{self, EcArgs};
use crate::admin::fsck;
use crate::admin::fsck::FsckArgs;
use crate::admin::haadmin::Haadmin;
use crate::admin::init::{self, InitArgs};
use crate::admin::keys::{self, Keys};
use crate::admin::mover::{self, MoverArgs};
use crate::admin::nodes::{self, Nodes};
use crate::admin::share::{self, ShareArgs};
use crate::admin::snapshots::SnapshotTool;
use crate::admin::storagepolicies::{self, Storagepolicies};
use crate::admin::top::{self, TopArgs};
use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::common::global::Global;
use crate::common::humanize::report_time;
use crate::common::unsupported;
use crate::common::wait::WaitArg;
use crate::dev::demo::{self, DemoArgs};
use crate::dev::{self, UpArgs};
use crate::export::{self, Export};
use crate::health::ok_to_stop::{self, OkToStopArgs};
use crate::health::status;
use crate::import::{self, Import};
use crate::setup::client_config::ClientConfigArgs;
use crate::setup::doctor::DoctorArgs;
use crate::setup::getconf::GetconfArgs;
use crate::setup::tls::Tls;
use crate::setup::user::{self, User};
use crate::setup::{client_config, doctor, getconf, tls};
use crate::shell::syntax::DfsArgs;
use crate::viewers::oev::OevArgs;
use crate::viewers::oiv::OivArgs;
use crate::viewers::{oev, oiv};
use crate::{admin, pages, shell};
use anyhow::Result;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use hadal_config::Duration;
use hadal_config::dev_dir;
use hadal_config::security::Protection;
use hadal_offline_launcher::FormatArgs;
use hadal_trace::LogMode;
use std::path::PathBuf;

/// HDFS with high availability, rebuilt.
#[derive(Parser, Debug)]
#[command(
    name = "hadal",
    version,
    about = "A distributed file system with HDFS semantics and commands",
    long_about = "A distributed file system with HDFS semantics and commands.\n\nWith `alias hdfs=hadal', \
     existing scripts keep working: `hadal dfs -ls /', `hadal dfsadmin -report', `hadal fsck / \
     -files'.\nRun `hadal dev' to start a local cluster, `hadal demo' to see what it can do, or \
     `hadal doctor' to check this machine."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The top-level commands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Manage files and directories, with the same commands as `hdfs dfs`
    #[command(visible_alias = "fs")]
    Dfs(DfsArgs),
    /// Show whether the cluster is healthy, and what to do if it is not
    Status(WaitArg),
    /// Check that nodes can be stopped without making the cluster or any file unavailable
    OkToStop(OkToStopArgs),
    /// Administer the cluster
    #[command(subcommand, disable_help_subcommand = true)]
    Dfsadmin(Dfsadmin),
    /// Administer high availability
    #[command(subcommand)]
    Haadmin(Haadmin),
    /// List DataNodes, and take them out of service or put them back
    #[command(subcommand)]
    Nodes(Nodes),
    /// Show calls, bytes, streams and open files by user, host and caller context
    Top(TopArgs),
    /// Set or list the weights and limits of users
    Share(ShareArgs),
    /// Explain why a user may or may not access a path
    #[command(subcommand)]
    Access(Access),
    /// Make existing directories available as S3 buckets, and manage unfinished uploads
    #[command(subcommand)]
    Bucket(Bucket),
    /// Create, list and revoke access keys for S3
    #[command(subcommand)]
    Keys(Keys),
    /// Check files for missing or corrupt blocks
    Fsck(FsckArgs),
    #[command(flatten)]
    Snapshots(SnapshotTool),
    /// Inspect the internal state of nodes, for testing and emergency recovery
    #[command(subcommand)]
    Debug(Debug),
    /// Print the effective configuration and the source of each value
    Getconf(GetconfArgs),
    /// Create, renew and revoke certificates
    #[command(subcommand)]
    Tls(Tls),
    /// Give users access to the cluster
    #[command(subcommand)]
    User(User),
    /// Diagnose this host and its nodes, and suggest fixes
    Doctor(DoctorArgs),
    /// Take over an HDFS cluster in place, without copying its data
    #[command(subcommand)]
    Import(Import),
    /// Return to Apache HDFS in place, with everything that was written
    #[command(subcommand)]
    Export(Export),
    /// Run a development cluster on this machine
    Dev(DevArgs),
    /// Start a cluster, kill its nodes during writes, and verify the data
    Demo(DemoCommand),
    /// Request a new cluster, once. Changes nothing if the cluster exists
    Init(InitArgs),
    /// Run or format a NameNode
    Namenode(NamenodeArgs),
    /// Run a JournalNode
    Journalnode(NodeOptions),
    /// Run a DataNode
    Datanode(DatanodeArgs),
    /// Print a shell completion script
    Completions {
        /// The shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Print the manual page
    Man {
        /// Write one page per command to this directory instead
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Print the version
    Version,
    /// Print the configuration for Hadoop clients
    ClientConfig(ClientConfigArgs),
    /// Move blocks between DataNodes to even out disk usage
    Balancer(BalancerArgs),
    /// List, get, set and unset storage policies
    #[command(subcommand)]
    Storagepolicies(Storagepolicies),
    /// Wait until the NameNode has moved all blocks to the storage types of their policies
    Mover(MoverArgs),
    /// Show the namespace stored in an fsimage file
    Oiv(OivArgs),
    /// Show the edits stored in an edit log segment
    Oev(OevArgs),
    /// Manage erasure coding policies, and convert replicated files in place
    Ec(EcArgs),
    /// Create and list encryption zones
    Crypto(CryptoArgs),
    /// Manage centralized caching (not supported)
    #[command(hide = true)]
    Cacheadmin(unsupported::AnyArguments),
}

/// Selects the node to run.
#[derive(Args, Debug)]
pub(crate) struct NodeOptions {
    /// Node ID (optional if the configuration has only one node with this role)
    #[arg(long)]
    id: Option<String>,
    /// Other Hadoop options, which are not supported
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    rest: Vec<String>,
}

/// Hadoop daemon startup options that Hadal does not support.
const DAEMON_OPTIONS: [&str; 8] = [
    "backup",
    "checkpoint",
    "genclusterid",
    "importCheckpoint",
    "metadataVersion",
    "regular",
    "rollback",
    "upgradeOnly",
];

impl NodeOptions {
    /// Reports an unknown or unsupported option and returns the exit code, or `None` if all options
    /// are valid.
    fn reject_unknown_option(&self, console: &Console, command: &str) -> Option<i32> {
        let argument = self.rest.first()?;
        let option = argument.trim_start_matches('-');
        if DAEMON_OPTIONS.contains(&option) {
            return Some(unsupported::missing(
                console,
                &format!("{command} -{option}"),
            ));
        }
        console.error(format!(
            "{command}: Illegal option {argument}\nRun `hadal {command} --help' for a list of options"
        ));
        Some(USAGE)
    }
}

/// Startup options for a NameNode.
#[derive(Args, Debug)]
pub(crate) struct NamenodeArgs {
    /// Prepare this NameNode's directory if it is empty: copy the namespace from another NameNode,
    /// or create the one that `hadal init` has requested. Safe to run before every start
    #[arg(
        long = "firstStart",
        alias = "first-start",
        conflicts_with_all = [
            "format", "bootstrap_standby", "initialize_shared_edits", "recover", "rolling_upgrade",
            "cluster_id", "force"
        ]
    )]
    first_start: bool,
    /// How long -firstStart waits for other nodes
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "10m",
        requires = "first_start"
    )]
    timeout: Duration,
    /// Create a new namespace
    #[arg(long)]
    format: bool,
    /// Initialize this NameNode as a standby by copying the namespace from another NameNode
    #[arg(
        long = "bootstrapStandby",
        alias = "bootstrap-standby",
        conflicts_with = "format"
    )]
    bootstrap_standby: bool,
    /// Create a new journal on the configured JournalNodes or in the shared edits directory. The
    /// journal starts from this NameNode's latest fsimage
    #[arg(
        long = "initializeSharedEdits",
        alias = "initialize-shared-edits",
        conflicts_with_all = ["format", "bootstrap_standby"]
    )]
    initialize_shared_edits: bool,
    /// With -initializeSharedEdits, what to do with the image's S3 access keys. Required if it has any
    #[arg(long, value_name = "ACTION", requires = "initialize_shared_edits")]
    access_keys: Option<KeyAction>,
    /// Recover from a corrupt journal by replaying it up to the first corrupt edit and then
    /// starting a new journal. The command first shows what will be lost and asks for confirmation
    #[arg(
        long,
        conflicts_with_all = ["format", "bootstrap_standby", "initialize_shared_edits"]
    )]
    recover: bool,
    /// With `rollback`, restore the namespace to the state it was in when `dfsadmin -rollingUpgrade
    /// prepare` was run, and exit. With `started`, start normally
    #[arg(
        long = "rollingUpgrade",
        alias = "rolling-upgrade",
        value_name = "MODE",
        conflicts_with_all = ["format", "bootstrap_standby", "initialize_shared_edits", "recover"]
    )]
    rolling_upgrade: Option<UpgradeStart>,
    /// Convert a stopped cluster whose format is too old for a rolling upgrade, keep a rollback
    /// image, and exit. Run it on one NameNode, after starting the JournalNodes. Safe to repeat
    #[arg(
        long,
        conflicts_with_all = [
            "first_start", "format", "bootstrap_standby", "initialize_shared_edits", "recover",
            "rolling_upgrade", "cluster_id", "force"
        ]
    )]
    upgrade: bool,
    /// Name of the cluster to format
    #[arg(long = "clusterid", alias = "cluster-id", value_name = "NAME")]
    cluster_id: Option<String>,
    /// With -format or -bootstrapStandby, erase any namespace that the directory already holds.
    /// With -recover, skip the confirmation prompt
    #[arg(long)]
    force: bool,
    /// Fail instead of prompting for confirmation
    #[arg(long = "nonInteractive", alias = "non-interactive")]
    non_interactive: bool,
    #[command(flatten)]
    node: NodeOptions,
}

/// What a new journal does with access keys.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum KeyAction {
    /// Keep them, because the image has all edits
    Keep,
    /// Revoke them all, because lost edits may have revoked some
    Revoke,
}

/// How to start during a rolling upgrade.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UpgradeStart {
    /// Roll back the upgrade, discarding everything written since it started, and exit
    Rollback,
    /// Start normally
    Started,
}

/// Startup options for a DataNode.
#[derive(Args, Debug)]
pub(crate) struct DatanodeArgs {
    /// After replacing a failed disk, confirm that its data directory is meant to be empty, so that
    /// the DataNode will use it as a new volume. Exits without starting the DataNode
    #[arg(long = "acceptVolume", alias = "accept-volume", value_name = "DIR")]
    accept_volume: Vec<PathBuf>,
    /// Write to disk what a killed DataNode has left in its write buffers, and exit
    #[arg(long, conflicts_with = "accept_volume")]
    drain: bool,
    #[command(flatten)]
    node: NodeOptions,
}

/// `hadal dev`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = false)]
pub(crate) struct DevArgs {
    /// Directory that holds the cluster's files [default: hadal-dev, here or in a parent directory]
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    options: DevOptions,
    #[command(subcommand)]
    verb: Option<DevCommand>,
}

/// Options for starting a development cluster.
#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct DevOptions {
    /// Number of nameservices in a new cluster, all sharing the same DataNodes [default: 1]
    #[arg(long)]
    nameservices: Option<u16>,
    /// Number of NameNodes in a new cluster. Ignored for an existing cluster [default: 2]
    #[arg(long)]
    namenodes: Option<u16>,
    /// Number of JournalNodes in a new cluster [default: 3]
    #[arg(long)]
    journalnodes: Option<u16>,
    /// Number of DataNodes in a new cluster. To add DataNodes to an existing cluster, pass a higher
    /// number [default: 3]
    #[arg(long)]
    datanodes: Option<u16>,
    /// Number of threads per DataNode in a new cluster [default: 1]
    #[arg(long)]
    shards: Option<u16>,
    /// Lowest port number for a new cluster [default: 18000]
    #[arg(long)]
    port_base: Option<u16>,
    /// Secure a new cluster with Kerberos and HTTPS, and run a private KDC for it
    #[arg(long)]
    kerberos: bool,
    /// Protection for Hadoop RPC and block transfers: authentication, integrity or privacy
    /// [default: privacy]
    #[arg(long, requires = "kerberos", value_name = "LEVEL", value_parser = dev::parse_protection)]
    protection: Option<Protection>,
    /// Take over the stopped HDFS cluster in this directory, which holds nn, optionally jn, and
    /// dn1, dn2 and so on. Each DataNode's directory is a volume or a folder of volumes
    #[arg(long, value_name = "DIR")]
    import_hdfs: Option<PathBuf>,
    /// Leave out, and list, the files that cannot be imported
    #[arg(long, requires = "import_hdfs")]
    drop_unsupported: bool,
    /// Delete the existing cluster first. An import that is still open is rolled back
    #[arg(long)]
    fresh: bool,
    /// First convert a cluster whose format is too old, with `hadal namenode -upgrade`
    #[arg(long, conflicts_with = "fresh")]
    upgrade: bool,
    /// Do not create your home directory in a new cluster
    #[arg(long)]
    no_home: bool,
    /// Return once the cluster is ready, and leave it running in the background
    #[arg(long)]
    detach: bool,
}

/// Commands for managing a development cluster.
#[derive(Subcommand, Debug)]
pub(crate) enum DevCommand {
    /// Start the cluster (the default command)
    Up(DevOptions),
    /// Write the certificates and configuration for a test cluster on several hosts, with default
    /// settings. Starts nothing
    Prepare {
        /// A node and its host, such as nn1=10.0.0.1. IDs start with nn, jn or dn
        #[arg(required = true, value_name = "ID=HOST")]
        nodes: Vec<String>,
    },
    /// Show the cluster's processes
    Status,
    /// Kill one node with SIGKILL
    Kill {
        /// Node ID
        id: String,
    },
    /// Stop one node with SIGTERM
    Stop {
        /// Node ID
        id: String,
    },
    /// Start a stopped node, and wait for it to respond
    Start {
        /// Node ID
        id: String,
        /// Return as soon as the process exists
        #[arg(long)]
        no_wait: bool,
    },
    /// Restart one node or the whole cluster
    Restart {
        /// Node ID [default: all nodes]
        id: Option<String>,
    },
    /// Print the logs
    Logs {
        /// Node ID [default: all nodes]
        id: Option<String>,
    },
    /// Stop all nodes
    Down,
}

/// `hadal demo`.
#[derive(Args, Debug)]
pub(crate) struct DemoCommand {
    /// Directory tree to upload [default: the Rust toolchain directory, or else generated files]
    #[arg(long, value_name = "PATH")]
    tree: Option<PathBuf>,
    /// Upload the entire tree instead of stopping at 5,000 files or 600 MB
    #[arg(long)]
    full: bool,
    /// Keep the cluster's directory afterward. By default, only the logs of a failed run are kept
    #[arg(long)]
    keep: bool,
}

/// Runs a command line and returns its exit code.
pub(crate) fn run(cli: Cli) -> Result<i32> {
    let Cli { global, command } = cli;
    let console = global.console();
    let (mode, service) = match command {
        Command::Namenode(_) => (LogMode::Daemon, "hadal-namenode"),
        Command::Journalnode(_) => (LogMode::Daemon, "hadal-journalnode"),
        Command::Datanode(_) => (LogMode::Daemon, "hadal-datanode"),
        _ => (LogMode::Command, "hadal"),
    };
    let _logging = hadal_trace::init_logging(mode, service);
    if matches!(command, Command::Oiv(_) | Command::Debug(_)) {
        global.apply_disk_backend();
    }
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
        Command::Status(wait) => status::run(&global, &console, wait),
        Command::OkToStop(args) => ok_to_stop::run(&global, &console, &args),
        Command::Haadmin(verb) => admin::haadmin::run(&global, console, verb),
        Command::Bucket(verb) => bucket::run(&global, console, &verb),
        Command::Access(verb) => access::run(&global, console, &verb),
        Command::Keys(verb) => keys::run(&global, console, &verb),
        Command::Nodes(verb) => nodes::run(&global, console, verb),
        Command::Top(args) => top::run(&global, console, &args),
        Command::Share(args) => share::run(&global, console, &args),
        Command::Debug(verb) => admin::debug::run(&global, console, verb),
        Command::Fsck(args) => fsck::run(&global, console, args),
        Command::Snapshots(tool) => admin::snapshots::run(&global, console, &tool),
        Command::Getconf(args) => getconf::run(&global, &console, &args),
        Command::Tls(verb) => tls::run(&console, &verb),
        Command::User(User::Add(args)) => user::add(&global, &console, &args),
        Command::Doctor(args) => doctor::run(&global, console, &args, dev_nodes(&global)),
        Command::Init(args) => init::run(&global, &console, &args),
        Command::Import(verb) => import::run(&global, &console, verb),
        Command::Export(verb) => export::run(&global, &console, verb),
        Command::Dev(args) => run_dev(&global, args),
        Command::Demo(args) => demo::run(&DemoArgs {
            tree: args.tree,
            full: args.full,
            keep: args.keep,
        }),
        Command::Namenode(args) => run_namenode(&global, &console, args),
        Command::Journalnode(args) => match args.reject_unknown_option(&console, "journalnode") {
            Some(code) => Ok(code),
            None => hadal_journalnode_launcher::journalnode(&global.daemon(args.id)?),
        },
        Command::Datanode(args) => match args.node.reject_unknown_option(&console, "datanode") {
            Some(code) => Ok(code),
            None if !args.accept_volume.is_empty() => hadal_datanode_launcher::accept_volumes(
                &global.daemon(args.node.id)?,
                &args.accept_volume,
            ),
            None if args.drain => {
                hadal_datanode_launcher::write_buffers::drain(&global.daemon(args.node.id)?)
            }
            None => hadal_datanode_launcher::datanode(&global.daemon(args.node.id)?),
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
        Command::Storagepolicies(verb) => storagepolicies::run(&global, console, &verb),
        Command::Mover(args) => mover::run(&global, console, &args),
        Command::Oiv(args) => oiv::run(&console, args),
        Command::Oev(args) => oev::run(&console, &args),
        Command::Ec(args) => ec::run(&global, console, &args),
        Command::Crypto(args) => crypto::run(&global, console, &args),
        Command::Cacheadmin(_) => Ok(unsupported::missing(&console, "cacheadmin")),
    }
}

fn run_namenode(global: &Global, console: &Console, args: NamenodeArgs) -> Result<i32> {
    if let Some(code) = args.node.reject_unknown_option(console, "namenode") {
        return Ok(code);
    }
    let daemon = global.daemon(args.node.id)?;
    if args.first_start {
        return hadal_offline_launcher::first_start(&daemon, args.timeout.0);
    }
    if args.bootstrap_standby {
        return hadal_offline_launcher::bootstrap_standby(
            &daemon,
            args.force,
            args.non_interactive,
        );
    }
    if args.initialize_shared_edits {
        let keep = args.access_keys.map(|it| it == KeyAction::Keep);
        return hadal_offline_launcher::initialize_shared_edits(&daemon, args.force, keep);
    }
    if args.upgrade {
        return hadal_offline_launcher::convert(&daemon, report_time);
    }
    if args.recover {
        return hadal_offline_launcher::recover(&daemon, args.force, args.non_interactive);
    }
    if args.rolling_upgrade == Some(UpgradeStart::Rollback) {
        return hadal_offline_launcher::roll_back(&daemon);
    }
    if args.format {
        hadal_offline_launcher::format(
            &daemon,
            &FormatArgs {
                cluster_id: args.cluster_id,
                force: args.force,
                non_interactive: args.non_interactive,
            },
        )
    } else {
        hadal_namenode_launcher::namenode(&daemon)
    }
}

fn run_dev(global: &Global, args: DevArgs) -> Result<i32> {
    let DevArgs { dir, options, verb } = args;
    let is_default_dir = dir.is_none();
    let dir = &dir.unwrap_or_else(dev_dir::nearest_dir);
    anyhow::ensure!(
        !matches!(
            verb,
            Some(DevCommand::Up(_) | DevCommand::Prepare { .. } | DevCommand::Restart { .. })
        ) || options == DevOptions::default(),
        "these options apply only to starting a cluster: put them after `hadal dev up`"
    );
    anyhow::ensure!(
        !matches!(
            verb,
            Some(DevCommand::Start { .. } | DevCommand::Restart { .. })
        ) || global.node_overrides()?.is_empty(),
        "-D applies only to a new cluster: to change a node's settings, edit its file in {}",
        dir.join("conf").display()
    );
    match verb.unwrap_or(DevCommand::Up(options)) {
        DevCommand::Up(args) => dev::up(&UpArgs {
            // Never replace a cluster that was merely found in a parent directory.
            dir: if is_default_dir && (args.fresh || args.import_hdfs.is_some()) {
                dev_dir::DEFAULT_DIR.into()
            } else {
                dir.clone()
            },
            create_home: !args.no_home,
            nameservices: args.nameservices,
            namenodes: args.namenodes,
            journalnodes: args.journalnodes,
            datanodes: args.datanodes,
            shards: args.shards,
            port_base: args.port_base,
            kerberos: args.kerberos,
            protection: args.protection,
            settings: global.node_overrides()?,
            hdfs: args
                .import_hdfs
                .as_deref()
                .map(dev::HdfsTree::find)
                .transpose()?,
            drop_unsupported: args.drop_unsupported,
            fresh: args.fresh,
            upgrade: args.upgrade,
            detach: args.detach,
        }),
        DevCommand::Prepare { nodes } => {
            // Other commands would mistake the default directory for a development cluster.
            anyhow::ensure!(!is_default_dir, "specify a new directory with --dir");
            dev::prepare(dir, &nodes, &global.node_overrides()?)
        }
        DevCommand::Status => dev::status(dir, global.json),
        DevCommand::Kill { id } => dev::kill(dir, &id),
        DevCommand::Stop { id } => dev::stop(dir, &id),
        DevCommand::Start { id, no_wait } => dev::start(dir, &id, !no_wait),
        DevCommand::Restart { id } => dev::restart(dir, id.as_deref()),
        DevCommand::Logs { id } => dev::logs(&global.console(), dir, id.as_deref()),
        DevCommand::Down => dev::down(dir),
    }
}

/// Returns the nodes of the development cluster that the configuration names, if it names one.
fn dev_nodes(global: &Global) -> Result<Option<Vec<hadal_migration::Node>>> {
    let path = hadal_config::search::config_path(global.config.as_deref());
    let dev = path
        .map(|it| crate::dev::DevCluster::of(&it))
        .transpose()?
        .flatten();
    let nodes = dev.map(|it| it.nodes()).transpose()?;
    Ok(nodes.map(|all| all.into_iter().map(|it| it.node).collect()))
}

#[cfg(test)]
impl Cli {
    /// Returns whether Hadal implements this command, as opposed to only recognizing it from
    /// Hadoop.
    pub(crate) fn is_supported(&self) -> bool {
        match &self.command {
            Command::Dfsadmin(Dfsadmin::Other(_))
            | Command::Haadmin(Haadmin::Other(_))
            | Command::Cacheadmin(_)
            | Command::Debug(Debug::Other(_)) => false,
            Command::Namenode(NamenodeArgs { node, .. })
            | Command::Datanode(DatanodeArgs { node, .. })
            | Command::Journalnode(node) => node.rest.is_empty(),
            Command::Ec(args) => args.is_valid(),
            Command::Crypto(args) => args.is_valid(),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_tree_is_valid() {
        Cli::command().debug_assert();
    }
}
