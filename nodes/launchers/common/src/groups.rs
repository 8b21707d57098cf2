//! Looks up users' groups in `cluster.static_groups`, and then in the `cluster.groups` file or
//! through the operating system.

use crate::lists::QUOTES;
use anyhow::{Context, Result};
use hadal_config::config::Cluster;
use hadal_env::text;
use hadal_hadoop_namenode::TOKEN_LOGIN_USER;
use hadal_http::STATIC_USER;
use hadal_namenode::{GroupLookup, PROBE_USER_PREFIX};
use hadal_proto::access_key::GATEWAY_USER;
use hadal_shard::Watch;
use nix::errno::Errno;
use nix::unistd::{Gid, Group, User, getgrouplist};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long to cache a lookup from the operating system (`hadoop.security.groups.cache.secs` in
/// HDFS, 300 s by default).
const CACHE_TTL: Duration = Duration::from_secs(300);
/// How long to cache a lookup that found no groups (`hadoop.security.groups.negative-cache.secs` in
/// HDFS, 30 s by default).
const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(30);
/// Maximum number of cached users. The cache is cleared when it fills up.
const CACHE_MAX: usize = 10_000;

/// Maximum size of [`RESOLVED`].
const RESOLVED_MAX: usize = 100_000;

/// The users and groups that the operating system has found since the last refresh.
static RESOLVED: Mutex<BTreeSet<Key>> = Mutex::new(BTreeSet::new());

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    User(String),
    Group(u32),
}

/// A function that reloads the group mappings.
pub type GroupRefresh = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Returns a group lookup and a function that refreshes its cached data. The lookup uses the
/// `cluster.groups` file and reloads it when it changes. If the path is empty, the lookup queries
/// the operating system instead.
pub fn lookup(cluster: &Cluster) -> Result<(GroupLookup, GroupRefresh)> {
    let (source, refresh) = if cluster.groups.as_os_str().is_empty() {
        from_os()
    } else {
        from_file(&cluster.groups)?
    };
    let cluster = cluster.clone();
    Ok((
        Arc::new(move |user| resolve(&cluster, user, || source(user))),
        refresh,
    ))
}

/// Applies `cluster.static_groups` and `cluster.require_groups` to a lookup.
fn resolve(
    cluster: &Cluster,
    user: &str,
    source: impl FnOnce() -> Result<Vec<String>, String>,
) -> Result<Vec<String>, String> {
    if let Some(entry) = cluster.static_groups.iter().rfind(|it| it.user == user) {
        return Ok(entry.groups.clone());
    }
    let groups = source()?;
    // The nodes' own calls use these names, which no directory knows.
    let is_placeholder = [STATIC_USER, TOKEN_LOGIN_USER, GATEWAY_USER].contains(&user)
        || user.starts_with(PROBE_USER_PREFIX);
    if groups.is_empty() && cluster.require_groups && !is_placeholder {
        return Err(format!(
            "found no groups for {user}, and cluster.require_groups is on; check the directory service, or add the user to cluster.static_groups"
        ));
    }
    Ok(groups)
}

fn from_file(file: &Path) -> Result<(GroupLookup, GroupRefresh)> {
    let watch = Watch::new(vec![file.to_owned()]);
    let groups = Arc::new(GroupsFile {
        path: file.to_owned(),
        users: RwLock::new(read(file)?),
    });
    let watched = Arc::downgrade(&groups);
    watch.start(move || {
        let Some(groups) = watched.upgrade() else {
            return false;
        };
        match groups.refresh() {
            Ok(()) => tracing::info!("cluster.groups has changed and was reloaded"),
            Err(reason) => tracing::error!("{reason}; keeping the previously loaded groups"),
        }
        true
    });
    let refreshed = Arc::clone(&groups);
    Ok((
        Arc::new(move |user| Ok(groups.groups_for(user))),
        Arc::new(move || refreshed.refresh()),
    ))
}

/// Looks up one user's groups without caching. DataNodes use this because they rarely need groups
/// and must start even if their host has no `cluster.groups` file.
pub fn read_now(cluster: &Cluster, user: &str) -> Result<Vec<String>, String> {
    resolve(cluster, user, || {
        if cluster.groups.as_os_str().is_empty() {
            return os_groups(user);
        }
        let mut users = read(&cluster.groups).map_err(|error| format!("{error:#}"))?;
        Ok(users.remove(user).unwrap_or_default())
    })
}

/// A `cluster.groups` file, parsed into a list of groups for each user.
struct GroupsFile {
    path: PathBuf,
    users: RwLock<BTreeMap<String, Vec<String>>>,
}

impl GroupsFile {
    fn groups_for(&self, user: &str) -> Vec<String> {
        let users = self.users.read();
        users.get(user).cloned().unwrap_or_default()
    }

    /// Reloads the file. On error, the previously loaded groups remain in effect.
    fn refresh(&self) -> Result<(), String> {
        let users = read(&self.path).map_err(|error| format!("{error:#}"))?;
        *self.users.write() = users;
        Ok(())
    }
}

fn read(file: &Path) -> Result<BTreeMap<String, Vec<String>>> {
    let text = text::read(file)
        .with_context(|| format!("cannot read cluster.groups {}", file.display()))?;
    parse(&text).with_context(|| format!("in cluster.groups {}", file.display()))
}

/// Parses lines of the form `group: user, user` and returns each user's groups. `#` starts a
/// comment.
fn parse(text: &str) -> Result<BTreeMap<String, Vec<String>>> {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (number, line) in text::lines(text) {
        let malformed = || {
            format!(
                "line {number}: `{line}' is not of the form `group: user, user'; remove any invisible characters, and put a user name that has spaces in straight double quotes"
            )
        };
        let (group, members) = line.split_once(':').with_context(malformed)?;
        let group = parse_name(group, true).with_context(malformed)?;
        for member in members.split([',', ';']).filter(|it| !it.trim().is_empty()) {
            // `ann bob` could be one user or two, and either guess could grant access.
            let user = parse_name(member, false).with_context(malformed)?;
            users.entry(user.into()).or_default().push(group.into());
        }
    }
    Ok(users)
}

/// Returns `None` if the name could only be a mistake, which would lift the rules that deny it.
fn parse_name(field: &str, may_have_spaces: bool) -> Option<&str> {
    let field = field.trim();
    let quoted = field.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let is_stray = |it: char| match it {
        ' ' => !may_have_spaces && quoted.is_none(),
        ':' | ',' | '"' | '\u{200b}' | '\u{feff}' => true,
        _ => it.is_whitespace(),
    };
    // An apostrophe may occur inside a name.
    let is_plain = |name: &&str| !name.contains(is_stray) && name.trim_matches(QUOTES) == *name;
    Some(quoted.unwrap_or(field)).filter(|it| !it.is_empty() && is_plain(it))
}

/// Maps each user to the time of the last lookup and the groups it found.
type Cache = HashMap<String, (Instant, Vec<String>)>;

fn from_os() -> (GroupLookup, GroupRefresh) {
    let cache = Arc::new(Mutex::new(Cache::new()));
    let refreshes = Arc::new(AtomicU64::new(0));
    let (refreshed, refresh_count) = (Arc::clone(&cache), Arc::clone(&refreshes));
    let refresh = Arc::new(move || {
        let mut cache = refreshed.lock();
        cache.clear();
        RESOLVED.lock().clear();
        refresh_count.fetch_add(1, Ordering::Relaxed);
        Ok::<(), String>(())
    });
    let lookup = Arc::new(move |user: &str| {
        let get_cached = |cache: &Cache| {
            let (at, groups) = cache.get(user)?;
            let ttl = if groups.is_empty() {
                NEGATIVE_CACHE_TTL
            } else {
                CACHE_TTL
            };
            (at.elapsed() < ttl).then(|| groups.clone())
        };
        let locked = || cache.lock();
        let cached = get_cached(&locked());
        if let Some(groups) = cached {
            return Ok(groups);
        }
        // Do the lookup without holding the lock. A directory service may be slow and must not
        // block lookups for other users.
        let before = refreshes.load(Ordering::Relaxed);
        let groups = os_groups(user)?;
        let mut cache = locked();
        // A lookup that started before a refresh may be stale, so do not cache it.
        if refreshes.load(Ordering::Relaxed) == before {
            if cache.len() >= CACHE_MAX {
                cache.clear();
            }
            cache.insert(user.to_owned(), (Instant::now(), groups.clone()));
        }
        Ok(groups)
    });
    (lookup, refresh)
}

fn os_groups(name: &str) -> Result<Vec<String>, String> {
    let failed = |error: Errno| match error {
        Errno::ENOENT | Errno::ESRCH => format!(
            "cannot look up the groups of {name}: the user or one of the groups has disappeared; check the directory service or, if it was deleted, run `hadal dfsadmin -refreshUserToGroupsMappings' for a NameNode, or restart any other node"
        ),
        _ => format!("cannot look up the groups of {name}: {error}; check the directory service"),
    };
    let Ok(c_name) = CString::new(name) else {
        return Ok(Vec::new());
    };
    let Some(user) =
        find_entry(Key::User(name.into()), || User::from_name(name)).map_err(failed)?
    else {
        return Ok(Vec::new());
    };
    let mut names = Vec::new();
    for id in getgrouplist(&c_name, user.gid).map_err(failed)? {
        let group = find_entry(Key::Group(id.as_raw()), || group_name(id)).map_err(failed)?;
        names.extend(group);
    }
    Ok(names)
}

fn group_name(id: Gid) -> nix::Result<Option<String>> {
    match Group::from_gid(id) {
        // nix gives up if the member list exceeds 1 MiB, as that of "domain users" can.
        Err(Errno::ERANGE) => name_from_getent(id).map(Some).ok_or(Errno::ERANGE),
        outcome => Ok(outcome?.map(|group| group.name)),
    }
}

fn name_from_getent(id: Gid) -> Option<String> {
    let output = Command::new("getent")
        .arg("group")
        .arg(id.to_string())
        .output()
        .ok()?;
    let entry = String::from_utf8_lossy(&output.stdout);
    entry.split_once(':').map(|(name, _)| name.to_owned())
}

/// Looks up a user or a group. An unavailable source can look like a missing entry: it may report
/// `ENOENT` or `ESRCH` (see getpwnam(3)), or the next source in nsswitch.conf may answer in its
/// place. A missing entry therefore counts as a failure if it was found before.
fn find_entry<T>(
    key: Key,
    lookup: impl FnOnce() -> nix::Result<Option<T>>,
) -> nix::Result<Option<T>> {
    // A source need not set `errno` when it fails, and an old value must not pass for "missing".
    Errno::clear();
    let outcome = lookup();
    let mut resolved = RESOLVED.lock();
    match &outcome {
        Err(Errno::ENOENT | Errno::ESRCH) if !resolved.contains(&key) => return Ok(None),
        Ok(None) if resolved.contains(&key) => return Err(Errno::ENOENT),
        Ok(Some(_)) if resolved.len() < RESOLVED_MAX => {
            resolved.insert(key);
        }
        _ => {}
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_config::config::StaticGroups;

    #[test]
    fn groups_file_is_parsed() {
        let users = parse("# admins\nsupergroup: ada, hdfs\nstaff: ada\n\n").unwrap();
        assert_eq!(users["ada"], ["supergroup", "staff"]);
        assert_eq!(users["hdfs"], ["supergroup"]);
        assert!(
            parse("no colon here")
                .unwrap_err()
                .to_string()
                .contains("line 1")
        );
    }

    #[test]
    fn groups_file_is_never_misread() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read(file.path()).map_err(|error| format!("{error:#}"))
        };
        let clean = "a: ann, bob\nb c: ann\n";
        let marked = format!("\u{feff}{clean}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let expected = load(clean.as_bytes()).unwrap();
        for saved in [
            &utf16[..],
            marked.as_bytes(),
            "a: ann, bob\n\u{feff}b c: ann".as_bytes(),
            b"a: ann, bob, \r\nb c : ann \r\n",
            b"# groups\ra: ann; bob\r\"b c\": \"ann\"",
        ] {
            assert_eq!(load(saved).unwrap(), expected, "{saved:?}");
        }
        assert_eq!(load(b"a: o'neil").unwrap()["o'neil"], ["a"]);
        assert_eq!(load(b"a: \"ann b\"").unwrap()["ann b"], ["a"]);
        for saved in [
            &b"\na: ann bob"[..],
            b"\na:x:1001:ann",
            b"\na, b: ann",
            b"\n: ann",
            b"\na: 'ann'",
            "\na: “ann”".as_bytes(),
            "\n„a“: ann".as_bytes(),
            "\na: ‘ann’".as_bytes(),
            "\na: «ann»".as_bytes(),
            b"\na: ren\xe9",
            b"\n\0a\0:\0b\0",
        ] {
            let reason = load(saved).unwrap_err();
            assert!(
                reason.contains("cluster.groups") && reason.contains("line 2"),
                "{reason}"
            );
        }
    }

    #[test]
    fn changed_file_is_applied_only_if_valid() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("groups");
        std::fs::write(&file, "staff: ada\n").unwrap();
        let (groups, refresh) = from_file(&file).unwrap();
        assert_eq!(groups("ada").unwrap(), ["staff"]);
        assert!(groups("bob").unwrap().is_empty());
        std::fs::write(&file, "staff: ada, bob\n").unwrap();
        refresh().unwrap();
        assert_eq!(groups("bob").unwrap(), ["staff"]);
        std::fs::write(&file, "staff ada\n").unwrap();
        let reason = refresh().unwrap_err();
        assert!(
            reason.contains("cluster.groups") && reason.contains("line 1"),
            "{reason}"
        );
        assert_eq!(
            groups("bob").unwrap(),
            ["staff"],
            "the previous groups must be kept"
        );
    }

    #[test]
    fn ambiguous_error_is_a_failure_for_a_known_user() {
        let find =
            |outcome: nix::Result<Option<()>>| find_entry(Key::User("ada".into()), || outcome);
        assert_eq!(find(Err(Errno::ENOENT)), Ok(None));
        assert_eq!(find(Ok(None)), Ok(None));
        assert_eq!(find(Ok(Some(()))), Ok(Some(())));
        assert_eq!(find(Err(Errno::ENOENT)), Err(Errno::ENOENT));
        assert_eq!(find(Ok(None)), Err(Errno::ENOENT));
    }

    #[test]
    fn os_lookup_finds_the_root_group() {
        assert_eq!(name_from_getent(Gid::from_raw(0)).unwrap(), "root");
        assert!(os_groups("root").unwrap().contains(&"root".to_owned()));
        assert!(os_groups("no such user").unwrap().is_empty());
    }

    #[test]
    fn static_groups_replace_the_lookup_and_other_users_may_need_groups() {
        let cluster = Cluster {
            static_groups: vec![StaticGroups {
                user: "root".into(),
                groups: Vec::new(),
            }],
            require_groups: true,
            ..Cluster::default()
        };
        let (groups, _) = lookup(&cluster).unwrap();
        for (user, is_served) in [
            ("root", true),
            (STATIC_USER, true),
            (TOKEN_LOGIN_USER, true),
            (PROBE_USER_PREFIX, true),
            ("no such user", false),
        ] {
            assert_eq!(groups(user).ok(), is_served.then(Vec::new), "{user}");
            assert_eq!(read_now(&cluster, user), groups(user));
        }
    }
}
