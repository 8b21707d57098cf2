//! The block pools that a thread of a DataNode serves. Each nameservice has one, with a [`Shard`] of its own on every thread: its
//! replicas, connections to NameNodes and tokens. So nothing finds a replica by its block id alone, which is unique only within a pool.

use super::Shard;
use hadal_env::{Conn, Env};
use hadal_proto::transfer::{ReadBlock, WriteBlock};
use hadal_quic::{AppendReceiver, ReadResponder};
use hadal_types::BlockPoolId;
use std::rc::Rc;

/// The shards on one thread, one for each nameservice. There is at least one.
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

    /// The shard of the first nameservice, for what is not about a block.
    pub(crate) fn first(&self) -> &Rc<Shard<E>> {
        &self.0[0]
    }

    /// The shard that has the blocks of this pool. If none has, one that refuses the request: if possible one that has not met its
    /// NameNodes yet, so that the caller tries again.
    pub(crate) fn of(&self, pool: &BlockPoolId) -> &Rc<Shard<E>> {
        let serving = self.0.iter().find(|shard| shard.serves(pool));
        let not_open = || self.0.iter().find(|shard| !shard.is_open());
        serving.or_else(not_open).unwrap_or(self.first())
    }

    /// The shard for the block that a writer names. A malformed header is refused by any.
    pub(crate) fn of_write<C: Conn>(&self, stream: &AppendReceiver<C>) -> &Rc<Shard<E>> {
        match &*self.0 {
            [only] => only,
            _ => match stream.header::<WriteBlock>() {
                Ok(header) => self.of(&header.pool),
                Err(_) => self.first(),
            },
        }
    }

    /// As [`Self::of_write`], for a reader.
    pub(crate) fn of_read<C: Conn>(&self, stream: &ReadResponder<C>) -> &Rc<Shard<E>> {
        match &*self.0 {
            [only] => only,
            _ => match stream.header::<ReadBlock>() {
                Ok(header) => self.of(&header.pool),
                Err(_) => self.first(),
            },
        }
    }
}
