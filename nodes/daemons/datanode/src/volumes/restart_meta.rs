//! Records which replicas were open when the process shut down for a restart, so that their
//! writers can resume.

use hadal_env::{Disk, Env};
use hadal_types::{Block, BlockId, GenerationStamp};
use std::path::Path;
use store_record::{Contents, Record, RecordError, peek};
use store_replica::ReplicaStore;

/// The maximum number of open replicas recorded per data directory, which is as many as fit in one
/// record. Replicas beyond this limit become RWR after the restart and wait for block recovery.
pub(crate) const REPLICAS_MAX: usize = 160;
/// The size of one replica entry in bytes.
const ENTRY_LEN: usize = 24;
/// The file name of the record in each data directory.
const RECORD: &str = "restarting";

/// Encodes the record of open replicas as little-endian `u64` values. The expiration time comes
/// first, in milliseconds since the Unix epoch. It is followed by the block ID, generation stamp,
/// and acknowledged length of each replica.
fn encode(expires_ms: u64, open: &[Block]) -> Vec<u8> {
    let mut payload = expires_ms.to_le_bytes().to_vec();
    for block in open {
        for word in [block.id.0, block.generation_stamp.0, block.length] {
            payload.extend_from_slice(&word.to_le_bytes());
        }
    }
    payload
}

/// Decodes a record. Returns `None` if it is empty or malformed.
fn decode(payload: &[u8]) -> Option<(u64, Vec<Block>)> {
    let word = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
    let (expires, open) = payload.split_at_checked(8)?;
    let open = open.chunks(ENTRY_LEN).map(|entry| {
        Some(Block {
            id: BlockId(word(entry.get(..8)?)?),
            generation_stamp: GenerationStamp(word(entry.get(8..16)?)?),
            length: word(entry.get(16..24)?)?,
        })
    });
    Some((word(expires)?, open.collect::<Option<_>>()?))
}

async fn write_record<D: Disk>(disk: &D, dir: &Path, payload: &[u8]) -> Result<(), RecordError> {
    let path = dir.join(RECORD);
    let (mut record, contents) = Record::open(disk, &path).await?;
    if contents == Contents::Unreadable {
        record = Record::recreate(disk, &path).await?;
    }
    record.store(payload).await
}

/// Reads the record and clears it. The record must not be reused after a second restart, because
/// the replicas may have changed by then.
async fn take_record<D: Disk>(
    disk: &D,
    dir: &Path,
) -> Result<Option<(u64, Vec<Block>)>, RecordError> {
    let Contents::Present { payload, .. } = peek(disk, &dir.join(RECORD)).await? else {
        return Ok(None);
    };
    let Some(found) = decode(&payload) else {
        return Ok(None);
    };
    write_record(disk, dir, &[]).await?;
    Ok(Some(found))
}

/// Saves a data directory's open replicas and their acknowledged lengths.
pub(crate) async fn save<D: Disk>(
    disk: &D,
    dir: &Path,
    expires_ms: u64,
    mut open: Vec<Block>,
) -> Result<(), RecordError> {
    open.truncate(REPLICAS_MAX);
    write_record(disk, dir, &encode(expires_ms, &open)).await
}

/// After a graceful restart, moves previously open replicas back to the RBW state so that
/// their writers can resume. Does nothing if the restart took too long, because the writers will
/// have given up.
pub(crate) async fn resume<D: Disk>(env: &impl Env, disk: &D, dir: &Path, store: &ReplicaStore<D>) {
    let (expires_ms, open) = match take_record(disk, dir).await {
        Ok(Some(found)) => found,
        Ok(None) => return,
        Err(error) => {
            tracing::warn!(
                "cannot read the list of open replicas in {}: {error}",
                dir.display()
            );
            return;
        }
    };
    if env.wall_ms() >= expires_ms {
        tracing::info!(
            "the restart took longer than datanode.restart_replica_expiration, so open replicas will wait for recovery"
        );
        return;
    }
    for block in open {
        if !store.resume(block.id, block.generation_stamp, block.length) {
            tracing::info!("the writer of {block} cannot resume: the replica has changed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips() {
        let block = |id| Block {
            id: BlockId(id),
            generation_stamp: GenerationStamp(id + 1),
            length: id * 7,
        };
        let open: Vec<Block> = (0..REPLICAS_MAX as u64).map(block).collect();
        let payload = encode(12_345, &open);
        assert!(payload.len() <= store_record::PAYLOAD_MAX);
        assert_eq!(decode(&payload), Some((12_345, open)));
        assert_eq!(decode(&payload[..payload.len() - 1]), None);
        assert_eq!(decode(&[]), None);
        assert_eq!(decode(&encode(9, &[])), Some((9, Vec::new())));
    }
}
