//! Runs the import's step for one node and prints the result. `hadal import`, its rehearsal and
//! `hadal dev --import-hdfs` share this code.

use crate::common::humanize::report_size;
use crate::common::step::Report;
use anyhow::Result;
use hadal_launcher::NodeArgs;
use hadal_launcher::import::load_node;
use hadal_migration::import::{Options, Takeover, Work};
use hadal_migration::{Node, Role};
use hadal_offline_launcher::import::take_over;

/// A node on this host.
pub(crate) struct LocalNode {
    pub(crate) node: Node,
    /// Whether this NameNode gets its namespace from another one.
    pub(crate) is_standby: bool,
    pub(crate) args: NodeArgs,
}

impl LocalNode {
    pub(crate) fn load(args: NodeArgs, role: Role) -> Result<Self> {
        Ok(Self {
            node: load_node(&args, role)?,
            is_standby: false,
            args,
        })
    }

    /// Checks the node's step, and changes nothing.
    pub(crate) fn plan(&self, mut options: Options) -> Result<Takeover<'_>> {
        options.is_standby = self.is_standby;
        let takeover = self.node.plan_import(options)?;
        if let Work::Volumes(_) = takeover.work {
            // HDFS needs the rack script only on NameNodes, so this host may well lack it.
            hadal_launcher::rack::datanode_rack(&self.node.config)?;
        }
        Ok(takeover)
    }

    pub(crate) fn run(&self, mut takeover: Takeover<'_>, report: &mut Report<'_>) -> Result<()> {
        let console = report.console;
        let role = || format!("{:?}", self.node.role);
        let name = self.args.id.clone().unwrap_or_else(role);
        match &takeover.work {
            // List the dropped files first, because a repeated import might not.
            Work::Namespace(plan) => console.line(plan.report.to_string().trim_end()),
            Work::Volumes(_) => self
                .node
                .space_warnings()?
                .into_iter()
                .for_each(|it| report.warn(it)),
            _ => {}
        }
        console.flush();
        if report.is_dry_run {
            report.note(&takeover.plan);
            return Ok(());
        }
        let volumes = take_over(&self.args, &mut takeover)?;
        report.note(&takeover.plan);
        let say = |text: &str| console.line(format!("{name}: {text}"));
        match &takeover.work {
            Work::None if takeover.plan.changes().next().is_some() => {
                say("resumed, because its import is still running");
            }
            Work::None => say("already imported"),
            Work::Journal if takeover.journals() == 0 => say("no HDFS journal to fence"),
            Work::Journal => say("fenced HDFS's JournalNode"),
            Work::Standby => say("fenced HDFS's NameNode; ready to bootstrap"),
            Work::Namespace(plan) => {
                say(&format!(
                    "imported the namespace of {}",
                    plan.info.block_pool_id
                ));
            }
            Work::Volumes(_) => {}
        }
        for volume in volumes {
            say(&format!(
                "adopted {} replicas in {} ({} open, {} misplaced), size {}",
                volume.replicas,
                volume.hdfs_dir.display(),
                volume.open,
                volume.misplaced,
                report_size(volume.bytes)
            ));
            for file in volume.skipped {
                console.entry(&format!("{name}: skipped {file}"));
            }
        }
        console.flush();
        Ok(())
    }
}
