//! `hadal import preflight`: checks that one node could start, while HDFS is still running.

use super::finding::{Finding, Verdict};
use super::{echo, kerberos, kms, report, storage};
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::humanize::report_size;
use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use hadal_config::{Address, Config};
use hadal_datanode_launcher::datanode_shards;
use hadal_launcher::bind::{bind_address, datanode_bind_address};
use hadal_migration::{Node, Role};
use nix::sys::statvfs::statvfs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Room for a node's small files and its first edits.
const FREE_BYTES_MIN: u64 = 32 << 20;
/// An upper bound for a DataNode's index of HDFS's replicas, each of which has two inodes.
const INDEX_BYTES_PER_INODE: u64 = 32;
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(ValueEnum, Clone, Copy, Debug)]
enum RoleName {
    Namenode,
    Journalnode,
    Datanode,
}

#[derive(Args, Debug)]
pub(crate) struct PreflightArgs {
    /// The node's role
    role: RoleName,
    /// Node ID
    #[arg(long)]
    id: String,
    /// Instead of checking, answer other hosts' probes on the node's UDP ports until interrupted
    #[arg(long, conflicts_with = "peer")]
    listen: bool,
    /// Also probe all UDP ports of these nodes, whose hosts must be running --listen
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peer: Vec<Address>,
}

pub(crate) fn preflight(global: &Global, console: &Console, args: &PreflightArgs) -> Result<i32> {
    let role = match args.role {
        RoleName::Namenode => Role::NameNode,
        RoleName::Journalnode => Role::JournalNode,
        RoleName::Datanode => Role::DataNode,
    };
    let node = hadal_launcher::import::load_node(&global.daemon(Some(args.id.clone()))?, role)?;
    let config = &node.config;
    if args.listen {
        let (first, count) = udp_ports(config, role, &args.id)?;
        return Err(echo::serve(first, count));
    }
    let steps = super::startup::preflight(config, role, &args.id)?.into_iter();
    let mut findings: Vec<_> = steps.map(|(name, it)| to_finding(name, it)).collect();
    for dir in &node.dirs {
        // The import creates the directory.
        let dir = dir.ancestors().find(|it| it.exists()).unwrap_or(dir);
        findings.extend(storage::check(&[dir.into()]));
        findings.push(to_finding(
            &format!("space in {}", dir.display()),
            check_space(&node, dir),
        ));
    }
    findings.extend(kerberos::check(config));
    if role == Role::NameNode {
        findings.extend(kms::check_namenode(config));
    }
    findings.extend(echo::probe(&args.peer, PROBE_TIMEOUT)?);
    Ok(report(console, &findings))
}

/// The errors include their remedies.
fn to_finding(check: &str, outcome: Result<()>) -> Finding {
    match outcome {
        Ok(()) => Finding::good(check, "no problems"),
        Err(error) => Finding::new(check, Verdict::Bad, format!("{error:#}"), ""),
    }
}

/// Returns the first address that the node will bind, and the number of consecutive ports.
fn udp_ports(config: &Config, role: Role, id: &str) -> Result<(SocketAddr, u16)> {
    let cluster = &config.cluster;
    let (member, bind_host) = match role {
        Role::NameNode => (
            cluster.all_namenodes().find(|it| it.id == id),
            config.namenode.bind_host,
        ),
        Role::JournalNode => (
            cluster.all_journalnodes().find(|it| it.id == id),
            config.journalnode.bind_host,
        ),
        Role::DataNode => {
            return Ok((datanode_bind_address(config), datanode_shards(config)?));
        }
    };
    let member = member.with_context(|| format!("the configuration has no {role:?} {id}"))?;
    Ok((bind_address(&member.address, bind_host), 1))
}

fn check_space(node: &Node, dir: &Path) -> Result<()> {
    let disk = statvfs(dir)?;
    let written = match node.role {
        Role::JournalNode => 0,
        Role::DataNode => disk.files().saturating_sub(disk.files_free()) * INDEX_BYTES_PER_INODE,
        // HDFS's last checkpoint, the converted image, and Hadal's first checkpoint.
        Role::NameNode => {
            let images = node.name_dirs()?.images;
            3 * images
                .first()
                .context("HDFS has no fsimage")?
                .metadata()?
                .len()
        }
    };
    let (free, needed) = (
        disk.blocks_available() * disk.fragment_size(),
        written + FREE_BYTES_MIN,
    );
    ensure!(
        free >= needed,
        "the import needs about {}, but only {} are free: make room on this disk",
        report_size(needed),
        report_size(free)
    );
    // File systems that allocate inodes on demand report none.
    ensure!(
        disk.files() == 0 || disk.files_available() > 0,
        "the disk has no free inodes: delete some files"
    );
    Ok(())
}
