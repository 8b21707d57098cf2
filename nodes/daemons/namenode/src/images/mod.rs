//! The images of a NameNode: their directory, the transfers under way, and the checkpoint policy.

pub(crate) mod fetch;
pub(crate) mod loading;
pub(crate) mod rollback;
pub(crate) mod saving;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
pub(crate) mod upload;

use crate::config::NamenodeConfig;
use hadal_env::{Env, Notify};
use hadal_namesystem::Checkpointer;
use hadal_proto::image::ImageOffer;
use hadal_types::{NamespaceInfo, TxId};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use store_fsimage::{ImageCopy, ImageInfo};
use transfer::gentle_rate;

/// The directory of the images.
pub(crate) fn images_dir(dir: &Path) -> PathBuf {
    dir.join("images")
}

/// Describes an image to the NameNode it is sent to.
pub(crate) fn offer_of(info: &ImageInfo) -> ImageOffer {
    ImageOffer {
        txid: info.txid,
        length: info.length,
        digest: u128::from_le_bytes(info.file_digest),
    }
}

/// An image that has arrived in part. After a broken connection the next upload of the same image continues it.
pub(crate) struct Partial<E: Env> {
    pub(crate) offer: ImageOffer,
    pub(crate) copy: ImageCopy<<E as Env>::Disk>,
}

/// State shared by all tasks that save, send or receive images.
pub(crate) struct Images<E: Env> {
    pub(crate) env: E,
    pub(crate) dir: PathBuf,
    pub(crate) info: NamespaceInfo,
    /// How many images are kept.
    pub(crate) retained: usize,
    /// Most bytes per second of one transfer; 0 for no limit.
    pub(crate) bytes_per_second: u64,
    /// The checkpoint period. Work on an image is spread over a part of it.
    period_ms: u64,
    pub(crate) policy: RefCell<Checkpointer>,
    /// The namespace is loaded; before that images are neither accepted nor sent.
    pub(crate) ready: Cell<bool>,
    /// One is being saved; a second one is refused.
    pub(crate) saving: Cell<bool>,
    /// An upload is arriving; a second one is refused.
    pub(crate) receiving: Cell<bool>,
    pub(crate) partial: RefCell<Option<Partial<E>>>,
    /// Number of fetches being served.
    pub(crate) serving: Cell<usize>,
    /// Wakes the checkpointer: an image was published, or the role changed.
    pub(crate) wake: Notify,
    /// The oldest image kept, set when images change and taken by the active NameNode, which then purges older edits.
    pub(crate) oldest_kept: Cell<Option<TxId>>,
}

impl<E: Env> Images<E> {
    pub(crate) fn new(env: E, config: &NamenodeConfig) -> Self {
        let policy = Checkpointer::new(config.checkpoint.clone(), config.peers.len());
        Self {
            env,
            dir: images_dir(&config.dir),
            info: config.namesystem.info.clone(),
            retained: config.images_retained,
            bytes_per_second: config.image_bytes_per_second,
            period_ms: config.checkpoint.period_ms,
            policy: RefCell::new(policy),
            ready: Cell::new(false),
            saving: Cell::new(false),
            receiving: Cell::new(false),
            partial: RefCell::new(None),
            serving: Cell::new(0),
            wake: Notify::new(),
            oldest_kept: Cell::new(None),
        }
    }

    /// Rate in bytes per second at which a checkpoint's image of this length is written and sent.
    pub(crate) fn gentle_rate(&self, length: u64) -> u64 {
        gentle_rate(length, self.period_ms, self.bytes_per_second)
    }

    /// The namespace is loaded; `image` is the txid of the image it came from, 0 for none.
    pub(crate) fn loaded(&self, image: TxId) {
        self.policy.borrow_mut().note_image(self.env.now(), image);
        self.ready.set(true);
    }

    /// This NameNode saved an image.
    pub(crate) fn saved(&self, txid: TxId) {
        self.policy.borrow_mut().note_image(self.env.now(), txid);
        self.wake.notify();
    }
}
