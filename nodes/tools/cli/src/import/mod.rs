//! `hadal import`, which takes over an HDFS cluster in place.

mod access;
mod accounting;
mod check;
mod cluster;
mod finalize;
mod losses;
mod rehearse;
mod rollback;
mod status;
mod survey;
mod verify;

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::risk::Risk;
use crate::common::step::{Report, StepArgs};
use crate::dev::ImportedCluster;
use crate::setup::doctor;
use crate::setup::takeover::LocalNode;
use anyhow::Result;
use clap::Subcommand;
use hadal_migration::import::{Options, PoolChoice};
use hadal_migration::{Host, Node, Role};
use hadal_proto::import::ImportPhase;

const ROLES: [Role; 3] = [Role::JournalNode, Role::NameNode, Role::DataNode];

/// The steps of an import, in order.
#[derive(Subcommand, Debug)]
pub(crate) enum Import {
    /// Ask the running HDFS for its nodes, disks and settings, and save them for the other steps
    Survey(survey::SurveyArgs),
    /// Report what would be imported and every obstacle, and generate Hadal's configuration. HDFS
    /// can keep running
    Check(Box<check::CheckArgs>),
    /// Check that a node could start with this user, sandbox and network. HDFS can keep running
    Preflight(doctor::PreflightArgs),
    /// Run a writable Hadal cluster on the data of a running HDFS, compare the two, and clean up
    Rehearse(Box<rehearse::RehearseArgs>),
    /// Fence this host's HDFS JournalNode
    Journalnode(StepArgs),
    /// Fence this host's HDFS DataNode and index its blocks
    Datanode {
        /// In a federated cluster, assign a block pool to its nameservice
        #[arg(long, value_name = "NAMESERVICE=POOL", value_parser = parse_assignment)]
        pool: Vec<(String, String)>,
        /// Leave a block pool on disk without serving it
        #[arg(long, value_name = "POOL")]
        ignore_pool: Vec<String>,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Fence this host's HDFS NameNode and convert its fsimage. Hadal's JournalNodes must be up
    Namenode {
        /// Node ID (optional if the configuration has only one NameNode)
        #[arg(long)]
        id: Option<String>,
        /// Only fence HDFS, because this NameNode will bootstrap from the one that converts
        #[arg(long)]
        standby: bool,
        /// Leave out, and list, the files that cannot be imported.
        /// Finalizing deletes their data
        #[arg(long, conflicts_with = "standby")]
        drop_unsupported: bool,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Show whether a rollback is still possible, and how much space is retained for it
    Status {
        /// Also list the imported files that HDFS could not read after a rollback
        #[arg(long)]
        at_risk: bool,
    },
    /// Check this host's adopted replicas against their checksums, and report the damaged ones to
    /// the NameNode
    Verify {
        /// Bytes to read per second from each disk, or 0 for no limit
        #[arg(long, value_name = "SIZE", default_value = "100m", value_parser = parse_size)]
        rate: u64,
    },
    /// Give up the option of rolling back, and free the space of deleted files
    Finalize {
        /// Proceed without this node or disk, as `hadal import status` names it
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        write_off: Vec<String>,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Return the cluster to HDFS, discarding all changes since the import
    Rollback {
        /// Proceed without the cluster's confirmation, because Hadal cannot start or the import was interrupted
        #[arg(long)]
        offline: bool,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Undo a rollback on this host, and keep Hadal's data. HDFS must not have run since
    Resume(StepArgs),
}

fn parse_assignment(text: &str) -> Result<(String, String), &'static str> {
    let (nameservice, pool) = text.split_once('=').ok_or("expected NAMESERVICE=POOL")?;
    Ok((nameservice.into(), pool.into()))
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    crate::common::humanize::parse_binary(text).ok_or("expected a size, such as 50m")
}

/// The nodes that a command acts on: those of this host, or all those of a development cluster.
struct Machine {
    locals: Vec<LocalNode>,
    dev: Option<ImportedCluster>,
}

impl Machine {
    fn load(global: &Global, id: Option<String>) -> Result<Self> {
        let dev = match hadal_config::search::config_path(global.config.as_deref()) {
            Some(path) => ImportedCluster::of(&path)?,
            None => None,
        };
        let locals = match &dev {
            Some(dev) => dev.nodes()?,
            None => {
                let args = global.daemon(id)?;
                let load = |role| LocalNode::load(args.clone(), role);
                ROLES.into_iter().map(load).collect::<Result<_>>()?
            }
        };
        Ok(Self { locals, dev })
    }

    /// Like [`Self::load`], for a command that changes the directories of all roles.
    fn load_for_change(global: &Global) -> Result<Self> {
        let machine = Self::load(global, None)?;
        machine.nodes().try_for_each(Node::check_privilege)?;
        Ok(machine)
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.locals.iter().map(|local| &local.node)
    }

    fn host(&self) -> Host<'_> {
        self.nodes().collect()
    }
}

/// Runs the step of this host's nodes that have `role`.
fn import(
    global: &Global,
    report: &mut Report<'_>,
    role: Role,
    id: Option<String>,
    options: &Options,
) -> Result<()> {
    let mut machine = Machine::load(global, id)?;
    for local in machine.locals.iter_mut().filter(|it| it.node.role == role) {
        local.is_standby |= options.is_standby;
        let mut options = options.clone();
        if machine.dev.is_some() {
            local.node.check_privilege()?;
        } else {
            local.node.check_owner()?;
            if !check::check_site(&local.node)? {
                report.warn(check::SITE_UNCHECKED);
            }
            // The NameNode that converts starts an import, whereas the other nodes join one.
            let joins = role != Role::NameNode || local.is_standby;
            if joins
                && Host::from_iter([&local.node])
                    .import_state()?
                    .has_earlier_import()
            {
                options.cluster = ask_cluster(global, report.console);
            }
        }
        local.run(local.plan(options)?, report)?;
    }
    Ok(())
}

/// Returns the import that directories from an earlier one would join.
fn ask_cluster(global: &Global, console: &Console) -> hadal_custody::Verdict {
    let verdict = cluster::probe(global, console);
    match &verdict {
        Ok(all) if all.values().all(|it| it.phase == ImportPhase::Abandoned) => console.line(
            "The cluster has no import to join. If `hadal import status` shows an abandoned one, finish the rollback on the NameNodes and JournalNodes first.",
        ),
        Ok(_) => {}
        Err(error) => console.line(format!(
            "Cannot ask the cluster which import it is running ({error:#}). If it later rejects this node, repeat this command while the cluster is up."
        )),
    }
    verdict.unwrap_or_default()
}

pub(crate) fn run(global: &Global, console: &Console, command: Import) -> Result<i32> {
    let machine = || Machine::load_for_change(global);
    let take_over = |step: StepArgs, role, id, options| {
        Ok(step
            .report(console)
            .run(|it| import(global, it, role, id, &options)))
    };
    let result = match command {
        Import::Survey(args) => survey::run(console, &args),
        Import::Check(args) => check::run(global, console, &args),
        Import::Preflight(args) => doctor::preflight(global, console, &args),
        Import::Rehearse(args) => rehearse::run(global, console, &args),
        Import::Journalnode(step) => take_over(step, Role::JournalNode, None, Options::default()),
        Import::Datanode {
            pool,
            ignore_pool,
            mut step,
        } => {
            let accepted = &mut step.risks.accept_risk;
            accepted.extend((!ignore_pool.is_empty()).then_some(Risk::IgnoredPools));
            let pools = PoolChoice {
                assigned: pool,
                ignored: ignore_pool,
            };
            take_over(
                step,
                Role::DataNode,
                None,
                Options {
                    pools,
                    ..Options::default()
                },
            )
        }
        Import::Namenode {
            id,
            standby,
            drop_unsupported,
            mut step,
        } => {
            let accepted = &mut step.risks.accept_risk;
            accepted.extend(drop_unsupported.then_some(Risk::UnsupportedFiles));
            let options = Options {
                is_standby: standby,
                drop_unsupported: accepted.contains(&Risk::UnsupportedFiles),
                ..Options::default()
            };
            take_over(step, Role::NameNode, id, options)
        }
        Import::Status { at_risk } => status::run(global, console, at_risk),
        Import::Verify { rate } => {
            verify::run(global, console, &Machine::load(global, None)?, rate)
        }
        Import::Finalize { write_off, step } => Ok(step
            .report(console)
            .run(|it| finalize::run(global, it, &machine()?, &write_off))),
        Import::Rollback { offline, step } => Ok(step
            .report(console)
            .run(|it| rollback::run(global, it, &machine()?, offline))),
        Import::Resume(step) => Ok(step
            .report(console)
            .run(|it| rollback::resume(it, &machine()?))),
    };
    console.flush();
    result
}
