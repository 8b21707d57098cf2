//! The interface that a shard offers to front ends running on its thread.

use crate::common::streams::Owner;
use crate::common::tokens::KEY_WAIT_MS;
use crate::shard::members::join_upstream;
use crate::shard::notice::Notice;
use crate::shard::pools::Pools;
use crate::transfer::calls;
use crate::transfer::downstream::redial;
use crate::transfer::read::{self, BlockRead};
use crate::transfer::receive::receive_from;
use crate::transfer::upstream::{AckSink, FrameSource};
use crate::transfer::write_memory::TCP_WINDOW_BYTES;
use hadal_blockpool::PipelineError;
use hadal_env::{Conn, Env, Expect, NetError};
use hadal_proto::activity::DatanodeActivity;
use hadal_proto::client::{BlockToken, ReplicaTarget};
use hadal_proto::datanode::KeySecret;
use hadal_proto::transfer::{ReadBlock, Request, Response, WriteBlock};
use hadal_proto::{Fault, admin};
use hadal_token::{Access, Credential, Refusal};
use hadal_types::{Block, BlockId, BlockPoolId, Principal, Role, shard_of};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use store_replica::{Borrower, CachePolicy, Loan};

/// How long a request waits for the DataNode to start (HDFS: `dfs.datanode.bp-ready.timeout`).
const START_TIMEOUT_MS: u64 = 20_000;
const START_POLL_MS: u64 = 20;
/// How often a login checks for its key. Anyone can start a login, so waiting must be cheap.
const LOGIN_POLL_MS: u64 = 200;

/// Serves requests for one shard's blocks directly, without a network connection.
///
/// A front end does not know who its clients are, so any client with a valid block token is given
/// access. Methods that take a block fail with `WrongShard` unless this shard owns the block (see
/// [`Self::owner_of`]). `host` is always the client's address.
pub struct LocalShard<E: Env> {
    pools: Pools<E>,
    /// The principal used for all requests. This is the DataNode itself, which may present any
    /// user's token.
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

    /// Returns the index of the shard that owns the block, or `None` if this shard owns it.
    #[must_use]
    pub fn owner_of(&self, block: BlockId) -> Option<u16> {
        let shard = self.pools.first();
        Some(shard_of(block, shard.config.shards)).filter(|owner| *owner != shard.index)
    }

    /// Waits until a shard that might serve this pool has finished starting up. HDFS also waits,
    /// because Hadoop clients would otherwise give up on a node that has just restarted.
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

    /// Computes a credential's password. See [`hadal_token::Verifier::password`] for the rule that
    /// the caller must follow. A key from any pool will do, because each operation checks its token
    /// against the keys of its own pool.
    ///
    /// # Errors
    /// Fails if the credential is malformed or expired, or if its key does not arrive in time.
    pub async fn password(&self, credential: &Credential) -> Result<KeySecret, Refusal> {
        let started = self.env().now();
        let mut deadline = started.after_ms(KEY_WAIT_MS);
        loop {
            let now = self.env().now();
            for shard in self.pools.iter() {
                match shard.common.keys.password(now, credential) {
                    Err(Refusal::UnknownKey) => {}
                    outcome => return outcome,
                }
                if !shard.is_open() && now.ms_since(started) < START_TIMEOUT_MS {
                    deadline = now.after_ms(KEY_WAIT_MS);
                }
            }
            if now >= deadline {
                return Err(Refusal::UnknownKey);
            }
            self.env().sleep_until(now.after_ms(LOGIN_POLL_MS)).await;
        }
    }

    /// Counts something that only the front end knows, such as where a client is.
    pub fn record(&self, change: impl FnOnce(&mut DatanodeActivity)) {
        self.pools.first().activity.update(change);
    }

    /// Opens a range of a replica for reading.
    ///
    /// # Errors
    /// Fails if the token is invalid, the replica is missing or outdated, or there are too many
    /// streams.
    pub async fn read(&self, host: IpAddr, request: &ReadBlock) -> Result<BlockRead<E>, Fault> {
        let shard = self.pools.of(&request.pool);
        read::open(
            shard,
            &self.caller,
            Some(host),
            request,
            CachePolicy::HotData,
        )
        .await
    }

    /// Handles a client that hung up without confirming the checksums of `range`, which comes from
    /// [`BlockRead::close`]. Verifies the range if that suggests damage.
    pub async fn check_abandoned_read(&self, pool: &BlockPoolId, block: Block, range: Range<u64>) {
        read::check_abandoned(self.pools.of(pool), block, range).await;
    }

    /// Like [`Self::read`], but takes a writer's token. The front end needs the last chunk in order
    /// to extend it, and must not send the data to the client.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::read`].
    pub async fn read_for_writer(
        &self,
        host: IpAddr,
        request: &ReadBlock,
    ) -> Result<BlockRead<E>, Fault> {
        let (shard, policy) = (self.pools.of(&request.pool), CachePolicy::HotData);
        read::open_with(
            shard,
            &self.caller,
            Some(host),
            request,
            policy,
            Access::ANY_WRITE,
        )
        .await
    }

    /// Returns whether to repeat a failed [`Self::read_for_writer`], after waiting for a paused disk
    /// that the pipeline of `header` cannot do without.
    pub async fn await_paused_disk(&self, header: &WriteBlock) -> bool {
        let shard = self.pools.of(&header.pool);
        let header = WriteBlock {
            upstream: join_upstream(shard, &self.caller, header),
            ..header.clone()
        };
        let disk = shard.disk_of(header.block.id);
        disk.await_reads(&header).await
    }

    /// Receives a block as the first node in its pipeline and reports the outcome to `acks`. This
    /// future must not be canceled. After a failure, it has to run to completion to preserve the
    /// replica for recovery.
    pub async fn write(
        &self,
        host: IpAddr,
        header: &WriteBlock,
        frames: impl FrameSource,
        acks: &mut impl AckSink,
    ) {
        receive_from(
            self.pools.of(&header.pool),
            &self.caller,
            Some(host),
            header,
            TCP_WINDOW_BYTES,
            frames,
            acks,
        )
        .await;
    }

    /// Executes a transfer protocol call. The front end must not forward requests that only
    /// DataNodes may make.
    ///
    /// # Errors
    /// Returns the fault if the request fails.
    pub async fn call(&self, host: IpAddr, request: Request) -> Result<Response, Fault> {
        let shard = request
            .pool()
            .map_or(self.pools.first(), |pool| self.pools.of(pool));
        calls::transfer(shard, &self.caller, Some(host), request).await
    }

    /// Checks that `token` grants `access` to the block, even if this DataNode has no replica.
    ///
    /// # Errors
    /// Fails if the token does not grant that access.
    pub async fn check_token(
        &self,
        pool: &BlockPoolId,
        block: Block,
        token: &BlockToken,
        access: Access,
    ) -> Result<(), Fault> {
        calls::check(
            self.pools.of(pool),
            &self.caller,
            pool,
            block,
            token,
            access,
        )
        .await
    }

    /// Returns the readable length of a replica, for clients that have no way to present a token.
    ///
    /// # Errors
    /// Fails if the replica is missing, outdated, or waiting for recovery.
    pub fn visible_length(&self, pool: &BlockPoolId, block: Block) -> Result<u64, Fault> {
        let shard = self.pools.of(pool);
        shard.check_block(pool, block.id)?;
        calls::visible_length(shard, block)
    }

    /// Lends a FINALIZED replica to a short-circuit reader.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::read`], or if the replica is being written.
    pub async fn lend(
        &self,
        pool: &BlockPoolId,
        block: Block,
        token: &BlockToken,
        borrower: &Arc<dyn Borrower>,
    ) -> Result<Loan, Fault> {
        let shard = self.pools.of(pool);
        calls::check_short_circuit(shard, &self.caller, pool, block, token).await?;
        let owner = Owner::of(&self.caller, Some(Ipv4Addr::LOCALHOST.into()), token);
        let (_stream, store) = (shard.open_stream(owner)?, shard.store()?);
        read::step(
            shard,
            block,
            store.lend(block.id, block.generation_stamp, borrower),
        )
        .await
    }

    /// Executes an admin request. The front end must already have checked the caller's privileges.
    ///
    /// # Errors
    /// Returns the fault if the request fails.
    pub async fn operate(&self, request: admin::Request) -> Result<admin::Response, Fault> {
        let request = Box::new(request);
        calls::call_service(self.pools.first(), |answer| Notice::Operate {
            request,
            answer,
        })
        .await
    }

    /// Connects to the DataNode at `address` and returns the name in its certificate. The
    /// connection is shared with this pool's pipelines. Returns `None` if the node is silent.
    pub async fn peer_name(
        &self,
        pool: &BlockPoolId,
        address: SocketAddr,
    ) -> Option<Result<String, NetError>> {
        let shard = self.pools.of(pool);
        let peers = &shard.pausing_peers;
        let expect = Expect {
            may_pause: true,
            ..Expect::role(Role::Datanode)
        };
        let dial = pin!(redial(self.env(), &expect, || peers.connect(address, &expect)));
        let conn = shard.unless_silent(&[address.into()], dial).await?;
        Some(conn.map(|it| it.peer().name.clone()))
    }

    /// Resolves once this DataNode or one of the downstream `targets` is known to be isolated.
    pub async fn broken_link(
        &self,
        pool: &BlockPoolId,
        targets: &[ReplicaTarget],
    ) -> PipelineError {
        self.pools.of(pool).broken_link(targets).await
    }

    /// Returns a fault if this DataNode is isolated. Call this before blaming a peer that seems
    /// dead. It may take several seconds if no other peer responds either.
    pub async fn diagnose_links(&self, pool: &BlockPoolId) -> Option<Fault> {
        self.pools.of(pool).common.links.diagnose(self.env()).await
    }

    /// Returns whether [`Self::diagnose_links`] may be wrong because the active NameNode is silent.
    #[must_use]
    pub fn has_lost_namenode(&self, pool: &BlockPoolId) -> bool {
        let links = &self.pools.of(pool).common.links;
        links.get(|it| it.has_lost_namenode(self.env().now()))
    }

    /// Forces the next [`Self::peer_name`] call to redial, because the address may now belong to
    /// another DataNode.
    pub fn forget_peer(&self, pool: &BlockPoolId, address: SocketAddr) {
        self.pools.of(pool).pausing_peers.forget(address);
    }
}
