//! Options for new files and directories.

use crate::metadata::Permissions;
use hadal_client_core::{self as core, EcChoice};
use hadal_config::config::Client as Settings;

/// Options for [`Client::create_with`](crate::Client::create_with).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct CreateOptions {
    permissions: Option<Permissions>,
    core: core::CreateOptions,
}

impl CreateOptions {
    /// Returns the options for a file that must not exist yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets whether to replace an existing file.
    pub fn overwrite(mut self, overwrite: bool) -> Self {
        self.core.overwrite = overwrite;
        self
    }

    /// Sets whether to fail if there is no file to overwrite.
    pub fn must_exist(mut self, must_exist: bool) -> Self {
        self.core.must_exist = must_exist;
        self
    }

    /// Sets whether to create missing parent directories, which is the default.
    pub fn create_parents(mut self, create: bool) -> Self {
        self.core.create_parent = create;
        self
    }

    /// Sets the mode, which `client.umask` or the directory's default ACL then restricts. The
    /// default is `0o666`.
    pub fn mode(mut self, mode: impl Into<Option<u16>>) -> Self {
        self.core.unmasked = mode.into();
        self
    }

    /// Sets permissions to which the umask does not apply. If a [mode](Self::mode) is set as well,
    /// it is used only under a default ACL.
    pub fn permissions(mut self, permissions: Permissions) -> Self {
        self.permissions = Some(permissions);
        self
    }

    /// Overrides `client.replication`.
    pub fn replication(mut self, replicas: impl Into<Option<u16>>) -> Self {
        self.core.replication = replicas.into();
        self
    }

    /// Overrides `client.block_size`.
    pub fn block_size(mut self, bytes: impl Into<Option<u64>>) -> Self {
        self.core.block_size = bytes.into();
        self
    }

    /// Stripes the file with an enabled erasure coding policy, such as `RS-6-3-1024k`.
    pub fn striped(mut self, policy: &str) -> Self {
        self.core.ec_policy = Some(EcChoice::Policy(policy.into()));
        self
    }

    /// Replicates the file even if its directory has an erasure coding policy.
    pub fn replicated(mut self) -> Self {
        self.core.ec_policy = Some(EcChoice::Replicated);
        self
    }

    /// Sets whether to allocate the first block along with the file. This saves a NameNode call if
    /// you write right away, and costs one if the file stays empty.
    pub fn preallocate(mut self, preallocate: bool) -> Self {
        self.core.first_block = preallocate;
        self
    }

    pub(crate) fn creates_parents(&self) -> bool {
        self.core.create_parent
    }

    pub(crate) fn resolve(&self, settings: &Settings) -> core::CreateOptions {
        let (permission, unmasked) = mask(self.permissions, self.core.unmasked, 0o666, settings);
        let replication = Some(settings.replication).filter(|it| *it > 0);
        let block_size = Some(settings.block_size.0).filter(|it| *it > 0);
        core::CreateOptions {
            permission,
            unmasked,
            replication: self.core.replication.or(replication),
            block_size: self.core.block_size.or(block_size),
            ..self.core.clone()
        }
    }
}

/// Options for [`Client::create_dir_with`](crate::Client::create_dir_with).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct DirOptions {
    pub(crate) recursive: bool,
    mode: Option<u16>,
    permissions: Option<Permissions>,
}

impl DirOptions {
    /// Returns the options for a directory whose parent exists.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets whether to create missing parent directories.
    pub fn recursive(mut self, recursive: bool) -> Self {
        self.recursive = recursive;
        self
    }

    /// Like [`CreateOptions::mode`], but the default is `0o777`.
    pub fn mode(mut self, mode: impl Into<Option<u16>>) -> Self {
        self.mode = mode.into();
        self
    }

    /// See [`CreateOptions::permissions`].
    pub fn permissions(mut self, permissions: Permissions) -> Self {
        self.permissions = Some(permissions);
        self
    }

    pub(crate) fn resolve(&self, settings: &Settings) -> (u16, Option<u16>) {
        mask(self.permissions, self.mode, 0o777, settings)
    }
}

/// Returns the bits to request, and those that replace them under a default ACL.
fn mask(
    exact: Option<Permissions>,
    mode: Option<u16>,
    default: u16,
    settings: &Settings,
) -> (u16, Option<u16>) {
    let unmasked = mode.unwrap_or(default);
    match exact {
        Some(exact) => (exact.mode(), mode),
        None => (unmasked & !settings.umask.0, Some(unmasked)),
    }
}
