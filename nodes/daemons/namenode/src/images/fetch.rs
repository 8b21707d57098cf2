//! The client and server sides of fetching an image from a NameNode, used by `-bootstrapStandby`
//! and by operators.

use super::transfer::{self, SendError};
use super::{Images, offer_of};
use crate::config::NamenodePeer;
use crate::error::FetchError;
use hadal_env::{Conn, Disk, Env, Expect, Net, within};
use hadal_proto::frame::FrameKind;
use hadal_proto::image::{
    GetImage, ImageOffer, ImageProtocol, ImageReply, Request as Call, Response,
};
use hadal_proto::{DecodeError, Fault, FaultClass, Protocol, encode};
use hadal_quic::{CallClient, CallError, ReadResponder, open_read};
use hadal_types::{FormatVersion, HaState, NamespaceInfo, Role, TxId};
use std::path::Path;
use std::rc::Rc;
use store_fsimage::{Image, ImageCopy, image_name, list_rollback, newest, rollback_image_name};

/// The maximum number of fetches served concurrently.
pub(crate) const SERVING_MAX: usize = 2;
/// How long a client should wait before retrying when `SERVING_MAX` is reached.
const BUSY_MS: u64 = 5_000;
/// How many attempts in a row may make no progress. Each resumes where the previous one stopped.
const ATTEMPTS: u32 = 10;
/// How long to wait for other fetches to finish, each of which can take minutes.
const QUEUE_TIMEOUT_MS: u64 = 600_000;
/// The delay between attempts.
const RETRY_MS: u64 = 500;
/// The longest delay that a busy NameNode may request.
const PAUSE_MAX_MS: u64 = 10_000;
/// How long to wait for the first response. The other NameNode verifies the whole image first.
const OPEN_TIMEOUT_MS: u64 = 600_000;

/// Serves one fetch.
pub(crate) async fn serve<E: Env, C: Conn>(images: Rc<Images<E>>, stream: ReadResponder<C>) {
    if images.serving.get() >= SERVING_MAX {
        let reason = "other images are being fetched; try again";
        let busy = Fault::new(FaultClass::Busy, reason).with_value(BUSY_MS);
        return stream.refuse(busy).await;
    }
    images.serving.set(images.serving.get() + 1);
    serve_one(&images, stream).await;
    images.serving.set(images.serving.get() - 1);
}

async fn serve_one<E: Env, C: Conn>(images: &Rc<Images<E>>, stream: ReadResponder<C>) {
    let image = match open_requested_image(images, stream.header()).await {
        Ok(image) => image,
        Err(fault) => return stream.refuse(fault).await,
    };
    let reply = ImageReply {
        info: images.info.clone(),
        offer: image.as_ref().map(|(image, _)| offer_of(image.info())),
    };
    let accepting = stream.accept(&reply);
    let Some(Ok(mut sender)) = within(&images.env, transfer::STALL_MS, accepting).await else {
        return;
    };
    let Some((image, offset)) = image else {
        return sender.finish();
    };
    let rate = images.bytes_per_second;
    let sent = transfer::send(&images.env, &image, &mut sender, offset, rate, &|| false).await;
    match sent {
        Ok(()) => {}
        Err(SendError::Image(error)) => {
            tracing::error!("image {} cannot be read: {error}", image.info().txid);
            let fault = Fault::new(FaultClass::Corrupt, error.to_string());
            let fault = encode(&fault, sender.version());
            let abort = sender.send(FrameKind::Abort, 0, 0, fault, &mut []);
            let sent = within(&images.env, transfer::STALL_MS, abort).await;
            if sent.is_some_and(|sent| sent.is_ok()) {
                sender.finish();
            }
        }
        Err(error) => tracing::debug!("an image fetch did not complete: {error:?}"),
    }
}

type RequestedImage<E> = Option<(Image<<E as Env>::Disk>, u64)>;

/// Opens and verifies the requested image, and returns it with the offset to start from. Returns
/// `None` if there is no image yet.
async fn open_requested_image<E: Env>(
    images: &Images<E>,
    header: Result<GetImage, DecodeError>,
) -> Result<RequestedImage<E>, Fault> {
    let request = header.map_err(|error| Fault::new(FaultClass::BadRequest, error.to_string()))?;
    if !images.ready.get() {
        let reason = "the NameNode is starting; try again";
        return Err(Fault::new(FaultClass::Retry, reason));
    }
    let namespace_id = images.info.namespace_id;
    if request.namespace_id != 0 && request.namespace_id != namespace_id {
        return Err(Fault::new(
            FaultClass::IdentityMismatch,
            format!(
                "this is namespace {namespace_id}, not {}",
                request.namespace_id
            ),
        ));
    }
    let disk = images.env.disk();
    let unreadable =
        |error: store_fsimage::ImageError| Fault::new(FaultClass::Corrupt, error.to_string());
    let image = if request.txid == TxId(0) {
        newest(disk, &images.dir, namespace_id)
            .await
            .map_err(unreadable)?
            .map(|found| found.image)
    } else {
        let (dir, txid) = (&images.dir, request.txid);
        let ordinary = store_fsimage::list(disk, dir).await.map_err(unreadable)?;
        let for_rollback = list_rollback(disk, dir).await.map_err(unreadable)?;
        let opened = if ordinary.iter().any(|image| image.txid == txid) {
            Image::open(disk, dir, txid, namespace_id).await
        } else if for_rollback.contains(&txid) {
            Image::open_rollback(disk, dir, txid, namespace_id).await
        } else {
            let reason = format!("there is no image {txid}");
            return Err(Fault::new(FaultClass::NotFound, reason));
        };
        let image = opened.map_err(unreadable)?;
        image.verify().await.map_err(unreadable)?;
        Some(image)
    };
    let Some(image) = image else { return Ok(None) };
    if request.offset > image.info().length {
        return Err(Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "image {} has only {} bytes, but offset {} was requested",
                image.info().txid,
                image.info().length,
                request.offset
            ),
        ));
    }
    Ok(Some((image, request.offset)))
}

/// A NameNode's description of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Description {
    /// The identity of the NameNode's namespace.
    pub info: NamespaceInfo,
    /// The NameNode's HA state.
    pub state: HaState,
    /// The last edit that the NameNode knows to be committed.
    pub committed: TxId,
    /// The format version of the NameNode's namespace.
    pub format: FormatVersion,
    /// The starting txid of the upgrade for which the NameNode has a rollback image, if any.
    pub rollback_image: Option<TxId>,
    /// The newest format version that both the caller and the NameNode support.
    pub negotiated_version: FormatVersion,
}

/// Queries a NameNode for its identity and state.
///
/// # Errors
/// Returns the NameNode's fault, or the reason it did not respond.
pub async fn describe<E: Env>(env: &E, peer: &NamenodePeer) -> Result<Description, CallError> {
    let expect = Expect::node(Role::Namenode, peer.name.clone());
    let conn = env.net().connect(&peer.address, &expect).await?;
    let response = CallClient::<ImageProtocol>::call_once(&conn, &Call::Describe).await;
    let Response::Description {
        info,
        state,
        committed,
        format,
        rollback_image,
    } = response?;
    Ok(Description {
        info,
        state,
        committed,
        format,
        rollback_image,
        negotiated_version: conn.version(),
    })
}

/// An image that was fetched and published.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched {
    /// The identity of the namespace.
    pub info: NamespaceInfo,
    /// The image, or `None` if the NameNode does not have one yet.
    pub image: Option<ImageOffer>,
}

/// Fetches a NameNode's newest image into an existing directory (`dfsadmin -fetchImage`,
/// `namenode -bootstrapStandby`). On success, the image is verified, durable, and stored under its
/// final name. The image must belong to the namespace `namespace_id`. Pass 0 to accept any
/// namespace.
///
/// If the connection breaks, the transfer resumes where it stopped.
///
/// # Errors
/// Returns a [`FetchError`] if the image cannot be fetched.
pub async fn fetch_image<E: Env>(
    env: &E,
    dir: &Path,
    from: &NamenodePeer,
    namespace_id: u64,
) -> Result<Fetched, FetchError> {
    fetch(env, dir, from, namespace_id, Wanted::Newest).await
}

/// Like [`fetch_image`], but returns no image unless the newest one includes edits after `txid`.
pub(crate) async fn fetch_image_after<E: Env>(
    env: &E,
    dir: &Path,
    from: &NamenodePeer,
    namespace_id: u64,
    txid: TxId,
) -> Result<Fetched, FetchError> {
    fetch(env, dir, from, namespace_id, Wanted::NewestAfter(txid)).await
}

/// Selects the image to fetch.
#[derive(Clone, Copy)]
enum Wanted {
    Newest,
    NewestAfter(TxId),
    Exactly(TxId),
}

/// Fetches the rollback image for the rolling upgrade that started at edit `txid`. Does nothing if
/// the NameNode no longer has the image because the upgrade has ended.
pub(crate) async fn fetch_rollback_image<E: Env>(
    env: &E,
    dir: &Path,
    from: &NamenodePeer,
    namespace_id: u64,
    txid: TxId,
) -> Result<(), FetchError> {
    match fetch(env, dir, from, namespace_id, Wanted::Exactly(txid)).await {
        Err(FetchError::Refused { fault, .. }) if fault.class == FaultClass::NotFound => {
            return Ok(());
        }
        fetched => fetched?,
    };
    let disk = env.disk();
    let (fetched, name) = (image_name(txid), rollback_image_name(txid));
    let renamed = async {
        disk.rename(&dir.join(fetched), &dir.join(name)).await?;
        disk.sync_dir(dir).await
    };
    renamed.await.map_err(|error| FetchError::Refused {
        name: from.name.clone(),
        fault: Fault::new(FaultClass::DiskFailed, error.to_string()),
    })
}

async fn fetch<E: Env>(
    env: &E,
    dir: &Path,
    from: &NamenodePeer,
    namespace_id: u64,
    wanted: Wanted,
) -> Result<Fetched, FetchError> {
    let mut partial: Option<(ImageOffer, ImageCopy<E::Disk>)> = None;
    let mut reason = String::new();
    let mut pause_ms = RETRY_MS;
    let queue_deadline = env.now().after_ms(QUEUE_TIMEOUT_MS);
    let (mut attempts, mut furthest) = (0, 0);
    while attempts < ATTEMPTS {
        attempts += 1;
        if !reason.is_empty() {
            let pause_ms = std::mem::replace(&mut pause_ms, RETRY_MS);
            env.sleep_until(env.now().after_ms(pause_ms)).await;
        }
        match attempt_fetch(env, dir, from, namespace_id, wanted, &mut partial).await {
            Ok(Some(fetched)) => return Ok(fetched),
            Ok(None) => reason = "the stream ended prematurely".into(),
            Err(CallError::Fault(fault)) if !fault.is_retriable() => {
                if let Some((_, copy)) = partial.take() {
                    // A failure to remove the partial file must not mask the original error.
                    let _ = copy.abort().await;
                }
                return Err(FetchError::Refused {
                    name: from.name.clone(),
                    fault,
                });
            }
            Err(error) => {
                if let CallError::Fault(fault) = &error {
                    pause_ms = fault.value.clamp(RETRY_MS, PAUSE_MAX_MS);
                    if fault.class == FaultClass::Busy && env.now() < queue_deadline {
                        attempts = 0;
                    }
                }
                reason = error.to_string();
            }
        }
        tracing::warn!("failed to fetch an image from {}: {reason}", from.name);
        if let Some((_, copy)) = &partial
            && copy.offset() > furthest
        {
            (attempts, furthest) = (0, copy.offset());
        }
    }
    if let Some((_, copy)) = partial.take() {
        let _ = copy.abort().await;
    }
    Err(FetchError::Unreachable {
        name: from.name.clone(),
        address: from.address.to_string(),
        reason,
    })
}

/// Makes one attempt. Returns `Ok(None)` if the stream ended prematurely.
async fn attempt_fetch<E: Env>(
    env: &E,
    dir: &Path,
    from: &NamenodePeer,
    namespace_id: u64,
    wanted: Wanted,
    partial: &mut Option<(ImageOffer, ImageCopy<E::Disk>)>,
) -> Result<Option<Fetched>, CallError> {
    let local = |error: store_fsimage::ImageError| {
        CallError::Fault(Fault::new(FaultClass::DiskFailed, error.to_string()))
    };
    let expect = Expect::node(Role::Namenode, from.name.clone());
    let conn = env.net().connect(&from.address, &expect).await?;
    let in_progress = partial.as_ref();
    let txid = match wanted {
        Wanted::Exactly(txid) => txid,
        Wanted::Newest | Wanted::NewestAfter(_) => TxId(0),
    };
    let request = GetImage {
        namespace_id,
        txid: in_progress.map_or(txid, |(offer, _)| offer.txid),
        offset: in_progress.map_or(0, |(_, copy)| copy.offset()),
    };
    let protocol = ImageProtocol::ID;
    let opening = open_read::<_, _, ImageReply>(&conn, protocol, &request);
    let Some(opened) = within(env, OPEN_TIMEOUT_MS, opening).await else {
        return Ok(None);
    };
    let (reply, mut frames) = match opened {
        // The source deleted the partially fetched image after saving a newer one, so start over
        // with the newest.
        Err(CallError::Fault(fault))
            if fault.class == FaultClass::NotFound && in_progress.is_some() =>
        {
            if let Some((_, copy)) = partial.take() {
                copy.abort().await.map_err(local)?;
            }
            return Ok(None);
        }
        opened => opened?,
    };
    let is_wanted =
        |offer: &ImageOffer| !matches!(wanted, Wanted::NewestAfter(txid) if offer.txid <= txid);
    let Some(offer) = reply.offer.filter(is_wanted) else {
        return Ok(Some(Fetched {
            info: reply.info,
            image: None,
        }));
    };
    transfer::check_offer(&offer).map_err(CallError::Fault)?;
    match partial {
        Some((in_progress, _)) if *in_progress == offer => {}
        Some(_) => {
            let reason = format!("image {} changed during the transfer", offer.txid);
            return Err(CallError::Fault(Fault::new(FaultClass::Corrupt, reason)));
        }
        None => {
            let disk = env.disk();
            let copy = ImageCopy::create(disk, dir, offer.txid)
                .await
                .map_err(local)?;
            *partial = Some((offer.clone(), copy));
        }
    }
    let (_, copy) = partial
        .as_mut()
        .expect("the partial image was created above");
    let received = transfer::take(env, &mut frames, copy, &offer).await;
    if !received.map_err(CallError::Fault)? {
        return Ok(None);
    }
    let (_, copy) = partial.take().expect("the partial image was created above");
    copy.finish(reply.info.namespace_id, offer.digest.to_le_bytes())
        .await
        .map_err(|error| {
            let class = match error {
                store_fsimage::ImageError::Disk(_) => FaultClass::DiskFailed,
                _ => FaultClass::Corrupt,
            };
            CallError::Fault(Fault::new(class, error.to_string()))
        })?;
    env.disk()
        .sync_dir(dir)
        .await
        .map_err(|error| local(error.into()))?;
    Ok(Some(Fetched {
        info: reply.info,
        image: Some(offer),
    }))
}
