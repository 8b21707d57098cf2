//! Asks DataNodes for the length of the last block of an open file, which the NameNode does not know.
//!
//! In HDFS the reader asks a DataNode through another protocol. Here the answer to getBlockLocations already contains
//! the length. So clients without that protocol can also read what was flushed.

use crate::namenode::open;
use hadal_client::TokioRuntime;
use hadal_env::Expect;
use hadal_proto::FaultClass;
use hadal_proto::client::{LocatedBlock, LocatedBlocks, ReplicaTarget};
use hadal_proto::transfer::{Request, Response, TransferProtocol};
use hadal_quic::{CallClient, CallError, ConnectionPool, KeptStream};
use hadal_types::{BlockPoolId, Role};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for a DataNode's answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// The most connections that are kept.
const KEPT_MAX: usize = 1024;

pub(crate) struct Datanodes {
    pool: ConnectionPool<TokioRuntime, Arc<KeptStream<TransferProtocol>>>,
}

/// What a DataNode says about its replica.
enum Held {
    Bytes(u64),
    Nothing,
}

impl Datanodes {
    pub(crate) fn new(runtime: TokioRuntime) -> Self {
        Self {
            pool: ConnectionPool::new(runtime, KEPT_MAX),
        }
    }

    /// Adds the readable length of the last block of an open file to the file's length. If no DataNode answers, the
    /// last block stays marked as open, and the reader must ask for its length.
    pub(crate) async fn measure(&self, file: &mut LocatedBlocks) {
        let pool = file.pool.clone();
        let Some(last) = file.last_block_mut().filter(|last| last.under_construction) else {
            return;
        };
        let Some(length) = self.visible_length(&pool, last).await else {
            return;
        };
        last.block.length = length.max(last.block.length);
        last.under_construction = false;
        file.file_length = last.offset + last.block.length;
    }

    async fn visible_length(&self, pool: &BlockPoolId, last: &mut LocatedBlock) -> Option<u64> {
        let mut without = 0;
        for target in &last.locations {
            let asked = self.ask(pool, last, target);
            match tokio::time::timeout(PATIENCE, asked).await {
                Ok(Some(Held::Bytes(length))) => return Some(length),
                Ok(Some(Held::Nothing)) => without += 1,
                Ok(None) | Err(_) => {}
            }
        }
        if without < last.locations.len() {
            return None;
        }
        if last.may_be_unwritten() {
            return Some(0);
        }
        // The bytes are on a DataNode that is away, or lost. A Java client that asked these
        // locations itself would take the block for empty.
        last.locations.clear();
        None
    }

    async fn ask(
        &self,
        pool: &BlockPoolId,
        last: &LocatedBlock,
        target: &ReplicaTarget,
    ) -> Option<Held> {
        let address = target.address_for(last.block.id)?;
        let request = Request::GetVisibleLength {
            pool: pool.clone(),
            block: last.block,
            token: last.token.clone(),
        };
        match self.stream(address).await?.call(&request).await {
            Ok(Response::VisibleLength { length }) => Some(Held::Bytes(length)),
            Err(CallError::Fault(fault)) if fault.class == FaultClass::NotFound => {
                Some(Held::Nothing)
            }
            other => {
                tracing::debug!(
                    "{address} does not tell the length of {}: {other:?}",
                    last.block
                );
                None
            }
        }
    }

    async fn stream(&self, address: SocketAddr) -> Option<CallClient<TransferProtocol>> {
        let expect = Expect::role(Role::Datanode);
        let conn = self.pool.connect(address, &expect).await.ok()?;
        let kept = self.pool.attachment(address);
        kept.get_or_open(open(&conn)).await.ok()
    }
}
