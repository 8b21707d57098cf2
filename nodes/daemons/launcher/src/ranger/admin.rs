//! Downloads policies and roles from Ranger Admin, as Ranger's plug-in does.

use anyhow::{Context, Result, bail};
use hadal_config::Config;
use hadal_ranger::{PolicySet, Reason};
use hadal_rest::{Client, Login, Options, escape};
use std::time::Duration;

/// What the last accepted download contained.
#[derive(Default)]
struct Known {
    version: Option<i64>,
    role_version: Option<i64>,
    /// The policies, if they use roles, and so must be compiled again when those change.
    policies: Option<Vec<u8>>,
}

pub(super) struct Admin {
    client: Client,
    /// The URL that worked last is first.
    urls: Vec<String>,
    /// The path component that selects the endpoints for Kerberos, or empty.
    secure: &'static str,
    /// The end of every download's path, and the start of its query.
    suffix: String,
    ignored_tag_policies: Vec<String>,
    known: Known,
}

impl Admin {
    pub(super) fn new(config: &Config, namenode: &str, login: Login) -> Self {
        let settings = &config.ranger;
        let (secure, login) = match config.security.kerberos {
            true => ("secure/", login),
            false => ("", Login::Anonymous),
        };
        let service = escape(&settings.service);
        Self {
            client: Client::new(Options {
                login,
                ca_file: settings.ca_file.clone(),
                timeout: Duration::from_millis(settings.download_timeout.0),
                response_max: PolicySet::JSON_MAX,
            }),
            urls: settings.admin_urls.clone(),
            secure,
            suffix: format!(
                "download/{service}?pluginId=hadal%40{}-{service}",
                escape(namenode)
            ),
            ignored_tag_policies: settings.ignored_tag_policies.clone(),
            known: Known::default(),
        }
    }

    /// Calls `accept` with the policies and their JSON, if they have changed since it last
    /// succeeded. A refused set is thus downloaded and reported again on every poll.
    pub(super) fn poll(
        &mut self,
        mut accept: impl FnMut(PolicySet, Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let mut failures = Vec::new();
        for _ in 0..self.urls.len() {
            match self.poll_first(&mut accept) {
                Ok(()) => return Ok(()),
                Err(error) => failures.push(format!("Ranger Admin at {}: {error:#}", self.urls[0])),
            }
            self.urls.rotate_left(1);
        }
        bail!("{}", failures.join("; "))
    }

    fn poll_first(&mut self, accept: impl FnOnce(PolicySet, Vec<u8>) -> Result<()>) -> Result<()> {
        let endpoint = format!("plugins/{}policies/", self.secure);
        let (policies, role_version) =
            match self.download(&endpoint, "lastKnownVersion", self.known.version)? {
                Some(json) => match PolicySet::parse_ignoring(&json, &self.ignored_tag_policies) {
                    // Roles are requested only when needed, because Ranger 1 has none.
                    Err(error) if matches!(error.reason, Reason::UnknownRole(_)) => (json, None),
                    parsed => return self.adopt(parsed?, json, None, accept),
                },
                None => match &self.known.policies {
                    Some(json) => (json.clone(), self.known.role_version),
                    None => return Ok(()),
                },
            };
        let endpoint = format!("roles/{}", self.secure);
        let roles = self.download(&endpoint, "lastKnownRoleVersion", role_version);
        let Some(roles) = roles.context("cannot download the roles that the policies use")? else {
            return Ok(());
        };
        let json = [policies.as_slice(), roles.as_slice()].join(&b'\n');
        let set = PolicySet::parse_ignoring(&json, &self.ignored_tag_policies)?;
        self.adopt(set, json, Some(policies), accept)
    }

    fn adopt(
        &mut self,
        set: PolicySet,
        json: Vec<u8>,
        policies: Option<Vec<u8>>,
        accept: impl FnOnce(PolicySet, Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let known = Known {
            version: set.version(),
            role_version: set.role_version(),
            policies,
        };
        accept(set, json)?;
        self.known = known;
        Ok(())
    }

    /// Returns `None` if the `known` version is still current.
    fn download(
        &self,
        endpoint: &str,
        parameter: &str,
        known: Option<i64>,
    ) -> Result<Option<Vec<u8>>> {
        let (base, version) = (self.urls[0].trim_end_matches('/'), known.unwrap_or(-1));
        let url = format!(
            "{base}/service/{endpoint}{}&{parameter}={version}",
            self.suffix
        );
        let mut response = self.client.get_blocking(&url)?;
        let remedy = match response.status {
            200 => return Ok(Some(std::mem::take(&mut *response.body))),
            204 | 304 if known.is_some() => return Ok(None),
            401 | 403 => "add the NameNode's user to the service's policy.download.auth.users",
            404 => "check ranger.service and ranger.admin_urls",
            _ => "see Ranger Admin's log",
        };
        bail!("HTTP status {}; {remedy}", response.status)
    }
}
