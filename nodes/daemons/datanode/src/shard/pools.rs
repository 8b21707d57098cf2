//! The block pools served by a DataNode thread. Each nameservice has one pool. On every thread,
//! each pool has its own [`Shard`], which holds the pool's replicas, NameNode connections, and
//! tokens. Block IDs are only unique within a pool, and this design ensures that a replica is never
//! looked up by block ID alone.

use super::Shard;
use hadal_env::{Conn, Env};
use hadal_proto::transfer::{ReadBlock, WriteBlock};
use hadal_quic::{AppendReceiver, ReadResponder};
use hadal_types::BlockPoolId;
use std::rc::Rc;

/// The shards on one thread, one per nameservice. Never empty.
pub(crate) struct Pools<E: Env>(Rc<[Rc<Shard<E>>]>);

impl<E: Env> Clone for Pools<E> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<E: Env> Pools<E> {
    pub(crate) fn new(shards: Vec<Rc<Shard<E>>>) -> Self {
        Self(shards.into())
    }

    /// Returns the first nameservice's shard, for work that does not involve a block.
    pub(crate) fn first(&self) -> &Rc<Shard<E>> {
        &self.0[0]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<Shard<E>>> {
        self.0.iter()
    }

    /// Returns the shard that serves this pool. If there is none, returns a shard that will reject
    /// the request. A shard that has not reached its NameNodes yet is preferred, because its error
    /// tells the caller to retry.
    pub(crate) fn of(&self, pool: &BlockPoolId) -> &Rc<Shard<E>> {
        let serving = self.0.iter().find(|shard| shard.serves(pool));
        let not_open = || self.0.iter().find(|shard| !shard.is_open());
        serving.or_else(not_open).unwrap_or(self.first())
    }

    /// Returns the shard for the block in a writer's header. If the header is malformed, any shard
    /// can reject it.
    pub(crate) fn for_write_stream<C: Conn>(&self, stream: &AppendReceiver<C>) -> &Rc<Shard<E>> {
        match &*self.0 {
            [sole_shard] => sole_shard,
            _ => match stream.header::<WriteBlock>() {
                Ok(header) => self.of(&header.pool),
                Err(_) => self.first(),
            },
        }
    }

    /// Like [`Self::for_write_stream`], but for a reader.
    pub(crate) fn for_read_stream<C: Conn>(&self, stream: &ReadResponder<C>) -> &Rc<Shard<E>> {
        match &*self.0 {
            [sole_shard] => sole_shard,
            _ => match stream.header::<ReadBlock>() {
                Ok(header) => self.of(&header.pool),
                Err(_) => self.first(),
            },
        }
    }
}
