//! Loads the newest image at startup, saves checkpoints and the rollback image, and fetches an
//! image when the journal has been purged.
//!
//! Each section of the image file holds namesystem chunks. The file format does not preserve chunk
//! boundaries, so each chunk is prefixed with its length (`u32`, little-endian). Section 0 holds
//! the journal's running digest at the image's txid. That digest is used to verify that later edits
//! belong to the same log as the image.

pub(crate) mod checkpointer;
pub(crate) mod refetch;
pub(crate) mod upgrade;

use crate::error::RunError;
use crate::images::images_dir;
use crate::images::loading::{ImageLoading, namesystem_of};
use crate::images::saving::ImageSaving;
use crate::images::transfer::{Pace, stopped};
use crate::node::Node;
use bytes::{Buf, BytesMut};
use hadal_env::{Compute, Disk, Env};
use hadal_namesystem::{
    ImageSource, Loaded, LocationSource, Namesystem, NamesystemConfig, Section, View,
};
use hadal_proto::qjournal::LogDigest;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{FormatRange, NamespaceInfo, TxId};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use store_fsimage::{Image, ImageError, ImageWriter, SectionId, newest_read, retain};

/// The section that holds the journal's running digest.
const LOG_SECTION: SectionId = SectionId(0);
/// The maximum accepted chunk size. The namesystem produces chunks of about 256 KiB.
const CHUNK_MAX: usize = 64 << 20;

/// Loads the newest readable image, or an empty namespace if there is none. Also returns the
/// journal's running digest at that point.
pub(crate) async fn load<E: Env>(node: &Rc<Node<E>>) -> Result<(Namesystem, LogDigest), RunError> {
    let config = &node.config;
    let dir = images_dir(&config.dir);
    let disk = node.env.disk();
    ensure_dir(node, &dir).await?;
    let namespace_id = config.namesystem.info.namespace_id;
    let (env, namesystem) = (&node.env, &config.namesystem);
    let found = newest_read(disk, &dir, namespace_id, async |image: Image<E::Disk>| {
        match read(&image, env, namesystem).await {
            Err(RunError::Image(error)) if !matches!(error, ImageError::NoSection { .. }) => {
                Err(error)
            }
            // Every part passed its checksum, but the content is invalid. If the whole-file digest
            // is also wrong, the image is corrupt, so fall back to an older one. Otherwise, report
            // the error, because the image was written by buggy or newer software.
            Err(error) => image.verify().await.map(|()| Err(error)),
            Ok(read) => Ok(Ok(read)),
        }
    });
    let found = found.await?;
    let seed = node.env.random_u64();
    let Some(found) = found else {
        let empty = Namesystem::format(config.namesystem.clone(), config.blocks.clone(), seed);
        node.edit_log.writer.start_log(LogDigest::default());
        node.images.loaded(TxId(0));
        return Ok((empty, LogDigest::default()));
    };
    for skipped in &found.skipped {
        tracing::error!("skipping image {}: {}", skipped.txid, skipped.error);
    }
    let (loaded, digest) = found.image?;
    tracing::info!("image {} loaded", loaded.txid());
    node.edit_log.writer.start_log(digest);
    node.images.loaded(loaded.txid());
    let (namesystem, blocks) = (config.namesystem.clone(), config.blocks.clone());
    let namesystem = namesystem_of(&node.env, namesystem, blocks, seed, loaded).await;
    Ok((namesystem, digest))
}

/// The contents of an image file.
pub struct ImageContents {
    /// The identity of the namespace.
    pub namespace: NamespaceInfo,
    /// The namespace as of the image's txid.
    pub view: View,
}

/// Reads and verifies an image file, regardless of its name or namespace. Does not need a running
/// cluster.
///
/// # Errors
/// Returns [`RunError::Image`] or [`RunError::BrokenImage`] if the image is invalid, or a disk
/// error if it cannot be read.
pub async fn read_image<D: Disk>(
    disk: &D,
    compute: &(impl Compute + Clone),
    path: &Path,
) -> Result<ImageContents, RunError> {
    let image = Image::open_file(disk, path).await?;
    let config = NamesystemConfig {
        formats: FormatRange::KNOWN,
        ..NamesystemConfig::default()
    };
    let (loaded, _) = read(&image, compute, &config).await?;
    Ok(ImageContents {
        namespace: image.info().namespace.clone(),
        view: loaded.view(),
    })
}

async fn ensure_dir<E: Env>(node: &Rc<Node<E>>, dir: &Path) -> Result<(), RunError> {
    node.env.disk().create_dir_all(dir).await?;
    Ok(())
}

async fn read<D: Disk>(
    image: &Image<D>,
    compute: &(impl Compute + Clone),
    config: &NamesystemConfig,
) -> Result<(Loaded, LogDigest), RunError> {
    let txid = image.info().txid;
    let broken_image = |description: String| RunError::BrokenImage {
        txid: txid.0,
        description,
    };
    let mut log: Option<BytesMut> = None;
    let mut loading = ImageLoading::new(compute.clone(), config);
    let (mut at, mut pending) = (None, BytesMut::new());
    let mut contents = image.contents();
    loop {
        let piece = contents.next().await?;
        let piece_section = piece.as_ref().map(|(id, _)| *id);
        if piece_section != at && !pending.is_empty() {
            let section = at.and_then(section_of);
            return Err(broken_image(format!(
                "section {section:?} ends in the middle of a chunk"
            )));
        }
        at = piece_section;
        let Some((id, piece)) = piece else { break };
        if id == LOG_SECTION {
            log.get_or_insert_default().extend_from_slice(&piece);
            continue;
        }
        let Some(section) = section_of(id) else {
            continue;
        };
        pending.extend_from_slice(&piece);
        while pending.len() >= 4 {
            let length = u32::from_le_bytes(
                pending[..4]
                    .try_into()
                    .expect("the slice is four bytes long"),
            ) as usize;
            if length > CHUNK_MAX {
                return Err(broken_image(format!(
                    "a chunk of {length} bytes exceeds the limit of {CHUNK_MAX}"
                )));
            }
            if pending.len() < 4 + length {
                break;
            }
            pending.advance(4);
            let chunk = pending.split_to(length).freeze();
            let fed = loading.feed(section, chunk).await;
            fed.map_err(|error| broken_image(error.to_string()))?;
        }
    }
    let log = log.ok_or(ImageError::NoSection {
        txid,
        section: LOG_SECTION,
    })?;
    let digest: [u8; 16] = log
        .as_ref()
        .try_into()
        .map_err(|_| broken_image("the journal digest is not 16 bytes long".into()))?;
    let loaded = loading.finish().await;
    let loaded = loaded.map_err(|error| broken_image(error.to_string()))?;
    Ok((loaded, LogDigest(digest)))
}

/// Returns the namesystem section with this ID, or `None` for sections added by newer versions,
/// which are skipped.
fn section_of(id: SectionId) -> Option<Section> {
    let number = u8::try_from(id.0).ok();
    number.and_then(Section::from_u8)
}

/// Saves an image of all edits applied so far, once they are committed (`-saveNamespace`). The
/// image is written from a snapshot, so edits can continue in the meantime.
///
/// The request is rejected if this NameNode has not read to the end of the journal. Operators start
/// new journals from these images, so any edits missing from the image would be lost.
pub(crate) async fn save_namespace<E: Env>(node: Rc<Node<E>>) -> Result<TxId, Fault> {
    if node
        .namesystem
        .borrow()
        .as_ref()
        .is_some_and(|it| !it.in_safe_mode())
    {
        return Err(Fault::new(
            FaultClass::InvalidArgument,
            "Safe mode should be turned ON in order to create namespace image.",
        ));
    }
    save_unless_busy(&node).await
}

/// Saves an image if there is none, so that a cluster can be backed up before its first checkpoint.
/// Unlike HDFS, Hadal writes no image when it is formatted.
pub(crate) async fn ensure_image<E: Env>(node: &Rc<Node<E>>) -> Result<(), Fault> {
    let images = store_fsimage::list(node.env.disk(), &node.images.dir).await;
    // The caller runs into the same error, and reports it.
    if images.is_ok_and(|images| images.is_empty()) {
        save_unless_busy(node).await?;
    }
    Ok(())
}

async fn save_unless_busy<E: Env>(node: &Rc<Node<E>>) -> Result<TxId, Fault> {
    if node.images.saving.replace(true) {
        return Err(
            Fault::new(FaultClass::Busy, "an image is already being saved").with_value(1000),
        );
    }
    let saved = save(node).await;
    node.images.saving.set(false);
    saved
}

async fn save<E: Env>(node: &Rc<Node<E>>) -> Result<TxId, Fault> {
    let rejection = {
        let slot = node.namesystem.borrow();
        match slot.as_ref() {
            None => Some(Fault::new(
                FaultClass::Retry,
                "the NameNode is starting; try again",
            )),
            Some(namesystem) if !namesystem.has_caught_up() => Some(Fault::new(
                FaultClass::Retry,
                "the journal has not been fully read yet, so the image would be missing edits; try again",
            )),
            Some(_) => None,
        }
    };
    if let Some(fault) = rejection {
        return Err(fault);
    }
    let (view, digest) = node.view_with_digest().ok_or_else(|| {
        Fault::new(
            FaultClass::Retry,
            "edits are waiting to be written to the journal; try again",
        )
        .with_value(100)
    })?;
    let txid = view.txid();
    let losses = node.edit_log.losses();
    node.until_committed(txid, losses).await?;
    match write(node, view, digest, 0, &|| false).await? {
        Saved::Published(txid) => Ok(txid),
        Saved::Cancelled => unreachable!("`stop` is always false"),
    }
}

/// The outcome of saving an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Saved {
    /// The image is durable and published.
    Published(TxId),
    /// The save was canceled, and the incomplete file was removed.
    Cancelled,
}

/// Checkpoints a standby by saving an image of all applied edits, which are already committed.
///
/// `stop` is checked between chunks, so that a checkpoint never delays a promotion. Disk writes are
/// never interrupted, because an aborted write could be mistaken for a disk failure. The write is
/// throttled (`namenode.image_transfer_rate`) to leave CPU and disk capacity for other processes on
/// the machine.
pub(crate) async fn save_standby<E: Env>(
    node: &Rc<Node<E>>,
    stop: &dyn Fn() -> bool,
) -> Result<Saved, Fault> {
    if node.images.saving.replace(true) {
        return Err(Fault::new(
            FaultClass::Busy,
            "an image is already being saved",
        ));
    }
    let saved = match node.view_with_digest() {
        Some((view, digest)) if !stop() => {
            let rate = node.images.checkpoint_rate(view.image_bytes());
            write(node, view, digest, rate, stop).await
        }
        _ => Ok(Saved::Cancelled),
    };
    node.images.saving.set(false);
    saved
}

async fn write<E: Env>(
    node: &Rc<Node<E>>,
    view: View,
    digest: LogDigest,
    bytes_per_second: u64,
    stop: &dyn Fn() -> bool,
) -> Result<Saved, Fault> {
    let txid = view.txid();
    let last = view.clone();
    let written = write_image(node, view, digest, bytes_per_second, stop).await;
    // This view holds the last reference to everything that was deleted after it was taken. Freeing
    // that data can be slow, so do it on another core.
    drop(node.env.compute(move || drop(last)));
    let written = written.map_err(|error| Fault::new(FaultClass::DiskFailed, error.to_string()))?;
    if matches!(written, Saved::Published(_)) {
        node.images.saved(txid);
        if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
            namesystem.set_last_checkpoint(txid);
        }
    }
    Ok(written)
}

async fn write_image<E: Env>(
    node: &Rc<Node<E>>,
    view: View,
    digest: LogDigest,
    bytes_per_second: u64,
    stop: &dyn Fn() -> bool,
) -> Result<Saved, ImageError> {
    let (disk, dir) = (node.env.disk(), images_dir(&node.config.dir));
    let (info, txid) = (&node.config.namesystem.info, view.txid());
    let writer = ImageWriter::create(disk, &dir, info, txid, view.format_version()).await?;
    let saved = fill(node, writer, view, digest, bytes_per_second, stop).await?;
    if matches!(saved, Saved::Published(_)) {
        let oldest = retain(disk, &dir, node.config.images_retained).await?;
        node.images.oldest_kept.set(oldest);
    }
    Ok(saved)
}

/// Writes the contents of an image and publishes it.
pub(crate) async fn fill<E: Env>(
    node: &Rc<Node<E>>,
    mut writer: ImageWriter<E::Disk>,
    view: View,
    digest: LogDigest,
    bytes_per_second: u64,
    stop: &dyn Fn() -> bool,
) -> Result<Saved, ImageError> {
    let (env, txid) = (&node.env, view.txid());
    writer.section(LOG_SECTION, false);
    writer
        .write(bytes::Bytes::copy_from_slice(&digest.0))
        .await?;
    let mut chunks = Chunks {
        saving: ImageSaving::new(env.clone(), ImageSource::new(view.clone())),
        locations: None,
        view,
    };
    let mut stopped = pin!(stopped(env, stop));
    let mut pace = Pace::new(env.now(), bytes_per_second);
    let mut current = None;
    while let Some((section, chunk)) = chunks.next(node).await {
        let charged_bytes = pace.piece_bytes().max(chunk.len() as u64);
        let paced = pace.after(env, charged_bytes, &mut stopped).await;
        if paced.is_none() || stop() {
            writer.abort().await?;
            return Ok(Saved::Cancelled);
        }
        write_chunk(&mut writer, &mut current, section, chunk).await?;
        // The calls above may all complete immediately, so yield to let other tasks run between
        // chunks.
        env.yield_now().await;
    }
    let Some(info) = writer.finish_unless(stop).await? else {
        return Ok(Saved::Cancelled);
    };
    tracing::info!("image {txid} saved: {} bytes", info.length);
    Ok(Saved::Published(txid))
}

/// Appends a chunk, and first starts its section unless that is the `current` one.
async fn write_chunk<D: Disk>(
    writer: &mut ImageWriter<D>,
    current: &mut Option<Section>,
    section: Section,
    chunk: bytes::Bytes,
) -> Result<(), ImageError> {
    if *current != Some(section) {
        writer.section(SectionId(u32::from(section as u8)), section.is_side());
        *current = Some(section);
    }
    if section.is_side() || !chunk.is_empty() {
        let length = u32::try_from(chunk.len()).expect("chunks are much smaller than 4 GiB");
        writer
            .write(bytes::Bytes::copy_from_slice(&length.to_le_bytes()))
            .await?;
        writer.write(chunk).await?;
    }
    Ok(())
}

/// Writes the image of a namespace that has no journal or block locations yet.
pub(crate) async fn write_first_image<E: Env>(
    env: &E,
    dir: &Path,
    info: &NamespaceInfo,
    view: View,
) -> Result<(), RunError> {
    let (txid, version) = (view.txid(), view.format_version());
    let mut writer = ImageWriter::create(env.disk(), dir, info, txid, version).await?;
    writer.section(LOG_SECTION, false);
    writer.write(LogDigest::default().0.to_vec().into()).await?;
    let mut saving = ImageSaving::new(env.clone(), ImageSource::new(view));
    let mut current = None;
    while let Some((section, chunk)) = saving.next().await {
        write_chunk(&mut writer, &mut current, section, chunk).await?;
    }
    writer.finish().await?;
    Ok(())
}

/// Produces all chunks of an image: first the namespace as of the view, then the current block
/// locations.
struct Chunks<E: Env> {
    saving: ImageSaving<E>,
    locations: Option<LocationSource>,
    view: View,
}

impl<E: Env> Chunks<E> {
    async fn next(&mut self, node: &Node<E>) -> Option<(Section, bytes::Bytes)> {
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
