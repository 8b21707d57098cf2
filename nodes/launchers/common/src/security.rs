//! Turns the `[security]` settings into a node's ticket acceptors.

use anyhow::{Context, Result};
use hadal_admission::ServiceAcls;
use hadal_auth::kerberos::{Acceptor, Service};
use hadal_auth::{LoginLog, NameRules, Principal, Protection, WeakCipher};
use hadal_client_core::principal::{self, default_realm};
use hadal_config::config::Member;
use hadal_config::{Address, Config, security};
use hadal_kms::Login;
use hadal_namenode::AuditLog;
use std::path::Path;

/// What a node's front ends need to authenticate users. Without Kerberos, there are no acceptors.
#[derive(Clone, Default)]
pub struct NodeSecurity {
    /// Accepts tickets on Hadoop RPC.
    pub rpc: Option<Acceptor>,
    /// Accepts tickets on WebHDFS and the web UI.
    pub http: Option<Acceptor>,
    /// Records refused logins.
    pub log: LoginLog,
    /// Off until the node sets them. JournalNodes serve no users, and have none.
    pub service_acls: ServiceAcls,
}

impl NodeSecurity {
    /// Fails if Kerberos is on and a keytab is unusable, because no user could log in.
    pub fn for_namenode(config: &Config, member: &Member, audit: Option<AuditLog>) -> Result<Self> {
        let log = audit.map_or_else(LoginLog::default, |audit| {
            LoginLog::with_audit(move |login| {
                let wall_ms = chrono::Utc::now().timestamp_millis().max(0).unsigned_abs();
                audit.refused_login(
                    wall_ms,
                    login.address,
                    login.protocol,
                    login.user,
                    &login.cause.to_string(),
                );
            })
        });
        if !config.security.kerberos {
            return Ok(Self {
                log,
                ..Self::default()
            });
        }
        let service = Service::Principal(namenode_principal(config, member)?);
        let http = member
            .http
            .as_ref()
            .map(|http| http_acceptor(config, reachable(http, &member.address)));
        Ok(Self {
            rpc: Some(acceptor(config, &config.security.keytab, service)?),
            http: http.transpose()?,
            log,
            ..Self::default()
        })
    }

    /// Starts checking the acceptors, and returns a function that says why users cannot log in.
    pub fn watch(&self) -> Result<impl Fn() -> Option<String> + use<>> {
        let acceptors: Vec<Acceptor> = self.rpc.iter().chain(&self.http).cloned().collect();
        acceptors.iter().try_for_each(Acceptor::watch)?;
        Ok(move || acceptors.iter().find_map(Acceptor::problem))
    }

    /// A DataNode serves blocks to the holders of tokens, so it can run without a keytab.
    pub fn for_datanode(config: &Config) -> Self {
        let datanode = &config.datanode;
        let rpc = optional(config, "Hadoop's dfsadmin", || datanode_acceptor(config));
        Self {
            rpc,
            ..Self::for_web_ui(config, &datanode.http, &datanode.address)
        }
    }

    /// Sets up a node on which only the web UI needs a keytab.
    pub fn for_web_ui(config: &Config, http: &Address, address: &Address) -> Self {
        let http = optional(config, "the web UI", || {
            http_acceptor(config, reachable(http, address))
        });
        Self {
            http,
            ..Self::default()
        }
    }
}

fn optional(
    config: &Config,
    purpose: &str,
    start: impl FnOnce() -> Result<Acceptor>,
) -> Option<Acceptor> {
    let started = config.security.kerberos.then(start)?;
    started
        .inspect_err(|error| {
            tracing::warn!("this node will refuse logins from {purpose}: {error:#}")
        })
        .ok()
}

/// Returns the address by which clients know a node's HTTP server.
#[must_use]
pub fn reachable<'a>(http: &'a Address, node: &'a Address) -> &'a Address {
    if http.is_wildcard() || http.is_loopback() {
        node
    } else {
        http
    }
}

/// Loads the keytab with which a DataNode accepts tickets on Hadoop RPC.
pub fn datanode_acceptor(config: &Config) -> Result<Acceptor> {
    let security = &config.security;
    let keytab = security.keytab_or_default(&security.datanode_keytab);
    acceptor(
        config,
        keytab,
        Service::Principal(datanode_principal(config)?),
    )
}

/// Loads the keytab with which the HTTP server at `address` accepts tickets.
pub fn http_acceptor(config: &Config, address: &Address) -> Result<Acceptor> {
    let keytab = config
        .security
        .keytab_or_default(&config.security.http_keytab);
    acceptor(config, keytab, http_principal(config, address)?)
}

fn acceptor(config: &Config, keytab: &Path, service: Service) -> Result<Acceptor> {
    let context = format!(
        "cannot accept tickets for {service} with {} (run `hadal doctor' for advice)",
        keytab.display()
    );
    Acceptor::start(keytab, service, name_rules(config)?).context(context)
}

/// Parses `security.auth_to_local`.
///
/// # Errors
/// Fails if a rule is invalid, or if the default realm is unknown.
pub fn name_rules(config: &Config) -> Result<NameRules> {
    let security = &config.security;
    let rules = NameRules::parse(&security.auth_to_local, &default_realm(security)?)?;
    Ok(rules.with_qualified_names(security.qualified_names))
}

/// Returns a NameNode's principal, including its realm. May block on DNS.
///
/// # Errors
/// Fails if the setting is malformed, or if the host name or the realm cannot be determined.
pub fn namenode_principal(config: &Config, member: &Member) -> Result<Principal> {
    principal::resolve(
        &config.security,
        &config.security.namenode_principal,
        &member.address,
    )
    .context("security.namenode_principal")
}

/// Returns the principal of this host's DataNode. May block on DNS.
///
/// # Errors
/// Fails for the same reasons as [`namenode_principal`].
pub fn datanode_principal(config: &Config) -> Result<Principal> {
    principal::resolve(
        &config.security,
        &config.security.datanode_principal,
        &config.datanode.address,
    )
    .context("security.datanode_principal")
}

/// Returns how a NameNode logs in to other services, such as the KMS. May block on DNS.
///
/// # Errors
/// Fails for the same reasons as [`namenode_principal`].
pub fn namenode_login(config: &Config, member: &Member) -> Result<Login> {
    login(config, &config.security.keytab, || {
        namenode_principal(config, member)
    })
}

/// Like [`namenode_login`], for this host's DataNode. The keytab is not read until it is needed.
pub fn datanode_login(config: &Config) -> Result<Login> {
    login(config, &config.security.datanode_keytab, || {
        datanode_principal(config)
    })
}

fn login(
    config: &Config,
    keytab: &Path,
    principal: impl FnOnce() -> Result<Principal>,
) -> Result<Login> {
    if !config.security.kerberos {
        return Ok(Login::User(config.cluster.superuser.clone()));
    }
    // This applies `security.krb5_conf`, which resolving a full principal does not.
    default_realm(&config.security)?;
    Ok(Login::Keytab {
        keytab: config.security.keytab_or_default(keytab).into(),
        principal: principal()?.to_string(),
    })
}

/// Returns the principals of the HTTP server at `address`. May block on DNS.
///
/// # Errors
/// Fails for the same reasons as [`namenode_principal`].
pub fn http_principal(config: &Config, address: &Address) -> Result<Service> {
    match config.security.http_principal.as_str() {
        "*" => Ok(Service::AnyHttp),
        pattern => principal::resolve(&config.security, pattern, address)
            .map(Service::Principal)
            .context("security.http_principal"),
    }
}

/// Converts protection levels from the configuration.
pub fn protections(levels: &[security::Protection]) -> Vec<Protection> {
    let convert = |level: &security::Protection| match level {
        security::Protection::Authentication => Protection::Authentication,
        security::Protection::Integrity => Protection::Integrity,
        security::Protection::Privacy => Protection::Privacy,
    };
    levels.iter().map(convert).collect()
}

/// Converts cipher names from the configuration.
pub fn ciphers(ciphers: &[security::WeakCipher]) -> Vec<WeakCipher> {
    let convert = |cipher: &security::WeakCipher| match cipher {
        security::WeakCipher::TripleDes => WeakCipher::TripleDes,
        security::WeakCipher::Rc4 => WeakCipher::Rc4,
    };
    ciphers.iter().map(convert).collect()
}
