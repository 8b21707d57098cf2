//! Implements `hadal journalnode`.

use crate::process::{
    Endpoints, SideShard, identity, load, member, run_beside, run_daemon, transport_of_calls,
    warn_of_strangers,
};
use crate::{NodeArgs, http};
use anyhow::{Context, Result};
use hadal_config::config::{Config, Member};
use hadal_env::Env;
use hadal_journalnode::JournalnodeConfig;
use hadal_quic::Identity;
use hadal_shard::ShardOptions;
use hadal_types::Role;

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
    /// `seen` is the nameservice's view of `config`.
    fn new(config: &Config, seen: &Config, member: &Member, identity: &Identity) -> Result<Self> {
        let peers = seen.cluster.journalnodes.iter();
        let peers = peers
            .filter(|peer| peer.id != member.id)
            .map(|peer| (peer.id.clone(), peer.address))
            .collect();
        let nameservice = &seen.cluster.nameservice;
        let dir = config.cluster.dir_of(nameservice, &config.journalnode.dir);
        let mut settings = JournalnodeConfig::new(member.id.clone(), dir, peers);
        let ttl = config.ha.lease_ttl;
        settings.lease_ttl_ms =
            u32::try_from(ttl.0).with_context(|| format!("ha.lease_ttl is {ttl}, far too long"))?;
        Ok(Self {
            config: seen.clone(),
            member: member.clone(),
            settings,
            endpoints: Endpoints {
                address: member.address,
                identity: identity.clone(),
                transport: transport_of_calls(&config.cluster),
            },
        })
    }

    /// Serves the web UI and metrics, if they are enabled.
    fn show(&self) -> Result<()> {
        http::beside_journalnode(&self.config, &self.member, &self.endpoints.identity)
    }

    /// Serves this journal on a dedicated thread.
    fn run_beside(self) -> Result<SideShard> {
        self.show()?;
        let name = format!("{}/{}", self.member.id, self.config.cluster.nameservice);
        let (endpoints, settings) = (self.endpoints, self.settings);
        run_beside(
            ShardOptions::new(name),
            move || endpoints.listening(0),
            move |env| async move {
                if let Err(error) = hadal_journalnode::run(env.clone(), settings).await {
                    env.stop(1, &error.to_string());
                }
            },
        )
    }
}

/// Runs `hadal journalnode`. The process serves a journal for every nameservice that lists it, each
/// on its own port and thread.
pub fn journalnode(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    let all = config.of_each_nameservice();
    let is_named = |seen: &&Config| {
        let mut members = seen.cluster.journalnodes.iter();
        members.any(|member| Some(&member.id) == args.id.as_ref())
    };
    // Without an ID, use the first nameservice's only JournalNode. The same fallback produces the
    // error message for an unknown ID.
    let first = all.iter().find(is_named).unwrap_or(&config);
    let members = &first.cluster.journalnodes;
    let id = &member(members, args.id.as_deref(), "journalnode")?.id;
    let identity = identity(&config, Role::Journalnode, id)?;
    warn_of_strangers(&config.cluster, &config.journalnode.dir);
    let mut journals = Vec::new();
    for seen in &all {
        let own = seen.cluster.journalnodes.iter().find(|it| it.id == *id);
        if let Some(member) = own {
            journals.push(Journal::new(&config, seen, member, &identity)?);
        }
    }
    let mut journals = journals.into_iter();
    let journal = journals.next().context("it serves no journal")?;
    let beside: Result<Vec<SideShard>> = journals.map(Journal::run_beside).collect();
    let beside = beside?;
    let ended = run_daemon(
        ShardOptions::new(id),
        &identity,
        || journal.endpoints.listening(0),
        || false,
        |env| async {
            journal.show()?;
            Ok(hadal_journalnode::run(env, journal.settings.clone()).await?)
        },
    );
    drop(beside);
    ended
}
