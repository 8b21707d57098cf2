//! `-put`, `-get`, `-cp` and related commands, which copy or move files and trees between any two
//! file systems. They differ only in how they interpret their arguments.

use super::compare::is_up_to_date;
use super::destination::{check_other_namespace, is_the_copy};
use super::jobs::Jobs;
use super::progress::Progress;
use super::source::local_argument;
use super::target_file::{Attributes, CopyFlags, Preserve, TargetFile, is_raw_copy, zone_key};
use super::totals::Totals;
use crate::common::session;
use crate::shell::commands::namespace::{check_destination, check_not_into_itself, target_of};
use crate::shell::commands::read;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::{Kind, PathData};
use crate::shell::fs::{Reader, SMALL_FILE_MAX};
use crate::shell::overlap::{WIDTH, are_disjoint};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hadal_client::Order;
use hadal_client_core::FaultClass;
use hadal_proto::bucket::is_bucket_path;
use hadal_proto::encryption::ZONE_XATTR;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tracing::Instrument;

/// Maximum number of concurrent local-to-local copies. Each copy needs a reader thread and a writer
/// thread, and the two threads wait for each other. Without a limit, the copies could exhaust the
/// thread pool and deadlock.
const LOCAL_COPIES_MAX: usize = session::BLOCKING_THREADS_MAX / 4;
/// Maximum number of small local files in flight. Each holds at most [`SMALL_FILE_MAX`] bytes, and
/// a descriptor only while a blocking thread reads it.
const SMALL_UPLOADS_MAX: usize = 256;
/// The same for small files that are read from the cluster, which takes a stream or descriptors.
const SMALL_COPIES_MAX: usize = 128;

/// Runs `-put` or `-copyFromLocal`, or `-moveFromLocal` if `is_move` is set.
pub(crate) async fn put(shell: &Arc<Shell>, is_move: bool) -> Result<(), Failure> {
    let (arguments, last) = split_destination(shell);
    let flags = CopyFlags {
        direct: shell.args.has("d"),
        one_replica: shell.args.has("l"),
        ..common_flags(shell, is_move)
    };
    let copier = Copier::new(shell, flags)?;
    let destination = shell.expand_one(last).await?;
    if arguments == ["-"] {
        check_destination(&destination, 1, flags.overwrite).await?;
        copier.check_replaceable(&destination)?;
        let reader = Reader::standard_input();
        return copier
            .write(reader, &destination, &Attributes::default(), false)
            .await;
    }
    let mut sources = Vec::new();
    for argument in arguments {
        match local_argument(argument).await {
            Ok(source) => sources.push(source),
            Err(failure) => shell.print_error(&failure),
        }
    }
    copier.run(sources, &destination).await
}

/// Runs `-get` or `-copyToLocal`, or `-moveToLocal` if `is_move` is set.
pub(crate) async fn get(shell: &Arc<Shell>, is_move: bool) -> Result<(), Failure> {
    let (arguments, last) = split_destination(shell);
    if shell.args.has("crc") {
        shell.remark("-crc does not write checksum files: the copy is verified against the cluster's checksums instead");
    }
    match last {
        "-" if is_move => return Err(Failure::path("-", "Cannot move to standard output")),
        "-" => return read::print_all(shell, arguments, false).await,
        _ => {}
    }
    let copier = Copier::new(shell, common_flags(shell, is_move))?;
    let destination = local_argument(last).await?;
    let sources = shell.expand_all(arguments).await;
    copier.run(sources, &destination).await
}

/// Runs `-cp`.
pub(crate) async fn cp(shell: &Arc<Shell>) -> Result<(), Failure> {
    let (arguments, last) = split_destination(shell);
    let mut flags = CopyFlags {
        direct: shell.args.has("d"),
        ..common_flags(shell, false)
    };
    if let Some(letters) = shell.args.value("preserve") {
        flags.preserve = Preserve::parse(letters)?;
    }
    let copier = Copier::new(shell, flags)?;
    let destination = shell.expand_one(last).await?;
    let sources = shell.expand_all(arguments).await;
    if shell.target_cluster.is_some() {
        check_other_namespace(&sources, &destination).await?;
    }
    copier.run(sources, &destination).await
}

/// Splits the arguments into sources and a destination, which defaults to the working directory.
fn split_destination(shell: &Shell) -> (&[String], &str) {
    match &shell.args.args[..] {
        [sources @ .., last] if !sources.is_empty() => (sources, last),
        only => (only, "."),
    }
}

fn common_flags(shell: &Shell, is_move: bool) -> CopyFlags {
    let update = !is_move && shell.args.has("update");
    CopyFlags {
        is_move,
        overwrite: update || shell.args.has("f"),
        update,
        preserve: Preserve::all_if(shell.args.has("p")),
        ..CopyFlags::default()
    }
}

/// One file or directory to copy.
struct Transfer {
    source: PathData,
    target: PathData,
    /// Whether the target may already exist and must be looked up. This is false if its parent
    /// directory was just created.
    may_exist: bool,
    /// Whether to remove the source. A move removes a symbolic link, but nothing behind it.
    removes: bool,
}

/// How much of a copy runs at once.
struct Limits {
    files: Jobs,
    /// `None` unless small files are written in batches.
    small_files: Option<Jobs>,
    directories: usize,
    /// Whether there may be several files, so that an error must say which one it concerns.
    is_bulk: bool,
}

struct Copier {
    shell: Arc<Shell>,
    flags: CopyFlags,
    threads: usize,
    progress: Progress,
    /// Every file in flight shares this, except one that needs the quota to itself.
    quota: RwLock<()>,
}

impl Copier {
    fn new(shell: &Arc<Shell>, flags: CopyFlags) -> Result<Arc<Self>, Failure> {
        Ok(Arc::new(Self {
            shell: Arc::clone(shell),
            flags,
            threads: shell.threads()?,
            progress: Progress::new(&shell.console),
            quota: RwLock::default(),
        }))
    }

    fn report(&self, outcome: Result<(), Failure>) {
        self.progress.report(&self.shell, outcome);
    }

    async fn run(
        self: &Arc<Self>,
        sources: Vec<PathData>,
        destination: &PathData,
    ) -> Result<(), Failure> {
        check_destination(destination, sources.len(), self.flags.overwrite).await?;
        let is_the_copy = match (split_destination(&self.shell), &sources[..]) {
            (([from], to), [source]) if self.flags.update => {
                is_the_copy((from, to), source, destination).await?
            }
            _ => false,
        };
        let (mut pending, mut targets) = (Vec::new(), HashSet::new());
        for source in sources {
            let target = match is_the_copy {
                true => destination.clone(),
                false => target_of(destination, source.name()),
            };
            // With `-f`, the second file would replace the only copy of the first. With `-update`,
            // the two would replace each other in every run.
            let is_exclusive = self.flags.is_move || self.flags.update;
            if is_exclusive && source.status.is_some() && !targets.insert(target.path.clone()) {
                let (from, to) = (&source.display_path, &target.display_path);
                let verb = if self.flags.is_move {
                    "moved"
                } else {
                    "copied"
                };
                let problem = format!("another source is {verb} there");
                self.report(Err(Failure::between(from, to, &problem)));
                continue;
            }
            pending.push(Transfer {
                source,
                target,
                may_exist: true,
                removes: self.flags.is_move,
            });
        }
        let mut counting = JoinSet::new();
        if self.progress.is_shown() {
            let sources = pending.iter().map(|it| it.source.clone()).collect();
            let progress = self.progress.clone();
            counting.spawn(async move { progress.set_totals(Totals::of(sources).await) });
            // A move would remove files before they are counted.
            if self.flags.is_move {
                counting.join_next().await;
            }
        }
        let mut limits = self.limits(&pending, destination);
        let (totals, directories) = self.copy_trees(pending, &mut limits).await;
        counting.shutdown().await;
        self.progress.set_totals(totals);
        limits.files.finish().await;
        if let Some(small_files) = limits.small_files {
            small_files.finish().await;
        }
        self.leave_all(directories, limits.directories).await;
        Ok(())
    }

    fn limits(&self, roots: &[Transfer], destination: &PathData) -> Limits {
        let has_local_source = roots.iter().any(|it| it.source.fs.is_local());
        let is_local = destination.fs.is_local() && has_local_source;
        let is_limited = self.shell.args.value("t").is_some();
        let is_bulk = roots.len() > 1 || roots.iter().any(|it| it.source.is_dir());
        let is_batched = is_bulk && !(is_limited || self.flags.direct || destination.fs.is_local());
        let small_files = match has_local_source && !self.flags.update {
            true => SMALL_UPLOADS_MAX,
            false => SMALL_COPIES_MAX,
        };
        // Trees that overlap, perhaps through local links, are entered in the arguments' order.
        let paths = roots.iter().flat_map(|it| [&it.source, &it.target]);
        Limits {
            is_bulk,
            files: Jobs::new(if is_local {
                self.threads.min(LOCAL_COPIES_MAX)
            } else {
                self.threads
            }),
            small_files: is_batched.then(|| Jobs::new(small_files)),
            directories: if is_local || !are_disjoint(paths) {
                1
            } else if is_limited {
                self.threads.min(WIDTH)
            } else {
                WIDTH
            },
        }
    }

    /// Creates the directories and starts every file. Returns the totals of the files, and the
    /// directories with parents before their children.
    async fn copy_trees(
        self: &Arc<Self>,
        mut pending: Vec<Transfer>,
        limits: &mut Limits,
    ) -> (Totals, Vec<Transfer>) {
        pending.reverse();
        let (mut totals, mut directories) = (Totals::default(), Vec::new());
        let mut entering = JoinSet::new();
        while !self.shell.should_stop() {
            if let Some(transfer) = pending.pop() {
                if !transfer.source.is_dir() {
                    totals.add(&transfer.source);
                    self.start(limits, transfer).await;
                    continue;
                }
                let copier = Arc::clone(self);
                let enter = async move { (copier.enter(&transfer).await, transfer) };
                entering.spawn(enter.in_current_span());
                if entering.len() < limits.directories {
                    continue;
                }
            }
            let Some(entered) = entering.join_next().await else {
                break;
            };
            match entered.expect("entering a directory does not panic") {
                (Ok(entries), transfer) => {
                    pending.extend(entries.into_iter().rev());
                    directories.push(transfer);
                }
                (Err(failure), transfer) => {
                    self.report(Err(failure.while_copying(&transfer.source.display_path)));
                }
            }
        }
        (totals, directories)
    }

    /// Finishes directories last, from the bottom up. Creating files changes a directory's
    /// timestamps, and a directory must be empty before it can be removed.
    async fn leave_all(&self, mut directories: Vec<Transfer>, width: usize) {
        let depth = |it: &Transfer| it.target.path.trim_end_matches('/').matches('/').count();
        if width > 1 {
            directories.sort_by_cached_key(depth);
        }
        directories.reverse();
        for level in directories.chunk_by(|a, b| depth(a) == depth(b)) {
            let mut outcomes = stream::iter(level)
                .take_while(|_| std::future::ready(!self.shell.should_stop()))
                .map(|directory| self.leave(directory))
                .buffered(width);
            while let Some(outcome) = outcomes.next().await {
                self.report(outcome);
            }
        }
    }

    async fn look_up_target(&self, transfer: &Transfer) -> Result<PathData, Failure> {
        let target = transfer.target.clone();
        if transfer.may_exist {
            target.refresh().await
        } else {
            Ok(target)
        }
    }

    /// Creates the target directory and returns the transfers for the source directory's entries.
    async fn enter(&self, transfer: &Transfer) -> Result<Vec<Transfer>, Failure> {
        let source = &transfer.source;
        if source.is_link() && source.is_below(source) {
            let problem = "symbolic link points to one of its parent directories";
            return Err(Failure::path(&source.display_path, problem));
        }
        check_not_into_itself(source, &transfer.target)?;
        let is_raw = is_raw_copy(source, &transfer.target)?;
        let entries = self.shell.children(source).await?;
        let target = self.look_up_target(transfer).await?;
        let attributes = self.preserved(transfer).await?;
        match &target.status {
            Some(status) if !status.is_dir => {
                return Err(Failure::not_directory(&target.display_path));
            }
            // As with `mv`, a move does not merge trees.
            Some(_) if self.flags.is_move => return Err(Failure::exists(&target.display_path)),
            Some(_) => {}
            None => {
                let mode = attributes.limit.map_or(0o777, |it| it | 0o700);
                target.mkdir_with(false, mode).await?;
            }
        }
        if self.flags.is_move {
            target.sync_name().await?;
        }
        if is_raw {
            if attributes.has_raw(ZONE_XATTR)
                && target.status.is_some()
                && zone_key(source).await? != zone_key(&target).await?
                && !self.shell.children(&target).await?.is_empty()
            {
                let problem = "the files that are already there would become unreadable; copy the \
                               encryption zone to a new directory";
                return Err(Failure::between(
                    &source.display_path,
                    &target.display_path,
                    problem,
                ));
            }
            // Create a zone before its files, which would otherwise be read as ciphertext.
            attributes.apply_raw(&target).await?;
        }
        if target.status.is_some() {
            attributes.restrict(&target).await?;
        }
        let removes = transfer.removes && !source.is_link();
        let transfer = |source: PathData| Transfer {
            target: target.child(source.name()),
            source,
            may_exist: target.status.is_some(),
            removes,
        };
        Ok(entries.into_iter().map(transfer).collect())
    }

    async fn leave(&self, directory: &Transfer) -> Result<(), Failure> {
        let attributes = self.preserved(directory).await?;
        attributes.apply(&directory.target).await?;
        if directory.removes {
            check_removable(&directory.source)?;
            directory.source.pinned()?.delete(false).await?;
        }
        Ok(())
    }

    async fn preserved(&self, transfer: &Transfer) -> Result<Attributes, Failure> {
        Attributes::read(&transfer.source, &transfer.target, self.flags).await
    }

    /// Starts copying a file as soon as a job slot is free.
    async fn start(self: &Arc<Self>, limits: &mut Limits, transfer: Transfer) {
        let length = match transfer.source.require() {
            Ok(status) => status.length,
            Err(failure) => return self.report(Err(failure)),
        };
        // A pipe has no length, and cannot be read twice.
        let may_retry = limits.small_files.is_some() && length > 0;
        let is_bulk = limits.is_bulk;
        let (jobs, batched) = match &mut limits.small_files {
            Some(jobs) if (1..=SMALL_FILE_MAX).contains(&length) => (jobs, true),
            _ => (&mut limits.files, false),
        };
        let copier = Arc::clone(self);
        jobs.start(async move {
            let shared = copier.quota.read().await;
            let mut outcome = copier.file(&transfer, batched).await;
            drop(shared);
            // Each file in flight reserves quota, which may be all that this one lacked.
            if may_retry && outcome.as_ref().is_err_and(is_over_quota) {
                let _alone = copier.quota.write().await;
                outcome = copier.file(&transfer, batched).await;
            }
            if !matches!(outcome, Err(Failure::Stopped)) {
                copier.report(outcome.map_err(|failure| match is_bulk {
                    true => failure.while_copying(&transfer.source.display_path),
                    false => failure,
                }));
                copier.progress.file_done();
            }
        })
        .await;
    }

    async fn file(&self, transfer: &Transfer, batched: bool) -> Result<(), Failure> {
        if self.shell.should_stop() {
            return Err(Failure::Stopped);
        }
        let source = &transfer.source;
        // Skip special files inside a tree, because reading a pipe could block forever. A pipe
        // named on the command line is still read to the end.
        if matches!(source.kind, Kind::Special | Kind::Link { to_special: true }) {
            let problem = "neither a file nor a directory";
            return Err(Failure::path(&source.display_path, problem));
        }
        let target = self.look_up_target(transfer).await?;
        self.check_replaceable(&target)?;
        // Writing in place would destroy the source before it is read.
        if (self.flags.direct || target.fs.is_local()) && source.is_same(&target) {
            return Err(Failure::between(
                &source.display_path,
                &target.display_path,
                "are identical",
            ));
        }
        // The listing may be hours old. The permissions that count are those of the file that is
        // read, and only that file may be removed.
        let source = match self.flags.is_limited() {
            true => source.clone().refresh().await?,
            false => source.clone(),
        };
        let attributes = Attributes::read(&source, &target, self.flags).await?;
        if self.flags.update && is_up_to_date(&source, &target).await {
            self.progress.add(source.require()?.length);
            return attributes.apply(&target).await;
        }
        let reader = Reader::open_to_copy(&source).await?;
        if self.flags.is_limited() && reader.inode != Some(source.require()?.inode) {
            let problem = "not copied, because it was replaced while it was being opened";
            return Err(Failure::path(&source.display_path, problem));
        }
        self.write(reader, &target, &attributes, batched).await?;
        if transfer.removes {
            check_removable(&source)?;
            if !source.delete_if_unchanged().await? {
                let problem = "not removed, because it changed while it was being copied";
                return Err(Failure::path(&source.display_path, problem));
            }
        }
        Ok(())
    }

    fn check_replaceable(&self, target: &PathData) -> Result<(), Failure> {
        match &target.status {
            Some(status) if status.is_dir || !self.flags.overwrite => {
                Err(Failure::exists(&target.display_path))
            }
            _ => Ok(()),
        }
    }

    async fn write(
        &self,
        mut reader: Reader,
        target: &PathData,
        attributes: &Attributes,
        batched: bool,
    ) -> Result<(), Failure> {
        let flags = CopyFlags {
            batched,
            ..self.flags
        };
        let mut file =
            TargetFile::create(&self.shell, target, flags, attributes, reader.length).await?;
        let mut counted = 0;
        let mut count = |bytes: usize| {
            counted += bytes as u64;
            self.progress.add(bytes as u64);
        };
        let copied = self.shell.interrupt.unless_stopped(async {
            if let Some((mut parts, writer)) = reader.parts(Order::Any).zip(file.random_access()) {
                while let Some(part) = parts.next_part().await.at(&reader.display_path)? {
                    count(part.pieces.iter().map(Bytes::len).sum());
                    let written = writer.write_at(part.offset, part.pieces).await;
                    written.at(&target.display_path)?;
                }
                return Ok(());
            }
            while let Some(bytes) = reader.next().await? {
                count(bytes.len());
                file.write(bytes).await?;
            }
            Ok(())
        });
        let copied = copied.await;
        let finished = file.finish(copied).await;
        if finished.as_ref().is_err_and(is_over_quota) {
            self.progress.take_back(counted);
        }
        finished
    }
}

fn is_over_quota(failure: &Failure) -> bool {
    matches!(failure, Failure::Client(error) if error.class() == Some(FaultClass::QuotaExceeded))
}

/// A path that starts at a bucket cannot be pinned, so it may lead to something else by now.
fn check_removable(source: &PathData) -> Result<(), Failure> {
    if is_bucket_path(&source.path) {
        let problem = "copied but not removed; to move it, use the path of its bucket's directory";
        return Err(Failure::path(&source.display_path, problem));
    }
    Ok(())
}
