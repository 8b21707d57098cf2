//! `hadal journalnode`.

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

/// The journal of one nameservice.
struct Journal {
    /// The configuration as this nameservice sees it.
    config: Config,
    /// The JournalNode, with the addresses for this journal.
    member: Member,
    settings: JournalnodeConfig,
    endpoints: Endpoints,
}

impl Journal {
    /// `seen` is `config` as the nameservice sees it.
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

    /// Serves browsers and monitoring, if the configuration says so.
    fn show(&self) -> Result<()> {
        http::beside_journalnode(&self.config, &self.member, &self.endpoints.identity)
    }

    /// Serves it on a thread of its own.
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

/// `hadal journalnode`. It serves the journals of all nameservices that name it, each on a port and a thread of its own.
pub fn journalnode(args: &NodeArgs) -> Result<i32> {
    let config = load(args)?;
    let all = config.of_each_nameservice();
    let is_named = |seen: &&Config| {
        let mut members = seen.cluster.journalnodes.iter();
        members.any(|member| Some(&member.id) == args.id.as_ref())
    };
    // Without an id it is the only one of the first nameservice. That also says what is wrong with an unknown id.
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
