//! What each [`Action`] does to the file system. Nothing here decides anything.

use crate::error::{Result, io_error};
use crate::files::{self, EXPORT_FENCE, EXPORT_LABEL, EXPORT_SOURCE};
use crate::{Node, Role};
use hadal_custody::{Action, Fence, paths};
use hadal_hdfs_blocks::if_found;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use store_hdfs::privilege;
use store_hdfs::storage::Lock;

/// `node` owns `source`, the step's directory, if it has one.
/// `lock` returns HDFS's lock on a directory.
pub(crate) fn perform<'a>(
    action: &Action,
    source: Option<&str>,
    node: Option<&Node>,
    lock: impl FnOnce(&str) -> &'a Lock,
) -> Result<()> {
    let path = Path::new;
    match action {
        Action::Sync { path: synced } => files::sync(path(synced)),
        Action::SetMarker { dir, marker } => {
            let file = path(dir).join(paths::MARKER);
            match marker {
                Some(marker) => files::replace_json(&file, marker),
                None => files::remove(&file),
            }
        }
        Action::SetRecord { dir, record } => {
            files::replace_json(&path(dir).join(paths::RECORD), record)
        }
        Action::SetFence { root, fence } => Ok(match fence {
            Fence::Open => lock(root).unfence(),
            Fence::Fenced => lock(root).fence(),
            Fence::Permanent => lock(root).finalize(),
        }?),
        Action::MoveContents { from, to } => {
            files::create_dir(path(to))?;
            move_into(files::contents(path(from))?, path(to))
        }
        Action::Empty { dir } => remove_all(files::contents(path(dir))?),
        Action::RemoveDir { path: dir } => fs::remove_dir(dir).map_err(io_error(path(dir))),
        Action::CreateTarget { root, id } => {
            create_target(root, *id, source.expect("the step is for one directory"))
        }
        Action::LabelTarget { root, id } => files::replace_json(&path(root).join(EXPORT_LABEL), id),
        Action::ClearTarget { root } => clear_target(root),
        Action::SetTargetAside { root } => {
            let (dir, name) = (paths::undone_exports(root), files::name(path(root)));
            files::create_dir(path(&dir))?;
            let mut places = (1..u32::MAX).map(|number| format!("{dir}/{name}.{number}"));
            let free = places.find(|it| !path(it).exists());
            files::rename(path(root), path(&free.expect("some number is free")))
        }
        Action::InstallContents { root } => {
            let built = all_but_version(&paths::current(&paths::scratch(root)))?;
            move_into(built, path(&paths::current(root)))
        }
        Action::InstallVersion { root } => {
            let scratch = paths::scratch(root);
            files::rename(path(&paths::version(&scratch)), path(&paths::version(root)))?;
            files::remove(path(&scratch))
        }
        Action::SetTargetFence { root, is_fenced } => {
            let version = files::read_version(root)?;
            let real = match version.strip_suffix(EXPORT_FENCE) {
                // A bare fence would mean that the contents can be deleted.
                None if version.is_empty() => b"# The contents of this file were lost.\n",
                real => real.unwrap_or(&version),
            };
            assert!(!real.is_empty(), "{root} is unfinished");
            let fence = if *is_fenced { EXPORT_FENCE } else { &[] };
            files::replace(path(&paths::version(root)), &[real, fence].concat())
        }
        Action::DeleteOriginal { root, pools } => delete_original(path(root), pools),
        Action::DeleteData { dir } => {
            let node = node.expect("the step is for one directory");
            for (nameservice, root) in node.nameservice_dirs(path(dir)) {
                remove_all(match node.role {
                    Role::DataNode => vec![node.store_dir(path(dir), &nameservice)],
                    _ => vec![root.join("images"), root.join("edits")],
                })?;
            }
            Ok(())
        }
        Action::Run(job) => unreachable!("{job:?} is up to the caller"),
    }
}

pub(crate) fn clear_target(root: &str) -> Result<()> {
    remove_all(all_but_version(&paths::current(root))?)?;
    files::remove(Path::new(&paths::scratch(root)))
}

fn all_but_version(dir: &str) -> Result<Vec<PathBuf>> {
    let mut entries = files::entries(Path::new(dir))?;
    entries.retain(|it| !it.ends_with("VERSION"));
    Ok(entries)
}

fn move_into(entries: Vec<PathBuf>, dir: &Path) -> Result<()> {
    let mut entries = entries.iter();
    entries.try_for_each(|it| files::rename(it, &dir.join(it.file_name().unwrap_or_default())))
}

fn remove_all(paths: Vec<PathBuf>) -> Result<()> {
    paths.iter().try_for_each(|it| files::remove(it))
}

/// The directory is complete and durable before it gets its name, because HDFS would format one
/// that has no `VERSION`.
fn create_target(root: &str, id: u64, source: &str) -> Result<()> {
    let new = format!("{root}.hadal-tmp");
    files::replace(Path::new(&paths::version(&new)), EXPORT_FENCE)?;
    files::sync(Path::new(&paths::current(&new)))?;
    let new = Path::new(&new);
    fs::set_permissions(new, Permissions::from_mode(0o700)).map_err(io_error(new))?;
    files::replace_json(&new.join(EXPORT_LABEL), &id)?;
    files::replace_json(&new.join(EXPORT_SOURCE), &source)?;
    files::sync(new)?;
    files::rename(new, Path::new(root))
}

fn delete_original(root: &Path, pools: &[String]) -> Result<()> {
    let current = root.join("current");
    let mut metadata = files::entries(&current)?;
    metadata.retain(|it| {
        ["fsimage_", "edits_"]
            .iter()
            .any(|kind| files::name(it).starts_with(kind))
    });
    remove_all(metadata)?;
    files::sync(&current)?;
    for pool in pools.iter().map(|it| Path::new("current").join(it)) {
        for relative in ["current/finalized", "current/rbw", "tmp"].map(|it| pool.join(it)) {
            let (removed, path) = (
                privilege::remove_dir_all(root, &relative),
                root.join(&relative),
            );
            if_found(removed).map_err(io_error(&path))?;
            if files::exists(files::parent(&path))? {
                files::sync(files::parent(&path))?;
            }
        }
    }
    Ok(())
}
