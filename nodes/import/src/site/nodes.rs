//! Nameservices, their nodes, and the nodes' addresses and directories.

use super::properties::split_list;
use super::{HADAL_DIR, Output, Properties, Result, SiteError, local_path, value_error};
use hadal_config::Address;
use hadal_config::config::{self, AdminPorts, Member};
use hadal_proto::storage::StorageType;
use hadal_quic::host;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

const RPC_ADDRESS: &str = "dfs.namenode.rpc-address";
const SHARED_EDITS: &str = "dfs.namenode.shared.edits.dir";
const NAME_DIR: &str = "dfs.namenode.name.dir";
const DATA_DIR: &str = "dfs.datanode.data.dir";
const NAMENODE_PORT: u16 = 8020;
const ZKFC_PORT: u16 = 8019;
const JOURNALNODE_PORT: u16 = 8485;

pub(super) struct Nameservice {
    /// Empty if clients use the NameNode's address.
    name: String,
    /// Never empty.
    namenodes: Vec<Namenode>,
    journal: Journal,
}

impl Nameservice {
    pub(super) fn has_standby(&self) -> bool {
        self.namenodes.len() > 1
    }
}

struct Namenode {
    id: String,
    address: Address,
    /// The suffixes of this NameNode's properties, most specific first.
    suffixes: Vec<String>,
}

/// Where HDFS keeps a nameservice's edits.
enum Journal {
    Quorum(Vec<Address>),
    SharedDirectory(PathBuf),
    Local,
}

fn parse_address(key: &str, text: &str, default_port: u16) -> Result<Address> {
    let host = text.strip_prefix("hdfs://").unwrap_or(text);
    host.parse::<Address>()
        .or_else(|_| format!("{host}:{default_port}").parse())
        .map_err(|_| value_error(key, text, "a host and a port"))
}

fn authority<'a>(uri: &'a str, scheme: &str) -> Option<&'a str> {
    uri.strip_prefix(scheme)?.split('/').next()
}

/// Returns at least one nameservice, starting with the default file system.
pub(super) fn nameservices(site: &Properties, output: &mut Output) -> Result<Vec<Nameservice>> {
    let default_fs = site.get("fs.defaultFS")?.unwrap_or_default();
    // Hadoop still accepts a bare `host:port`.
    let is_bare = !default_fs.is_empty() && !default_fs.contains('/');
    let default_fs = authority(&default_fs, if is_bare { "" } else { "hdfs://" });
    let all = site.list("dfs.nameservices")?;
    let mut names = site.list("dfs.internal.nameservices")?;
    if names.is_empty() {
        if all.len() > 1 {
            output.warn("dfs.nameservices", "assuming that all these nameservices share this cluster's DataNodes. If some belong to other clusters, list this cluster's own in dfs.internal.nameservices");
        }
        names = all;
    }
    if names.is_empty() {
        names.push(String::new());
    }
    names.sort_by_key(|name| Some(name.as_str()) != default_fs);
    let fallback = default_fs.filter(|authority| names.len() == 1 && *authority != names[0]);

    let mut nameservices = Vec::new();
    let mut taken_ids = BTreeSet::new();
    for name in names {
        let mut ids = site.list(&format!("dfs.ha.namenodes.{name}"))?;
        let is_ha = !ids.is_empty();
        if !is_ha {
            ids.push("nn1".into());
        }
        let mut namenodes = Vec::new();
        for mut id in ids {
            let suffixes = [
                is_ha.then(|| format!(".{name}.{id}")),
                (!name.is_empty()).then(|| format!(".{name}")),
            ];
            let suffixes: Vec<String> = suffixes.into_iter().flatten().collect();
            let key = format!(
                "{RPC_ADDRESS}{}",
                suffixes.first().map_or("", String::as_str)
            );
            let configured = site.get_for(RPC_ADDRESS, &suffixes)?;
            // A wildcard only says where to listen. Clients use the default file system's host.
            let configured = configured
                .as_deref()
                .filter(|text| fallback.is_none() || !text.starts_with("0.0.0.0"));
            let Some(text) = configured.or(fallback.filter(|_| !is_ha)) else {
                return Err(SiteError::Missing { key });
            };
            let address = parse_address(&key, text, NAMENODE_PORT)?;
            // IDs name certificates, so they must be unique across nameservices. Hadoop clients
            // never send them.
            if !taken_ids.insert(id.clone()) {
                id = format!("{name}-{id}");
            }
            namenodes.push(Namenode {
                id,
                address,
                suffixes,
            });
        }
        let journal = journal(site, &namenodes[0])?;
        nameservices.push(Nameservice {
            name,
            namenodes,
            journal,
        });
    }
    Ok(nameservices)
}

fn journal(site: &Properties, namenode: &Namenode) -> Result<Journal> {
    let shared = site.get_for(SHARED_EDITS, &namenode.suffixes)?;
    let own = site.get_for("dfs.namenode.edits.dir", &namenode.suffixes)?;
    let own = split_list(&own.unwrap_or_default());
    let Some(hosts) = shared
        .iter()
        .chain(&own)
        .find_map(|uri| authority(uri, "qjournal://"))
    else {
        return Ok(match &shared {
            Some(dir) => Journal::SharedDirectory(directory(SHARED_EDITS, dir)?),
            None => Journal::Local,
        });
    };
    let hosts = hosts
        .split(';')
        .map(str::trim)
        .filter(|host| !host.is_empty());
    let addresses = hosts.map(|host| parse_address(SHARED_EDITS, host, JOURNALNODE_PORT));
    Ok(Journal::Quorum(addresses.collect::<Result<_>>()?))
}

fn all_namenodes(nameservices: &[Nameservice]) -> impl Iterator<Item = &Namenode> {
    nameservices.iter().flat_map(|it| &it.namenodes)
}

/// Returns the suffixes of this host's NameNode, or else those of the first one.
pub(super) fn own_suffixes(nameservices: &[Nameservice]) -> Vec<String> {
    let local = all_namenodes(nameservices).find(|it| {
        host::resolve(&it.address)
            .iter()
            .any(|address| host::is_local(address.ip()))
    });
    local
        .unwrap_or(&nameservices[0].namenodes[0])
        .suffixes
        .clone()
}

fn directory(key: &str, text: &str) -> Result<PathBuf> {
    let path = local_path(text.trim());
    if !path.is_absolute() {
        return Err(value_error(key, text, "an absolute path or a file: URI"));
    }
    Ok(path.components().collect())
}

fn directory_list(site: &Properties, key: &str) -> Result<Vec<PathBuf>> {
    let entries = site.list(key)?;
    let local = entries
        .iter()
        .filter(|entry| !entry.starts_with("qjournal:"));
    local.map(|entry| directory(key, entry)).collect()
}

/// Translates the directories of all roles, and returns the NameNode's.
pub(super) fn directories(
    site: &Properties,
    nameservices: &[Nameservice],
    output: &mut Output,
) -> Result<Vec<PathBuf>> {
    let name_dirs = directory_list(site, NAME_DIR)?;
    let Some(first) = name_dirs.first() else {
        return Err(SiteError::Missing {
            key: NAME_DIR.into(),
        });
    };
    output.set("import.namenode_dirs", &name_dirs);
    output.set("namenode.dir", first.join(HADAL_DIR));
    if name_dirs.len() > 1 {
        output.warn(
            NAME_DIR,
            format!(
                "Hadal keeps its fsimages only under {}, so back them up or run a standby NameNode",
                first.display()
            ),
        );
    }
    for namenode in all_namenodes(nameservices) {
        for key in [
            NAME_DIR,
            "dfs.namenode.edits.dir",
            "dfs.journalnode.edits.dir",
        ] {
            if site.get_for(key, &namenode.suffixes)? != site.get(key)? {
                output.warn(key, format!("the value for {} differs from the one in hadal.toml. Adjust the directories in the file on the affected hosts", namenode.id));
            }
        }
    }
    let mut edits_dirs = directory_list(site, "dfs.namenode.edits.dir")?;
    edits_dirs.extend(directory_list(site, SHARED_EDITS)?);
    edits_dirs.retain(|dir| !name_dirs.contains(dir));
    output.set("import.namenode_edits_dirs", edits_dirs);

    let has_quorum = nameservices
        .iter()
        .any(|it| matches!(it.journal, Journal::Quorum(_)));
    match directory_list(site, "dfs.journalnode.edits.dir")?.first() {
        Some(dir) if has_quorum => {
            output.set("import.journalnode_dir", dir);
            output.set("journalnode.dir", dir.join(HADAL_DIR));
        }
        _ => output.set("journalnode.dir", first.join("hadal-journal")),
    }
    data_directories(site, output)?;
    Ok(name_dirs)
}

fn data_directories(site: &Properties, output: &mut Output) -> Result<()> {
    let (mut hdfs_dirs, mut hadal_dirs) = (Vec::new(), Vec::new());
    for entry in site.list(DATA_DIR)? {
        let tagged = entry
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'));
        let (tag, path) = tagged.unwrap_or(("", entry.as_str()));
        let prefix = match tag.to_ascii_uppercase().as_str() {
            "" | "DISK" => String::new(),
            "RAM_DISK" | "PROVIDED" => {
                output.warn(DATA_DIR, format!("{entry} is left out, because Hadal does not support its storage type. Move its blocks to disks before you import"));
                continue;
            }
            "NVDIMM" => {
                output.warn(DATA_DIR, format!("{entry} becomes an SSD volume"));
                "[SSD]".into()
            }
            name if StorageType::from_hdfs_name(name).is_some() => format!("[{name}]"),
            _ => return Err(value_error(DATA_DIR, &entry, "one of HDFS's storage types")),
        };
        let dir = directory(DATA_DIR, path)?;
        hadal_dirs.push(format!("{prefix}{}", dir.join(HADAL_DIR).display()));
        hdfs_dirs.push(dir);
    }
    output.set("import.datanode_dirs", hdfs_dirs);
    output.set("datanode.dirs", hadal_dirs);
    Ok(())
}

/// Assigns IDs and ports to JournalNodes. HDFS serves all journals on one port, whereas Hadal needs
/// a port for each.
struct Journalnodes {
    /// HDFS's address of each JournalNode that has been given an ID.
    known: Vec<Address>,
    taken: BTreeSet<Address>,
    http_port: u16,
}

impl Journalnodes {
    fn member(&mut self, original: &Address, output: &mut Output) -> Member {
        let (mut address, mut http) = (original.clone(), None);
        let index = if let Some(index) = self.known.iter().position(|it| it == original) {
            address = self.take_free_port(original, original.port());
            output.warn(SHARED_EDITS, format!("the JournalNode at {original} also needs port {}, because each journal has its own port", address.port()));
            index
        } else {
            self.taken.insert(original.clone());
            http = Some(self.take_free_port(original, self.http_port));
            self.known.push(original.clone());
            self.known.len() - 1
        };
        Member {
            id: format!("jn{}", index + 1),
            address,
            http,
        }
    }

    fn take_free_port(&mut self, host: &Address, first: u16) -> Address {
        let mut candidates = (first..=u16::MAX).map(|port| host.with_port(port));
        // If no port is free, validating the configuration reports the duplicate.
        candidates
            .find(|it| self.taken.insert(it.clone()))
            .unwrap_or_else(|| host.clone())
    }
}

fn listener(
    site: &Properties,
    key: &str,
    suffixes: &[String],
    default_port: u16,
) -> Result<Address> {
    let text = site.get_for(key, suffixes)?;
    let address = parse_address(key, text.as_deref().unwrap_or("0.0.0.0"), default_port)?;
    // Port 0 lets HDFS pick any port, so nothing can depend on the choice.
    Ok(if address.port() == 0 {
        address.with_port(default_port)
    } else {
        address
    })
}

/// Translates the addresses of all nodes.
pub(super) fn addresses(
    site: &Properties,
    nameservices: &[Nameservice],
    is_hadoop_2: bool,
    https: bool,
    output: &mut Output,
) -> Result<()> {
    let scheme = if https { "https" } else { "http" };
    let (namenode_http, datanode_http) = match (is_hadoop_2, https) {
        (true, false) => (50070, 50075),
        (true, true) => (50470, 50475),
        (false, false) => (9870, 9864),
        (false, true) => (9871, 9865),
    };
    let journalnode_key = format!("dfs.journalnode.{scheme}-address");
    let configured = nameservices.iter().flat_map(|it| match &it.journal {
        Journal::Quorum(addresses) => addresses.clone(),
        _ => Vec::new(),
    });
    let mut journalnodes = Journalnodes {
        known: Vec::new(),
        taken: configured.collect(),
        http_port: listener(site, &journalnode_key, &[], if https { 8481 } else { 8480 })?.port(),
    };
    let mut translated = Vec::new();
    for nameservice in nameservices {
        let mut namenodes = Vec::new();
        for Namenode {
            id,
            address,
            suffixes,
        } in &nameservice.namenodes
        {
            let mut http = listener(
                site,
                &format!("dfs.namenode.{scheme}-address"),
                suffixes,
                namenode_http,
            )?;
            if http.is_wildcard() {
                http = address.with_port(http.port());
            }
            namenodes.push(Member {
                id: id.clone(),
                address: address.clone(),
                http: Some(http),
            });
        }
        let addresses = journal_addresses(nameservice, nameservices.len() > 1, output)?;
        translated.push(config::Nameservice {
            name: nameservice.name.clone(),
            namenodes,
            journalnodes: addresses
                .iter()
                .map(|it| journalnodes.member(it, output))
                .collect(),
        });
    }
    let primary = translated.remove(0);
    let is_manual = site.flag("dfs.ha.automatic-failover.enabled")? != Some(true);
    if is_manual && primary.namenodes.len() > 1 && !primary.journalnodes.is_empty() {
        output.warn(
            "dfs.ha.automatic-failover.enabled",
            "Hadal will fail over automatically. To keep manual failover, set ha.automatic = false",
        );
    }
    output.set("cluster.nameservice", primary.name);
    output.set("cluster.namenodes", primary.namenodes);
    output.set("cluster.journalnodes", primary.journalnodes);
    if !translated.is_empty() {
        output.set("cluster.nameservices", translated);
    }

    admin_ports(site, nameservices, output)?;
    let listen = listen_address(site, nameservices, output)?;
    output.set("hadoop.listen", listen);
    let http_key = format!("dfs.datanode.{scheme}.address");
    for (setting, key, default_port) in [
        (
            "datanode.address",
            "dfs.datanode.address",
            if is_hadoop_2 { 50010 } else { 9866 },
        ),
        ("datanode.http", http_key.as_str(), datanode_http),
    ] {
        let address = listener(site, key, &[], default_port)?;
        let mut port = address.port();
        if port < 1024 {
            output.warn(key, format!("DataNodes move from the privileged port {port} to {default_port}, because Hadal does not start as root. Clients learn the port from the NameNode, but firewalls must allow it"));
            port = default_port;
        }
        if !address.is_wildcard() && !listen.is_loopback() {
            output.warn(key, format!("{address} applies to one host only, so each DataNode will register the address from which it reaches the NameNodes. To override this, set {setting} on that host"));
        }
        output.set(setting, Address::from((listen, port)));
    }
    Ok(())
}

/// Keeps the ports that `hdfs haadmin` connects to.
fn admin_ports(site: &Properties, nameservices: &[Nameservice], output: &mut Output) -> Result<()> {
    const SERVICE: &str = "dfs.namenode.servicerpc-address";
    const ZKFC: &str = "dfs.ha.zkfc.port";
    let mut all = Vec::new();
    for Namenode { id, suffixes, .. } in all_namenodes(nameservices) {
        let service = match site.get_for(SERVICE, suffixes)? {
            Some(text) => Some(parse_address(SERVICE, &text, NAMENODE_PORT)?.port()),
            None => None,
        };
        let automatic = site.get_for("dfs.ha.automatic-failover.enabled", suffixes)?;
        let zkfc = match site.get_for(ZKFC, suffixes)? {
            _ if !automatic.is_some_and(|it| it.eq_ignore_ascii_case("true")) => None,
            Some(text) => Some(
                text.parse()
                    .map_err(|_| value_error(ZKFC, &text, "a port"))?,
            ),
            None => Some(ZKFC_PORT),
        };
        let [service, zkfc] = [service, zkfc].map(|port| port.filter(|it| *it != 0));
        if service.or(zkfc).is_some() {
            all.push(AdminPorts {
                namenode: id.clone(),
                service,
                zkfc,
            });
        }
    }
    if !all.is_empty() {
        output.set("hadoop.admin_ports", all);
    }
    Ok(())
}

fn journal_addresses(
    nameservice: &Nameservice,
    is_federated: bool,
    output: &mut Output,
) -> Result<Vec<Address>> {
    Ok(match (&nameservice.journal, &nameservice.namenodes[..]) {
        (Journal::Quorum(addresses), _) => addresses.clone(),
        (Journal::SharedDirectory(dir), _) if is_federated => {
            return Err(value_error(
                SHARED_EDITS,
                &dir.to_string_lossy(),
                "JournalNodes in a federated cluster",
            ));
        }
        (Journal::SharedDirectory(dir), _) => {
            output.set("cluster.shared_edits_dir", dir.join(HADAL_DIR));
            output.set("ha.automatic", false);
            output.warn(SHARED_EDITS, "with a shared edits directory, failover is manual, and you must set fence.command before you import");
            Vec::new()
        }
        (Journal::Local, [only]) => {
            let address = only.address.with_port(JOURNALNODE_PORT);
            output.warn(SHARED_EDITS, format!("Hadal keeps edits on JournalNodes, so run one at {address}, alongside the NameNode. There is no Secondary NameNode: the NameNode saves its own checkpoints"));
            vec![address]
        }
        (Journal::Local, _) => {
            return Err(SiteError::Missing {
                key: format!("{SHARED_EDITS}.{}", nameservice.name),
            });
        }
    })
}

/// Returns the host for the TCP servers. Only a wildcard works on every host, but a cluster that
/// was confined to loopback must stay there.
fn listen_address(
    site: &Properties,
    nameservices: &[Nameservice],
    output: &mut Output,
) -> Result<IpAddr> {
    let addresses: Vec<&Address> = all_namenodes(nameservices).map(|it| &it.address).collect();
    let is_loopback = |host: &str| matches!(host, "localhost" | "127.0.0.1");
    let bind_host = site.get("dfs.namenode.rpc-bind-host")?;
    if addresses.iter().all(|it| is_loopback(&it.host()))
        && bind_host.as_deref().is_none_or(is_loopback)
    {
        return Ok(Ipv4Addr::LOCALHOST.into());
    }
    output.warn("network", "nodes accept Hadoop clients on all interfaces, unless you set hadoop.networks. Firewalls between nodes must also allow UDP on the RPC and data ports, and on the 15 ports after the DataNode's");
    Ok(
        if addresses
            .iter()
            .any(|it| it.ip().is_some_and(|ip| ip.is_ipv6()))
        {
            Ipv6Addr::UNSPECIFIED.into()
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        },
    )
}
