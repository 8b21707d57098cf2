//! `hadal import check`.

use super::access::{self, Deployment};
use super::{Host, ROLES};
use crate::common::console::Console;
use crate::common::exit::FAILED;
use crate::common::global::Global;
use crate::dev::HdfsTree;
use anyhow::{Context, Result, bail};
use clap::Args;
use hadal_config::Config;
use hadal_import::site;
use hadal_import::takeover::{Node, Role, convert_image};
use hadal_shard::{IoBackend, StartError, probe_ring};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) const SITE_UNCHECKED: &str = "this host's Hadoop configuration was not checked for further directories or access restrictions: set import.hadoop_conf_dir";

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// Hadoop's configuration directory, or a directory for `hadal dev --import-hdfs`. By default,
    /// the directories in Hadal's configuration are checked
    dir: Option<PathBuf>,
    /// Check this fsimage, for example from `hdfs dfsadmin -fetchImage`, instead of the newest one
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Directory to write hadal.toml and the host lists to. Existing files are kept
    #[arg(long, value_name = "DIR", default_value = "hadal-conf")]
    out: PathBuf,
    /// List the files that cannot be imported, but do not count them as obstacles
    #[arg(long)]
    drop_unsupported: bool,
    /// Accept that Hadal will not enforce the access restriction in this Hadoop property
    #[arg(long, value_name = "PROPERTY", value_delimiter = ',', requires = "dir")]
    drop_restriction: Vec<String>,
}

pub(super) fn run(global: &Global, console: &Console, args: &CheckArgs) -> Result<i32> {
    // The nodes of a development cluster share directories, so findings can repeat.
    let (mut warnings, mut obstacles) = (BTreeSet::new(), BTreeSet::new());
    let (nodes, deployment): (Vec<Node>, _) = match &args.dir {
        None => {
            let host = Host::load(global, None)?;
            for node in host.nodes().filter(|_| host.dev.is_none()) {
                match check_site(node) {
                    Ok(is_checked) => {
                        warnings.extend((!is_checked).then(|| SITE_UNCHECKED.to_owned()))
                    }
                    Err(error) => obstacles.extend([error.to_string()]),
                }
            }
            let deployment = match host.dev {
                Some(_) => Deployment::Dev,
                None => Deployment::Installed,
            };
            (host.nodes().cloned().collect(), deployment)
        }
        Some(file) if file.is_file() => bail!(
            "{} is a file: pass the directory that holds core-site.xml and hdfs-site.xml, or use --image for an fsimage",
            file.display()
        ),
        Some(dir) if dir.join("nn").is_dir() && !dir.join("hdfs-site.xml").exists() => {
            let (tree, mut config) = (HdfsTree::find(dir)?, Config::default());
            tree.configure(&mut config)?;
            config.import.datanode_dirs = tree.datanodes.concat();
            (nodes_of(&config)?, Deployment::Dev)
        }
        Some(dir) => (
            translate(global, console, dir, args, &mut warnings, &mut obstacles)?,
            Deployment::Planned,
        ),
    };
    let config_file = hadal_config::search::daemon_config_path(global.config.as_deref());
    for node in &nodes {
        obstacles.extend(access::obstacles(node, deployment)?);
        let wrong_user = || access::wrong_unit_user(node, config_file.as_deref()?);
        match deployment {
            Deployment::Installed => obstacles.extend(wrong_user()),
            // The units are set up after the configuration has been generated.
            Deployment::Planned => warnings.extend(wrong_user()),
            Deployment::Dev => {}
        }
        let volumes = &node.config.import.datanode_dirs;
        if node.role == Role::DataNode && any_exists(volumes) {
            for dir in volumes.iter().filter(|it| !it.join("current").exists()) {
                obstacles.insert(format!(
                    "the import will refuse this DataNode: {} is missing, unreadable or unformatted. Repair the volume, or remove it from this host's dfs.datanode.data.dir, datanode.dirs and import.datanode_dirs",
                    dir.display()
                ));
            }
        }
        if node.role == Role::DataNode
            && any_exists(volumes)
            && let Err(error) = hadal_launcher::datanode_rack(&node.config)
        {
            obstacles.insert(format!("the import will refuse this DataNode: {error:#}"));
        }
        match node
            .check_while_running()
            .and_then(|()| node.space_warnings())
        {
            Ok(found) => warnings.extend(found),
            Err(error) => obstacles.extend([error.to_string()]),
        }
    }
    obstacles.extend(foreign_dirs(&nodes));
    if IoBackend::required() == Some(IoBackend::IoUring)
        && let Err(error) = probe_ring()
    {
        obstacles.insert(StartError::Ring(error).to_string());
    }
    let has_volumes = nodes
        .iter()
        .any(|it| any_exists(&it.config.import.datanode_dirs));
    if !has_volumes {
        warnings.insert("free space was not checked, because this host has no data directories. Deleting imported files frees no space until the import is finalized, so run this check on the DataNodes too".into());
    }
    match images(&nodes, args, console) {
        Ok(Some(copies)) => obstacles.extend(check_image(&copies, args, console).err().map(|it| it.to_string())),
        Ok(None) if has_volumes => console.line("This host has no fsimage, so only its disks were checked."),
        Ok(None) => obstacles.extend(["no fsimage was found: run `hadal import check HADOOP_CONF_DIR` on a NameNode, or pass --image".to_owned()]),
        Err(error) => obstacles.extend([error.to_string()]),
    }
    for warning in &warnings {
        console.line(format!("warning: {warning}"));
    }
    for obstacle in &obstacles {
        console.line(format!("error: {obstacle}"));
    }
    if !obstacles.is_empty() {
        return Ok(FAILED);
    }
    console.line("No obstacles found. Save the namespace in safe mode before you stop HDFS.");
    Ok(0)
}

fn site_options() -> site::Options {
    site::Options {
        environment: std::env::vars().collect(),
        ..site::Options::default()
    }
}

/// Compares a node with this host's site files. Returns `false` if their location is unknown.
pub(super) fn check_site(node: &Node) -> Result<bool> {
    let configured = Some(node.config.import.hadoop_conf_dir.clone());
    let dir = configured
        .filter(|it| !it.as_os_str().is_empty())
        .or_else(|| {
            let dir = PathBuf::from(std::env::var_os("HADOOP_CONF_DIR")?);
            dir.join("hdfs-site.xml").exists().then_some(dir)
        });
    let checked = dir.map(|dir| node.check_site(&dir, &site_options()));
    Ok(checked.transpose()?.is_some())
}

/// Generates Hadal's configuration from the site files in `dir`, and returns its nodes.
fn translate(
    global: &Global,
    console: &Console,
    dir: &Path,
    args: &CheckArgs,
    warnings: &mut BTreeSet<String>,
    obstacles: &mut BTreeSet<String>,
) -> Result<Vec<Node>> {
    // The import will use the installed configuration, which may come from another host.
    let installed: Vec<Node> = match Host::load(global, None) {
        Ok(host) if host.dev.is_some() => Vec::new(),
        Ok(host) => host.nodes().cloned().collect(),
        Err(error) => {
            warnings.insert(format!(
                "Hadal's installed configuration was not checked: {error:#}"
            ));
            Vec::new()
        }
    };
    let accepted = installed
        .iter()
        .flat_map(|it| &it.config.import.dropped_restrictions);
    let accepted: BTreeSet<_> = accepted.chain(&args.drop_restriction).collect();
    let options = site::Options {
        dropped_restrictions: accepted.iter().copied().cloned().collect(),
        ..site_options()
    };
    let translation = site::translate(dir, &options)?;
    for restriction in &translation.restrictions {
        let key = &restriction.key;
        if accepted.contains(key) {
            warnings.insert(format!("ACCESS RESTRICTION DROPPED: {restriction}"));
        } else {
            obstacles.insert(format!(
                "{restriction}. To import without this restriction, pass --drop-restriction {key}"
            ));
        }
    }
    if obstacles.is_empty() {
        write(
            &args.out,
            Path::new("hadal.toml"),
            &translation.toml,
            console,
        )?;
        for (path, text) in &translation.files {
            write(&args.out, path, text, console)?;
        }
    } else {
        console.line("No configuration was written, because it would drop access restrictions.");
    }
    for node in &installed {
        obstacles.extend(access::obstacles(node, Deployment::Planned)?);
        let has_role = node.hdfs_dirs().is_ok_and(|it| !it.is_empty());
        if has_role && let Err(error) = node.check_covers(&translation.config) {
            obstacles.insert(error.to_string());
        }
    }
    let nodes = nodes_of(&translation.config)?;
    warnings.extend(translation.warnings.iter().map(ToString::to_string));
    warnings.extend(nodes.iter().flat_map(Node::sandbox_warnings));
    Ok(nodes)
}

fn nodes_of(config: &Config) -> Result<Vec<Node>> {
    ROLES
        .into_iter()
        .map(|role| hadal_launcher::import::node(config, role))
        .collect()
}

/// Compares cluster IDs with the NameNode's, or with the first volume's on other hosts.
fn foreign_dirs(nodes: &[Node]) -> Vec<String> {
    let mut dirs = [Role::NameNode, Role::DataNode]
        .into_iter()
        .flat_map(|role| nodes.iter().filter(move |it| it.role == role))
        // Unreadable directories have already been reported.
        .flat_map(|node| node.hdfs_dirs().unwrap_or_default());
    let Some(first) = dirs.next() else {
        return Vec::new();
    };
    dirs.filter(|dir| dir.cluster_id != first.cluster_id)
        .map(|dir| {
            format!(
                "{} belongs to the cluster {}, but {} to {}: leave out the other cluster's directory",
                dir.root.display(),
                dir.cluster_id,
                first.root.display(),
                first.cluster_id
            )
        })
        .collect()
}

fn any_exists(dirs: &[PathBuf]) -> bool {
    dirs.iter().any(|dir| dir.join("current").exists())
}

/// Returns the copies of the image to check, or `None` if this host has no NameNode.
fn images(nodes: &[Node], args: &CheckArgs, console: &Console) -> Result<Option<Vec<PathBuf>>> {
    if let Some(image) = &args.image {
        return Ok(Some(vec![image.clone()]));
    }
    let is_namenode =
        |it: &&Node| it.role == Role::NameNode && any_exists(&it.config.import.namenode_dirs);
    let Some(node) = nodes.iter().find(is_namenode) else {
        return Ok(None);
    };
    let names = node.name_dirs()?;
    console.line(format!("Block pool: {}", names.block_pool_id));
    // A running NameNode renames its segments, so the scan can fail. The import repeats it.
    if names
        .edits_after_image()
        .is_ok_and(|it| it.last_change.is_some())
    {
        console.line("warning: HDFS has edits newer than the image, which this check does not cover. They stop the import until you run `hdfs dfsadmin -saveNamespace`");
    }
    Ok(Some(names.images))
}

fn check_image(copies: &[PathBuf], args: &CheckArgs, console: &Console) -> Result<()> {
    let converted = convert_image(copies, args.drop_unsupported)?;
    console.line(converted.report.to_string().trim_end());
    converted
        .view
        .map(drop)
        .context("the namespace has the obstacles listed above")
}

/// Writes a file to `dir`, unless that would overwrite what the operator may have edited.
fn write(dir: &Path, file: &Path, text: &str, console: &Console) -> Result<()> {
    let path = dir.join(file.file_name().unwrap_or_default());
    let shown = path.display();
    if std::fs::read(&path).is_ok_and(|old| old != text.as_bytes()) {
        console.line(format!(
            "warning: kept the existing {shown}, which does not match the site files: write a new one elsewhere with --out, and compare them"
        ));
        return Ok(());
    }
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::write(&path, text))
        .with_context(|| format!("cannot write {shown}: choose another directory with --out"))?;
    console.line(format!("Wrote {shown}, which belongs in /etc/hadal."));
    Ok(())
}
