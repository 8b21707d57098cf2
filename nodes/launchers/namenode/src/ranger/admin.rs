//! Downloads policies, roles and tags from Ranger Admin, as Ranger's plug-in does.

use anyhow::{Result, bail};
use hadal_config::Config;
use hadal_ranger::{PolicySet, Reason};
use hadal_rest::{Client, Login, Options, escape};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;

/// Holds the place of a download that the policies do not need.
const UNUSED: &[u8] = b"{}";
/// With this, the policies that use roles fail closed.
const NO_ROLES: &[u8] = br#"{"rangerRoles": []}"#;
const NO_POLICIES: &[u8] = br#"{"policies": []}"#;

/// The downloads, in the order in which they are cached.
#[derive(Clone, Copy)]
enum Part {
    Policies,
    Roles,
    Tags,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Policies => "policies",
            Self::Roles => "roles",
            Self::Tags => "tags",
        }
    }
}

#[derive(Clone, PartialEq, Eq)]
struct Download {
    json: Arc<[u8]>,
    version: Option<i64>,
}

impl Download {
    fn unversioned(json: &[u8]) -> Self {
        Self {
            json: json.into(),
            version: None,
        }
    }
}

pub(super) struct Admin {
    client: Client,
    /// The URL that worked last is first.
    urls: Vec<String>,
    /// The path component that selects the endpoints that need a login, or empty.
    secure: &'static str,
    /// The end of every download's path, and the start of its query.
    suffix: String,
    ignored_tag_policies: Vec<String>,
    /// What the last accepted set was compiled from, indexed by [`Part`].
    known: [Option<Download>; 3],
    /// Whether the NameNode serves users, with policies from a download or from the cache.
    has_policies: bool,
}

impl Admin {
    pub(super) fn new(config: &Config, namenode: &str, login: Login) -> Self {
        let settings = &config.ranger;
        let (secure, login) = if !settings.user.is_empty() {
            let (user, file) = (settings.user.clone(), settings.password_file.clone());
            ("secure/", Login::Password { user, file })
        } else if config.security.kerberos {
            ("secure/", login)
        } else {
            ("", Login::Anonymous)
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
            known: [None, None, None],
            has_policies: false,
        }
    }

    /// Remembers the cached roles and tags, in case Ranger Admin serves only the policies.
    pub(super) fn resume(&mut self, cache: &[u8]) {
        let documents = Deserializer::from_slice(cache).into_iter::<&RawValue>();
        for (known, document) in self.known.iter_mut().zip(documents.map_while(Result::ok)) {
            let json = document.get().as_bytes();
            *known = (json != UNUSED).then(|| Download::unversioned(json));
        }
        // Their version is unknown until they are compiled again.
        self.known[Part::Policies as usize] = None;
        self.has_policies = true;
    }

    /// Calls `accept` with the policies and their JSON, if they have changed since it last
    /// succeeded. A refused set is thus downloaded and reported again on every poll.
    pub(super) fn poll(
        &mut self,
        accept: impl FnOnce(PolicySet, Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let mut next = [Some(self.download(Part::Policies)?), None, None];
        let mut failure = None;
        if next[0] == self.known[0] {
            for part in [Part::Roles, Part::Tags] {
                if self.known[part as usize].is_some() {
                    next[part as usize] = Some(self.supplement(part, &mut failure)?);
                }
            }
        }
        while next != self.known {
            let documents = next
                .each_ref()
                .map(|it| it.as_ref().map_or(UNUSED, |it| &it.json[..]));
            let json = documents.join(&b'\n');
            let error =
                match PolicySet::parse_with(&json, &self.ignored_tag_policies, super::local_ms) {
                    Ok(set) => {
                        if let Some(policies) = &mut next[0] {
                            policies.version = set.version();
                        }
                        accept(set, json).map_err(|it| self.fail_over(it))?;
                        self.has_policies = true;
                        self.known = next;
                        break;
                    }
                    Err(error) => error,
                };
            let (missing, suspects): (_, &[Part]) = match error.reason {
                Reason::MissingRoles => (Some(Part::Roles), &[Part::Roles]),
                Reason::MissingTags => (Some(Part::Tags), &[Part::Tags]),
                _ => (None, &[Part::Tags, Part::Roles]),
            };
            // These are requested only when needed, because not every Ranger Admin serves them.
            if let Some(part) = missing.filter(|it| next[*it as usize].is_none()) {
                next[part as usize] = Some(self.supplement(part, &mut failure)?);
                continue;
            }
            // A download that parses on its own can still be empty, too large or another service's.
            let substitute = suspects.iter().find_map(|&part| {
                let (current, fallback) = (next[part as usize].as_ref()?, self.fallback(part)?);
                (*current != fallback).then_some((part, fallback))
            });
            let Some((part, fallback)) = substitute else {
                return Err(self.fail_over(error.into()));
            };
            next[part as usize] = Some(fallback);
            failure =
                Some(anyhow::Error::new(error).context(format!("refused the {}", part.name())));
        }
        failure.map_or(Ok(()), Err)
    }

    /// Downloads the roles or the tags. If that fails, it sets `failure` and returns the fallback.
    fn supplement(&mut self, part: Part, failure: &mut Option<anyhow::Error>) -> Result<Download> {
        match (self.download(part), self.fallback(part)) {
            (Err(error), Some(fallback)) => {
                *failure = Some(error);
                Ok(fallback)
            }
            (downloaded, _) => downloaded,
        }
    }

    /// Returns what replaces unavailable roles or tags, so that revocations still take effect.
    fn fallback(&self, part: Part) -> Option<Download> {
        let unknown = match part {
            Part::Roles => NO_ROLES,
            _ => PolicySet::UNKNOWN_TAGS,
        };
        // A NameNode without policies has nothing to revoke. While it waits, clients retry instead
        // of being denied, and another NameNode can be active.
        let last_resort = || self.has_policies.then(|| Download::unversioned(unknown));
        self.known[part as usize].clone().or_else(last_resort)
    }

    /// Attributes an error to the first URL, and moves on to the next.
    fn fail_over(&mut self, error: anyhow::Error) -> anyhow::Error {
        let error = error.context(format!("Ranger Admin at {}", self.urls[0]));
        self.urls.rotate_left(1);
        error
    }

    /// Tries each URL in turn. Returns the known download if it is still current.
    fn download(&mut self, part: Part) -> Result<Download> {
        let mut failures = Vec::new();
        for _ in 0..self.urls.len() {
            match self.download_from_first(part) {
                Ok(download) => return Ok(download),
                Err(error) => failures.push(format!("{:#}", self.fail_over(error))),
            }
        }
        bail!(
            "cannot download the {}: {}",
            part.name(),
            failures.join("; ")
        )
    }

    fn download_from_first(&self, part: Part) -> Result<Download> {
        let secure = self.secure;
        let (endpoint, parameter, permission) = match part {
            Part::Policies => (format!("plugins/{secure}policies/"), "Version", "policy"),
            Part::Roles => (format!("roles/{secure}"), "RoleVersion", "policy"),
            Part::Tags => (format!("tags/{secure}"), "Version", "tag"),
        };
        let known = self.known[part as usize].as_ref();
        let version = known.and_then(|it| it.version).unwrap_or(-1);
        let (base, suffix) = (self.urls[0].trim_end_matches('/'), &self.suffix);
        let url = format!("{base}/service/{endpoint}{suffix}&lastKnown{parameter}={version}");
        let response = self.client.get_blocking(&url)?;
        let remedy = match (response.status, known) {
            (200, _) => return checked(part, &response.body),
            (204 | 304, Some(known)) if known.version.is_some() => return Ok(known.clone()),
            (302 | 400 | 401 | 403, _) if secure.is_empty() => {
                "set ranger.user and ranger.password_file".into()
            }
            (302 | 401 | 403, _) => format!(
                "check the login, and add its user to the service's {permission}.download.auth.users"
            ),
            (404, _) => "check ranger.service and ranger.admin_urls".into(),
            _ => "see Ranger Admin's log".into(),
        };
        bail!("HTTP status {}; {remedy}", response.status)
    }
}

/// Parses roles and tags on their own, so that bad ones cannot get the policies refused.
fn checked(part: Part, json: &[u8]) -> Result<Download> {
    let alone = || PolicySet::parse(&[NO_POLICIES, json].concat());
    let version = match part {
        // A proxy's error page should count as a failed download.
        Part::Policies => serde_json::from_slice::<&RawValue>(json).map(|_| None)?,
        Part::Roles => alone()?.role_version(),
        Part::Tags => alone()?.tag_version(),
    };
    Ok(Download {
        json: json.into(),
        version,
    })
}
