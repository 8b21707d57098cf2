//! Servers for clients that do not speak Hadal's own protocol. Hadoop's clients use `hdfs://` on the TCP port with
//! the number of the node's own port, and WebHDFS on the port of its HTTP address. Browsers and monitoring use the
//! latter. The servers run in the node's process, on a thread of their own, and talk to the node as clients and
//! operators do.

use crate::{client_options, groups, host_names};
use anyhow::{Context, Result, bail};
use hadal_client::NamenodeAddress;
use hadal_daemon::config::{Config, Hadoop, Member};
use hadal_hadoop::access::Access;
use hadal_hadoop_datanode::SuperuserCheck;
use hadal_namenode::GroupLookup;
use hadal_quic::Identity;
use hadal_shard::Cores;
use hadal_webhdfs::DataPath;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use tokio::net::TcpListener;

/// A server that listens.
type Serving = Pin<Box<dyn Future<Output = ()>>>;

/// Serves Hadoop's clients and browsers beside a NameNode.
pub(crate) fn beside_namenode(
    config: &Config,
    member: &Member,
    identity: &Identity,
    groups: GroupLookup,
) -> Result<()> {
    let (hadoop, console) = (config.hadoop.enabled, config.console.enabled);
    if !hadoop && !console {
        return Ok(());
    }
    let access = access(&config.hadoop);
    let mut options = hadal_hadoop_namenode::Options::new(member.id.clone(), member.address);
    options.listen = SocketAddr::new(config.hadoop.listen, member.address.port());
    options.access = access.clone();
    options.groups = groups;
    options.host_name = host_names::of_address(member.address.ip());
    let page = console_options(config, identity, &access)?;
    let cluster = hadal_console::Cluster {
        namenodes: members(&config.cluster.namenodes),
        journalnodes: members(&config.cluster.journalnodes),
    };
    let own = of_console(member);
    let web = web(config, identity, access)?;
    let (identity, http) = (identity.clone(), member.http.map(|http| http.port()));
    let address = config.hadoop.listen;
    let namenode = NamenodeAddress {
        name: member.id.clone(),
        address: member.address,
    };
    let data = if config.hadoop.proxy {
        DataPath::Namenode
    } else {
        DataPath::Datanodes
    };
    start(&member.id, async move || {
        let mut serving: Vec<Serving> = Vec::new();
        if hadoop {
            let server = hadal_hadoop_namenode::Server::bind(options, &identity).await?;
            serving.push(Box::pin(server.run()));
        }
        let Some(http) = http else {
            return Ok(serving);
        };
        let listener = listen((address, http).into()).await?;
        let files = hadoop
            .then(|| hadal_webhdfs::namenode(web, namenode, data))
            .transpose()?;
        let page = console
            .then(|| hadal_console::namenode(page, own, cluster))
            .transpose()?;
        let routes = files.unwrap_or_default().merge(page.unwrap_or_default());
        serving.push(Box::pin(hadal_webhdfs::serve(listener, routes)));
        Ok(serving)
    })
}

/// Serves Hadoop's clients and browsers beside a DataNode of so many shards.
pub(crate) fn beside_datanode(
    config: &Config,
    id: &str,
    shards: u16,
    identity: &Identity,
) -> Result<()> {
    let (hadoop, console) = (config.hadoop.enabled, config.console.enabled);
    if !hadoop && !console {
        return Ok(());
    }
    let section = &config.datanode;
    let access = access(&config.hadoop);
    let mut options = hadal_hadoop_datanode::Options::new(section.address);
    options.listen = SocketAddr::new(config.hadoop.listen, section.address.port());
    options.access = access.clone();
    options.is_superuser = superuser_check(config);
    options.sync_on_close = config.client.sync_on_close;
    options.stream_timeout_ms = section.stream_timeout.0.max(1);
    options.shards = shards;
    let page = console_options(config, identity, &access)?;
    let namenodes = config.cluster.all_namenodes().map(of_console).collect();
    let own = hadal_console::Member {
        name: id.to_owned(),
        address: section.address,
        http: Some(section.http),
    };
    let nameservices = config.of_each_nameservice();
    let web: Result<Vec<_>> = nameservices
        .iter()
        .map(|seen| web(seen, identity, access.clone()))
        .collect();
    let web = web?;
    let identity = identity.clone();
    let http = SocketAddr::new(config.hadoop.listen, section.http.port());
    start(id, async move || {
        let mut serving: Vec<Serving> = Vec::new();
        if hadoop {
            let server = hadal_hadoop_datanode::Server::bind(options, &identity).await?;
            serving.push(Box::pin(server.run()));
        }
        let listener = listen(http).await?;
        let files = hadoop.then(|| hadal_webhdfs::datanode(web));
        let page = console
            .then(|| hadal_console::datanode(page, own, namenodes))
            .transpose()?;
        let routes = files.unwrap_or_default().merge(page.unwrap_or_default());
        serving.push(Box::pin(hadal_webhdfs::serve(listener, routes)));
        Ok(serving)
    })
}

/// A DataNode decides by its own configuration, as in HDFS, so that it can be shut down while no
/// NameNode answers.
fn superuser_check(config: &Config) -> Option<SuperuserCheck> {
    let cluster = config.cluster.clone();
    let check = move |user: &str| {
        Ok(user == cluster.superuser
            || groups::read_now(&cluster.groups, user)?.contains(&cluster.supergroup))
    };
    config
        .namenode
        .permissions_enabled
        .then(|| Arc::new(check) as SuperuserCheck)
}

/// Serves browsers and monitoring beside a JournalNode.
pub(crate) fn beside_journalnode(
    config: &Config,
    member: &Member,
    identity: &Identity,
) -> Result<()> {
    let Some(http) = member.http.filter(|_| config.console.enabled) else {
        return Ok(());
    };
    let page = console_options(config, identity, &access(&config.hadoop))?;
    let (own, namenodes) = (of_console(member), members(&config.cluster.namenodes));
    let nameservice = config.cluster.nameservice.clone();
    let address = SocketAddr::new(config.hadoop.listen, http.port());
    start(&member.id, async move || {
        let listener = listen(address).await?;
        let routes = hadal_console::journalnode(page, own, namenodes, nameservice)?;
        let serving: Serving = Box::pin(hadal_webhdfs::serve(listener, routes));
        Ok(vec![serving])
    })
}

fn of_console(member: &Member) -> hadal_console::Member {
    hadal_console::Member {
        name: member.id.clone(),
        address: member.address,
        http: member.http,
    }
}

fn members(members: &[Member]) -> Vec<hadal_console::Member> {
    members.iter().map(of_console).collect()
}

fn console_options(
    config: &Config,
    identity: &Identity,
    access: &Access,
) -> Result<hadal_console::Options> {
    let settings = config.settings().into_iter();
    let settings = settings.map(|setting| hadal_console::Setting {
        key: setting.key,
        value: setting.value,
        is_default: setting.is_default,
    });
    Ok(hadal_console::Options {
        client: client_options(config)?,
        identity: identity.clone(),
        access: access.clone(),
        hosts: host_names::of_this_host(&config.hadoop.host_names),
        configuration: settings.collect(),
        has_webhdfs: config.hadoop.enabled,
    })
}

/// Which clients are let in.
fn access(settings: &Hadoop) -> Access {
    Access {
        networks: settings.networks.iter().map(|network| network.0).collect(),
        users: (!settings.users.is_empty()).then(|| settings.users.iter().cloned().collect()),
        remote_superuser: settings.remote_superuser,
    }
}

fn web(config: &Config, identity: &Identity, access: Access) -> Result<hadal_webhdfs::Options> {
    let cluster = &config.cluster;
    // Without a nameservice, URIs name the NameNode. Hadoop's client rejects an empty authority.
    let authority = match cluster.namenodes.first() {
        Some(namenode) if cluster.nameservice.is_empty() => namenode.address.to_string(),
        _ => cluster.nameservice.clone(),
    };
    Ok(hadal_webhdfs::Options {
        client: client_options(config)?,
        identity: identity.clone(),
        authority,
        access,
        hosts: host_names::of_this_host(&config.hadoop.host_names),
    })
}

async fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot listen on TCP {address}: is another process using the port? (`ss -tlpn` shows who)")
    })
}

/// Runs servers for the life of the process. Returns once they listen. The node starts only after that, so a port
/// that is taken stops the start-up and not a running node.
fn start(
    node: &str,
    bind: impl AsyncFnOnce() -> Result<Vec<Serving>> + Send + 'static,
) -> Result<()> {
    let (told, outcome) = mpsc::sync_channel(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let thread = std::thread::Builder::new().name(format!("{node} hadoop"));
    thread.spawn(move || {
        Cores.unpin_thread();
        runtime.block_on(async move {
            match bind().await {
                Ok(serving) => {
                    drop(told.send(Ok(())));
                    futures_util::future::join_all(serving).await;
                }
                Err(error) => drop(told.send(Err(error))),
            }
        });
    })?;
    match outcome.recv() {
        Ok(outcome) => outcome.context(
            "Hadoop's clients and browsers cannot be served (hadoop.enabled = false and console.enabled = false do without)",
        ),
        Err(_) => bail!("the thread that serves Hadoop's clients and browsers ended; the log says why"),
    }
}
