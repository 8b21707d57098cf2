//! Adds block tokens to client responses, and adds the token verification keys to DataNode
//! responses.
//!
//! The keys last for the lifetime of the process, regardless of its role. A standby signs tokens
//! for clients that read from it, and DataNodes already know its keys when it becomes active.

use crate::config::NamenodeConfig;
use hadal_env::{Clock, Random};
use hadal_proto::client::{
    BlockToken, FileStatus, LocatedBlock, LocatedBlocks, ReplicaTarget, Reply, Response,
};
use hadal_proto::datanode::{self, Action};
use hadal_proto::erasure::{LocatedGroup, LocatedMember};
use hadal_token::{Access, Signer};
use hadal_types::{BlockId, GenerationStamp, Tick};
use parking_lot::RwLock;

/// Signs block tokens from any thread. Holds `None` if tokens are disabled.
pub(crate) struct Tokens(Option<RwLock<Signer>>);

/// A token to be signed.
struct PendingToken<'a> {
    block: BlockId,
    right: TokenGrant<'a>,
    token: &'a mut BlockToken,
}

/// The access that a token grants.
enum TokenGrant<'a> {
    /// Access to replicas that already exist.
    Use(Access),
    /// Permission to create and write replicas on these DataNodes.
    Create(GenerationStamp, &'a [ReplicaTarget]),
    /// Permission to create and write each internal block of a striped group on its own DataNode.
    CreateGroup(GenerationStamp, &'a [LocatedMember]),
}

impl<'a> TokenGrant<'a> {
    fn creation(
        stamp: GenerationStamp,
        targets: &'a [ReplicaTarget],
        group: Option<&'a LocatedGroup>,
    ) -> Self {
        match group {
            Some(group) => Self::CreateGroup(stamp, &group.members),
            None => Self::Create(stamp, targets),
        }
    }
}

fn read_tokens(file: &mut LocatedBlocks) -> Vec<PendingToken<'_>> {
    let (policy, is_in_snapshot) = (file.ec_policy, file.is_in_snapshot);
    let tokens = file.all_mut().map(|block| {
        // The first member of a group is the longest. A group that can still grow is located in
        // whole stripes, so this limit is exact for all of its members.
        let length = block.block.length;
        let limit = policy.map_or(length, |it| it.internal_length(length, 0));
        let access = if is_in_snapshot {
            Access::ReadSnapshot(limit)
        } else if block.under_construction {
            // Only DataNodes know the length of an open block.
            Access::Read
        } else {
            Access::ReadPrefix(limit)
        };
        PendingToken {
            block: block.block.id,
            right: TokenGrant::Use(access),
            token: &mut block.token,
        }
    });
    tokens.collect()
}

/// Prepares a token for writing to existing replicas. The token is tied to the generation stamp, so
/// the writer gets a new token with each new stamp.
fn append_token(
    block: &mut LocatedBlock,
    access: fn(GenerationStamp) -> Access,
) -> PendingToken<'_> {
    PendingToken {
        block: block.block.id,
        right: TokenGrant::Use(access(block.block.generation_stamp)),
        token: &mut block.token,
    }
}

fn create_token(block: &mut LocatedBlock) -> PendingToken<'_> {
    PendingToken {
        block: block.block.id,
        right: TokenGrant::creation(
            block.block.generation_stamp,
            &block.locations,
            block.group.as_deref(),
        ),
        token: &mut block.token,
    }
}

impl Tokens {
    pub(crate) fn new<E: Clock + Random>(env: &E, config: &NamenodeConfig) -> Self {
        let signer = |life_ms| Signer::new(env.now(), life_ms, || env.random_u64());
        Self(config.token_life_ms.map(|life_ms| signer(life_ms).into()))
    }

    fn with_signer<E: Clock + Random, T>(
        &self,
        env: &E,
        f: impl FnOnce(Tick, &Signer) -> T,
    ) -> Option<T> {
        let signer = self.0.as_ref()?;
        let now = env.now();
        {
            let signer = signer.read();
            if now < signer.rotates_at() {
                return Some(f(now, &signer));
            }
        }
        let mut signer = signer.write();
        signer.rotate(now, || env.random_u64());
        Some(f(now, &signer))
    }

    /// Signs the tokens in a response for this user. Writers get write tokens and readers get read
    /// tokens. `requested_block` is the block for which the call requested a new generation stamp
    /// or an additional DataNode. It is zero for all other calls.
    pub(crate) fn sign<E: Clock + Random>(
        &self,
        env: &E,
        user: &str,
        requested_block: BlockId,
        reply: &mut Reply,
    ) {
        if self.0.is_none() {
            return;
        }
        let to_sign: Vec<PendingToken<'_>> = match &mut reply.response {
            Response::Locations { locations } if locations.is_readable => read_tokens(locations),
            Response::FileInfo {
                status:
                    Some(FileStatus {
                        locations: Some(locations),
                        ..
                    }),
            } if locations.is_readable => read_tokens(locations),
            Response::Object { status, .. } => match &mut status.locations {
                Some(it) if it.is_readable => read_tokens(it),
                _ => return,
            },
            // This is a response to `GetAdditionalDatanode`, in which the caller chose most of the
            // DataNodes, so the token must not allow creating replicas. The new DataNode does not
            // need that right, because one of the others transfers the replica to it.
            Response::LocatedBlock { block } if requested_block != BlockId::default() => block
                .iter_mut()
                .map(|it| append_token(it, Access::Write))
                .collect(),
            Response::LocatedBlock { block } | Response::Created { block, .. } => {
                block.iter_mut().map(create_token).collect()
            }
            Response::Appended {
                reopened,
                is_readable,
                ..
            } => {
                let access = if *is_readable {
                    Access::ReadWrite
                } else {
                    Access::Write
                };
                reopened
                    .iter_mut()
                    .map(|it| append_token(it, access))
                    .collect()
            }
            Response::NewStamp {
                generation_stamp,
                token,
                creates_on,
                group,
            } => vec![PendingToken {
                block: requested_block,
                right: TokenGrant::creation(*generation_stamp, creates_on, group.as_deref()),
                token,
            }],
            Response::DataEncryptionKey { key } => {
                *key = self.with_signer(env, |now, signer| {
                    signer.encryption_key(now, || env.random_u64())
                });
                return;
            }
            _ => return,
        };
        self.with_signer(env, |now, signer| {
            for pending in to_sign {
                *pending.token = match pending.right {
                    TokenGrant::Use(access) => signer.sign(now, user, pending.block, access),
                    TokenGrant::Create(stamp, targets) => {
                        let names = targets.iter().map(|target| &*target.name);
                        signer.sign_new(now, user, (pending.block, stamp), names)
                    }
                    TokenGrant::CreateGroup(stamp, members) => {
                        let members = members.iter().map(|it| (it.index, &*it.target.name));
                        signer.sign_new_group(now, user, (pending.block, stamp), members)
                    }
                };
            }
        });
    }

    /// Signs the token in a response to a DataNode. The token has no user, since only DataNodes
    /// present it.
    pub(crate) fn sign_for_datanode<E: Clock + Random>(
        &self,
        env: &E,
        response: &mut datanode::Response,
    ) {
        if let datanode::Response::NewStamp {
            block,
            generation_stamp,
            token,
        } = response
        {
            let access = Access::Write(*generation_stamp);
            self.with_signer(env, |now, signer| {
                *token = signer.sign(now, "", *block, access);
            });
        }
    }

    /// Adds the keys to a response if the DataNode is registered.
    pub(crate) fn add_keys<E: Clock + Random>(&self, env: &E, response: &mut datanode::Response) {
        use datanode::Response::{Heartbeat, Registered};
        let is_registered = match response {
            Heartbeat { commands, .. } => {
                let mut actions = commands.iter().map(|command| &command.action);
                actions.all(|action| *action != Action::Register)
            }
            _ => true,
        };
        if let Registered { keys, .. } | Heartbeat { keys, .. } = response
            && is_registered
        {
            let current_keys = self.with_signer(env, |now, signer| signer.keys(now));
            *keys = current_keys.unwrap_or_default();
        }
    }
}
