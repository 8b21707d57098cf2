//! Finds the exports that were undone, but not deleted.
//!
//! They share their block files with Hadal, so deleting those blocks frees no space. Nothing else
//! shows this: the space just counts as used by other programs.

use crate::error::{Result, io_error};
use crate::files::{self, entries};
use crate::observe::exports::condition;
use crate::observe::{self, Scope};
use crate::{Node, Role};
use hadal_custody::{Condition, Stage, paths};
use indicatif::HumanBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The undone exports of one of a DataNode's directories.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UndoneExports {
    /// Never empty. Each is fenced, so HDFS cannot be running on it.
    pub dirs: Vec<PathBuf>,
    /// Whether a later export has fenced Hadal.
    is_exported: bool,
}

/// The space that only undone exports use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PinnedSpace {
    /// Too high on a file system with reflinks, because a clone looks like an unshared file.
    pub bytes: u64,
    /// False if time ran out, in which case `bytes` covers only some of the files.
    pub is_complete: bool,
}

impl UndoneExports {
    /// Looks for undone exports. This reads a few small files, and lists one directory per export.
    /// Other roles have none that matter, because only blocks are shared.
    pub fn find(node: &Node, dir: &Path) -> Result<Option<Self>> {
        if node.role != Role::DataNode {
            return Ok(None);
        }
        let observed = observe::dir(node, &[], dir, None, Scope::Export, &|_| false)?;
        if let Some(failure) = observed.failure {
            return Err(hadal_custody::Refusal::Unreadable(failure).into());
        }
        // If Hadal's own data is gone, an export may have the only copy.
        if !observed.is_used() {
            return Ok(None);
        }
        let is_exported = observed.stage() == Some(Stage::Exported);
        let recorded = observed.record.iter().flat_map(|it| &it.targets);
        let mut dirs = BTreeSet::new();
        for root in recorded.map(|it| &it.root).chain(&observed.homes) {
            let mut candidates = entries(Path::new(&paths::undone_exports(root)))?;
            // A development cluster's nodes all set their exports aside in the same directory.
            candidates.retain(|it| it.file_stem() == Path::new(root).file_name());
            // An export that is in progress may be about to reopen this one.
            candidates.extend((!is_exported).then(|| root.into()));
            for root in candidates.into_iter().filter(|it| it.is_dir()) {
                if let Some((Condition::Undone, _)) = condition(&files::text(&root)?)? {
                    dirs.insert(root.canonicalize().map_err(io_error(&root))?);
                }
            }
        }
        let dirs = Vec::from_iter(dirs);
        Ok((!dirs.is_empty()).then_some(Self { dirs, is_exported }))
    }

    /// Adds up the files that have no link outside these exports, for at most `budget`.
    pub fn measure(&self, budget: Duration) -> Result<PinnedSpace> {
        let (start, mut bytes) = (Instant::now(), 0);
        let mut links_seen: BTreeMap<(u64, u64), u64> = BTreeMap::new();
        let mut pending = self.dirs.clone();
        while let Some(path) = pending.pop() {
            if start.elapsed() >= budget {
                let is_complete = false;
                return Ok(PinnedSpace { bytes, is_complete });
            }
            let metadata = match path.symlink_metadata() {
                // The operator may be following the advice right now.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                result => result.map_err(io_error(&path))?,
            };
            let links = metadata.nlink();
            if metadata.is_dir() {
                pending.extend(entries(&path)?);
            } else if links <= self.dirs.len() as u64 {
                // Each export has at most one link to a file.
                let is_last = links == 1 || {
                    let inode = (metadata.dev(), metadata.ino());
                    let seen = links_seen.entry(inode).or_default();
                    *seen += 1;
                    *seen == links
                };
                bytes += u64::from(is_last) * metadata.blocks() * 512;
            }
        }
        let is_complete = true;
        Ok(PinnedSpace { bytes, is_complete })
    }

    /// Describes the problem, with its size if that was measured.
    #[must_use]
    pub fn describe(&self, space: Option<PinnedSpace>) -> String {
        let size = match space.map(|it| (HumanBytes(it.bytes), it.is_complete)) {
            None => "`hadal doctor` shows how much".into(),
            Some((bytes, true)) => format!("up to {bytes} so far"),
            Some((bytes, false)) => format!("{bytes} in the files that there was time to count"),
        };
        let dirs: Vec<_> = self.dirs.iter().map(|it| it.to_string_lossy()).collect();
        format!(
            "an export that was undone still occupies the space of deleted blocks ({size}): {}",
            dirs.join(", ")
        )
    }

    /// Says when the directories can be deleted. One host cannot know that: it may be the only one
    /// that was undone, while HDFS still needs its blocks.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        if self.is_exported {
            "delete the undone export once `hdfs fsck /` is healthy on the new one, unless you need what HDFS wrote to it"
        } else {
            "delete the undone export once Hadal serves the cluster again and `hadal fsck /` is healthy, unless you need what HDFS wrote to it"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps;
    use hadal_custody::Action;
    use std::fs;

    fn perform(action: Action) {
        steps::perform(&action, Some("/data"), None, |_| unreachable!()).unwrap();
    }

    /// Writes an open export that links to the files `blocks` in `home`. Returns how to undo it.
    fn export(home: &Path, id: u64, blocks: &[&str]) -> Action {
        let root = || files::text(&home.join(paths::EXPORTED)).unwrap();
        if Path::new(&root()).exists() {
            perform(Action::SetTargetAside { root: root() });
        }
        perform(Action::CreateTarget { root: root(), id });
        let current = PathBuf::from(paths::current(&root()));
        files::replace(&current.join("VERSION"), b"layoutVersion=-57\n").unwrap();
        for name in blocks {
            fs::hard_link(home.join(name), current.join(name)).unwrap();
        }
        Action::SetTargetFence {
            root: root(),
            is_fenced: true,
        }
    }

    #[test]
    fn only_fenced_exports_are_listed_and_only_unshared_files_are_counted() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = &temporary.path().canonicalize().unwrap();
        let node = &Node {
            role: Role::DataNode,
            config: hadal_config::Config::default(),
            dirs: vec![dir.clone()],
        };
        let find = || UndoneExports::find(node, dir).unwrap();
        let pinned = || find().unwrap().measure(Duration::MAX).unwrap().bytes;
        let delete = |name: &str| {
            let bytes = dir.join(name).metadata().unwrap().blocks() * 512;
            fs::remove_file(dir.join(name)).map(|()| bytes).unwrap()
        };
        for name in ["a", "b", "c"] {
            files::replace(&dir.join(name), &[7; 100_000]).unwrap();
        }
        let marker = br#"{"stage": "imported", "last_changes": {}, "pools": {}}"#;
        files::replace(&dir.join("import.json"), marker).unwrap();
        let first = export(dir, 1, &["a", "b", "c"]);
        assert_eq!(find(), None, "the export is open");

        perform(first);
        assert_eq!(find().unwrap().dirs, [dir.join(paths::EXPORTED)]);
        let expected = pinned() + delete("a");
        assert_eq!(pinned(), expected);

        let second = export(dir, 2, &["b", "c"]);
        let set_aside = [dir.join("undone-exports/exported.1")];
        assert_eq!(find().unwrap().dirs, set_aside);
        let bytes = delete("b");
        assert_eq!(pinned(), expected, "the open export has a link too");

        perform(second);
        assert!((expected + bytes..expected + 2 * bytes).contains(&pinned()));
        assert!(!find().unwrap().measure(Duration::ZERO).unwrap().is_complete);

        let marker = br#"{"stage": "exported", "last_changes": {}, "pools": {}}"#;
        files::replace(&dir.join("import.json"), marker).unwrap();
        assert_eq!(find().unwrap().dirs, set_aside, "the last may be reopened");
        fs::remove_file(dir.join("import.json")).unwrap();
        assert_eq!(find(), None, "Hadal's data is gone");
    }
}
