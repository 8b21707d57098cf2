//! Writes a file that appears only once it is complete, with the attributes of its source.

use super::access;
use super::local_target::LocalTarget;
use super::local_writer::LocalWriter;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use crate::shell::fs::system::discard;
use crate::shell::fs::{local, local_acl};
use crate::shell::interrupt::Unfinished;
use bytes::Bytes;
use hadal_client::{
    Condition, CreateOptions, FileWriter, PublishOptions, StageOptions, StagedWriter,
};
use hadal_client_core::{AclEntry, FileStatus};
use hadal_proto::acl::full_acl;
use hadal_proto::encryption::FILE_XATTR;
use hadal_proto::xattr::is_raw_path;
use std::fs::{File, FileTimes, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Options for writing files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct CopyFlags {
    /// Overwrite an existing file.
    pub(super) overwrite: bool,
    /// Write to the cluster directly, so that the unfinished file is visible.
    pub(super) direct: bool,
    /// Store a single replica.
    pub(super) one_replica: bool,
    /// Which attributes of the source to preserve.
    pub(super) preserve: Preserve,
    /// Remove each source once its copy is on disk.
    pub(super) is_move: bool,
    /// Skip a file whose target has the same contents.
    pub(super) update: bool,
    /// Share streams, syncs and reports with other small files.
    pub(super) batched: bool,
}

impl CopyFlags {
    /// Returns whether a copy may grant no more than its source. A plain one gets the default mode.
    pub(super) fn is_limited(self) -> bool {
        self.is_move || self.preserve != Preserve::default()
    }
}

/// Selects the attributes that a copy inherits from its source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Preserve {
    pub(super) times: bool,
    pub(super) ownership: bool,
    pub(super) permission: bool,
    pub(super) acl: bool,
    pub(super) xattrs: bool,
}

impl Preserve {
    /// The attributes that `-p` preserves.
    pub(super) const ALL: Self = Self {
        times: true,
        ownership: true,
        permission: true,
        acl: false,
        xattrs: false,
    };

    /// Returns the attributes that `-p` preserves if `enabled` is true, and none otherwise.
    pub(super) fn all_if(enabled: bool) -> Self {
        if enabled { Self::ALL } else { Self::default() }
    }

    /// Parses the letters in `cp -p[topax]`.
    pub(super) fn parse(letters: &str) -> Result<Self, Failure> {
        let mut preserve = Self::default();
        for letter in letters.chars() {
            match letter {
                't' => preserve.times = true,
                'o' => preserve.ownership = true,
                'p' => preserve.permission = true,
                // Part of an ACL is stored in the permission bits.
                'a' => (preserve.acl, preserve.permission) = (true, true),
                'x' => preserve.xattrs = true,
                _ => {
                    return Err(Failure::Usage(format!(
                        "Illegal option -p{letters}: unknown attribute {letter}"
                    )));
                }
            }
        }
        Ok(preserve)
    }
}

/// The source attributes to apply to a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Attributes {
    /// The widest mode that the copy may have before it has its source's group and ACL, or `None`
    /// for a plain copy.
    pub(super) limit: Option<u16>,
    /// The mode for a copy that has its source's group, but no ACL.
    pub(super) permission: Option<u16>,
    pub(super) owner: Option<String>,
    /// Without `owner`, the group is set only to keep the permissions, and failing is no error.
    pub(super) group: Option<String>,
    /// Modification and access times, in milliseconds since the Unix epoch.
    pub(super) times: Option<(u64, u64)>,
    /// The full ACL, or nothing if the permission bits represent all of it.
    pub(super) acl: Vec<AclEntry>,
    pub(super) xattrs: Vec<(String, Vec<u8>)>,
    /// The `raw.*` attributes, which are not in `xattrs`.
    pub(super) raw_xattrs: Vec<(String, Vec<u8>)>,
}

impl Attributes {
    /// Reads the attributes of `source` that its copy at `target` should have.
    pub(super) async fn read(
        source: &PathData,
        target: &PathData,
        flags: CopyFlags,
    ) -> Result<Self, Failure> {
        let is_raw = is_raw_copy(source, target)?;
        let (status, preserve) = (source.require()?, flags.preserve);
        let mut attributes = Self::of(status).only(preserve);
        if flags.is_limited() {
            let (acl, sticky) = (source.enforced_acl().await?, status.permission & 0o1000);
            attributes.limit = Some(sticky | access::safe_mode(&acl));
            if preserve.permission {
                attributes.permission = Some(sticky | access::mode_without_acl(&acl));
            }
            if preserve.acl && status.has_acl {
                attributes.acl = acl;
            }
            if attributes.depends_on_group() {
                attributes.group = Some(status.group.clone());
            }
        }
        if preserve.xattrs || is_raw {
            for (name, value) in source.xattrs(&[]).await? {
                if name.starts_with("raw.") {
                    attributes.raw_xattrs.push((name, value));
                } else if preserve.xattrs {
                    attributes.xattrs.push((name, value));
                }
            }
        }
        let is_plain_file = !status.is_dir && !attributes.has_raw(FILE_XATTR);
        if is_raw && is_plain_file && zone_key(target).await?.is_some() {
            let problem = "would stay unencrypted in an encryption zone; omit /.reserved/raw";
            return Err(Failure::between(
                &source.display_path,
                &target.display_path,
                problem,
            ));
        }
        if !attributes.acl.is_empty() || !attributes.xattrs.is_empty() {
            target.dfs_for("preserving ACLs and extended attributes")?;
        }
        Ok(attributes)
    }

    fn of(status: &FileStatus) -> Self {
        Self {
            permission: Some(status.permission),
            owner: Some(status.owner.clone()),
            group: Some(status.group.clone()),
            times: Some((status.modified_ms, status.accessed_ms)),
            ..Self::default()
        }
    }

    /// Keeps only the parts of the status that `preserve` selects.
    fn only(self, preserve: Preserve) -> Self {
        Self {
            permission: self.permission.filter(|_| preserve.permission),
            owner: self.owner.filter(|_| preserve.ownership),
            group: self.group.filter(|_| preserve.ownership),
            times: self.times.filter(|_| preserve.times),
            ..self
        }
    }

    pub(super) fn has_raw(&self, name: &str) -> bool {
        self.raw_xattrs.iter().any(|(it, _)| it == name)
    }

    /// Applies the `raw.*` attributes, if there are any, to a path in `/.reserved/raw`. They hold
    /// the file's wrapped key, without which the copy is worthless.
    pub(super) async fn apply_raw(&self, target: &PathData) -> Result<(), Failure> {
        for (name, value) in self.raw_xattrs.iter().rev() {
            target.set_xattr(name, value).await?;
        }
        Ok(())
    }

    /// Returns whether the permissions are safe only with the source's group, and without any
    /// entries that the copy inherits from a default ACL.
    fn depends_on_group(&self) -> bool {
        !self.acl.is_empty() || (self.permission.is_some() && self.permission != self.limit)
    }

    /// Returns whether some attributes can only be set on a file that has a path.
    fn need_path(&self) -> bool {
        self.depends_on_group() || !self.xattrs.is_empty() || !self.raw_xattrs.is_empty()
    }

    /// Prepares an existing directory for the entries of a source whose mode it will get. Until
    /// then, it would expose the files that only their directory protects.
    pub(super) async fn restrict(&self, directory: &PathData) -> Result<(), Failure> {
        if self
            .permission
            .and(self.limit)
            .is_none_or(|it| it & 0o5 == 0o5)
        {
            return Ok(());
        }
        let mut early = Self {
            limit: self.limit.map(|it| it | 0o700),
            permission: self.permission.map(|it| it | 0o700),
            owner: self.owner.clone(),
            group: self.group.clone(),
            ..Self::default()
        };
        if early.apply(directory).await.is_ok() {
            return Ok(());
        }
        // An owner that cannot be preserved is reported once the directory is complete.
        early.owner = None;
        early.apply(directory).await
    }

    /// Publishes a finished file with these attributes. A complete file is kept even if some of
    /// them cannot be set, which the inner result reports.
    async fn publish(
        &self,
        writer: &mut StagedWriter,
        target: &PathData,
    ) -> Result<Result<(), Failure>, Failure> {
        let (mut options, mut applied) = (PublishOptions::new(), Ok(()));
        if let Some(path) = writer.temporary_path().map(String::from) {
            let file = PathData {
                path,
                ..target.clone()
            };
            self.apply_raw(&file).await?;
            applied = self.apply(&file).await;
        } else {
            options =
                options.permissions(self.permission.map(hadal_client::Permissions::from_mode));
            if let Some((modified_ms, accessed_ms)) = self.times {
                options = options.times(time(modified_ms), time(accessed_ms));
            }
            if self.owner.is_some() || self.group.is_some() {
                let owned = options
                    .clone()
                    .owner(self.owner.as_deref(), self.group.as_deref());
                match writer.publish_with(&owned).await {
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                        applied = Err(error.into());
                    }
                    outcome => return outcome.at(&target.display_path).map(|_| Ok(())),
                }
            }
        }
        writer
            .publish_with(&options)
            .await
            .at(&target.display_path)?;
        Ok(applied)
    }

    /// Applies all but the `raw.*` attributes to a file or directory.
    pub(super) async fn apply(&self, target: &PathData) -> Result<(), Failure> {
        if *self == Self::default() {
            return Ok(());
        }
        if target.fs.is_local() {
            let applied = File::open(&target.path).and_then(|file| self.apply_local(&file));
            return applied.at(&target.display_path);
        }
        // These come first, because they need write permission, which the later steps may revoke.
        for (name, value) in self.xattrs.iter().rev() {
            target.set_xattr(name, value).await?;
        }
        if let Some((modified_ms, accessed_ms)) = self.times {
            target
                .set_times(Some(modified_ms), Some(accessed_ms))
                .await?;
        }
        if let Some(limit) = self.permission.and(self.limit) {
            target.set_permission(limit).await?;
        }
        let Some(group) = self.group.as_deref() else {
            return Ok(());
        };
        let owned = target.set_owner(self.owner.as_deref(), Some(group)).await;
        if let Some(permission) = self.permission.filter(|_| self.depends_on_group()) {
            let mut acl = match self.acl.is_empty() {
                true => full_acl(permission, &[]),
                false => self.acl.clone(),
            };
            // The copy may have inherited a group that the user cannot set.
            if owned.is_err() && target.clone().refresh().await?.require()?.group != group {
                acl = access::for_other_group(&acl);
            }
            let (dfs, acl) = (target.dfs_for("setAcl")?, hadal_client::Acl::from(acl));
            dfs.set_acl(&target.path, &acl)
                .await
                .at(&target.display_path)?;
        }
        if self.owner.is_some() { owned } else { Ok(()) }
    }

    fn apply_local(&self, file: &File) -> io::Result<()> {
        if let Some((modified_ms, accessed_ms)) = self.times {
            let times = FileTimes::new().set_modified(time(modified_ms));
            file.set_times(times.set_accessed(time(accessed_ms)))?;
        }
        let set_mode = |mode: u16| file.set_permissions(Permissions::from_mode(mode.into()));
        if let Some(limit) = self.permission.and(self.limit) {
            set_mode(limit)?;
        }
        // The cluster's users and groups may not exist on this host. `supergroup` rarely does.
        let owner = self.owner.as_deref().map_or(Ok(None), local::uid)?;
        let group = self.group.as_deref().map_or(Ok(None), local::gid)?;
        let owned = match owner.or(group) {
            Some(_) => fchown(file, owner, group),
            None => Ok(()),
        };
        if let Some(permission) = self.permission.filter(|_| self.depends_on_group())
            && group == Some(file.metadata()?.gid())
        {
            local_acl::write(file, None)?;
            set_mode(permission)?;
        }
        if self.owner.is_some() { owned } else { Ok(()) }
    }
}

fn time(ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms)
}

/// Returns whether both paths are in `/.reserved/raw`, in which case a copy always keeps its
/// `raw.*` attributes. As in FsShell, it is an error if only one of them is.
pub(super) fn is_raw_copy(source: &PathData, target: &PathData) -> Result<bool, Failure> {
    let (path, from, to) = match (is_raw_path(&source.path), is_raw_path(&target.path)) {
        (true, false) => (source, "", "non "),
        (false, true) => (target, "non ", ""),
        (both, _) => return Ok(both),
    };
    let problem = format!(
        "copy from {from}'/.reserved/raw' to {to}'/.reserved/raw'. Either both source and target \
         must be in '/.reserved/raw' or neither."
    );
    Err(Failure::path(&path.display_path, &problem))
}

/// Returns the key name of the encryption zone that contains `path`, if there is one.
pub(super) async fn zone_key(path: &PathData) -> Result<Option<String>, Failure> {
    let dfs = path.dfs_for("getEZForPath")?;
    let zone = dfs.encryption_zone(&path.path).await;
    Ok(zone
        .at(&path.display_path)?
        .map(|zone| zone.key_name().into()))
}

/// Where the data is written.
enum Output {
    Staged(StagedWriter),
    /// The final path in the cluster, because `-d` is given.
    Direct(FileWriter),
    Local(LocalWriter, Box<LocalTarget>),
}

/// A new file that appears under its final name only once it is complete.
pub(super) struct TargetFile<'a> {
    shell: &'a Shell,
    target: &'a PathData,
    attributes: &'a Attributes,
    output: Output,
    _unfinished: Unfinished,
}

impl<'a> TargetFile<'a> {
    /// Creates the file. `attributes` are applied once it is complete. `length` is 0 if it is
    /// unknown. Otherwise, the first block is allocated in the same call.
    pub(super) async fn create(
        shell: &'a Shell,
        target: &'a PathData,
        flags: CopyFlags,
        attributes: &'a Attributes,
        length: u64,
    ) -> Result<Self, Failure> {
        let unfinished = shell.interrupt.begin()?;
        let output = match target.fs.client() {
            Some(client) => {
                // The owner needs write permission to set the other attributes.
                let writable = if flags.preserve == Preserve::default() {
                    0
                } else {
                    0o200
                };
                let options = CreateOptions::new()
                    .create_parents(false)
                    .overwrite(flags.overwrite)
                    .preallocate(length > 0)
                    .replication(flags.one_replica.then_some(1))
                    .mode(attributes.limit.map(|it| (it & 0o666) | writable));
                // Do not let a signal interrupt these calls. An interrupted call could leave behind
                // a file that is never cleaned up.
                if flags.direct {
                    let created = client.dfs.create_with(&target.path, &options).await;
                    Output::Direct(created.at(&target.display_path)?)
                } else {
                    let options = StageOptions::new()
                        .file(options)
                        .condition(if flags.overwrite {
                            Condition::Any
                        } else {
                            Condition::Absent
                        })
                        .force(true)
                        .batched(flags.batched)
                        .expected_len(flags.batched.then_some(length))
                        .temporary_name(attributes.need_path());
                    let staged = client.dfs.stage(&target.path, &options).await;
                    Output::Staged(staged.at(&target.display_path)?)
                }
            }
            None => {
                let local = LocalTarget::new(
                    Path::new(&target.path),
                    &target.display_path,
                    flags,
                    attributes.limit,
                )?;
                let writer = local.writer().at(&target.display_path)?;
                Output::Local(writer, Box::new(local))
            }
        };
        Ok(Self {
            shell,
            target,
            attributes,
            output,
            _unfinished: unfinished,
        })
    }

    pub(super) async fn write(&mut self, bytes: Bytes) -> Result<(), Failure> {
        let path = &self.target.display_path;
        match &mut self.output {
            Output::Staged(writer) => writer.write_bytes(bytes).await.at(path),
            Output::Direct(writer) => writer.write_bytes(bytes).await.at(path),
            Output::Local(writer, _) => writer.write(bytes).await.at(path),
        }
    }

    /// Returns the writer if it accepts bytes in any order. A file that is written in place does
    /// not qualify, because a failure would leave it with holes, and possibly at its full length.
    pub(super) fn random_access(&mut self) -> Option<&mut LocalWriter> {
        match &mut self.output {
            Output::Local(writer, local) => {
                matches!(**local, LocalTarget::Staged { .. }).then_some(writer)
            }
            _ => None,
        }
    }

    /// Completes the file if `outcome`, the result of writing its contents, is `Ok`. Otherwise,
    /// removes the file.
    pub(super) async fn finish(self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        let (target, interrupt) = (self.target, &self.shell.interrupt);
        match self.output {
            Output::Staged(mut writer) => {
                let published = async {
                    outcome?;
                    let finishing = async { writer.finish().await.at(&target.display_path) };
                    interrupt.unless_stopped(finishing).await?;
                    self.attributes.publish(&mut writer, target).await
                };
                let published = published.await;
                // Dropping the writer would not do, because the process may be about to exit.
                if let Err(error) = writer.discard().await {
                    tracing::warn!("could not discard the copy to {}: {error}", target.path);
                }
                published.flatten()
            }
            Output::Direct(mut writer) => {
                let completed = async {
                    outcome?;
                    let closing = async { writer.close().await.at(&target.display_path) };
                    interrupt.unless_stopped(closing).await?;
                    // An inode path gives no access to `raw.*` attributes.
                    self.attributes.apply_raw(target).await
                };
                let completed = completed.await;
                if completed.is_err() {
                    discard(writer, &target.path).await;
                    return completed;
                }
                // Refer to the file by inode, in case its path changes in the meantime.
                let file = PathData {
                    path: writer.pinned_path().into(),
                    ..target.clone()
                };
                self.attributes.apply(&file).await
            }
            Output::Local(writer, local) => {
                let flushing = async {
                    outcome?;
                    writer.finish().await.at(&target.display_path)
                };
                let written = interrupt.unless_stopped(flushing).await;
                let attributes = self.attributes.clone();
                let apply = move |file: &File| attributes.apply_local(file);
                local.finish(&target.display_path, written, apply).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preserve_letters_match_hdfs() {
        let attributes = Attributes {
            permission: Some(0o600),
            owner: Some("me".into()),
            group: Some("us".into()),
            times: Some((1, 2)),
            ..Attributes::default()
        };
        let of = |letters: &str| attributes.clone().only(Preserve::parse(letters).unwrap());
        assert_eq!(of("top"), attributes);
        assert_eq!(attributes.clone().only(Preserve::ALL), attributes);
        assert_eq!(
            of("t"),
            Attributes {
                times: Some((1, 2)),
                ..Attributes::default()
            }
        );
        assert_eq!(
            (of("o").owner, of("o").permission),
            (Some("me".into()), None)
        );
        assert_eq!((of("p").permission, of("p").times), (Some(0o600), None));
        assert_eq!(of("a").permission, Some(0o600));
        assert!(matches!(Preserve::parse("q"), Err(Failure::Usage(_))));
    }
}
