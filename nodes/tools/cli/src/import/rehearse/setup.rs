//! Checks this host's nodes, and writes their configuration for the rehearsal.

use super::sharing;
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::risk::{AcceptedRisks, Risk};
use crate::dev::HdfsTree;
use crate::import::{check, parse_size};
use anyhow::{Result, ensure};
use clap::Args;
use hadal_config::Config;
use hadal_custody::Refusal;
use hadal_migration::{Node, Role};
use hadal_rehearsal::plan::{self, Kind, Plan, PlannedNode};
use hadal_rehearsal::{
    Isolation, SpaceGuard, SpaceLimits, Workspace, copy_host_lists, is_rehearsal,
};
use std::fs::{self, Permissions};
use std::num::NonZeroU32;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Applies to a directory tree, whose security settings are unknown. The protocols without
/// authentication stay off unless `-D` turns them on.
const TREE_SETTINGS: [(&str, &str); 3] = [
    ("hadoop.enabled", "false"),
    ("console.enabled", "false"),
    ("namenode.safe_mode_extension", "2s"),
];

#[derive(Args, Debug)]
pub(super) struct RunArgs {
    /// A directory that holds a whole HDFS cluster, as for `hadal dev --import-hdfs`. Without it, the
    /// directories and settings come from Hadal's configuration
    #[arg(conflicts_with_all = ["journalnode", "namenode", "datanode", "datanodes", "port_offset"])]
    pub(super) tree: Option<PathBuf>,
    /// Run this JournalNode
    #[arg(long, value_name = "ID")]
    journalnode: Option<String>,
    /// Run this NameNode
    #[arg(long, value_name = "ID", requires = "datanodes")]
    namenode: Option<String>,
    /// Bootstrap the NameNode from the one that converts the image
    #[arg(long, requires = "namenode")]
    standby: bool,
    /// Run this DataNode
    #[arg(long, value_name = "ID")]
    datanode: Option<String>,
    /// Number of DataNodes on all hosts. Safe mode lasts until they have joined
    #[arg(long, value_name = "COUNT")]
    datanodes: Option<u64>,
    /// Use this file from `hdfs dfsadmin -fetchImage` instead of the newest local fsimage
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Leave out the files that cannot be imported
    #[arg(long)]
    drop_unsupported: bool,
    /// Add this to every configured port. Must be the same on all hosts
    #[arg(long, value_name = "NUMBER", default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(1..))]
    port_offset: u16,
    /// The first of the 100 ports to use with TREE
    #[arg(long, value_name = "PORT", default_value_t = 28_000)]
    port_base: u16,
    /// End the rehearsal if less than this is available to HDFS on any disk [default: 5% of the
    /// disk, up to 10g]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    min_free: Option<u64>,
    /// End the rehearsal if it occupies more than this on any disk
    #[arg(long, value_name = "SIZE", default_value = "100g", value_parser = parse_size)]
    max_space: u64,
    /// End the rehearsal if this host's nodes use more memory than this [default: half of the
    /// available memory]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(super) max_memory: Option<u64>,
    /// Replicas to link per second on each volume
    #[arg(long, value_name = "COUNT", default_value = "2000")]
    link_rate: NonZeroU32,
    /// Let the NameNode copy blocks to repair, decommission or convert them
    #[arg(long)]
    repair: bool,
    #[command(flatten)]
    risks: AcceptedRisks,
}

/// A node as the real import would see it.
struct RealNode {
    id: String,
    kind: Kind,
    node: Node,
}

/// The part of HDFS that this host rehearses.
pub(super) struct Source {
    tree: Option<HdfsTree>,
    /// Empty for a tree, whose nodes are made up once the rehearsal has a directory.
    nodes: Vec<RealNode>,
    pub(super) volumes: Vec<PathBuf>,
}

impl Source {
    /// Finds HDFS's directories and checks them against the site files. This changes nothing.
    pub(super) fn find(
        global: &Global,
        console: &Console,
        dir: &Path,
        args: &RunArgs,
    ) -> Result<Self> {
        let tree = args.tree.as_deref().map(HdfsTree::find).transpose()?;
        let mut volumes = tree
            .as_ref()
            .map(|it| it.datanodes.concat())
            .unwrap_or_default();
        let namenode = if args.standby {
            Kind::Standby
        } else {
            Kind::Namenode
        };
        let mut nodes = Vec::new();
        for (id, kind) in [
            (&args.journalnode, Kind::Journalnode),
            (&args.namenode, namenode),
            (&args.datanode, Kind::Datanode),
        ] {
            let Some(id) = id.clone() else { continue };
            let node = hadal_launcher::import::load_node(&global.daemon(None)?, kind.role())?;
            ensure!(
                !is_rehearsal(&node.config),
                "this is a rehearsal's configuration: use the one from `hadal import check`"
            );
            node.check_owner()?;
            let config = &node.config;
            for real in node.dirs.iter().chain([
                &config.namenode.dir,
                &config.journalnode.dir,
                &config.datanode.state_dir,
                &config.audit.dir,
            ]) {
                Workspace::check_excludes(dir, real)?;
            }
            // A disk that was just replaced is still empty.
            for real in config
                .import
                .datanode_dirs
                .iter()
                .chain(&config.import.namenode_dirs)
            {
                Workspace::check_excludes(dir, real)?;
            }
            if !check::check_site(&node)? {
                console.error(format!("warning: {}", check::SITE_UNCHECKED));
            }
            if kind == Kind::Datanode {
                for volume in &node.config.import.datanode_dirs {
                    volumes.push(std::path::absolute(volume)?);
                }
            }
            nodes.push(RealNode { id, kind, node });
        }
        ensure!(
            tree.is_some() || !nodes.is_empty(),
            "name this host's nodes with --journalnode, --namenode and --datanode, or pass a directory that holds a whole HDFS cluster"
        );
        ensure!(
            dir.parent().is_some_and(Path::exists),
            "the parent of {} does not exist: choose another --dir",
            dir.display()
        );
        Workspace::check_location(dir)?;
        Ok(Self {
            tree,
            nodes,
            volumes,
        })
    }

    /// Fills the empty directory `dir`, and starts to watch the disks.
    pub(super) fn set_up(
        mut self,
        global: &Global,
        dir: &Path,
        args: &RunArgs,
    ) -> Result<(Plan, SpaceGuard)> {
        if let Some(tree) = &self.tree {
            self.nodes = tree_nodes(tree, global, dir, args.port_base)?;
        }
        let common = &self.nodes[0].node.config;
        let limits = SpaceLimits {
            reserved: common.datanode.reserved.0.map_or(0, |it| it.0),
            min_free: args.min_free,
            max_space: args.max_space,
        };
        let guard = SpaceGuard::start(dir, &self.volumes, limits, args.link_rate)?;
        guard.check()?;
        let local_datanodes = self.nodes.iter().filter(|it| it.kind == Kind::Datanode);
        let isolation = Isolation {
            dir: dir.into(),
            port_offset: if self.tree.is_some() {
                0
            } else {
                args.port_offset
            },
            datanodes: args.datanodes.unwrap_or(local_datanodes.count() as u64),
            write_reserve: guard.write_reserve(),
            repairs: args.repair,
        };
        let mut plan = Plan {
            nodes: Vec::new(),
            image: args.image.clone(),
            drop_unsupported: args.drop_unsupported || args.risks.contains(Risk::UnsupportedFiles),
            link_rate: args.link_rate,
            hdfs_urls: Vec::new(),
            edits_dirs: Vec::new(),
        };
        for real in &self.nodes {
            let (id, kind, config) = (real.id.clone(), real.kind, &real.node.config);
            let derived = isolation.node(config, kind.role(), &id)?;
            if kind.role() == Role::NameNode {
                ensure!(
                    derived.cluster.all_namenodes().any(|it| it.id == id),
                    "the rehearsal has no NameNode `{id}'. With a shared edits directory, it runs only the first one in cluster.namenodes"
                );
                copy_host_lists(config, &isolation)?;
            }
            let hdfs_dirs = real.checked_dirs()?;
            let configured = self.tree.is_none().then_some(&real.node);
            let volumes = hdfs_dirs.iter().filter(|_| kind == Kind::Datanode);
            let sharing = volumes
                .map(|it| sharing::choose(it, configured, &args.risks))
                .collect::<Result<_>>()?;
            if kind == Kind::Namenode {
                plan.edits_dirs = real.node.edits_dirs()?;
                plan.hdfs_urls = if self.tree.is_some() {
                    Vec::new()
                } else {
                    real.hdfs_urls()
                };
            }
            write_config(&plan::node_file(dir, &id, "toml"), &derived)?;
            plan.nodes.push(PlannedNode {
                id,
                kind,
                needs_activation: kind == Kind::Namenode && !derived.ha.automatic,
                hdfs_dirs,
                sharing,
            });
        }
        let client = plan::client_config(dir);
        write_config(&client, &isolation.client(common)?)?;
        if self.tree.is_none() {
            // Users need this one file. The nodes' umask keeps them out of the others.
            fs::set_permissions(client, Permissions::from_mode(0o644))?;
            fs::set_permissions(dir, Permissions::from_mode(0o711))?;
        }
        plan.write(dir)?;
        Ok((plan, guard))
    }
}

impl RealNode {
    fn checked_dirs(&self) -> Result<Vec<PathBuf>> {
        let (node, import) = (&self.node, &self.node.config.import);
        node.check_owner()?;
        node.check_belongs_to_hdfs()?;
        let dirs = match self.kind {
            Kind::Journalnode | Kind::Standby => return Ok(Vec::new()),
            Kind::Namenode => &import.namenode_dirs,
            Kind::Datanode => match import.datanode_dirs.get(node.dirs.len()) {
                Some(root) => return Err(Refusal::Unpaired(root.display().to_string()).into()),
                None => &import.datanode_dirs,
            },
        };
        ensure!(!dirs.is_empty(), Refusal::NotConfigured);
        Ok(dirs.clone())
    }

    /// Hadal will take over HDFS's addresses, so the real configuration has them.
    fn hdfs_urls(&self) -> Vec<String> {
        let view = self.node.config.clone().view_for_namenode(&self.id);
        let scheme = if view.security.https { "https" } else { "http" };
        let addresses = view.cluster.namenodes.into_iter().filter_map(|it| it.http);
        addresses.map(|it| format!("{scheme}://{it}")).collect()
    }
}

fn tree_nodes(
    tree: &HdfsTree,
    global: &Global,
    dir: &Path,
    port_base: u16,
) -> Result<Vec<RealNode>> {
    let mut settings = TREE_SETTINGS
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .to_vec();
    settings.extend(global.node_overrides()?);
    let nodes = tree.make_up_nodes(dir, port_base, settings)?.into_iter();
    let describe = |(id, node): (String, Node)| {
        let kind = match node.role {
            Role::JournalNode => Kind::Journalnode,
            Role::NameNode => Kind::Namenode,
            Role::DataNode => Kind::Datanode,
        };
        RealNode { id, kind, node }
    };
    Ok(nodes.map(describe).collect())
}

fn write_config(path: &Path, config: &Config) -> Result<()> {
    plan::write_file(path, &toml::to_string_pretty(config)?)
}
