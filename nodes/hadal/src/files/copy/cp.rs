//! `-cp`: copies files and trees within the cluster.

use super::jobs::Jobs;
use super::progress::Progress;
use super::target_file::{Attributes, CopyFlags, Preserve, TargetFile};
use crate::files::failure::{At, Failure};
use crate::files::namespace::{destination, target_of};
use crate::files::path::PathData;
use crate::files::shell::Shell;
use crate::session;
use hadal_client::FileStatus;
use std::sync::Arc;

struct Copy {
    /// Where the sources are: on the same nameservice as the target, or on another one.
    from: Arc<Shell>,
    shell: Arc<Shell>,
    flags: CopyFlags,
    progress: Progress,
}

/// Runs the verb.
pub(crate) async fn run(shell: &Arc<Shell>) -> Result<(), Failure> {
    let (last, sources) = shell
        .args
        .args
        .split_last()
        .expect("at least two arguments");
    let threads = shell.threads()?;
    let preserve = match shell.args.value("preserve") {
        Some(letters) => Preserve::parse(letters)?,
        None => Preserve::all_if(shell.args.has("p")),
    };
    let from = shell.on_nameservice_of(&sources[0])?;
    let is_same = Arc::ptr_eq(&from, shell);
    let copy = Arc::new(Copy {
        from: Arc::clone(&from),
        shell: Arc::clone(shell),
        flags: CopyFlags {
            overwrite: shell.args.has("f"),
            direct: shell.args.has("d"),
            preserve,
        },
        progress: Progress::new(&shell.console),
    });
    let sources = from.existing(sources).await;
    if sources.is_empty() {
        return Ok(());
    }
    let destination = destination(shell, last, sources.len(), copy.flags.overwrite).await?;
    let mut jobs = Jobs::new(threads);
    let mut directories = Vec::new();
    let mut kept = Vec::new();
    for source in sources {
        let target = target_of(&destination, source.name());
        let apart = if is_same {
            check_apart(&source, &target)
        } else {
            Ok(())
        };
        let outcome = match apart {
            Err(failure) => Err(failure),
            Ok(()) if source.is_dir() => {
                directories.push((source, target));
                Ok(())
            }
            Ok(()) => copy.file(&mut jobs, source, target).await,
        };
        copy.progress.report(&copy.shell, outcome);
    }
    while let Some((source, target)) = directories.pop() {
        if shell.is_over() {
            break;
        }
        let outcome = copy
            .directory(&mut jobs, &mut directories, &source, &target)
            .await;
        if outcome.is_ok()
            && let Some(status) = source.status
        {
            kept.push((target, status));
        }
        copy.progress.report(&copy.shell, outcome);
    }
    jobs.finish().await;
    // Set the times of directories last, because creating files in them changes them.
    for (target, status) in kept.into_iter().rev() {
        if shell.is_over() {
            break;
        }
        copy.progress
            .report(&copy.shell, copy.kept(&status).apply(shell, &target).await);
    }
    Ok(())
}

/// Refuses to copy something onto or into itself, as FsShell does.
fn check_apart(source: &PathData, target: &PathData) -> Result<(), Failure> {
    let told = |what: &str| {
        Err(Failure::Told(format!(
            "`{}' to `{}': {what}",
            source.shown, target.shown
        )))
    };
    if source.path == target.path {
        return told("are identical");
    }
    let below = match source.path.as_str() {
        "/" => "/".to_owned(),
        path => format!("{path}/"),
    };
    if source.is_dir() && target.path.starts_with(&below) {
        told("is a subdirectory of itself")
    } else {
        Ok(())
    }
}

fn attributes(status: &FileStatus) -> Attributes {
    Attributes {
        permission: Some(status.permission),
        owner: Some(status.owner.clone()),
        group: Some(status.group.clone()),
        times: Some((status.modified_ms, status.accessed_ms)),
    }
}

impl Copy {
    /// The attributes that the copy gets from its source.
    fn kept(&self, source: &FileStatus) -> Attributes {
        attributes(source).only(self.flags.preserve)
    }

    async fn directory(
        self: &Arc<Self>,
        jobs: &mut Jobs,
        directories: &mut Vec<(PathData, PathData)>,
        source: &PathData,
        target: &PathData,
    ) -> Result<(), Failure> {
        let shell = &self.shell;
        let entries = self.from.children(source).await?;
        let target = shell.refresh(target.clone()).await?;
        match &target.status {
            Some(status) if !status.is_dir => return Err(Failure::not_directory(&target.shown)),
            Some(_) => {}
            None => {
                let bits = 0o777 & !shell.umask;
                let made = shell.dfs.mkdirs(&target.path, bits, false).await;
                made.at(&target.shown)?;
            }
        }
        for entry in entries {
            if shell.is_over() {
                return Ok(());
            }
            let child = target.child(entry.name());
            if entry.is_dir() {
                directories.push((entry, child))
            } else {
                let outcome = self.file(jobs, entry, child).await;
                self.progress.report(&self.shell, outcome);
            }
        }
        Ok(())
    }

    async fn file(
        self: &Arc<Self>,
        jobs: &mut Jobs,
        source: PathData,
        target: PathData,
    ) -> Result<(), Failure> {
        self.progress.expect(source.require()?.length);
        let copy = Arc::clone(self);
        jobs.start(async move {
            if !copy.shell.is_over() {
                copy.progress
                    .report(&copy.shell, copy.content(&source, target).await);
                copy.progress.file_done();
            }
        })
        .await;
        Ok(())
    }

    async fn content(&self, source: &PathData, target: PathData) -> Result<(), Failure> {
        let shell = &self.shell;
        let target = &shell.refresh(target).await?;
        if target.is_dir() {
            return Err(Failure::is_directory(&target.shown));
        }
        if target.status.is_some() && !self.flags.overwrite {
            return Err(Failure::exists(&target.shown));
        }
        let kept = self.kept(source.require()?);
        let permission = kept.permission.unwrap_or(0o666 & !shell.umask);
        let mut options = session::create_options(&shell.config, permission);
        let reader = self.from.dfs.open(&source.path).await;
        let mut reader = reader.at(&source.shown)?;
        options.first_block = reader.length() > 0;
        let mut file = TargetFile::create(shell, target, self.flags, options).await?;
        let copied = shell.interrupt.unless_stopped(async {
            while let Some(bytes) = reader.read_chunk().await.at(&source.shown)? {
                self.progress.add(bytes.len());
                file.write(bytes).await?;
            }
            Ok(())
        });
        let copied = copied.await;
        file.finish(copied, &kept).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::InodeId;

    fn path(path: &str, is_dir: bool) -> PathData {
        PathData {
            shown: path.into(),
            path: path.into(),
            status: Some(FileStatus {
                name: String::new(),
                inode: InodeId(1),
                is_dir,
                length: 0,
                replication: 0,
                block_size: 0,
                modified_ms: 0,
                accessed_ms: 0,
                permission: 0,
                owner: String::new(),
                group: String::new(),
                children: 0,
                under_construction: false,
                locations: None,
            }),
        }
    }

    #[test]
    fn nothing_is_copied_into_itself() {
        let message = |source: &PathData, target: &str| {
            check_apart(source, &path(target, true)).map_err(|failure| failure.message())
        };
        let directory = path("/a", true);
        assert_eq!(
            message(&directory, "/a").unwrap_err(),
            "`/a' to `/a': are identical"
        );
        assert_eq!(
            message(&directory, "/a/b").unwrap_err(),
            "`/a' to `/a/b': is a subdirectory of itself"
        );
        assert!(message(&directory, "/ab").is_ok());
        assert!(message(&path("/a", false), "/a/b").is_ok());
        assert!(message(&path("/", true), "/b").is_err());
    }
}
