//! Writes a view of the running namespace, and the block locations, into an image.

use super::memory::MemoryWatch;
use super::{LOG_SECTION, Saved, write_chunk};
use crate::images::saving::ImageSaving;
use crate::images::transfer::{Pace, stopped};
use crate::node::Node;
use bytes::Bytes;
use hadal_env::Env;
use hadal_namesystem::{ImageSource, LocationSource, Section, View};
use hadal_proto::qjournal::LogDigest;
use hadal_types::{FormatVersion, TxId};
use std::cell::Cell;
use std::pin::pin;
use store_fsimage::{ImageError, ImageWriter};

/// The contents of an image that has yet to be written.
pub(super) struct Source<'a, E: Env> {
    node: &'a Node<E>,
    pub(super) txid: TxId,
    /// The value of [`crate::journal::edit_log::EditLog::losses`] at the start.
    pub(super) losses: u64,
    pub(super) version: FormatVersion,
    /// An estimate of the image's length.
    pub(super) image_bytes: u64,
    pub(super) memory: MemoryWatch<'a, E>,
    digest: LogDigest,
    /// `None` while a chunk is being encoded, and after [`Self::release`].
    chunks: Cell<Option<Chunks<E>>>,
}

impl<'a, E: Env> Source<'a, E> {
    /// `digest` is the journal's running digest at the view's txid.
    pub(super) fn new(node: &'a Node<E>, view: View, digest: LogDigest) -> Self {
        Self {
            node,
            txid: view.txid(),
            losses: node.edit_log.losses(),
            version: view.format_version(),
            image_bytes: view.image_bytes(),
            memory: MemoryWatch::start(node, view.image_bytes()),
            digest,
            chunks: Cell::new(Some(Chunks {
                saving: ImageSaving::new(node.env.clone(), ImageSource::new(view.clone()))
                    .within(node.config.namesystem.memory.edits / 2),
                locations: None,
                view,
            })),
        }
    }

    /// Drops the view. It holds the last reference to everything that has changed since it was
    /// taken. Freeing that can be slow, so it is done on another core.
    pub(super) fn release(&self) {
        if let Some(view) = self.chunks.take().map(|chunks| chunks.view) {
            drop(self.node.env.compute(move || drop(view)));
        }
    }

    /// Writes the image and publishes it. Once `stop` returns true, it must keep doing so.
    pub(super) async fn fill(
        &self,
        mut writer: ImageWriter<E::Disk>,
        bytes_per_second: u64,
        stop: &dyn Fn() -> bool,
    ) -> Result<Saved, ImageError> {
        let env = &self.node.env;
        writer.section(LOG_SECTION, false);
        writer.write(Bytes::copy_from_slice(&self.digest.0)).await?;
        let mut stopped = pin!(stopped(env, stop));
        let mut pace = Pace::new(env.now(), bytes_per_second);
        let mut current = None;
        while !stop() {
            let mut chunks = self.chunks.take().expect("only a stop releases the view");
            let next = chunks.next(self.node).await;
            self.chunks.set(Some(chunks));
            let Some((section, chunk)) = next else { break };
            if !self.memory.is_growing() {
                let charged_bytes = pace.piece_bytes().max(chunk.len() as u64);
                pace.after(env, charged_bytes, &mut stopped).await;
            }
            if !stop() {
                write_chunk(&mut writer, &mut current, section, chunk).await?;
            }
            // The calls above may all complete immediately, so yield to let other tasks run between
            // chunks.
            env.yield_now().await;
        }
        self.release();
        if stop() {
            writer.abort().await?;
            return Ok(Saved::Cancelled);
        }
        // Older images and edits are about to be deleted on the strength of this file.
        let mut pace = Pace::for_verification(env.now(), bytes_per_second);
        let wait = async |bytes| {
            if !stop() {
                pace.wait(env, bytes).await;
            }
        };
        let Some(info) = writer.finish_verified(stop, wait).await? else {
            return Ok(Saved::Cancelled);
        };
        tracing::info!("image {} saved: {} bytes", self.txid, info.length);
        Ok(Saved::Published(self.txid))
    }
}

/// Produces all chunks of an image: first the namespace as of the view, then the current block
/// locations.
struct Chunks<E: Env> {
    saving: ImageSaving<E>,
    locations: Option<LocationSource>,
    view: View,
}

impl<E: Env> Chunks<E> {
    async fn next(&mut self, node: &Node<E>) -> Option<(Section, Bytes)> {
        if let Some(chunk) = self.saving.next().await {
            return Some(chunk);
        }
        // If the namespace is being reloaded, finish the image without the locations. DataNodes
        // report them anyway.
        let slot = node.namesystem.borrow();
        let namesystem = slot.as_ref()?;
        let view = &self.view;
        self.locations
            .get_or_insert_with(|| LocationSource::new(view.clone(), namesystem.blocks()))
            .next_chunk(namesystem.blocks())
    }
}
