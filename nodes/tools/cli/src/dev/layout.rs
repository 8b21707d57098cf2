//! Node IDs, ports, configuration and certificates for the development cluster.

use super::kerberos;
use super::shape::{Shape, UpArgs, write_atomically};
use crate::common::session;
use anyhow::{Context, Result, bail};
use hadal_config::config::{Config, Member, Nameservice};
use hadal_config::{Duration, Size};
use hadal_datanode_launcher::write_buffers::DevBuffers;
use hadal_env::Address;
use hadal_quic::pki::KeyType;
use hadal_quic::{ClusterCa, Validity};
use hadal_types::{Role, shell_word};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use store_hdfs::privilege;

/// Validity period of the development certificates, in days.
pub(super) const VALIDITY_DAYS: u32 = 3650;
/// Number of ports that a cluster uses, starting at its base port.
const PORTS: u16 = 100;
/// Offset of the first HTTP port from the base port.
const HTTP_OFFSET: u16 = 70;
/// Maximum length of a Unix socket path, in bytes.
const SOCKET_PATH_MAX: usize = 107;
/// Maximum number of shards per DataNode. Each shard needs a port, so only clusters with few
/// DataNodes can have multiple shards.
const SHARDS_MAX: u16 = 4;

/// One node of the development cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NodeId {
    pub(crate) id: String,
    pub(crate) role: Role,
}

/// A development cluster's directory, node counts and ports.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) dir: PathBuf,
    pub(crate) shape: Shape,
}

impl Layout {
    /// Reads the layout from `dir`. Returns `None` if there is no cluster there.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>> {
        let shape = Shape::read(dir)?;
        if shape.is_some() {
            // The cluster's files decide what is written, and which processes are signaled.
            privilege::check_dir(dir)?;
        }
        let dir = std::path::absolute(dir)?;
        Ok(shape.map(|shape| Self { dir, shape }))
    }

    /// Returns the cluster that has `config` as its client configuration, if there is one.
    pub(super) fn of_client_config(config: &Path) -> Result<Option<Self>> {
        let config = std::path::absolute(config)?;
        let Some(dir) = config.parent().filter(|_| config.ends_with("client.toml")) else {
            return Ok(None);
        };
        Self::read(dir)
    }

    /// Like [`Layout::read`], but returns an error if there is no cluster.
    pub(crate) fn require(dir: &Path) -> Result<Self> {
        Self::read(dir)?.with_context(|| {
            format!(
                "no development cluster in {}: start one with `hadal dev --dir {}`",
                dir.display(),
                shell_word(dir.display())
            )
        })
    }

    /// Creates the directories, certificates and configuration for a new cluster. For an existing
    /// cluster, creates only the missing files, because the user may have edited the others.
    pub(crate) fn prepare(args: &UpArgs) -> Result<Self> {
        privilege::check_dir(&args.dir)?;
        if args.fresh {
            remove(&args.dir)?;
        }
        let existing = Self::read(&args.dir)?;
        if existing.is_none() && has_node_data(&args.dir) {
            bail!(
                "{0} contains data from a development cluster, but {0}/cluster.json, which describes that cluster, is missing: restore the file, or create another cluster with --dir",
                args.dir.display()
            );
        }
        let dir = std::path::absolute(&args.dir)?;
        let is_new = existing.is_none();
        let layout = match existing {
            Some(existing) => Self {
                shape: existing.shape.adjusted(args)?,
                dir,
            },
            None => Self {
                shape: Shape::new(args, &dir),
                dir,
            },
        };
        if layout.shape.namenodes == 0 {
            bail!("--namenodes 0: a cluster needs at least one NameNode");
        }
        if layout.shape.nameservices == 0 {
            bail!("--nameservices 0: a cluster needs at least one nameservice");
        }
        if layout.shape.nameservices > 1 && layout.shape.hdfs.is_some() {
            bail!("--import-hdfs takes over a single nameservice: omit --nameservices");
        }
        if layout.ports_before_datanodes() > layout.node_ports() - SHARDS_MAX {
            bail!("there are not enough ports for this many NameNodes and journals");
        }
        let max_datanodes = layout.columns() * SHARDS_MAX;
        if layout.shape.datanodes > max_datanodes {
            bail!(
                "a development cluster with these options supports at most {max_datanodes} DataNodes"
            );
        }
        let shards = layout.shape.shards;
        if !(1..=SHARDS_MAX).contains(&shards) {
            bail!(
                "--shards {shards}: a DataNode in a development cluster must have 1 to {SHARDS_MAX} shards"
            );
        }
        let max_sharded_datanodes = layout.columns();
        if shards > 1 && layout.shape.datanodes > max_sharded_datanodes {
            bail!(
                "--shards {shards}: there are only enough ports for {max_sharded_datanodes} DataNodes with multiple shards"
            );
        }
        let port_base = layout.shape.port_base;
        if port_base > u16::MAX - PORTS {
            bail!("--port-base {port_base} leaves no room for {PORTS} ports");
        }
        // Check before the ports are saved, while --port-base can still change them.
        if is_new
            && let Some(port) = layout
                .nodes()
                .iter()
                .find_map(|node| layout.busy_port(node))
        {
            bail!(
                "port {port} is already in use, perhaps by another development cluster: free it, or choose other ports with `hadal dev --port-base PORT`"
            );
        }
        for name in ["logs", "conf", "run", "data"] {
            let path = layout.dir.join(name);
            privilege::create_dir_all(&path)
                .with_context(|| format!("cannot create {}", path.display()))?;
        }
        layout.write_files()
    }

    /// Writes any missing files. If the cluster's directory has been moved, also updates the paths
    /// in the configuration, so that the nodes do not use or create data at the old location.
    fn write_files(mut self) -> Result<Self> {
        let old_dir = std::mem::replace(&mut self.shape.dir, self.dir.clone());
        if old_dir != self.dir {
            let quoted = |dir: &Path| format!("\"{}/", dir.display());
            let mut files = vec![self.client_config()];
            files.extend(self.nodes().iter().map(|node| self.config(&node.id)));
            for file in files.iter().filter(|file| file.exists()) {
                let text = hadal_env::text::read(file)
                    .with_context(|| format!("cannot read {}", file.display()))?;
                write_atomically(file, &text.replace(&quoted(&old_dir), &quoted(&self.dir)))?;
            }
        }
        // Save the ports and node counts first. If this run is interrupted, the next run uses the
        // same values to generate the remaining files.
        self.shape.write(&self.dir)?;
        self.write_certificates()?;
        self.write_configuration()?;
        Ok(self)
    }

    /// Returns one of the node's ports that a process has already bound, if any.
    pub(super) fn busy_port(&self, node: &NodeId) -> Option<u16> {
        let (address, http) = (self.address(&node.id), self.http(&node.id));
        let mut attempts = vec![
            (address, UdpSocket::bind(address).err()),
            (http, TcpListener::bind(http).err()),
        ];
        if node.role != Role::Journalnode {
            attempts.push((address, TcpListener::bind(address).err()));
        }
        attempts.into_iter().find_map(|(address, error)| {
            (error?.kind() == ErrorKind::AddrInUse).then_some(address.port())
        })
    }

    /// Returns all nodes in startup order.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let numbered = |role, prefix: &str, count: u16| {
            (1..=count)
                .map(|n| NodeId {
                    id: format!("{prefix}{n}"),
                    role,
                })
                .collect::<Vec<_>>()
        };
        let mut nodes = numbered(Role::Journalnode, "jn", self.shape.journalnodes);
        nodes.extend(numbered(Role::Namenode, "nn", self.namenodes()));
        nodes.extend(numbered(Role::Datanode, "dn", self.shape.datanodes));
        nodes
    }

    /// Total number of NameNodes across all nameservices.
    fn namenodes(&self) -> u16 {
        self.shape.namenodes.saturating_mul(self.shape.nameservices)
    }

    /// Returns the NameNodes, grouped by nameservice.
    pub(crate) fn nameservices(&self) -> Vec<Vec<NodeId>> {
        let mut namenodes = self.nodes();
        namenodes.retain(|node| node.role == Role::Namenode);
        let groups = namenodes.chunks(self.shape.namenodes.max(1).into());
        groups.map(<[NodeId]>::to_vec).collect()
    }

    /// Returns the node with the given ID.
    pub(crate) fn node(&self, id: &str) -> Result<NodeId> {
        let nodes = self.nodes();
        let existing: Vec<String> = nodes.iter().map(|node| node.id.clone()).collect();
        nodes
            .into_iter()
            .find(|node| node.id == id)
            .with_context(|| {
                format!(
                    "no node `{id}' in this cluster; valid IDs: {}",
                    existing.join(", ")
                )
            })
    }

    fn position(&self, id: &str) -> u16 {
        let at = self
            .nodes()
            .iter()
            .position(|node| node.id == id)
            .expect("the node belongs to this cluster");
        u16::try_from(at).expect("there are fewer nodes than ports")
    }

    /// Number of QUIC ports that precede the DataNodes' ports. Each NameNode uses one port, and
    /// each JournalNode uses one per nameservice.
    fn ports_before_datanodes(&self) -> u16 {
        let journals = self.shape.journalnodes;
        let journals = journals.saturating_mul(self.shape.nameservices);
        journals.saturating_add(self.namenodes())
    }

    pub(crate) fn has_kdc(&self) -> bool {
        self.shape.kerberos.is_some()
    }

    /// Number of ports available for QUIC. A KDC takes the last port before the HTTP ports.
    fn node_ports(&self) -> u16 {
        HTTP_OFFSET - u16::from(self.has_kdc())
    }

    pub(crate) fn kdc_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.shape.port_base + HTTP_OFFSET - 1).into()
    }

    /// Maximum number of DataNodes that fit in the port range if every shard gets its own port.
    fn columns(&self) -> u16 {
        let taken = self.ports_before_datanodes();
        (self.node_ports().saturating_sub(taken) / SHARDS_MAX).max(1)
    }

    /// Returns a JournalNode's QUIC address for the given nameservice. Nameservices are numbered
    /// from 0.
    fn journal_address(&self, id: &str, nameservice: u16) -> SocketAddr {
        let non_datanodes = self.shape.journalnodes + self.namenodes();
        let offset = match nameservice.checked_sub(1) {
            None => self.position(id),
            Some(index) => non_datanodes + index * self.shape.journalnodes + self.position(id),
        };
        (Ipv4Addr::LOCALHOST, self.shape.port_base + offset).into()
    }

    /// Returns a node's QUIC address. DataNode ports are spaced out to leave room for each
    /// DataNode's shards. If there are too many DataNodes for that, the extra ones use the ports in
    /// the gaps.
    pub(crate) fn address(&self, id: &str) -> SocketAddr {
        let at = self.position(id);
        let non_datanodes = self.shape.journalnodes + self.namenodes();
        let offset = match at.checked_sub(non_datanodes) {
            Some(datanode) => {
                let columns = self.columns();
                self.ports_before_datanodes() + datanode % columns * SHARDS_MAX + datanode / columns
            }
            None => at,
        };
        (Ipv4Addr::LOCALHOST, self.shape.port_base + offset).into()
    }

    /// Returns a node's HTTP address.
    pub(crate) fn http(&self, id: &str) -> SocketAddr {
        // NameNodes come first, so that the cluster's web UI is at base + 70.
        let at = match self.node(id).map(|node| node.role) {
            Ok(Role::Namenode) => self.position(id) - self.shape.journalnodes,
            Ok(Role::Journalnode) => self.position(id) + self.namenodes(),
            _ => self.position(id),
        };
        (
            Ipv4Addr::LOCALHOST,
            self.shape.port_base + HTTP_OFFSET + at.min(PORTS - HTTP_OFFSET - 1),
        )
            .into()
    }

    /// Returns a node's HTTP address for the configuration. With Kerberos, it has the same host as
    /// [`Self::web_ui`], because browsers tie cookies and SPNEGO permissions to the host name.
    fn configured_http(&self, id: &str) -> Address {
        let address = self.http(id);
        if !self.has_kdc() {
            return address.into();
        }
        let named = format!("localhost:{}", address.port());
        named.parse().expect("localhost is a valid host name")
    }

    /// Returns the URL of a node's web UI.
    pub(crate) fn web_ui(&self, id: &str) -> Result<String> {
        let config = session::load_config(Some(&self.client_config()))?.config;
        Ok(if config.security.https {
            format!("https://localhost:{}/", self.http(id).port())
        } else {
            format!("http://{}/", self.http(id))
        })
    }

    /// Path of a node's log file.
    pub(crate) fn log(&self, id: &str) -> PathBuf {
        self.dir.join("logs").join(format!("{id}.log"))
    }

    /// Path of a node's PID file.
    pub(crate) fn pid_file(&self, id: &str) -> PathBuf {
        self.dir.join("run").join(format!("{id}.pid"))
    }

    /// Path of a node's configuration file.
    pub(crate) fn config(&self, id: &str) -> PathBuf {
        self.dir.join("conf").join(format!("{id}.toml"))
    }

    /// Path of the client configuration file.
    pub(crate) fn client_config(&self) -> PathBuf {
        self.dir.join("client.toml")
    }

    /// Loads the client configuration, and selects the superuser's certificate if it names none.
    pub(crate) fn admin_config(&self) -> Result<Config> {
        let mut config = session::load_config(Some(&self.client_config()))?.config;
        if config.tls.name.is_empty() {
            config.tls.name = self.superuser();
        }
        Ok(config)
    }

    fn tls_dir(&self) -> PathBuf {
        self.dir.join("tls")
    }

    fn superuser(&self) -> String {
        if self.has_kdc() {
            kerberos::SUPERUSER.into()
        } else {
            user_name()
        }
    }

    fn write_certificates(&self) -> Result<()> {
        let dir = self.tls_dir();
        let ca = if keep_if_issued(&dir, "ca")? {
            ClusterCa::load(&dir)?
        } else {
            std::fs::create_dir_all(&dir)?;
            // A secure cluster serves HTTPS, and browsers do not support Ed25519.
            let key_type = if self.has_kdc() {
                KeyType::Ecdsa
            } else {
                KeyType::Ed25519
            };
            ClusterCa::init_with(&dir, "hadal-dev", key_type)?
        };
        let user = self.superuser();
        let mut principals: Vec<(Role, String)> = self
            .nodes()
            .into_iter()
            .map(|node| (node.role, node.id))
            .collect();
        principals.push((Role::Admin, user));
        principals.push((Role::Gateway, "gateway".into()));
        for (role, name) in principals {
            if !keep_if_issued(&dir, &name)? {
                let sans = ["127.0.0.1".to_owned(), "localhost".to_owned()];
                ca.issue_to(&dir, role, &name, &sans, Validity::days(VALIDITY_DAYS))?;
            }
        }
        Ok(())
    }

    /// Writes the configuration files for the nodes and clients, skipping any that already exist.
    fn write_configuration(&self) -> Result<()> {
        let namenode = |node: NodeId| Member {
            address: self.address(&node.id).into(),
            http: Some(self.configured_http(&node.id)),
            id: node.id,
        };
        let journalnodes = |nameservice: u16| -> Vec<Member> {
            let mut nodes = self.nodes();
            nodes.retain(|node| node.role == Role::Journalnode);
            let member = |node: NodeId| Member {
                address: self.journal_address(&node.id, nameservice).into(),
                // The web UI shows only the first nameservice's journal.
                http: (nameservice == 0).then(|| self.configured_http(&node.id)),
                id: node.id,
            };
            nodes.into_iter().map(member).collect()
        };
        let groups = self.nameservices().into_iter().zip(0..);
        let mut nameservices = groups.map(|(namenodes, number)| Nameservice {
            name: match number {
                0 => "hadal-dev".into(),
                index => format!("hadal-dev-{}", index + 1),
            },
            namenodes: namenodes.into_iter().map(namenode).collect(),
            journalnodes: journalnodes(number),
        });
        let first = nameservices
            .next()
            .context("the cluster has no nameservice")?;
        let user = self.superuser();
        let mut common = Config::default();
        common.cluster.nameservice = first.name;
        common.cluster.namenodes = first.namenodes;
        common.cluster.journalnodes = first.journalnodes;
        common.cluster.nameservices = nameservices.collect();
        common.cluster.superuser.clone_from(&user);
        common.audit.dir = self.dir.join("logs");
        common.tls.dir = self.tls_dir();
        common.tls.name = user;
        if let Some(protection) = self.shape.kerberos {
            common.security = kerberos::settings(&self.dir, protection);
            // A user who forgets to run kinit must not become the superuser.
            common.tls.name.clear();
        }
        let socket = self.dir.join("run").join("dn._PORT").display().to_string();
        common.hadoop.domain_socket = if socket.len() <= SOCKET_PATH_MAX {
            socket
        } else {
            String::new()
        };
        // A development cluster detects a dead node within seconds and allows small blocks.
        common.cluster.connection_timeout = Duration(3_000);
        // Keep the thread count low, because many nodes share this machine.
        common.namenode.shards = 1;
        common.datanode.shards = self.shape.shards;
        common.datanode.heartbeat_interval = Duration(500);
        common.datanode.handshake_retry = Duration(500);
        common.datanode.delete_report_interval = Duration(1_000);
        common.namenode.stale_interval = Duration(2_000);
        common.namenode.dead_interval = Duration(5_000);
        common.namenode.datanode_restart_timeout = Duration(30_000);
        common.namenode.replication_interval = Duration(500);
        common.namenode.parity_check_delay = Duration(2_000);
        common.namenode.safe_mode_extension = Duration(0);
        common.namenode.safe_mode_min_datanodes = 1;
        common.namenode.min_block_size = Size(1 << 10);
        common.datanode.stream_timeout = Duration(10_000);
        common.client.stream_timeout = Duration(20_000);
        // Hadoop's client would otherwise refuse to append to a file that asks for more replicas.
        common.client.replace_datanode_best_effort = self.shape.datanodes == 1;
        common.namenode.replication = self.shape.datanodes.clamp(1, 3);
        if self.shape.hdfs.is_some() {
            // A rollback covers every role in a configuration, so all must be in the cluster.
            let unused = self.dir.join("unused");
            common.namenode.dir.clone_from(&unused);
            common.journalnode.dir.clone_from(&unused);
            common.datanode.dirs = vec![unused];
            // HDFS's users rarely exist on this machine, but its superuser should remain one.
            common.cluster.groups = self.dir.join("groups");
            if !common.cluster.groups.exists() {
                std::fs::write(&common.cluster.groups, "supergroup: hdfs\n")?;
            }
        }
        for node in self.nodes() {
            if self.config(&node.id).exists() {
                continue;
            }
            let mut config = common.clone();
            let data = self.dir.join("data").join(&node.id);
            match node.role {
                Role::Namenode => config.namenode.dir = data,
                Role::Journalnode => config.journalnode.dir = data,
                _ => {
                    config.datanode.dirs = volumes(&data).into();
                    config.datanode.state_dir = self.dir.join("state");
                    config.datanode.address = self.address(&node.id).into();
                    config.datanode.http = self.configured_http(&node.id);
                }
            }
            if let Some(hdfs) = &self.shape.hdfs {
                hdfs.configure(&mut config)?;
                hdfs.configure_datanode(&node.id, &mut config);
            }
            self.write_config(&self.config(&node.id), &config)?;
        }
        if !self.client_config().exists() {
            self.write_config(&self.client_config(), &common)?;
        }
        Ok(())
    }

    /// Writes one configuration file, with the settings from `-D` applied.
    fn write_config(&self, path: &Path, config: &Config) -> Result<()> {
        let draft = tempfile::NamedTempFile::new_in(&self.dir)?;
        let mut values = toml::Table::try_from(config)?;
        // Some defaults depend on `security.kerberos`, which `-D` may turn on.
        if config.security == Config::default().security {
            values.remove("security");
        }
        std::fs::write(&draft, toml::to_string(&values)?)?;
        let loaded = hadal_config::load(Some(draft.path()), [], &self.shape.settings)?;
        // Keep each list on one line, so that scripts can replace it.
        let text = toml::to_string(&loaded.config)?;
        write_atomically(path, &text)
    }
}

/// Returns a DataNode's volumes. There are two, because real DataNodes have several disks, and a
/// node with only one takes a different write path.
pub(super) fn volumes(first: &Path) -> [PathBuf; 2] {
    let mut second = first.as_os_str().to_owned();
    second.push("-2");
    [first.to_owned(), second.into()]
}

/// Returns whether `name` has a certificate. If not, removes what an interrupted run left behind,
/// because the CA never overwrites a file.
fn keep_if_issued(dir: &Path, name: &str) -> Result<bool> {
    let certificate = dir.join(format!("{name}.pem"));
    if certificate.try_exists()? && certificate.metadata()?.len() > 0 {
        return Ok(true);
    }
    for path in [certificate, dir.join(format!("{name}-key.pem"))] {
        if path.exists() {
            std::fs::remove_file(&path)
                .with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    Ok(false)
}

/// Returns whether this directory contains node data from a development cluster.
fn has_node_data(dir: &Path) -> bool {
    let entries = std::fs::read_dir(dir.join("data"));
    dir.join("conf").exists() && entries.is_ok_and(|mut entries| entries.next().is_some())
}

/// Removes a development cluster. Refuses to remove any other directory, in case `--dir` is wrong.
fn remove(dir: &Path) -> Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    let is_empty = || std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    if Shape::read(dir).is_ok_and(|shape| shape.is_none()) && !has_node_data(dir) && !is_empty() {
        bail!(
            "--fresh: {} is not a development cluster, so nothing was removed; specify another directory with --dir",
            dir.display()
        );
    }
    DevBuffers::of(dir)?.remove();
    std::fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))
}

/// Returns the name of the current user.
fn user_name() -> String {
    nix::unistd::User::from_uid(nix::unistd::getuid())
        .ok()
        .flatten()
        .map_or_else(|| "hadal".into(), |user| user.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the keys in which a new cluster's files differ from the defaults.
    fn changed_keys(args: &UpArgs) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("conf")).unwrap();
        let layout = Layout {
            dir: dir.path().to_owned(),
            shape: Shape::new(args, dir.path()),
        };
        layout.write_configuration().unwrap();
        let mut files = vec![layout.client_config()];
        files.extend(layout.nodes().iter().map(|node| layout.config(&node.id)));
        let defaults = toml::Table::try_from(Config::default()).unwrap();
        let mut keys = Vec::new();
        for file in files {
            let text = std::fs::read_to_string(file).unwrap();
            for (section, values) in toml::from_str::<toml::Table>(&text).unwrap() {
                for (name, value) in values.as_table().unwrap() {
                    if defaults[section.as_str()].get(name.as_str()) != Some(value) {
                        keys.push(format!("{section}.{name}"));
                    }
                }
            }
        }
        keys
    }

    #[test]
    fn settings_page_lists_every_difference() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/SETTINGS.md");
        let page = std::fs::read_to_string(path).unwrap();
        let mut sections = page.split("\n## ");
        let section = sections.find(|it| it.starts_with("`hadal dev`")).unwrap();
        let with_options = UpArgs {
            nameservices: Some(2),
            datanodes: Some(1),
            kerberos: true,
            ..UpArgs::default()
        };
        for key in [UpArgs::default(), with_options]
            .iter()
            .flat_map(changed_keys)
        {
            assert!(
                section.contains(&format!("`{key}`")),
                "`hadal dev` changes {key}: keep the default, or give the reason in tests/SETTINGS.md"
            );
        }
    }
}
