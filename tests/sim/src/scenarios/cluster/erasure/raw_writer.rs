//! A faulty client. It speaks the protocols directly, to write what the client library never would.

use super::owner::{Owner, STRIPED};
use super::{BLOCK_BYTES, REPLICATION, code};
use crate::env::SimEnv;
use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_client_core::ClientError;
use hadal_env::{Expect, Net, Runtime};
use hadal_proto::Protocol;
use hadal_proto::client::{ReplicaTarget, Request, Response};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{TransferProtocol, WriteBlock, WriteStage};
use hadal_quic::open_append;
use hadal_types::{Block, Role};
use snapshot_model::Checked;
use std::pin::pin;
use std::time::Duration;
use store_record::checksum::crc32c;

const BYTES_PER_CHECKSUM: usize = 512;
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_ATTEMPTS: u32 = 5;
const CLOSE_INTERVAL: Duration = Duration::from_millis(100);

/// What is wrong with a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    /// The first parity block has wrong bytes and valid checksums.
    ForgedParity,
    /// In addition, the first data block is never written, so it has no fingerprint.
    ForgedParityAndNoFirstBlock,
    /// The writer tries to close the file with only its data blocks.
    NoParity,
    /// The writer dies after sending a different amount of each member.
    Ragged,
}

/// Sends `bytes` and a frame of kind `last`, and waits for the acknowledgment.
async fn write_member(
    env: &SimEnv,
    target: &ReplicaTarget,
    header: &WriteBlock,
    bytes: Bytes,
    last: FrameKind,
) -> Checked {
    let address = target.address_for(header.block.id).ok_or("invalid port")?;
    let expect = Expect::node(Role::Datanode, target.name.clone());
    let conn = env.net().connect(address, &expect).await;
    let conn = conn.map_err(|error| error.to_string())?;
    let opened = open_append(&conn, TransferProtocol::ID, header).await;
    let (mut sender, mut acks) = opened.map_err(|error| error.to_string())?;
    let chunks = bytes.chunks(BYTES_PER_CHECKSUM);
    let checksums: Bytes = chunks.flat_map(|it| crc32c(it).to_le_bytes()).collect();
    let end = (last, bytes.len() as u64, Bytes::new(), Bytes::new());
    let mut sequence = None;
    for (kind, offset, aux, payload) in [(FrameKind::Data, 0, checksums, bytes), end] {
        let sent = sender.send(kind, 0, offset, aux, &mut [payload]).await;
        sequence = Some(sent.map_err(|error| error.to_string())?);
    }
    if last == FrameKind::Finish {
        sender.finish();
    }
    while let Some(ack) = acks.next().await.map_err(|error| error.to_string())? {
        if let Some(fault) = ack.fault {
            return Err(fault.to_string());
        }
        if ack.sequence >= sequence {
            return Ok(());
        }
    }
    Err("the DataNode closed the stream".into())
}

impl Owner {
    /// Writes a striped file that consists of one flawed group. Returns its path.
    pub async fn create_flawed(&mut self, length: u64, flaw: Flaw) -> Checked<String> {
        let length = length.clamp(1, u64::from(self.bed.policy.data()) * BLOCK_BYTES);
        let (path, bytes) = self.new_file(STRIPED, length);
        self.note(format!("writing {length} bytes to {path} ({flaw:?})"));
        let result = self.write_flawed(&path, &bytes, flaw).await;
        let is_closed = self.tolerate(result)? == Some(true);
        self.finish_change(&path, &bytes, 0, is_closed).await?;
        Ok(path)
    }

    /// Returns whether the NameNode let the writer close the file.
    async fn write_flawed(
        &mut self,
        path: &str,
        bytes: &[u8],
        flaw: Flaw,
    ) -> Result<bool, ClientError> {
        let (dfs, world, policy) = (&self.link.dfs, &self.bed.world, self.bed.policy);
        let pool = dfs.server_defaults().await?.pool;
        let create = Request::Create {
            path: path.into(),
            permission: 0o644,
            overwrite: false,
            must_exist: false,
            create_parent: false,
            replication: REPLICATION,
            block_size: BLOCK_BYTES,
            first_block: false,
            writer_host: None,
            unmasked: None,
            storage_policy: None,
            ec_policy: None,
        };
        dfs.call(create).await?;
        let inode = dfs.file_status(path).await?.inode;
        let add_block = Request::AddBlock {
            path: path.into(),
            inode,
            previous: None,
            exclude: Vec::new(),
            favored: Vec::new(),
            writer_host: None,
            avoids_writer: false,
        };
        let located = match dfs.call(add_block).await? {
            Response::LocatedBlock { block: Some(block) } => block,
            other => panic!("AddBlock returned {other:?}"),
        };
        let env = world.env_of(self.link.node);
        let mut members = code::stripe(policy, bytes);
        for member in located.group.expect("the file is striped").members {
            let (index, target) = (member.index, member.target);
            let mut bytes = std::mem::take(&mut members[usize::from(index)]);
            let (id, mut last) = (located.block.id.internal(index), FrameKind::Finish);
            match flaw {
                Flaw::ForgedParity | Flaw::ForgedParityAndNoFirstBlock
                    if index == policy.data() =>
                {
                    code::forge(&mut bytes);
                    self.bed.model().record_forgery(id);
                }
                Flaw::ForgedParityAndNoFirstBlock if index == 0 => bytes.clear(),
                Flaw::NoParity if index >= policy.data() => bytes.clear(),
                Flaw::Ragged => {
                    bytes.truncate(self.link.rng.range(0, 2 * bytes.len() as u64) as usize);
                    last = FrameKind::Flush;
                }
                _ => {}
            }
            if bytes.is_empty() {
                continue;
            }
            let header = WriteBlock {
                pool: pool.clone(),
                block: Block {
                    id,
                    ..located.block
                },
                stage: WriteStage::Create,
                storage: target.storage,
                storage_type: target.storage_type,
                targets: Vec::new(),
                bytes_per_checksum: BYTES_PER_CHECKSUM as u32,
                writer_crc: None,
                client: dfs.client_id(),
                sync_on_close: true,
                tolerates_pauses: false,
                expected_length: BLOCK_BYTES,
                token: located.token.clone(),
                trace: None,
                upstream: Vec::new(),
            };
            let write = pin!(write_member(&env, &target, &header, bytes.into(), last));
            let reason = match select(write, pin!(world.sleep(WRITE_TIMEOUT))).await {
                Either::Left((Ok(()), _)) => continue,
                Either::Left((Err(reason), _)) => reason,
                Either::Right(_) => "timed out".to_owned(),
            };
            let message = format!("cannot write {id} to {}: {reason}", target.name);
            return Err(ClientError::Protocol(message));
        }
        if flaw == Flaw::Ragged {
            return Ok(false);
        }
        let complete = Request::Complete {
            path: path.into(),
            inode,
            last: Some(Block {
                length: bytes.len() as u64,
                ..located.block
            }),
        };
        for _ in 0..CLOSE_ATTEMPTS {
            world.sleep(CLOSE_INTERVAL).await;
            if matches!(
                dfs.call(complete.clone()).await?,
                Response::Flag { value: true }
            ) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
