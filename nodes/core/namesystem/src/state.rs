//! Everything that edits change, and point-in-time views of it.

use crate::history::History;
use crate::lease::{Leases, OpenFiles};
use crate::retry::{RetryCache, RetryView};
use crate::tree::Tree;
#[cfg(debug_assertions)]
use alloc::string::String;
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{BlockId, FormatVersion, GenerationStamp, InodeId, TxId};

/// The highest ids handed out so far. They are journaled, so no id is ever used twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Counters {
    /// Last edit applied.
    pub(crate) txid: TxId,
    /// Last inode id.
    pub(crate) inode: InodeId,
    /// Last block id.
    pub(crate) block: BlockId,
    /// Last generation stamp.
    pub(crate) generation_stamp: GenerationStamp,
}

impl Counters {
    /// Values at format. As in HDFS, block ids start at 2^30 and generation stamps at 1000.
    pub(crate) const FIRST: Self = Self {
        txid: TxId(0),
        inode: InodeId::ROOT,
        block: BlockId(1 << 30),
        generation_stamp: GenerationStamp(1000),
    };
}

/// In which version the namespace is stored, and whether that is about to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Format {
    /// The version of new edits and images. Only the end of a rolling upgrade changes it.
    pub(crate) version: FormatVersion,
    /// The rolling upgrade that is open.
    pub(crate) upgrade: Option<OpenUpgrade>,
    /// See [`hadal_proto::edit::EditOp::Note`].
    #[cfg(debug_assertions)]
    pub(crate) note: String,
}

impl Format {
    /// Stored in this version, and no upgrade is open.
    pub(crate) fn new(version: FormatVersion) -> Self {
        Self {
            version,
            upgrade: None,
            #[cfg(debug_assertions)]
            note: String::new(),
        }
    }
}

/// The state of the namespace. It is a function of the edits applied.
pub(crate) struct State {
    pub(crate) tree: Tree,
    pub(crate) leases: Leases,
    pub(crate) retry: RetryCache,
    pub(crate) counters: Counters,
    pub(crate) format: Format,
    pub(crate) history: History,
}

/// Rough sizes in an image, block locations included.
const IMAGE_BYTES_PER_INODE: u64 = 36;
const IMAGE_BYTES_PER_BLOCK: u64 = 24;

/// The namespace at one txid, for checkpoints and digests. Taking a view is cheap, does not stop the writer, and a view
/// can be read on another thread. While it lives, the writer copies each page that it changes, once (a few KiB).
#[derive(Clone)]
pub struct View {
    pub(crate) tree: Tree,
    pub(crate) open: OpenFiles,
    pub(crate) retry: RetryView,
    pub(crate) counters: Counters,
    pub(crate) format: Format,
    pub(crate) history: History,
}

impl View {
    /// The last edit that the view includes.
    #[must_use]
    pub fn txid(&self) -> TxId {
        self.counters.txid
    }

    /// The version of its image, and of the edits that follow.
    #[must_use]
    pub fn format_version(&self) -> FormatVersion {
        self.format.version
    }

    /// The rolling upgrade that was open.
    #[must_use]
    pub fn open_upgrade(&self) -> Option<OpenUpgrade> {
        self.format.upgrade
    }

    /// Estimated size of its image in bytes.
    #[must_use]
    pub fn image_bytes(&self) -> u64 {
        let counts = &self.tree.counts;
        IMAGE_BYTES_PER_INODE * (counts.directories + counts.files)
            + IMAGE_BYTES_PER_BLOCK * counts.blocks
    }
}

impl State {
    /// A view of what is applied now.
    pub(crate) fn view(&self) -> View {
        View {
            tree: self.tree.clone(),
            open: self.leases.view(),
            retry: self.retry.view(),
            counters: self.counters,
            format: self.format.clone(),
            history: self.history.clone(),
        }
    }
}
