//! Startup options such as `-format`, which make `hadal namenode` perform a one-time task instead
//! of serving (HDFS's `StartupOption`).

use anstream::{eprintln, print, println};
use anyhow::Result;
use hadal_config::config::Member;
use hadal_launcher::NodeArgs;
use hadal_launcher::process::{endpoint, identity, load_for_namenode, member, transport};
use hadal_namenode::{
    BootstrapError, Damage, FirstStart, FormatOptions, NamenodeConfig, Recovered, RunError,
};
use hadal_namenode_launcher::namenode_config;
use hadal_quic::{Identity, QuicNet, TransportOptions, host};
use hadal_shard::{ShardEnv, ShardOptions, run_on_this_thread};
use hadal_types::Role;
use std::net::SocketAddr;
use std::path::Path;

/// Options for `namenode -format`.
#[derive(Clone, Debug, Default)]
pub struct FormatArgs {
    /// The cluster ID to assign.
    pub cluster_id: Option<String>,
    /// Whether to overwrite an existing namespace.
    pub force: bool,
    /// Whether to suppress confirmation prompts.
    pub non_interactive: bool,
}

/// A NameNode that runs a one-time task instead of serving requests.
pub(crate) struct OfflineNamenode {
    member: Member,
    identity: Identity,
    transport: TransportOptions,
}

impl OfflineNamenode {
    pub(crate) fn load(args: &NodeArgs) -> Result<(Self, NamenodeConfig)> {
        let config = load_for_namenode(args)?;
        hadal_launcher::import::node(&config, hadal_migration::Role::NameNode)?
            .check_privilege()?;
        let member = member(&config.cluster.namenodes, args.id.as_deref(), "namenode")?;
        let settings = namenode_config(&config, &member.id)?;
        let node = Self {
            identity: identity(&config, Role::Namenode, &member.id)?,
            transport: transport(&config.cluster),
            member: member.clone(),
        };
        Ok((node, settings))
    }

    /// Runs `work` on a shard called `name`. The shard can connect to other nodes but does not
    /// accept connections.
    pub(crate) fn run<T>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(ShardEnv<QuicNet>) -> T,
    ) -> Result<T> {
        let any: SocketAddr = (host::wildcard_for(&self.member.address), 0).into();
        run_on_this_thread(ShardOptions::new(name), |shard| async move {
            let net = endpoint(any, &self.identity, &self.transport, false)?;
            anyhow::Ok(work(shard.env(net)).await)
        })?
    }
}

/// Runs `hadal namenode -format`.
pub fn format(args: &NodeArgs, format: &FormatArgs) -> Result<i32> {
    let (node, settings) = OfflineNamenode::load(args)?;
    let force = format.force
        || (!format.non_interactive
            && confirm_reformat(&settings.dir, "every file in the cluster")?);
    let options = FormatOptions {
        cluster_id: format.cluster_id.clone().unwrap_or_default(),
        force,
    };
    let info = node.run("format", async move |env| {
        hadal_namenode::format(env, &settings, &options).await
    })??;
    println!(
        "formatted {}: cluster {}, block pool {}",
        node.member.id, info.cluster_id, info.block_pool_id
    );
    Ok(0)
}

/// Runs `hadal namenode -firstStart`.
pub fn first_start(args: &NodeArgs, timeout_ms: u64) -> Result<i32> {
    let config = load_for_namenode(args)?;
    let Some(_admission) = hadal_launcher::import::admit(&config, hadal_migration::Role::NameNode)?
    else {
        return Ok(hadal_namenode::EXIT_REFUSED);
    };
    let (node, settings) = OfflineNamenode::load(args)?;
    let id = &node.member.id;
    let is_first = config.cluster.namenodes[0].id == *id;
    let outcome = node.run("first start", async move |env| {
        hadal_namenode::first_start(env, &settings, is_first, timeout_ms).await
    })??;
    let (action, info) = match outcome {
        FirstStart::Complete(info) => (format!("already set up {id}"), info),
        FirstStart::Formatted(info) => (format!("formatted {id}"), info),
        FirstStart::Bootstrapped(it) => (format!("bootstrapped {id} from {}", it.from), it.info),
    };
    println!(
        "{action}: cluster {}, block pool {}",
        info.cluster_id, info.block_pool_id
    );
    Ok(0)
}

/// Exit codes for `-bootstrapStandby`, matching those of HDFS.
const NO_NAMENODE: i32 = 2;
const VERSION_MISMATCH: i32 = 3;
const ALREADY_FORMATTED: i32 = 5;
const EDITS_UNAVAILABLE: i32 = 6;

/// Runs `hadal namenode -bootstrapStandby`.
pub fn bootstrap_standby(args: &NodeArgs, force: bool, non_interactive: bool) -> Result<i32> {
    let (node, settings) = OfflineNamenode::load(args)?;
    let force =
        force || (!non_interactive && confirm_reformat(&settings.dir, "this NameNode's metadata")?);
    let outcome = node.run("bootstrap", async move |env| {
        hadal_namenode::bootstrap_standby(env, &settings, force).await
    })?;
    let error = match outcome {
        Ok(report) => {
            println!(
                "{} joined cluster {}, block pool {}: image {} from {}",
                node.member.id,
                report.info.cluster_id,
                report.info.block_pool_id,
                report.image,
                report.from
            );
            return Ok(0);
        }
        Err(error) => error,
    };
    eprintln!("namenode -bootstrapStandby: {error}");
    Ok(match error {
        BootstrapError::NoNamenode { .. } | BootstrapError::Fetch(_) => NO_NAMENODE,
        BootstrapError::Run(RunError::Version { .. } | RunError::TooOld { .. }) => VERSION_MISMATCH,
        BootstrapError::Run(_) => 1,
        BootstrapError::Exists { .. } => ALREADY_FORMATTED,
        BootstrapError::MissingEdits { .. } => EDITS_UNAVAILABLE,
    })
}

/// Runs `hadal namenode -initializeSharedEdits`.
pub fn initialize_shared_edits(
    args: &NodeArgs,
    force: bool,
    keep_access_keys: Option<bool>,
) -> Result<i32> {
    let (node, mut settings) = OfflineNamenode::load(args)?;
    // This command serves both planned moves and restores, so neither default would be safe.
    settings.namesystem.keep_restored_access_keys = keep_access_keys;
    let report = node.run("initialize", async move |env| {
        hadal_namenode::initialize_shared_edits(env, settings, force).await
    })??;
    println!(
        "the journal for cluster {}, block pool {}, now starts after txid {}; run -bootstrapStandby on the other NameNodes",
        report.info.cluster_id, report.info.block_pool_id, report.behind
    );
    Ok(0)
}

/// Runs `hadal namenode -recover`.
pub fn recover(args: &NodeArgs, force: bool, non_interactive: bool) -> Result<i32> {
    use std::io::IsTerminal;
    let (node, settings) = OfflineNamenode::load(args)?;
    let can_prompt = !non_interactive && std::io::stdin().is_terminal();
    let confirm = move |damage: &Damage| {
        let (first, last) = damage.dropped;
        eprintln!("namenode -recover: {}", damage.reason);
        eprintln!(
            "namenode -recover: the namespace can be read up to txid {}; recovery would drop edits {first} to {last} and start a new journal (back up the JournalNode directories first if you may need their remaining contents)",
            damage.applied
        );
        eprintln!(
            "namenode -recover: that also revokes all S3 access keys, unless security.keep_restored_access_keys is set"
        );
        force || (can_prompt && prompt("Drop these edits?").unwrap_or(false))
    };
    let report = node.run("recover", async move |env| {
        hadal_namenode::recover(env, settings, confirm).await
    })??;
    match report {
        Recovered::Undamaged { end, .. } => {
            println!("the journal is readable through its last txid, {end}: nothing was changed");
            Ok(0)
        }
        Recovered::Declined(_) => {
            eprintln!(
                "namenode -recover: nothing was dropped; start any JournalNode that is down, because it may have the edits. If none has them, confirm the loss on a terminal or with -force"
            );
            Ok(1)
        }
        Recovered::Begun { damage, .. } => {
            let (first, last) = damage.dropped;
            println!(
                "edits {first} to {last} were dropped: the namespace is now at txid {}, and the journal starts after that; run -bootstrapStandby -force on the other NameNodes",
                damage.applied
            );
            Ok(0)
        }
    }
}

/// Runs `hadal namenode -upgrade`. `format_time` formats milliseconds since the Unix epoch.
pub fn convert(args: &NodeArgs, format_time: fn(u64) -> String) -> Result<i32> {
    let (node, settings) = OfflineNamenode::load(args)?;
    let report = node.run("upgrade", async move |env| {
        hadal_namenode::convert(env, settings).await
    })??;
    match report {
        hadal_namenode::Converted::NotNeeded => {
            println!("the cluster already has a format that this release runs on: start its nodes");
        }
        hadal_namenode::Converted::Done {
            from,
            to,
            rollback_ms,
        } => println!(
            "the namespace was converted from format version {from} to {to}: start the NameNodes and DataNodes. Until you run `hadal dfsadmin -rollingUpgrade finalize`, the old release can roll it back to its state of {}",
            format_time(rollback_ms)
        ),
    }
    Ok(0)
}

/// Runs `hadal namenode -rollingUpgrade rollback`.
pub fn roll_back(args: &NodeArgs) -> Result<i32> {
    let (node, settings) = OfflineNamenode::load(args)?;
    let report = node.run("rollback", async move |env| {
        hadal_namenode::roll_back(env, settings).await
    })??;
    println!(
        "the rolling upgrade was rolled back: the namespace of cluster {}, block pool {}, is now at txid {}; start {}, then run -bootstrapStandby -force on the other NameNodes",
        report.info.cluster_id, report.info.block_pool_id, report.behind, node.member.id
    );
    Ok(0)
}

/// Prompts for a yes or no answer on the terminal.
pub fn prompt(question: &str) -> Result<bool> {
    use std::io::Write;
    print!("{question} (Y or N) ");
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

/// Asks for confirmation before overwriting an existing namespace, as HDFS does. Only prompts if
/// stdin is a terminal.
fn confirm_reformat(dir: &Path, erased: &str) -> Result<bool> {
    use std::io::IsTerminal;
    if !dir.join("VERSION").exists() || !std::io::stdin().is_terminal() {
        return Ok(false);
    }
    prompt(&format!(
        "Re-format filesystem in {}? This erases {erased}.",
        dir.display()
    ))
}
