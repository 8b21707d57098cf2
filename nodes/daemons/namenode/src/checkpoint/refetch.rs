//! Fetches a newer image for a standby that needs edits which have been purged from the journal.

use crate::config::NamenodePeer;
use crate::images::fetch::{describe, fetch_image_after, fetch_rollback_image};
use crate::node::Node;
use hadal_env::{Env, within};
use hadal_namesystem::Namesystem;
use hadal_types::TxId;
use std::rc::Rc;
use store_fsimage::retain;

/// The interval between checks for missing edits.
const POLL_MS: u64 = 1_000;
/// The longest delay between attempts. The delay doubles after each attempt, because every request
/// makes the other NameNode read its image.
const RETRY_MAX_MS: u64 = 16_000;
/// The timeout for a `Describe` call to another NameNode.
const RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Runs forever. Once an image has been fetched, the role loop reloads the namespace from it.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>) {
    let mut pause_ms = POLL_MS;
    loop {
        node.env
            .sleep_until(node.env.now().after_ms(pause_ms))
            .await;
        let applied = node.namesystem.borrow().as_ref().map(Namesystem::committed);
        let images = &node.images;
        let Some(applied) = applied.filter(|_| node.edit_log.missing().is_some()) else {
            pause_ms = POLL_MS;
            continue;
        };
        // A concurrent save or upload could write the same file, or remove the partial one.
        if images.saving.get() || images.receiving.replace(true) {
            continue;
        }
        images.saving.set(true);
        for peer in &node.config.peers {
            match fetch(&node, peer, applied).await {
                Ok(txid) => {
                    tracing::info!("fetched image {txid} from {}", peer.name);
                    node.env.count_event("images fetched after a purge");
                    images.fetched.set(Some(txid));
                    break;
                }
                Err(reason) => tracing::warn!("cannot get an image from {}: {reason}", peer.name),
            }
        }
        images.saving.set(false);
        images.receiving.set(false);
        pause_ms = (2 * pause_ms).min(RETRY_MAX_MS);
    }
}

/// Fetches the peer's newest image if it includes edits after `applied`, and returns its txid.
async fn fetch<E: Env>(node: &Node<E>, peer: &NamenodePeer, applied: TxId) -> Result<TxId, String> {
    let (env, images) = (&node.env, &node.images);
    let description = within(env, RESPONSE_TIMEOUT_MS, describe(env, peer)).await;
    let description = description
        .ok_or("no response")?
        .map_err(|error| error.to_string())?;
    if description.info != images.info {
        return Err("its namespace or rollback history differs from this NameNode's".into());
    }
    let interrupted_upload = images.partial.take();
    if let Some(partial) = interrupted_upload {
        partial
            .copy
            .abort()
            .await
            .map_err(|error| error.to_string())?;
    }
    let (dir, namespace_id) = (&images.dir, images.info.namespace_id);
    // A NameNode normally writes its rollback image when it applies the edit that starts the
    // upgrade, but this NameNode is about to skip that edit.
    if let Some(upgrade) = description.rollback_image.filter(|txid| *txid > applied) {
        let fetched = fetch_rollback_image(env, dir, peer, namespace_id, upgrade).await;
        fetched.map_err(|error| error.to_string())?;
    }
    let fetched = fetch_image_after(env, dir, peer, namespace_id, applied).await;
    let image = fetched.map_err(|error| error.to_string())?.image;
    let image = image.ok_or_else(|| format!("it has no image after txid {applied}"))?;
    if let Err(error) = retain(env.disk(), dir, images.retained).await {
        tracing::warn!("cannot remove old images: {error}");
    }
    Ok(image.txid)
}
