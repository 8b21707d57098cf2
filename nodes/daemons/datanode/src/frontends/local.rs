//! A shard as the front ends on its own thread see it.

use crate::shard::notice::Notice;
use crate::shard::pools::Pools;
use crate::transfer::calls;
use crate::transfer::downstream::redial;
use crate::transfer::read::{self, BlockRead};
use crate::transfer::receive::receive_from;
use crate::transfer::upstream::{AckSink, FrameSource};
use hadal_env::{Conn, Env, Expect, NetError};
use hadal_proto::client::BlockToken;
use hadal_proto::transfer::{ReadBlock, Request, Response, WriteBlock};
use hadal_proto::{Fault, admin};
use hadal_token::Access;
use hadal_types::{Block, BlockId, BlockPoolId, Principal, Role, shard_of};
use std::net::SocketAddr;
use std::sync::Arc;
use store_replica::{Borrower, CachePolicy, Loan};

/// How long a request waits for the DataNode to start (HDFS: `dfs.datanode.bp-ready.timeout`).
const START_TIMEOUT_MS: u64 = 20_000;
const START_POLL_MS: u64 = 20;

/// Serves requests for the blocks of one shard, without a connection in between.
///
/// A front end cannot tell who its clients are, so a valid block token is enough. Methods that take
/// a block fail with `WrongShard` unless [`Self::owner_of`] names this shard.
pub struct LocalShard<E: Env> {
    pools: Pools<E>,
    /// The DataNode itself, which may present any user's token.
    caller: Principal,
}

impl<E: Env> LocalShard<E> {
    pub(crate) fn new(pools: Pools<E>) -> Self {
        let name = pools.first().config.name.clone();
        let caller = Principal {
            role: Role::Datanode,
            name,
        };
        Self { pools, caller }
    }

    /// The environment of the shard's thread.
    #[must_use]
    pub fn env(&self) -> &E {
        &self.pools.first().env
    }

    /// The number of the shard that has this block; `None` if it is this one.
    #[must_use]
    pub fn owner_of(&self, block: BlockId) -> Option<u16> {
        let shard = self.pools.first();
        Some(shard_of(block, shard.config.shards)).filter(|owner| *owner != shard.index)
    }

    /// Waits while the DataNode is still starting and may yet serve this pool. HDFS does the same, and
    /// its clients would otherwise give up on a node that has just restarted.
    pub async fn await_pool(&self, pool: &BlockPoolId) {
        for _ in 0..START_TIMEOUT_MS / START_POLL_MS {
            if self.pools.of(pool).is_open() {
                return;
            }
            self.env()
                .sleep_until(self.env().now().after_ms(START_POLL_MS))
                .await;
        }
    }

    /// Opens a range of a replica.
    ///
    /// # Errors
    /// The token is invalid, the replica is missing or outdated, or there are too many streams.
    pub async fn read(&self, request: &ReadBlock) -> Result<BlockRead<E>, Fault> {
        let shard = self.pools.of(&request.pool);
        read::open(shard, &self.caller, request, CachePolicy::HotData).await
    }

    /// Receives a block as the first node of its pipeline. `acks` learns the outcome. This must not be
    /// cancelled: after a failure it keeps the replica for recovery.
    pub async fn write(
        &self,
        header: &WriteBlock,
        frames: impl FrameSource,
        acks: &mut impl AckSink,
    ) {
        receive_from(
            self.pools.of(&header.pool),
            &self.caller,
            header,
            frames,
            acks,
        )
        .await;
    }

    /// Makes a call of the transfer protocol. The front end must not pass on requests that only
    /// DataNodes may make.
    ///
    /// # Errors
    /// Those of the request.
    pub async fn call(&self, request: Request) -> Result<Response, Fault> {
        let shard = request
            .pool()
            .map_or(self.pools.first(), |pool| self.pools.of(pool));
        calls::transfer(shard, &self.caller, request).await
    }

    /// Checks that `token` allows reading the block, whether or not there is a replica here.
    ///
    /// # Errors
    /// It does not.
    pub async fn check_token(
        &self,
        pool: &BlockPoolId,
        block: Block,
        token: &BlockToken,
    ) -> Result<(), Fault> {
        calls::check(
            self.pools.of(pool),
            &self.caller,
            pool,
            block,
            token,
            Access::Read,
        )
        .await
    }

    /// The readable length of a replica, for a client that has no way to present its token.
    ///
    /// # Errors
    /// The replica is missing, outdated, or waiting for recovery.
    pub fn visible_length(&self, pool: &BlockPoolId, block: Block) -> Result<u64, Fault> {
        let shard = self.pools.of(pool);
        shard.check_block(pool, block.id)?;
        calls::visible_length(shard, block)
    }

    /// Lends a FINALIZED replica to a short-circuit reader.
    ///
    /// # Errors
    /// As [`Self::read`], or the replica is being written.
    pub async fn lend(
        &self,
        pool: &BlockPoolId,
        block: Block,
        token: &BlockToken,
        borrower: &Arc<dyn Borrower>,
    ) -> Result<Loan, Fault> {
        self.check_token(pool, block, token).await?;
        let shard = self.pools.of(pool);
        let (_counted, store) = (shard.count_stream()?, shard.store()?);
        read::step(
            shard,
            block,
            store.lend(block.id, block.generation_stamp, borrower),
        )
        .await
    }

    /// Carries out an operator's request. The front end has checked the caller's privileges.
    ///
    /// # Errors
    /// Those of the request.
    pub async fn operate(&self, request: admin::Request) -> Result<admin::Response, Fault> {
        let request = Box::new(request);
        calls::ask_service(self.pools.first(), |answer| Notice::Operate {
            request,
            answer,
        })
        .await
    }

    /// The name in the certificate of the DataNode at `address`. Pipelines of this pool use the same
    /// connection. The caller limits the time, because a paused node is dialed until it answers.
    ///
    /// # Errors
    /// Whatever answers there is not a DataNode of this cluster.
    pub async fn peer_name(
        &self,
        pool: &BlockPoolId,
        address: SocketAddr,
    ) -> Result<String, NetError> {
        let peers = &self.pools.of(pool).pausing_peers;
        let expect = Expect {
            may_pause: true,
            ..Expect::role(Role::Datanode)
        };
        let conn = redial(self.env(), &expect, || peers.connect(address, &expect)).await?;
        Ok(conn.peer().name.clone())
    }

    /// Makes the next [`Self::peer_name`] dial again, because another DataNode may have this address now.
    pub fn forget_peer(&self, pool: &BlockPoolId, address: SocketAddr) {
        self.pools.of(pool).pausing_peers.forget(address);
    }
}
