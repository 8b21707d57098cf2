//! Converts a replica that was adopted from HDFS before a writer or a recovery changes it.

use super::Shard;
use crate::common::streams::Owner;
use crate::error::fault_of;
use hadal_env::Env;
use hadal_proto::Fault;
use hadal_types::BlockId;
use std::rc::Rc;
use store_replica::StoreError;

/// How often to check whether a move to another volume has given way.
const RETRY_MS: u64 = 100;
/// A little longer than `hadal client-config` lets Hadoop's clients reuse lent descriptors.
const DESCRIPTOR_CACHE_MS: u64 = 3_100;

/// Copies the block's replica into Hadal's format if it is adopted.
pub(crate) async fn copy_up<E: Env>(shard: &Rc<Shard<E>>, id: BlockId) -> Result<(), Fault> {
    let store = shard.store()?;
    if !store.is_adopted(id) {
        return Ok(());
    }
    let (tx, rx) = async_channel::bounded(1);
    let (owner, stream) = (Rc::clone(shard), shard.open_stream(Owner::internal())?);
    // A separate task, so that the copy continues if the caller stops waiting.
    shard.env.spawn("datanode copy-up", async move {
        let env = &owner.env;
        let copied = loop {
            let is_lent = store.may_be_streamed(id);
            match store.copy_up(id).await {
                Ok(()) if is_lent => {
                    // HDFS's file will not follow the change, and nothing can tell a reader that
                    // skips checksums or seeks past the old end.
                    env.sleep_until(env.now().after_ms(DESCRIPTOR_CACHE_MS))
                        .await;
                    break Ok(());
                }
                Err(StoreError::Moving { .. }) if !tx.is_closed() => {}
                copied => break copied,
            }
            env.sleep_until(env.now().after_ms(RETRY_MS)).await;
        };
        let is_suspect = matches!(
            copied,
            Err(StoreError::Corrupt { .. } | StoreError::Disk(_))
        );
        drop(tx.try_send(copied.map_err(|error| fault_of(&error))));
        drop(stream);
        if is_suspect {
            owner.check_replica(id).await;
        }
    });
    rx.recv().await.map_err(|_| shard.busy(id))?
}
