//! Paths with the rules of Hadoop's `Path` and `PathData`.

use super::system::FileSystem;
use crate::common::paths::{join, name_of, normalize, parent_of};
use crate::common::uri;
use crate::shell::failure::Failure;
use hadal_client::FileStatus;
use hadal_config::config::Cluster;

/// A path on some file system, with its status. Its operations are in [`super::fs`].
#[derive(Clone)]
pub(crate) struct PathData {
    pub(crate) fs: FileSystem,
    /// As the user wrote it, or derived from that.
    pub(crate) shown: String,
    /// Absolute and normalized.
    pub(crate) path: String,
    /// `None` if it does not exist, or has not been looked up.
    pub(crate) status: Option<FileStatus>,
    pub(crate) kind: Kind,
}

/// What a local listing says about an entry beyond its status, which follows symbolic links.
/// Arguments are always `Regular`: the user named them, so links are followed and pipes are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Regular,
    /// A pipe, socket or device.
    Special,
    Link {
        to_special: bool,
    },
}

impl PathData {
    /// A path that has not been looked up.
    pub(crate) fn new(fs: FileSystem, shown: &str, path: String) -> Self {
        Self {
            fs,
            shown: shown.to_owned(),
            path,
            status: None,
            kind: Kind::Regular,
        }
    }

    /// The path `name` below this one.
    pub(crate) fn child(&self, name: &str) -> Self {
        Self::new(
            self.fs.clone(),
            &join_shown(&self.shown, name),
            join(&self.path, name),
        )
    }

    /// The entry of this directory with this `status`.
    pub(crate) fn entry(&self, status: FileStatus, kind: Kind) -> Self {
        let child = self.child(&status.name);
        Self {
            status: Some(status),
            kind,
            ..child
        }
    }

    /// The directory above, shown as a URI. `None` for the root.
    pub(crate) fn parent(&self) -> Option<Self> {
        let path = parent_of(&self.path)?;
        let shown = format!("{}{path}", self.fs.prefix());
        Some(Self::new(self.fs.clone(), &shown, path.to_owned()))
    }

    /// The full URI.
    pub(crate) fn qualified(&self) -> String {
        format!("{}{}", self.fs.prefix(), self.path)
    }

    /// This path as a match of the argument `written`. FsShell shows it normalized, but in the
    /// argument's form: a URI, an absolute path or a relative one.
    pub(crate) fn matched_by(self, written: &str) -> Result<Self, Failure> {
        let prefix = &written[..uri::path_start(written)];
        let shown = if prefix.ends_with(':') {
            format!("{prefix}//{}", self.path)
        } else if !prefix.is_empty() || written.starts_with('/') {
            format!("{prefix}{}", self.path)
        } else {
            relative(&self.fs.working_directory()?, &self.path)
        };
        Ok(Self {
            shown,
            kind: Kind::Regular,
            ..self
        })
    }

    /// Whether it is a symbolic link that was found inside a local directory.
    pub(crate) fn is_link(&self) -> bool {
        matches!(self.kind, Kind::Link { .. })
    }

    /// Last component; empty for the root.
    pub(crate) fn name(&self) -> &str {
        name_of(&self.path)
    }

    /// Whether it is an existing directory.
    pub(crate) fn is_dir(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_dir)
    }

    /// Whether it was written in a form that only a directory can have.
    pub(crate) fn represents_directory(&self) -> bool {
        matches!(name_of(&self.shown), "" | "." | "..")
    }

    /// FsShell's error for a path that cannot be created because its directory is missing. It
    /// adds the full URI, since the missing directory is often the user's home.
    pub(crate) fn parent_missing(&self) -> Failure {
        let (message, qualified) = (Failure::not_found(&self.shown).message(), self.qualified());
        if qualified == self.shown {
            Failure::Told(message)
        } else {
            Failure::Told(format!("{message}: `{qualified}'"))
        }
    }

    /// Its status, or FsShell's error if it does not exist.
    pub(crate) fn require(&self) -> Result<&FileStatus, Failure> {
        self.status
            .as_ref()
            .ok_or_else(|| Failure::not_found(&self.shown))
    }
}

fn join_shown(shown: &str, name: &str) -> String {
    match shown {
        "." => name.to_owned(),
        _ if shown.ends_with('/') => format!("{shown}{name}"),
        _ => format!("{shown}/{name}"),
    }
}

/// The absolute path in `cluster` that `written` names. Relative paths start at `home`. A URI
/// must name `cluster`.
pub(crate) fn absolute(written: &str, home: &str, cluster: &Cluster) -> Result<String, Failure> {
    if written.is_empty() {
        return Err(Failure::empty_path());
    }
    let path = uri::path_of(written, cluster).map_err(Failure::Told)?;
    Ok(normalize(home, path))
}

/// The relative path from `base` to `path`, both normalized.
fn relative(base: &str, path: &str) -> String {
    let [base, path] = [base, path].map(|it| it.split('/').filter(|name| !name.is_empty()));
    let shared = base
        .clone()
        .zip(path.clone())
        .take_while(|(a, b)| a == b)
        .count();
    let up = base.skip(shared).map(|_| "..");
    let names: Vec<&str> = up.chain(path.skip(shared)).collect();
    if names.is_empty() {
        ".".into()
    } else {
        names.join("/")
    }
}

/// The contents of a directory.
#[derive(Default)]
pub(crate) struct Listing {
    /// In name order.
    pub(crate) entries: Vec<PathData>,
    /// Lossy forms of local names that are not UTF-8. No verb can address them.
    pub(crate) invalid: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lake() -> Cluster {
        Cluster {
            nameservice: "lake".into(),
            ..Cluster::default()
        }
    }

    #[test]
    fn paths_are_normalized_as_hadoop_s() {
        for (written, path) in [
            ("/", "/"),
            ("//", "/"),
            ("/a//b/", "/a/b"),
            ("a", "/user/u/a"),
            (".", "/user/u"),
            ("..", "/user"),
            ("/a/./b/../c", "/a/c"),
            ("/../..", "/"),
            ("hdfs://lake/a", "/a"),
            ("hdfs://lake", "/"),
            ("hadal:///a/b/", "/a/b"),
            ("hdfs:/a", "/a"),
            ("a:b", "/user/u/a:b"),
        ] {
            let found = absolute(written, "/user/u", &lake()).unwrap();
            assert_eq!(found, path, "{written}");
        }
        assert!(absolute("", "/user/u", &lake()).is_err());
        assert!(absolute("hdfs://sea.invalid/a", "/user/u", &lake()).is_err());
    }

    #[test]
    fn children_keep_the_form_of_their_parent() {
        for (parent, shown, path) in [
            (".", "x", "/user/u/x"),
            ("a", "a/x", "/user/u/a/x"),
            ("/", "/x", "/x"),
            ("/a/", "/a/x", "/a/x"),
            ("hdfs://lake/a", "hdfs://lake/a/x", "/a/x"),
        ] {
            let absolute = absolute(parent, "/user/u", &lake()).unwrap();
            let parent_data = PathData::new(FileSystem::Local, parent, absolute);
            let child = parent_data.child("x");
            assert_eq!(
                (child.shown.as_str(), child.path.as_str()),
                (shown, path),
                "{parent}"
            );
        }
    }

    #[test]
    fn relative_paths_lead_from_the_working_directory() {
        for (path, shown) in [
            ("/user/u", "."),
            ("/user/u/a", "a"),
            ("/user/uv", "../uv"),
            ("/", "../.."),
        ] {
            assert_eq!(relative("/user/u", path), shown);
        }
    }
}
