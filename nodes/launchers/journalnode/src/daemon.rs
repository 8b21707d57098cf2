//! Implements `hadal journalnode`.

use crate::probes::ProbeQueue;
use crate::{http, probes};
use anyhow::{Context, Result};
use hadal_config::config::{Config, Member};
use hadal_env::Env;
use hadal_journalnode::JournalnodeConfig;
use hadal_launcher::process::{
    Endpoints, SideShard, identity, load, member, run_daemon, spawn_side_shard,
    warn_about_unknown_nameservices,
};
use hadal_launcher::security::NodeSecurity;
use hadal_launcher::{NodeArgs, bind, import};
use hadal_proto::qjournal::HdfsJournal;
use hadal_quic::Identity;
use hadal_shard::ShardOptions;
use hadal_types::{Role, TxId};

/// Validates and returns `ha.lease_ttl`.
pub fn lease_ttl_ms(config: &Config) -> Result<u32> {
    let ttl = config.ha.lease_ttl;
    u32::try_from(ttl.0).with_context(|| format!("ha.lease_ttl = {ttl} is too long"))
}

fn hdfs_journals(config: &Config) -> Result<Vec<HdfsJournal>> {
    let last_changes = import::node(config, hadal_migration::Role::JournalNode)?.last_changes()?;
    let journals = last_changes.into_iter().map(|(id, txid)| HdfsJournal {
        namespace_id: id.into(),
        last_change: TxId(txid),
    });
    Ok(journals.collect())
}

/// The journal for one nameservice.
struct Journal {
    /// This nameservice's view of the configuration.
    config: Config,
    /// The JournalNode's ID and the addresses it uses for this journal.
    member: Member,
    settings: JournalnodeConfig,
    endpoints: Endpoints,
}

impl Journal {
    /// Prepares one nameservice's journal. `view` is that nameservice's view of `config`.
    fn new(config: &Config, view: &Config, member: &Member, identity: &Identity) -> Result<Self> {
        let peers = view.cluster.journalnodes.iter();
        let peers = peers
            .filter(|peer| peer.id != member.id)
            .map(|peer| (peer.id.clone(), peer.address.clone()))
            .collect();
        let nameservice = &view.cluster.nameservice;
        let dir = config.cluster.dir_of(nameservice, &config.journalnode.dir);
        let mut settings = JournalnodeConfig::new(member.id.clone(), dir, peers);
        settings.hdfs_journals = hdfs_journals(config)?;
        settings.availability_zone = hadal_launcher::rack::host_zone(config);
        // Twice the largest step by which a segment grows.
        settings.ballast_bytes = 32 << 20;
        settings.probe_targets = probes::targets(view);
        settings.lease_ttl_ms = lease_ttl_ms(config)?;
        let bind_host = config.journalnode.bind_host;
        Ok(Self {
            config: view.clone(),
            member: member.clone(),
            settings,
            endpoints: bind::member_endpoints(config, member, bind_host, identity.clone()),
        })
    }

    /// Serves the web UI and metrics, if they are enabled.
    fn start_http(&self) -> Result<()> {
        let disk = self.settings.disk_status.clone();
        let problem = Box::new(move || disk.problem());
        let security = self
            .member
            .http
            .as_ref()
            .map(|http| NodeSecurity::for_web_ui(&self.config, http, &self.member.address));
        http::start_for_journalnode(
            &self.config,
            &self.member,
            &self.endpoints.identity,
            problem,
            &security.unwrap_or_default(),
        )
    }

    /// Serves this journal on a dedicated thread.
    fn spawn_side_shard(self, probes: ProbeQueue) -> Result<SideShard> {
        self.start_http()?;
        let name = format!("{}/{}", self.member.id, self.config.cluster.nameservice);
        let (endpoints, settings) = (self.endpoints, self.settings);
        spawn_side_shard(
            ShardOptions::new(name),
            move || endpoints.listening(0),
            move |env| async move {
                let prober = probes.prober();
                if let Err(error) = hadal_journalnode::run_with(env.clone(), settings, prober).await
                {
                    env.stop(1, &error.to_string());
                }
            },
        )
    }
}

/// Runs `hadal journalnode`. The process serves one journal for each nameservice that lists this
/// JournalNode. Each journal has its own port and thread.
pub fn journalnode(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    let Some(_admission) = import::admit(&config, hadal_migration::Role::JournalNode)? else {
        return Ok(hadal_namenode::EXIT_REFUSED);
    };
    let all = config.nameservice_views();
    let lists_this_node = |view: &&Config| {
        let mut members = view.cluster.journalnodes.iter();
        members.any(|member| Some(&member.id) == args.id.as_ref())
    };
    // If no ID was given, use the first nameservice, which must then list exactly one JournalNode.
    // An unknown ID also falls back to the first nameservice, where the lookup below reports the
    // error.
    let first = all.iter().find(lists_this_node).unwrap_or(&config);
    let members = &first.cluster.journalnodes;
    let id = &member(members, args.id.as_deref(), "journalnode")?.id;
    let identity = identity(&config, Role::Journalnode, id)?;
    warn_about_unknown_nameservices(&config.cluster, &config.journalnode.dir);
    hadal_shard::register_disk(&config.journalnode.dir);
    let mut journals = Vec::new();
    for view in &all {
        let matching = view.cluster.journalnodes.iter().find(|it| it.id == *id);
        if let Some(member) = matching {
            journals.push(Journal::new(&config, view, member, &identity)?);
        }
    }
    let mut journals = journals.into_iter();
    let journal = journals
        .next()
        .context("this JournalNode has no journal to serve")?;
    let (_probe_thread, probes) = probes::start(id, args.clone(), journal.endpoints.clone())?;
    let side_shards: Result<Vec<SideShard>> = journals
        .map(|it| it.spawn_side_shard(probes.clone()))
        .collect();
    let side_shards = side_shards?;
    let result = run_daemon(
        ShardOptions::new(id),
        &identity,
        || journal.endpoints.listening(0),
        // A JournalNode syncs everything before it acknowledges it.
        async {},
        |env| async {
            journal.start_http()?;
            let prober = probes.prober();
            Ok(hadal_journalnode::run_with(env, journal.settings.clone(), prober).await?)
        },
    );
    drop(side_shards);
    result
}
