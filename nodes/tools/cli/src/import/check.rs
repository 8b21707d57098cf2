//! `hadal import check`.

mod findings;

use super::access::{self, Deployment};
use super::survey::{self, AccessArgs, site_options};
use super::{Machine, ROLES};
use crate::common::console::Console;
use crate::common::global::Global;
use crate::dev::HdfsTree;
use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use findings::Findings;
use hadal_config::{Config, Network};
use hadal_hdfs_image::import::BACKUP_WARNING;
use hadal_migration::import::convert_image;
use hadal_migration::{Node, Role};
use hadal_shard::{IoBackend, StartError, probe_ring};
use hadal_site::import::{self as site, SURVEY_FILE, Survey};
use hadal_types::shell_word;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

pub(super) const SITE_UNCHECKED: &str = "this host's Hadoop configuration was not checked for further directories or access restrictions: set import.survey, or set import.hadoop_conf_dir to the site files that this daemon runs with";

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("settings").multiple(true)))]
pub(crate) struct CheckArgs {
    /// The file from `hadal import survey`, a NameNode's URL, Hadoop's configuration directory, or a
    /// directory for `hadal dev --import-hdfs`. By default, Hadal's installed configuration is checked
    #[arg(group = "settings")]
    source: Option<PathBuf>,
    /// The NameNode's configuration directory, or a saved copy of its /conf
    #[arg(long, value_name = "PATH", group = "settings")]
    namenode_conf: Option<PathBuf>,
    /// The JournalNode's configuration directory, or a saved copy of its /conf
    #[arg(long, value_name = "PATH", group = "settings")]
    journalnode_conf: Option<PathBuf>,
    /// The DataNode's configuration directory, or a saved copy of its /conf
    #[arg(long, value_name = "PATH", group = "settings")]
    datanode_conf: Option<PathBuf>,
    /// This host's name in the survey, if its address does not identify it
    #[arg(long, value_name = "HOST[:PORT]", requires = "settings")]
    host: Option<String>,
    /// The user that HDFS runs as, if neither the survey nor its directories show that
    #[arg(long, value_name = "USER", requires = "settings")]
    hdfs_user: Option<String>,
    /// Directory in which you will install the generated files
    #[arg(long, value_name = "DIR", default_value = "/etc/hadal")]
    install_dir: PathBuf,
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
    #[arg(
        long,
        value_name = "PROPERTY",
        value_delimiter = ',',
        requires = "settings"
    )]
    drop_restriction: Vec<String>,
    /// The networks that Hadoop's clients can connect from. Required without Kerberos
    #[arg(
        long,
        value_name = "NETWORK",
        value_delimiter = ',',
        requires = "settings"
    )]
    client_networks: Vec<Network>,
    #[command(flatten)]
    access: AccessArgs,
}

impl CheckArgs {
    fn role_confs(&self) -> [(Role, Option<PathBuf>); 3] {
        [
            (Role::NameNode, &self.namenode_conf),
            (Role::JournalNode, &self.journalnode_conf),
            (Role::DataNode, &self.datanode_conf),
        ]
        .map(|(role, path)| {
            (
                role,
                path.clone()
                    .or_else(|| site::role_dir(self.source.as_ref()?, role)),
            )
        })
    }

    fn has_role_confs(&self) -> bool {
        self.role_confs().iter().any(|it| it.1.is_some())
    }

    /// Also returns the survey, unless a single directory holds the settings of all roles.
    fn translate(&self, options: &site::Options) -> Result<(site::Translation, Option<Survey>)> {
        let (mut survey, mut confs) = (Survey::default(), self.role_confs());
        match &self.source {
            Some(url) if url.to_string_lossy().contains("://") => {
                survey = self.access.fetch(&url.to_string_lossy(), options)?
            }
            Some(file) if file.is_file() => {
                survey = Survey::load(file).context("expected a survey, or the directory that holds the site files (for an fsimage, use --image)")?;
                survey.save_files();
            }
            Some(dir) if !self.has_role_confs() => {
                return Ok((site::translate(dir, options)?, None));
            }
            Some(dir) if ROLES.iter().all(|it| site::role_dir(dir, *it).is_none()) => {
                for (_, path) in &mut confs {
                    path.get_or_insert_with(|| dir.clone());
                }
            }
            _ => {}
        }
        for (role, path) in confs {
            if let Some(path) = path {
                survey.supply(role, &path, options)?;
            }
        }
        let mut translation = survey.translate(options)?;
        // HDFS looks racks up only on its NameNodes, so the DataNodes' copy of the script or of its
        // data is often missing or outdated.
        if !has_generated_racks(&translation) && lost_rack(&survey, &translation.config).is_some() {
            translation = survey.translate(&site::Options {
                use_surveyed_racks: true,
                ..options.clone()
            })?;
        }
        Ok((translation, Some(survey)))
    }
}

fn has_generated_racks(translation: &site::Translation) -> bool {
    let table = &translation.config.datanode.rack_table;
    translation.files.iter().any(|it| it.0 == *table)
}

/// Returns HDFS's rack for this host's DataNode, unless `config` leads to the same one.
fn lost_rack<'a>(survey: &'a Survey, config: &Config) -> Option<&'a str> {
    let rack = survey.local_rack()?;
    let is_kept = hadal_launcher::rack::datanode_rack(config).is_ok_and(|it| it == rack);
    (!is_kept).then_some(rack)
}

pub(super) fn run(global: &Global, console: &Console, args: &CheckArgs) -> Result<i32> {
    let mut findings = Findings::default();
    let (nodes, deployment): (Vec<Node>, _) = match &args.source {
        None if !args.has_role_confs() => {
            let Findings {
                warnings,
                obstacles,
                ..
            } = &mut findings;
            let host = Machine::load(global, None)?;
            for node in host.nodes().filter(|_| host.dev.is_none()) {
                match check_site(node) {
                    Ok(is_checked) => {
                        warnings.extend((!is_checked).then(|| SITE_UNCHECKED.to_owned()))
                    }
                    Err(error) => obstacles.extend([error.to_string()]),
                }
                if node.role == Role::DataNode
                    && let Ok(survey) = Survey::load(&node.config.import.survey)
                    && let Some(rack) = lost_rack(&survey, &node.config)
                {
                    warnings.insert(format!("this DataNode would leave its rack {rack}: generate its configuration on this host, or correct datanode.rack_script or datanode.rack_table"));
                }
            }
            let deployment = match host.dev {
                Some(_) => Deployment::Dev,
                None => Deployment::Installed,
            };
            (host.nodes().cloned().collect(), deployment)
        }
        Some(dir) if dir.join("nn").is_dir() && !dir.join("hdfs-site.xml").exists() => {
            let (tree, mut config) = (HdfsTree::find(dir)?, Config::default());
            tree.configure(&mut config)?;
            config.import.datanode_dirs = tree.datanodes.concat();
            (nodes_of(&config)?, Deployment::Dev)
        }
        _ => (translate(global, args, &mut findings)?, Deployment::Planned),
    };
    let Findings {
        report,
        warnings,
        obstacles,
        ..
    } = &mut findings;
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
            && let Err(error) = hadal_launcher::rack::datanode_rack(&node.config)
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
    warnings.insert(BACKUP_WARNING.into());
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
    let has_journal = nodes
        .iter()
        .any(|it| it.role == Role::JournalNode && it.hdfs_dirs().is_ok_and(|it| !it.is_empty()));
    match images(&nodes, args, report) {
        Ok(Some(copies)) => obstacles.extend(
            check_image(&copies, args, report)
                .err()
                .map(|it| it.to_string()),
        ),
        Ok(None) if has_volumes || has_journal => {
            report.push("This host has no fsimage, so only its disks were checked.".into())
        }
        Ok(None) => obstacles.extend([
            "no fsimage was found: run this check on a NameNode, or pass --image".to_owned(),
        ]),
        Err(error) => obstacles.extend([error.to_string()]),
    }
    Ok(findings.print(console))
}

/// Compares a node with HDFS's settings on this host. Returns `false` if they are unknown.
pub(super) fn check_site(node: &Node) -> Result<bool> {
    Ok(node.check_site(site_dir(node).as_deref(), &site_options())?)
}

/// Returns the directory of HDFS's site files on this host, if it is known.
pub(super) fn site_dir(node: &Node) -> Option<PathBuf> {
    let configured = Some(node.config.import.hadoop_conf_dir.clone());
    configured
        .filter(|it| !it.as_os_str().is_empty())
        .or_else(|| {
            let dir = PathBuf::from(std::env::var_os("HADOOP_CONF_DIR")?);
            dir.join("hdfs-site.xml").exists().then_some(dir)
        })
}

/// Generates Hadal's configuration, and returns its nodes.
fn translate(global: &Global, args: &CheckArgs, findings: &mut Findings) -> Result<Vec<Node>> {
    let Findings {
        warnings,
        obstacles,
        ..
    } = findings;
    // The import will use the installed configuration, which may come from another host.
    let installed: Vec<Node> = match Machine::load(global, None) {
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
    let mut networks = std::iter::once(&args.client_networks)
        .chain(installed.iter().map(|it| &it.config.hadoop.networks));
    let networks = networks.find(|it| !it.is_empty());
    let options = site::Options {
        client_networks: networks.cloned().unwrap_or_default(),
        dropped_restrictions: accepted.iter().copied().cloned().collect(),
        host: args.host.clone(),
        nameservices: args.access.nameservices.clone(),
        user: args.hdfs_user.clone(),
        files_dir: Some(std::path::absolute(&args.install_dir)?),
        ..site_options()
    };
    let (translation, survey) = args.translate(&options)?;
    if !survey.as_ref().is_some_and(Survey::has_nodes) {
        warnings.insert("these settings do not list the DataNodes, so finalizing will not notice one that was left out. To get that list, start from `hadal import survey`".into());
    }
    for restriction in &translation.restrictions {
        let key = &restriction.key;
        if accepted.contains(key) {
            warnings.insert(format!("ACCESS RESTRICTION DROPPED: {restriction}"));
        } else {
            obstacles.insert(format!(
                "{restriction}. To import without this restriction, pass --drop-restriction {}",
                shell_word(key)
            ));
        }
    }
    if trusts_every_host(&translation.config) {
        obstacles.insert("without Kerberos, any host that reaches a node could act as any ordinary user. To say where your clients are, pass --client-networks, for example with 10.1.0.0/16. To admit all hosts, as HDFS does, use 0.0.0.0/0 and ::/0".into());
    }
    if obstacles.is_empty() {
        write(args, Path::new("hadal.toml"), &translation.toml, findings)?;
        for (path, text) in &translation.files {
            write(args, path, text, findings)?;
        }
        match &survey {
            // An older list could lack nodes, so it is replaced.
            Some(survey) if survey.has_nodes() => {
                survey::save(survey, &args.out.join(SURVEY_FILE))?;
                note_written(args, args.out.join(SURVEY_FILE), findings);
            }
            Some(survey) => write(args, Path::new(SURVEY_FILE), &survey.to_json(), findings)?,
            None => {}
        }
    } else {
        findings.report.push(
            "No configuration was written, because it would grant access that you have not chosen."
                .into(),
        );
    }
    let obstacles = &mut findings.obstacles;
    for node in &installed {
        obstacles.extend(access::obstacles(node, Deployment::Planned)?);
        let has_role = node.hdfs_dirs().is_ok_and(|it| !it.is_empty());
        if has_role && let Err(error) = node.check_covers(&translation.config) {
            obstacles.insert(error.to_string());
        }
    }
    let mut config = translation.config.clone();
    // A generated table cannot be tried until the operator has installed it.
    if has_generated_racks(&translation) {
        config.datanode.rack_table.clear();
    }
    let nodes = nodes_of(&config)?;
    findings
        .warnings
        .extend(nodes.iter().flat_map(Node::sandbox_warnings));
    findings.add(translation);
    Ok(nodes)
}

fn trusts_every_host(config: &Config) -> bool {
    let hadoop = &config.hadoop;
    !config.security.kerberos && !hadoop.listen.is_loopback() && hadoop.networks.is_empty()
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
fn images(
    nodes: &[Node],
    args: &CheckArgs,
    report: &mut Vec<String>,
) -> Result<Option<Vec<PathBuf>>> {
    if let Some(image) = &args.image {
        return Ok(Some(vec![image.clone()]));
    }
    let is_namenode =
        |it: &&Node| it.role == Role::NameNode && any_exists(&it.config.import.namenode_dirs);
    let Some(node) = nodes.iter().find(is_namenode) else {
        return Ok(None);
    };
    let names = node.name_dirs()?;
    report.push(format!("Block pool: {}", names.block_pool_id));
    // A running NameNode renames its segments, so the scan can fail. The import repeats it.
    if names
        .edits_after_image()
        .is_ok_and(|it| it.last_change.is_some())
    {
        report.push("warning: HDFS has edits newer than the image, which this check does not cover. They stop the import until you run `hdfs dfsadmin -saveNamespace`".into());
    }
    Ok(Some(names.images))
}

fn check_image(copies: &[PathBuf], args: &CheckArgs, report: &mut Vec<String>) -> Result<()> {
    let mut converted = convert_image(copies, args.drop_unsupported)?;
    // The check has this among its warnings, even on a host without an image.
    converted.report.notices.retain(|it| it != BACKUP_WARNING);
    report.extend(
        converted
            .report
            .to_string()
            .trim_end()
            .lines()
            .map(str::to_owned),
    );
    converted
        .view
        .map(drop)
        .context("the namespace has the obstacles listed above")
}

/// Writes a file to `--out`, unless that would overwrite what the operator may have edited.
fn write(args: &CheckArgs, file: &Path, text: &str, findings: &mut Findings) -> Result<()> {
    let dir = &args.out;
    let path = dir.join(file.file_name().unwrap_or_default());
    let shown = path.display();
    if std::fs::read(&path).is_ok_and(|old| old != text.as_bytes()) {
        findings.warnings.insert(format!(
            "kept the existing {shown}, which does not match the site files: write a new one elsewhere with --out, and compare them"
        ));
        return Ok(());
    }
    store_hdfs::durable::create_dir(dir)
        .and_then(|()| store_hdfs::privilege::create(&path)?.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {shown}: choose another directory with --out"))?;
    note_written(args, path, findings);
    Ok(())
}

fn note_written(args: &CheckArgs, path: PathBuf, findings: &mut Findings) {
    findings.report.push(format!(
        "Wrote {}, which belongs in {}.",
        path.display(),
        args.install_dir.display()
    ));
    findings.files.push(path);
}
