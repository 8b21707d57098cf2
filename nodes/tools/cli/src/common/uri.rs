//! Parses file URIs (`hdfs://AUTHORITY/path`) and determines which ones refer to the configured
//! cluster.
//!
//! A URI for a different cluster is rejected. Otherwise, a command meant for that cluster could
//! read or delete the same path in this one. The cluster is identified by its nameservices and
//! their NameNodes' addresses. `file:` URIs refer to the local disk.

use hadal_config::config::{Cluster, Member};
pub(crate) use hadal_config::hadoop_site::default_fs;
use hadal_env::Address;
use hadal_quic::host;
use std::net::SocketAddr;

/// The NameNode port to use if the URI has none. This is Hadoop's default.
const NAMENODE_PORT: u16 = 8020;
/// URI schemes that refer to this file system.
const SCHEMES: [&str; 2] = ["hdfs", "hadal"];

/// The components of a path, as the user wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct UriParts<'a> {
    scheme: Option<&'a str>,
    /// The text between `//` and the next `/`, or empty if there is none.
    authority: &'a str,
    /// Byte offset at which the path starts.
    path_offset: usize,
}

fn parse_uri(input: &str) -> UriParts<'_> {
    let plain = UriParts {
        scheme: None,
        authority: "",
        path_offset: 0,
    };
    let Some((scheme, rest)) = input.split_once(':') else {
        return plain;
    };
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    // `a:b` is a name with a colon, not a URI.
    if !is_scheme || !rest.starts_with('/') {
        return plain;
    }
    let authority = rest.strip_prefix("//").map_or("", |after| {
        let end = after.find('/').unwrap_or(after.len());
        &after[..end]
    });
    let slashes = if rest.starts_with("//") { 2 } else { 0 };
    UriParts {
        scheme: Some(scheme),
        authority,
        path_offset: scheme.len() + 1 + slashes + authority.len(),
    }
}

/// Returns whether a path has an authority that identifies its cluster.
pub(crate) fn has_authority(input: &str) -> bool {
    !parse_uri(input).authority.is_empty()
}

/// Returns whether `input` is a `file:` URI.
pub(crate) fn is_local(input: &str) -> bool {
    parse_uri(input).scheme == Some("file")
}

/// Returns whether `input` is an `hdfs:` or `hadal:` URI.
pub(crate) fn is_cluster(input: &str) -> bool {
    parse_uri(input)
        .scheme
        .is_some_and(|it| SCHEMES.contains(&it))
}

/// Extracts the path from a `file:` URI. A plain path is returned unchanged.
///
/// # Errors
/// Returns Hadoop's error message if the URI refers to another host.
pub(crate) fn local_path_of(input: &str) -> Result<&str, String> {
    let UriParts {
        authority,
        path_offset,
        ..
    } = parse_uri(input);
    match (authority, &input[path_offset..]) {
        ("" | "localhost", "") => Ok("/"),
        ("" | "localhost", path) => Ok(path),
        _ => Err(format!("Wrong FS: {input}, expected: file:///")),
    }
}

/// Returns the NameNode whose address matches the URI's authority.
pub(crate) fn namenode_of<'a>(input: &str, cluster: &'a Cluster) -> Option<&'a Member> {
    let authority = parse_uri(input).authority;
    if authority.is_empty() || authority.eq_ignore_ascii_case(&cluster.nameservice) {
        return None;
    }
    namenode_at(authority, cluster)
}

/// Returns the byte offset at which the path starts in `input`, after any scheme and authority.
pub(crate) fn path_start(input: &str) -> usize {
    parse_uri(input).path_offset
}

/// Strips the scheme and authority, so that `hdfs://nameservice/a` and `hadal:///a` both become
/// `/a`.
///
/// # Errors
/// Returns a message if the URI refers to a different file system or cluster.
pub(crate) fn path_of<'a>(input: &'a str, cluster: &Cluster) -> Result<&'a str, String> {
    let UriParts {
        scheme,
        authority,
        path_offset,
    } = parse_uri(input);
    let Some(scheme) = scheme else {
        return Ok(input);
    };
    if is_local(input) {
        return Err("FileSystem file:/// is not an HDFS file system".into());
    }
    if !SCHEMES.contains(&scheme) {
        return Err(format!("No FileSystem for scheme \"{scheme}\""));
    }
    if !authority.is_empty() && !authority_matches(authority, cluster) {
        let mut others = cluster.nameservices.iter();
        if others.any(|other| authority.eq_ignore_ascii_case(&other.name)) {
            return Err(format!(
                "{scheme}://{authority} is a different nameservice from hdfs://{}, and this command supports only one at a time: select it with -fs",
                cluster.nameservice
            ));
        }
        return Err(format!(
            "{scheme}://{authority} is not the configured cluster ({}); use --config FILE to select a different cluster",
            known_uris(cluster)
        ));
    }
    Ok(match &input[path_offset..] {
        "" => "/",
        path => path,
    })
}

/// Returns the cluster configuration for the nameservice that a URI refers to. Returns `None` if
/// that nameservice is not configured, or if `input` is not a URI with an authority.
pub(crate) fn nameservice_of(input: &str, cluster: &Cluster) -> Option<Cluster> {
    let UriParts {
        scheme, authority, ..
    } = parse_uri(input);
    if authority.is_empty() || !SCHEMES.contains(&scheme?) {
        return None;
    }
    let mut all = cluster.nameservice_views().into_iter();
    all.find(|candidate| authority_matches(authority, candidate))
}

/// Finds the first URI in `arguments` that refers to a configured nameservice. If that nameservice
/// is not the current one, returns its cluster configuration.
pub(crate) fn other_nameservice<'a>(
    arguments: impl IntoIterator<Item = &'a str>,
    cluster: &Cluster,
) -> Option<Cluster> {
    if cluster.nameservices.is_empty() {
        return None;
    }
    let mut arguments = arguments.into_iter();
    let selected = arguments.find_map(|input| nameservice_of(input, cluster))?;
    (selected.nameservice != cluster.nameservice).then_some(selected)
}

/// Lists the URIs that refer to the cluster, for use in error messages.
fn known_uris(cluster: &Cluster) -> String {
    let nameservice = Some(&cluster.nameservice).filter(|name| !name.is_empty());
    let nameservice = nameservice.map(|name| format!("hdfs://{name}"));
    let namenodes = cluster.namenodes.iter();
    let namenodes = namenodes.map(|member| format!("hdfs://{}", member.address));
    let all: Vec<String> = nameservice.into_iter().chain(namenodes).collect();
    match all.len() {
        0 => "no nameservice or NameNodes are configured".into(),
        _ => all.join(" or "),
    }
}

fn authority_matches(authority: &str, cluster: &Cluster) -> bool {
    authority.eq_ignore_ascii_case(&cluster.nameservice)
        || namenode_at(authority, cluster).is_some()
}

/// Returns the NameNode at `HOST:PORT` or `HOST`.
fn namenode_at<'a>(authority: &str, cluster: &'a Cluster) -> Option<&'a Member> {
    let with_port = || format!("{authority}:{NAMENODE_PORT}").parse();
    let address: Address = authority.parse().or_else(|_| with_port()).ok()?;
    // An address that exactly matches the configured one needs no DNS lookup.
    let mut namenodes = cluster.namenodes.iter();
    let exact = namenodes.clone().find(|member| member.address == address);
    exact.or_else(|| {
        let found = host::resolve(&address);
        let is_found = |it: &SocketAddr| found.contains(it);
        namenodes.find(|member| host::resolve(&member.address).iter().any(is_found))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_config::config::Nameservice;

    fn cluster() -> Cluster {
        let member = |id: &str, address: &str| Member {
            id: id.into(),
            address: address.parse().unwrap(),
            http: None,
        };
        Cluster {
            nameservice: "lake".into(),
            namenodes: vec![
                member("nn1", "127.0.0.1:8020"),
                member("nn2", "[::1]:18004"),
            ],
            ..Cluster::default()
        }
    }

    #[test]
    fn uris_of_the_configured_cluster_resolve_to_paths() {
        for (input, path) in [
            ("/a", "/a"),
            ("a:b", "a:b"),
            ("a:b/c", "a:b/c"),
            ("hdfs:/a", "/a"),
            ("hdfs:///a", "/a"),
            ("hadal:///a/b/", "/a/b/"),
            ("hdfs://lake/a", "/a"),
            ("hdfs://LAKE", "/"),
            ("hadal://lake/a", "/a"),
            ("hdfs://127.0.0.1:8020/a", "/a"),
            ("hdfs://127.0.0.1/a", "/a"),
            ("hdfs://localhost:8020/a", "/a"),
            ("hdfs://[::1]:18004/a", "/a"),
        ] {
            assert_eq!(path_of(input, &cluster()).as_deref(), Ok(path), "{input}");
        }
    }

    #[test]
    fn uri_of_another_cluster_is_rejected() {
        for other in [
            "another-cluster.invalid:8020",
            "127.0.0.1:8021",
            "[::1]",
            "lake:8020",
        ] {
            let error = path_of(&format!("hdfs://{other}/precious"), &cluster()).unwrap_err();
            assert!(
                error.starts_with(&format!("hdfs://{other} is not")),
                "{error}"
            );
            assert!(
                error.contains("hdfs://lake or hdfs://127.0.0.1:8020"),
                "{error}"
            );
        }
        // If no nameservice is configured, a URI that names a nameservice is rejected.
        let no_nameservice = Cluster {
            nameservice: String::new(),
            ..cluster()
        };
        assert!(path_of("hdfs://lake/a", &no_nameservice).is_err());
        for input in ["s3a://bucket/x", "view-fs:/x"] {
            let error = path_of(input, &cluster()).unwrap_err();
            assert!(error.starts_with("No FileSystem for scheme"), "{error}");
        }
    }

    #[test]
    fn local_uris_allow_only_localhost() {
        for input in ["/a/b", "file:///a/b", "file:/a/b", "file://localhost/a/b"] {
            assert_eq!(local_path_of(input), Ok("/a/b"), "{input}");
        }
        assert!(local_path_of("file://other/a").is_err());
        assert!(path_of("file:///a", &cluster()).is_err());
    }

    #[test]
    fn first_uri_selects_the_nameservice() {
        let cluster = Cluster {
            nameservices: vec![Nameservice {
                name: "pond".into(),
                namenodes: vec![Member {
                    id: "nn3".into(),
                    address: ([127, 0, 0, 1], 9020).into(),
                    http: None,
                }],
                journalnodes: Vec::new(),
            }],
            ..cluster()
        };
        let chosen = |arguments: &[&str]| {
            let other = other_nameservice(arguments.iter().copied(), &cluster);
            other.map(|other| other.nameservice)
        };
        assert_eq!(chosen(&["/a", "a"]), None);
        assert_eq!(chosen(&["hdfs://lake/a", "hdfs://pond/a"]), None);
        assert_eq!(chosen(&["a", "hdfs://pond/a"]).as_deref(), Some("pond"));
        assert_eq!(chosen(&["hdfs://127.0.0.1:9020/"]).as_deref(), Some("pond"));
        assert_eq!(chosen(&["s3a://pond/a"]), None);
        let error = path_of("hdfs://pond/a", &cluster).unwrap_err();
        assert!(error.contains("a different nameservice from hdfs://lake"));
    }

    #[test]
    fn default_fs_is_nameservice_or_first_namenode() {
        assert_eq!(default_fs(&cluster()).unwrap(), "hdfs://lake");
        let no_nameservice = Cluster {
            nameservice: String::new(),
            ..cluster()
        };
        assert_eq!(
            default_fs(&no_nameservice).unwrap(),
            "hdfs://127.0.0.1:8020"
        );
        assert_eq!(default_fs(&Cluster::default()), None);
    }
}
