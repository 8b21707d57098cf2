//! Support for several nameservices in one configuration. The nameservices have separate NameNodes
//! and journals but store their blocks on the same DataNodes.

use crate::config::{Cluster, Config, Member};
use hadal_env::Address;
use std::collections::BTreeSet;
use std::mem::swap;
use std::path::{Path, PathBuf};

/// The subdirectory in which a node stores data for additional nameservices.
const SUBDIR: &str = "nameservices";

impl Cluster {
    /// Returns the names of all nameservices, starting with the primary one. The list is empty if
    /// there is only one nameservice and it is unnamed.
    #[must_use]
    pub fn nameservice_names(&self) -> Vec<&str> {
        let additional = self.nameservices.iter().map(|additional| &*additional.name);
        let first = Some(&*self.nameservice).filter(|name| !name.is_empty());
        first.into_iter().chain(additional).collect()
    }

    /// Returns each nameservice's view of the cluster, starting with the primary one. In each view,
    /// `nameservice`, `namenodes` and `journalnodes` describe that nameservice, and `nameservices`
    /// lists the others.
    #[must_use]
    pub fn nameservice_views(&self) -> Vec<Self> {
        let additional = (0..self.nameservices.len()).map(|index| {
            let mut view = self.clone();
            let other = &mut view.nameservices[index];
            swap(&mut view.nameservice, &mut other.name);
            swap(&mut view.namenodes, &mut other.namenodes);
            swap(&mut view.journalnodes, &mut other.journalnodes);
            // Only the primary nameservice can use a shared edits directory.
            view.shared_edits_dir = PathBuf::new();
            view
        });
        std::iter::once(self.clone()).chain(additional).collect()
    }

    /// Returns the directory for a nameservice's data within the node directory `dir`. The primary
    /// nameservice uses `dir` itself, so adding a second nameservice does not move any data.
    #[must_use]
    pub fn dir_of(&self, nameservice: &str, dir: &Path) -> PathBuf {
        if nameservice == self.nameservice {
            dir.to_owned()
        } else {
            dir.join(SUBDIR).join(nameservice)
        }
    }

    /// Returns the nameservice directories in `dir` that do not belong to any configured
    /// nameservice. They are left behind when a nameservice is removed or accidentally renamed.
    #[must_use]
    pub fn unknown_nameservice_dirs(&self, dir: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(dir.join(SUBDIR));
        let dirs = entries.into_iter().flatten().flatten();
        let is_known = |dir: &Path| {
            let mut additional = self.nameservices.iter();
            additional.any(|it| dir.ends_with(&it.name))
        };
        let mut unknown: Vec<PathBuf> = dirs.map(|entry| entry.path()).collect();
        unknown.retain(|dir| !is_known(dir));
        unknown
    }

    /// The NameNodes of all nameservices.
    pub fn all_namenodes(&self) -> impl Iterator<Item = &Member> {
        let additional = self.nameservices.iter().flat_map(|it| &it.namenodes);
        self.namenodes.iter().chain(additional)
    }

    /// The JournalNodes of all nameservices. A JournalNode appears once per journal that it hosts,
    /// each time with a different address.
    pub fn all_journalnodes(&self) -> impl Iterator<Item = &Member> {
        let additional = self.nameservices.iter().flat_map(|it| &it.journalnodes);
        self.journalnodes.iter().chain(additional)
    }

    /// Checks that the nameservices have valid, unique names, and that NameNode IDs and JournalNode
    /// addresses are unique. Also rejects wildcard node addresses.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut members = self.all_namenodes().chain(self.all_journalnodes());
        if let Some(Member { id, address, .. }) = members.find(|it| it.address.is_wildcard()) {
            return Err(format!(
                "the address of {id} is the wildcard {address}, which other nodes cannot dial; use its host name or IP address, and set namenode.bind_host or journalnode.bind_host to listen on all interfaces"
            ));
        }
        if self.nameservices.is_empty() {
            return Ok(());
        }
        if self.nameservice.is_empty() {
            return Err("cluster.nameservices lists additional nameservices, so the first nameservice also needs a name; set cluster.nameservice".into());
        }
        let mut names = BTreeSet::new();
        for name in self.nameservice_names() {
            // The name is used in URIs and directory names.
            let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if !is_valid {
                return Err(format!(
                    "invalid nameservice name `{name}' in cluster.nameservices: use only letters, digits, `-', `_' and `.'"
                ));
            }
            if !names.insert(name.to_ascii_lowercase()) {
                return Err(format!(
                    "two nameservices are named `{name}' (see cluster.nameservice and cluster.nameservices)"
                ));
            }
        }
        let mut ids = BTreeSet::new();
        for member in self.all_namenodes() {
            if !ids.insert(&*member.id) {
                return Err(format!(
                    "there are two NameNodes `{}' in cluster.namenodes and cluster.nameservices; certificates identify nodes by ID, so each ID must be unique",
                    member.id
                ));
            }
        }
        // QUIC uses UDP and HTTP uses TCP, so the two can share a port number.
        let mut addresses: BTreeSet<(bool, &Address)> = BTreeSet::new();
        for member in self.all_journalnodes() {
            let http_address = member.http.as_ref().map(|http| (true, http));
            for (is_http, address) in std::iter::once((false, &member.address)).chain(http_address)
            {
                if !addresses.insert((is_http, address)) {
                    return Err(format!(
                        "address {address} of JournalNode {} appears twice in cluster.journalnodes and cluster.nameservices; a JournalNode needs a separate port for each journal",
                        member.id
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Config {
    /// Returns each nameservice's view of this configuration (see
    /// [`Cluster::nameservice_views`]).
    #[must_use]
    pub fn nameservice_views(&self) -> Vec<Self> {
        let clusters = self.cluster.nameservice_views().into_iter();
        let view = clusters.map(|cluster| Self {
            cluster,
            ..self.clone()
        });
        view.collect()
    }

    /// Returns the view of this configuration for the nameservice that contains NameNode `id`. If
    /// there is no such NameNode, returns the configuration unchanged.
    #[must_use]
    pub fn view_for_namenode(self, id: &str) -> Self {
        let mut all = self.cluster.nameservice_views().into_iter();
        let matching = all.find(|cluster| cluster.namenodes.iter().any(|member| member.id == id));
        match matching {
            Some(cluster) => Self { cluster, ..self },
            None => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Nameservice;

    fn member(id: &str, port: u16) -> Member {
        Member {
            id: id.into(),
            address: ([127, 0, 0, 1], port).into(),
            http: None,
        }
    }

    fn cluster() -> Cluster {
        Cluster {
            nameservice: "lake".into(),
            namenodes: vec![member("nn1", 1), member("nn2", 2)],
            journalnodes: vec![member("jn1", 3)],
            nameservices: vec![Nameservice {
                name: "pond".into(),
                namenodes: vec![member("nn3", 4)],
                journalnodes: vec![member("jn1", 5)],
            }],
            ..Cluster::default()
        }
    }

    #[test]
    fn each_view_describes_one_nameservice_and_lists_the_others() {
        assert_eq!(cluster().check(), Ok(()));
        assert_eq!(cluster().nameservice_names(), ["lake", "pond"]);
        let all = cluster().nameservice_views();
        let [lake, pond] = &all[..] else {
            panic!("{all:?}");
        };
        assert_eq!(*lake, cluster());
        assert_eq!(pond.nameservice, "pond");
        assert_eq!(pond.namenodes, [member("nn3", 4)]);
        assert_eq!(pond.journalnodes, [member("jn1", 5)]);
        assert_eq!(pond.nameservices[0].name, "lake");
        assert_eq!(pond.nameservices[0].namenodes, cluster().namenodes);
        let config = Config {
            cluster: cluster(),
            ..Config::default()
        };
        let view = |id: &str| config.clone().view_for_namenode(id).cluster.nameservice;
        assert_eq!((&*view("nn3"), &*view("nn2")), ("pond", "lake"));
        assert_eq!(view("dn1"), "lake");
    }

    #[test]
    fn primary_nameservice_uses_the_node_directory() {
        let dir = |name: &str| cluster().dir_of(name, Path::new("/data"));
        assert_eq!(dir("lake"), Path::new("/data"));
        assert_eq!(dir("pond"), Path::new("/data/nameservices/pond"));
        assert_eq!(
            Cluster::default().dir_of("", Path::new("/data")),
            Path::new("/data")
        );
    }

    #[test]
    fn data_of_renamed_nameservice_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        assert!(cluster().unknown_nameservice_dirs(dir.path()).is_empty());
        for name in ["pond", "puddle"] {
            std::fs::create_dir_all(dir.path().join(SUBDIR).join(name)).unwrap();
        }
        let unknown = cluster().unknown_nameservice_dirs(dir.path());
        assert_eq!(unknown, [dir.path().join("nameservices/puddle")]);
    }

    #[test]
    fn ambiguous_nameservices_are_rejected() {
        type Change = fn(&mut Cluster);
        let cases: [(Change, &str); 5] = [
            (|it| it.nameservice.clear(), "set cluster.nameservice"),
            (|it| it.nameservices[0].name = "LAKE".into(), "`LAKE'"),
            (|it| it.nameservices[0].name = "../x".into(), "`../x'"),
            (
                |it| it.nameservices[0].namenodes[0].id = "nn2".into(),
                "two NameNodes `nn2'",
            ),
            (
                |it| it.nameservices[0].journalnodes[0] = member("jn1", 3),
                "127.0.0.1:3 of JournalNode jn1",
            ),
        ];
        for (change, text) in cases {
            let mut cluster = cluster();
            change(&mut cluster);
            let error = cluster.check().unwrap_err();
            assert!(error.contains(text), "{error}");
        }
    }
}
