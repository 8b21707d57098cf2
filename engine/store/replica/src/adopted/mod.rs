//! The formats of the read-only layer that an import from HDFS puts under a volume. Everything here
//! works on plain bytes, so that offline tools can use it with any kind of I/O.
//!
//! The file names below are relative to the store's directory ([`crate::VolumeSpec::dir`]).

mod index;
mod meta;
mod names;
pub(crate) mod tombstones;

pub use index::{FormatError, Index, IndexEntry, Leftover};
pub use meta::{ChunkCrcs, MetaHeader};
pub use names::{FileName, Layout};
pub use tombstones::Tombstones;

use crate::VolumeIdentity;
use crate::layout::identity;

/// Holds the [`Index`].
pub const INDEX_FILE: &str = "hdfs.index";
/// A second copy of the [`Index`]. The store creates it, and repairs either copy from the other.
pub const INDEX_COPY_FILE: &str = "hdfs.index.copy";
/// Holds the [`Tombstones`]. The store creates it.
pub const TOMBSTONES_FILE: &str = "hdfs.tombstones";
/// An empty file that exists once the import is finalized. From then on, HDFS's files may be
/// missing, so the volume cannot be given back.
pub const FINALIZED_FILE: &str = "hdfs.finalized";
/// Holds the bytes from [`version_file`].
pub const VERSION_FILE: &str = identity::NAME;

/// Returns the contents of [`VERSION_FILE`] for a volume that keeps HDFS's identifiers.
#[must_use]
pub fn version_file(identity: &VolumeIdentity) -> Vec<u8> {
    identity.encode().into_bytes()
}
