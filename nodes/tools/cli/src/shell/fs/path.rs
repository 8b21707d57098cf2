//! Paths that follow the rules of Hadoop's `Path` and `PathData`.

use super::system::FileSystem;
use crate::common::paths::{join, name_of, normalize, parent_of};
use crate::common::uri;
use crate::shell::failure::Failure;
use hadal_client_core::FileStatus;
use hadal_config::config::Cluster;

/// A path on any file system, along with its status. Its operations are defined in
/// [`super::operations`].
#[derive(Clone)]
pub(crate) struct PathData {
    pub(crate) fs: FileSystem,
    /// The path to show in output, based on what the user wrote.
    pub(crate) display_path: String,
    /// The absolute, normalized path.
    pub(crate) path: String,
    /// The file's status, or `None` if the path does not exist or has not been looked up.
    pub(crate) status: Option<FileStatus>,
    pub(crate) kind: Kind,
}

/// The type of an entry in a local directory listing. `FileStatus` cannot provide the type, because
/// the status of a symbolic link describes the link's target. A path given on the command line is
/// always treated as `Regular`, so that commands follow it if it is a link and read it if it is a
/// pipe.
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
    /// Creates a path without looking up its status.
    pub(crate) fn new(fs: FileSystem, display_path: &str, path: String) -> Self {
        Self {
            fs,
            display_path: display_path.to_owned(),
            path,
            status: None,
            kind: Kind::Regular,
        }
    }

    /// Returns the child path with the given name.
    pub(crate) fn child(&self, name: &str) -> Self {
        Self::new(
            self.fs.clone(),
            &join_display_path(&self.display_path, name),
            join(&self.path, name),
        )
    }

    /// Returns the entry in this directory that `status` describes.
    pub(crate) fn entry(&self, status: FileStatus, kind: Kind) -> Self {
        let child = self.child(&status.name);
        Self {
            status: Some(status),
            kind,
            ..child
        }
    }

    /// Splits the result of listing this directory into its entries and the errors to print.
    pub(crate) fn split_listing(
        &self,
        listing: Result<Listing, Failure>,
    ) -> (Vec<Self>, Vec<Failure>) {
        match listing {
            Ok(Listing { entries, invalid }) => {
                let failure = |name: &String| Failure::not_utf8(&self.child(name).display_path);
                (entries, invalid.iter().map(failure).collect())
            }
            Err(failure) => (Vec::new(), vec![failure]),
        }
    }

    /// Returns the parent directory, displayed as a URI, or `None` for the root.
    pub(crate) fn parent(&self) -> Option<Self> {
        let path = parent_of(&self.path)?;
        let display_path = format!("{}{path}", self.fs.prefix());
        Some(Self::new(self.fs.clone(), &display_path, path.to_owned()))
    }

    /// The full URI.
    pub(crate) fn qualified(&self) -> String {
        format!("{}{}", self.fs.prefix(), self.path)
    }

    /// Sets how this path is displayed, based on the `argument` that it matched. As in FsShell, the
    /// display path is normalized but keeps the form of the argument: a URI, an absolute path or a
    /// relative path.
    pub(crate) fn matched_by(self, argument: &str) -> Result<Self, Failure> {
        let prefix = &argument[..uri::path_start(argument)];
        let display_path = if prefix.ends_with(':') {
            format!("{prefix}//{}", self.path)
        } else if !prefix.is_empty() || argument.starts_with('/') {
            format!("{prefix}{}", self.path)
        } else {
            relative(&self.fs.working_directory()?, &self.path)
        };
        Ok(Self {
            display_path,
            kind: Kind::Regular,
            ..self
        })
    }

    /// Returns whether this is a symbolic link found inside a local directory.
    pub(crate) fn is_link(&self) -> bool {
        matches!(self.kind, Kind::Link { .. })
    }

    /// The last component, which is empty for the root.
    pub(crate) fn name(&self) -> &str {
        name_of(&self.path)
    }

    /// Returns whether this is an existing directory.
    pub(crate) fn is_dir(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_dir)
    }

    /// Returns whether the path was written in a form that can only refer to a directory.
    pub(crate) fn represents_directory(&self) -> bool {
        matches!(name_of(&self.display_path), "" | "." | "..")
    }

    /// Builds FsShell's error for a path that cannot be created because its parent is missing. The
    /// error includes the full URI, because the missing parent is often the user's home directory.
    pub(crate) fn parent_missing(&self) -> Failure {
        let (message, qualified) = (
            Failure::not_found(&self.display_path).message(),
            self.qualified(),
        );
        if qualified == self.display_path {
            Failure::Message(message)
        } else {
            Failure::Message(format!("{message}: `{qualified}'"))
        }
    }

    /// Returns the status, or FsShell's error if the path does not exist.
    pub(crate) fn require(&self) -> Result<&FileStatus, Failure> {
        self.status
            .as_ref()
            .ok_or_else(|| Failure::not_found(&self.display_path))
    }
}

fn join_display_path(display_path: &str, name: &str) -> String {
    match display_path {
        "." => name.to_owned(),
        _ if display_path.ends_with('/') => format!("{display_path}{name}"),
        _ => format!("{display_path}/{name}"),
    }
}

/// Resolves `argument` to an absolute path in `cluster`. Relative paths are resolved against
/// `home`. A URI must refer to `cluster`.
pub(crate) fn absolute(argument: &str, home: &str, cluster: &Cluster) -> Result<String, Failure> {
    if argument.is_empty() {
        return Err(Failure::empty_path());
    }
    let path = uri::path_of(argument, cluster).map_err(Failure::Message)?;
    Ok(normalize(home, path))
}

/// Returns the relative path from `base` to `path`. Both must be normalized.
fn relative(base: &str, path: &str) -> String {
    let [base, path] = [base, path].map(|it| it.split('/').filter(|name| !name.is_empty()));
    let common_len = base
        .clone()
        .zip(path.clone())
        .take_while(|(a, b)| a == b)
        .count();
    let up = base.skip(common_len).map(|_| "..");
    let names: Vec<&str> = up.chain(path.skip(common_len)).collect();
    if names.is_empty() {
        ".".into()
    } else {
        names.join("/")
    }
}

/// The contents of a directory.
#[derive(Default)]
pub(crate) struct Listing {
    /// The entries, sorted by name.
    pub(crate) entries: Vec<PathData>,
    /// Local names that are not valid UTF-8, converted lossily. Commands cannot operate on them.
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
    fn paths_are_normalized_like_hadoop() {
        for (argument, path) in [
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
            let found = absolute(argument, "/user/u", &lake()).unwrap();
            assert_eq!(found, path, "{argument}");
        }
        assert!(absolute("", "/user/u", &lake()).is_err());
        assert!(absolute("hdfs://sea.invalid/a", "/user/u", &lake()).is_err());
    }

    #[test]
    fn children_keep_the_form_of_their_parent() {
        for (parent, display_path, path) in [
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
                (child.display_path.as_str(), child.path.as_str()),
                (display_path, path),
                "{parent}"
            );
        }
    }

    #[test]
    fn relative_paths_start_at_the_working_directory() {
        for (path, display_path) in [
            ("/user/u", "."),
            ("/user/u/a", "a"),
            ("/user/uv", "../uv"),
            ("/", "../.."),
        ] {
            assert_eq!(relative("/user/u", path), display_path);
        }
    }
}
