//! Derives a rehearsal's configuration from the one that the real import will use. Whatever is not
//! changed here carries over, including all security settings.

use super::{CLONE_DIR, RehearsalError, Result, SCRATCH_DIR, STORE_DIR, SUFFIX, io_error, renamed};
use hadal_config::import::Import;
use hadal_config::{Address, AutoSize, Config, Duration, Size, text};
use hadal_migration::Role;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const DATANODE_SHARDS_MAX: u16 = 2;
const BUFFER_POOL: Size = Size(256 << 20);
/// At idle I/O priority, a disk that HDFS keeps busy would otherwise count as hung.
const DISK_TIMEOUT: Duration = Duration(60_000);

/// Returns whether `config` belongs to a rehearsal.
#[must_use]
pub fn is_rehearsal(config: &Config) -> bool {
    config.cluster.nameservice.ends_with(SUFFIX) && config.namenode.dir.ends_with(STORE_DIR)
}

/// What sets a rehearsal apart from the real cluster.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// The rehearsal's main directory on this host.
    pub dir: PathBuf,
    /// Added to every port. Only a configuration that was made up for the rehearsal can use 0.
    pub port_offset: u16,
    /// The number of DataNodes on all hosts.
    pub datanodes: u64,
    /// See [`super::SpaceGuard::write_reserve`].
    pub write_reserve: u64,
    /// Whether NameNodes may copy blocks.
    pub repairs: bool,
}

impl Isolation {
    /// Returns the configuration for clients, which names no directory of any node.
    pub fn client(&self, real: &Config) -> Result<Config> {
        let mut config = real.clone();
        self.shift_ports(&mut config)?;
        // Clients and their tokens identify a cluster by this name. If it stayed, a job's tasks
        // could resolve it with the hosts' own site files, and write to HDFS.
        let cluster = &mut config.cluster;
        if cluster.nameservice.is_empty() {
            cluster.nameservice = "hdfs".into();
        }
        let others = cluster.nameservices.iter_mut().map(|it| &mut it.name);
        for name in others.chain([&mut cluster.nameservice]) {
            *name = renamed(name);
        }
        // The real command would kill HDFS's NameNode, or power off its host.
        config.fence = Default::default();
        config.ha.automatic = cluster.shared_edits_dir.as_os_str().is_empty();
        if !config.ha.automatic {
            // The filer is HDFS's, so one NameNode runs alone and has nobody to fence.
            cluster.shared_edits_dir = self.dir.join("edits");
            cluster.namenodes.truncate(1);
            config.ha.observers.clear();
            config.fence.command = "true".into();
        }
        config.ha.not_become_active_in_safe_mode = false;
        config.hadoop.domain_socket.clear();
        config.audit.dir.clone_from(&self.dir);

        let unused = self.dir.join("unused").join(STORE_DIR);
        config.import = Import::default();
        config.namenode.dir.clone_from(&unused);
        config.journalnode.dir.clone_from(&unused);
        config.datanode.dirs = vec![unused];
        config.datanode.state_dir = self.dir.join("state");
        config.datanode.write_buffer_dir = "off".into();
        for (name, path) in host_lists(&mut config) {
            *path = self.dir.join(name);
        }
        self.limit_work(&mut config);
        Ok(config)
    }

    /// Returns the configuration of the node `id`.
    pub fn node(&self, real: &Config, role: Role, id: &str) -> Result<Config> {
        let (mut config, home) = (self.client(real)?, self.dir.join("nodes").join(id));
        match role {
            Role::JournalNode => config.journalnode.dir = home.join(STORE_DIR),
            Role::NameNode => {
                config.namenode.dir = home.join(STORE_DIR);
                config.import.namenode_dirs = vec![home.join(CLONE_DIR)];
            }
            Role::DataNode => {
                config.datanode.dirs.clear();
                for (volume, entry) in real.import.datanode_dirs.iter().zip(&real.datanode.dirs) {
                    let (scratch, entry) = (volume.join(SCRATCH_DIR), entry.to_string_lossy());
                    let storage_type = entry
                        .split_inclusive(']')
                        .next()
                        .filter(|it| it.starts_with('['));
                    let store = format!(
                        "{}{}",
                        storage_type.unwrap_or(""),
                        scratch.join(STORE_DIR).display()
                    );
                    config.datanode.dirs.push(store.into());
                    config.import.datanode_dirs.push(scratch.join(CLONE_DIR));
                }
            }
        }
        Ok(config)
    }

    fn limit_work(&self, config: &mut Config) {
        let (namenode, datanode) = (&mut config.namenode, &mut config.datanode);
        // Blocks that HDFS has deleted since the image will never be reported.
        namenode.cpus = Default::default();
        namenode.safe_mode_threshold = 0.0;
        namenode.safe_mode_min_datanodes = self.datanodes;
        if !self.repairs {
            namenode.max_transfers = 0;
        }
        if !(1..=DATANODE_SHARDS_MAX).contains(&datanode.shards) {
            datanode.shards = DATANODE_SHARDS_MAX;
        }
        (datanode.pin_shards, datanode.cpus) = Default::default();
        datanode.buffer_pool = BUFFER_POOL;
        datanode.scan_rate = Size(0);
        datanode.directory_scan_interval = Duration(0);
        datanode.disk_timeout = DISK_TIMEOUT;
        datanode.reserved = AutoSize(Some(Size(self.write_reserve)));
    }

    fn shift_ports(&self, config: &mut Config) -> Result<()> {
        let cluster = &mut config.cluster;
        let others = cluster.nameservices.iter_mut();
        let members = others
            .flat_map(|it| it.namenodes.iter_mut().chain(&mut it.journalnodes))
            .chain(&mut cluster.namenodes)
            .chain(&mut cluster.journalnodes);
        let addresses: Vec<&mut Address> = members
            .flat_map(|it| it.http.iter_mut().chain([&mut it.address]))
            .chain([&mut config.datanode.address, &mut config.datanode.http])
            .collect();
        let admin = config.hadoop.admin_ports.iter_mut();
        let admin: Vec<&mut u16> = admin
            .flat_map(|it| it.service.iter_mut().chain(&mut it.zkfc))
            .collect();
        let real: BTreeSet<u16> = addresses
            .iter()
            .map(|it| it.port())
            .chain(admin.iter().map(|it| **it))
            .collect();
        // A daemon of HDFS that is down right now will want its port back.
        let shift = |port: u16| {
            port.checked_add(self.port_offset)
                .filter(|it| self.port_offset == 0 || !real.contains(it))
                .ok_or(RehearsalError::Port(port))
        };
        for address in addresses {
            *address = address.with_port(shift(address.port())?);
        }
        for port in admin {
            *port = shift(*port)?;
        }
        for address in [&mut config.s3.listen, &mut config.s3.admin_listen] {
            address.set_port(shift(address.port())?);
        }
        Ok(())
    }
}

/// Returns the configured lists of DataNodes, each with the name of its copy.
fn host_lists(config: &mut Config) -> impl Iterator<Item = (&'static str, &mut PathBuf)> {
    let section = &mut config.namenode;
    let lists = [
        ("include", &mut section.hosts),
        ("exclude", &mut section.hosts_exclude),
        ("maintenance", &mut section.hosts_maintenance),
    ];
    lists.into_iter().filter(|it| !it.1.as_os_str().is_empty())
}

/// Copies a NameNode's lists of DataNodes, so that they can be edited safely, and shifts their ports.
pub fn copy_host_lists(real: &Config, isolation: &Isolation) -> Result<()> {
    let shift = |piece: &str| {
        let (word, space) = piece.split_at(piece.trim_end_matches(text::is_separator).len());
        match word.parse::<Address>() {
            Ok(it) => format!(
                "{}{space}",
                it.with_port(it.port().saturating_add(isolation.port_offset))
            ),
            Err(_) => piece.to_owned(),
        }
    };
    for (name, path) in host_lists(&mut real.clone()) {
        let (path, copy): (&Path, _) = (path, isolation.dir.join(name));
        let text = text::read(path).map_err(io_error(path))?;
        let text: String = text
            .split_inclusive(text::is_separator)
            .map(shift)
            .collect();
        fs::write(&copy, text).map_err(io_error(&copy))?;
    }
    Ok(())
}
