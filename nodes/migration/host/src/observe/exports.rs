//! Reads the directories that an export has created for HDFS.

use super::{IsOwnLock, Scope};
use crate::error::{Error, Result};
use crate::files::{self, EXPORT_FENCE, EXPORT_LABEL, EXPORT_SOURCE};
use crate::{Node, Role};
use hadal_custody::{Condition, Dir, ExportState, Exported, Marker, Record, Stage, Target, paths};
use hadal_site::export::journal_id;
use std::path::{Path, PathBuf};
use store_hdfs::storage::{JournalDir, Lock, NameDirs, StorageDir};

/// Fills in where `path` has been exported to, and where it would be.
pub(super) fn read(
    node: &Node,
    dir: &mut Dir,
    path: &Path,
    destination: Option<&Path>,
    scope: Scope,
    is_own_lock: IsOwnLock<'_>,
) -> Result<()> {
    dir.homes = match destination {
        Some(destination) => vec![files::text(destination)?],
        None => node.export_homes(path)?,
    };
    let roots = if node.role == Role::JournalNode {
        let journals = dir.contents.journals.keys();
        Vec::from_iter(journals.map(|it| format!("{}/{}", dir.homes[0], journal_id(it))))
    } else {
        dir.homes.clone()
    };
    let new = roots.into_iter().map(|root| Target {
        root,
        namespace: None,
    });
    let recorded = dir.record.iter().flat_map(|it| it.targets.clone());
    for target in recorded.chain(new) {
        let root = &target.root;
        if dir.exports.contains_key(root) {
            continue;
        }
        let Some((condition, id)) = condition(root)? else {
            continue;
        };
        let (path, is_open) = (Path::new(root), condition == Condition::Open);
        let mut export = Exported {
            condition,
            id,
            is_locked: !is_own_lock(root) && Lock::is_held(path)?,
            is_imported: StorageDir::open(path, node.role).is_ok_and(|it| it.is_fenced),
            changes: None,
            damage: None,
        };
        if condition == Condition::Damaged {
            export.changes = Some("it is damaged, so HDFS may have written to it".into());
        }
        if is_open && scope == Scope::Undo {
            // Damage to HDFS's files may be the very reason for returning.
            export.changes = hdfs_changes(&target, node.role).unwrap_or_else(|error| {
                Some(format!("HDFS may have written since the export ({error})"))
            });
        }
        if is_open && scope == Scope::Finalize && node.role == Role::NameNode {
            // A running NameNode does not notice that its image is gone.
            export.damage = NameDirs::open(&[path.into()])
                .err()
                .map(|it| it.to_string());
        }
        dir.exports.insert(target.root, export);
    }
    Ok(())
}

/// Returns the condition of `root` and the ID of its export, or `None` if it is missing or empty.
pub(crate) fn condition(root: &str) -> Result<Option<(Condition, u64)>> {
    let path = Path::new(root);
    let read = || {
        let Some(id) = files::read_json(&path.join(EXPORT_LABEL))? else {
            return Ok((!files::entries(path)?.is_empty()).then_some((Condition::Foreign, 0)));
        };
        let version = files::read_version(root)?;
        let condition = match version.strip_suffix(EXPORT_FENCE) {
            None if version.is_empty() => Condition::Damaged,
            None => Condition::Open,
            Some([]) => Condition::Unfinished,
            Some(_) => Condition::Undone,
        };
        Ok(Some((condition, id)))
    };
    match read() {
        Err(Error::Damaged { .. }) => Ok(Some((Condition::Damaged, 0))),
        result => result,
    }
}

/// If `root` is an export, returns the directory that it came from, unless that has given up its
/// data. A directory that is gone or unreadable does not count, because it cannot be finalized.
pub(super) fn unfinalized_source(node: &Node, root: &Path) -> Option<String> {
    let id: u64 = files::read_json(&root.join(EXPORT_LABEL)).ok()??;
    let root = root.canonicalize().ok()?;
    let recorded: Option<PathBuf> = files::read_json(&root.join(EXPORT_SOURCE)).ok().flatten();
    // By default, an export is inside its source or next to it, and a journal is one level deeper.
    let above = root.ancestors().skip(1).take(2);
    let nearby = above.flat_map(|it| [it.to_owned(), it.join("hadal")]);
    let holds_data = |dir: &Path| {
        let marker: Marker = files::read_json(&dir.join(paths::MARKER)).ok()??;
        let record: Record = files::read_json(&dir.join(paths::RECORD)).ok()??;
        let places = record.targets.iter();
        let places =
            Vec::from_iter(places.filter_map(|it| Path::new(&it.root).canonicalize().ok()));
        // A copy has the label too, but no links. An export that was moved keeps them.
        let is_copy = !places.is_empty() && !places.contains(&root);
        // Finalizing is recorded before it deletes anything, and may have been interrupted.
        let mut nameservices = node.nameservice_dirs(dir).into_iter();
        let has_data = record.state != ExportState::Finalized
            || node.role == Role::DataNode
                && nameservices.any(|(name, _)| node.store_dir(dir, &name).exists());
        Some(marker.stage == Stage::Exported && record.id == id && !is_copy && has_data)
    };
    let mut candidates = recorded.into_iter().chain(nearby);
    let source = candidates.find(|it| holds_data(it) == Some(true))?;
    Some(source.display().to_string())
}

/// Describes the signs that HDFS has changed anything in an open target, if there are any.
fn hdfs_changes(target: &Target, role: Role) -> Result<Option<String>> {
    let root = PathBuf::from(&target.root);
    let Some((_, txid)) = target.namespace else {
        // A DataNode creates `tmp` when it loads a pool. Only the namespace shows more.
        let pools = files::entries(&root.join("current"))?;
        let has_run = pools.iter().any(|it| it.join("tmp").exists());
        return Ok(has_run.then(|| "HDFS has run, and may have written blocks".into()));
    };
    let (edits, has_checkpoint) = if role == Role::NameNode {
        let names = NameDirs::open(&[root])?;
        (names.edits_after_image()?, names.image_txid > txid)
    } else {
        (JournalDir::open(&root)?.edits_after(txid)?, false)
    };
    Ok(match edits.last_change {
        Some(last) => Some(format!(
            "HDFS has written since the export, up to txid {last}"
        )),
        None if has_checkpoint || edits.first_missing.is_some() => {
            Some("HDFS has run, and may have written since the export".into())
        }
        None => None,
    })
}
