//! `-getmerge`: concatenates files into one local file.

use super::source::local_argument;
use super::target_file::{Attributes, CopyFlags, TargetFile};
use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::Reader;
use crate::shell::fs::path::PathData;
use bytes::Bytes;

/// Runs `-getmerge`.
pub(crate) async fn run(shell: &Shell) -> Result<(), Failure> {
    let (last, sources) = shell.args.split_last();
    let target = local_argument(last).await?;
    if target.is_dir() {
        return Err(Failure::is_directory(&target.display_path));
    }
    let mut files = Vec::new();
    for source in shell.existing(sources).await {
        if !source.is_dir() {
            files.push(source);
            continue;
        }
        // A directory expands to the files that it directly contains.
        let children = shell.children(&source).await?;
        files.extend(children.into_iter().filter(|child| !child.is_dir()));
    }
    // Missing sources have already been reported. Stop here, because a partial result could be
    // mistaken for a complete one.
    if shell.exit_code() != 0 {
        return Ok(());
    }
    // Like FsShell, create missing directories and overwrite an existing file.
    if let Some(parent) = target.parent() {
        parent.mkdir(true).await?;
    }
    let flags = CopyFlags {
        overwrite: true,
        ..CopyFlags::default()
    };
    let attributes = Attributes::default();
    let mut merged = TargetFile::create(shell, &target, flags, &attributes, 0).await?;
    let merging = merge(shell, &files, &target, &mut merged);
    let outcome = shell.interrupt.unless_stopped(merging).await;
    merged.finish(outcome).await
}

async fn merge(
    shell: &Shell,
    files: &[PathData],
    target: &PathData,
    merged: &mut TargetFile<'_>,
) -> Result<(), Failure> {
    // Writing in place would destroy a source before it is read.
    if merged.random_access().is_none()
        && let Some(source) = files.iter().find(|it| it.is_same(target))
    {
        let (from, to) = (&source.display_path, &target.display_path);
        return Err(Failure::between(from, to, "are identical"));
    }
    let (newlines, skip_empty) = (shell.args.has("nl"), shell.args.has("skip-empty-file"));
    for file in files {
        let mut reader = Reader::open(file).await?;
        while let Some(bytes) = reader.next().await? {
            merged.write(bytes).await?;
        }
        if newlines && !(skip_empty && reader.position == 0) {
            merged.write(Bytes::from_static(b"\n")).await?;
        }
    }
    Ok(())
}
