//! Checks the block tokens of clients. The first shard gets the keys from the NameNodes, and all shards use them.
//!
//! Everything that a client can ask for needs a token, also if a node asks on behalf of a user. What only DataNodes may do, such
//! as copies and block recovery, is checked by the role in the certificate: DataNodes have the keys, and could sign any token.

use hadal_env::Clock;
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::BlockKey;
use hadal_proto::{Fault, FaultClass};
use hadal_token::{Access, Refusal, Verifier};
use hadal_types::{BlockId, Principal, Role, Tick};
use std::sync::{PoisonError, RwLock};

/// How long a request waits for the key of its token. A NameNode tells clients of a DataNode as soon as it has registered it, and
/// they can be here before the answer to the registration, which has the keys.
const KEY_WAIT_MS: u64 = 1_000;
/// How often it looks.
const KEY_PAUSE_MS: u64 = 20;

/// The keys of all NameNodes. `None` if clients need no tokens.
pub(crate) struct Keys(Option<RwLock<Verifier>>);

impl Keys {
    pub(crate) fn new(tokens_needed: bool) -> Self {
        Self(tokens_needed.then(RwLock::default))
    }

    /// A NameNode sent its keys.
    pub(crate) fn learn(&self, now: Tick, keys: &[BlockKey]) {
        if let Some(known) = &self.0 {
            let mut known = known.write().unwrap_or_else(PoisonError::into_inner);
            known.learn(now, keys);
        }
    }

    fn verify(
        &self,
        now: Tick,
        token: &BlockToken,
        block: BlockId,
        access: Access,
        user: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(known) = &self.0 else { return Ok(()) };
        let known = known.read().unwrap_or_else(PoisonError::into_inner);
        known.verify(now, token, block, access, user)
    }

    /// Refuses to create a replica if the token, which passed [`Self::check`], is not fresh or not for the DataNode `name`.
    pub(crate) fn admit_new(
        &self,
        now: Tick,
        name: &str,
        token: &BlockToken,
        block: BlockId,
    ) -> Result<(), Fault> {
        let Some(known) = &self.0 else { return Ok(()) };
        let mut known = known.write().unwrap_or_else(PoisonError::into_inner);
        let verdict = known.admit_new(now, token, name);
        verdict.map_err(|refusal| fault(name, block, &refusal))
    }

    /// Refuses a caller whose token does not allow this access to this block. Nodes vouch for the users on whose behalf they ask. `name` is
    /// that of this DataNode.
    pub(crate) async fn check<C: Clock>(
        &self,
        clock: &C,
        name: &str,
        caller: &Principal,
        (token, block): (&BlockToken, BlockId),
        access: Access,
    ) -> Result<(), Fault> {
        let is_user = matches!(caller.role, Role::Client | Role::Admin);
        let user = is_user.then_some(&*caller.name);
        let deadline = clock.now().after_ms(KEY_WAIT_MS);
        loop {
            let now = clock.now();
            let refusal = match self.verify(now, token, block, access, user) {
                Ok(()) => return Ok(()),
                Err(refusal) => refusal,
            };
            if refusal == Refusal::UnknownKey && now < deadline {
                clock.sleep_until(now.after_ms(KEY_PAUSE_MS)).await;
                continue;
            }
            return Err(fault(name, block, &refusal));
        }
    }
}

fn fault(name: &str, block: BlockId, refusal: &Refusal) -> Fault {
    let message = format!(
        "no access to {block} on {name}: its block token {refusal}; ask the NameNode for the locations again"
    );
    Fault::new(FaultClass::InvalidToken, message)
}

/// Refuses a caller that is not an operator.
pub(crate) fn only_operators(caller: Role, what: &str) -> Result<(), Fault> {
    if caller == Role::Admin {
        return Ok(());
    }
    let message = format!("{what} is for operators; the caller's certificate says {caller}");
    Err(Fault::new(FaultClass::Forbidden, message))
}

/// Refuses a caller that is not a DataNode. Block recovery stops writers, and copies can replace replicas, so clients may do
/// neither.
pub(crate) fn only_datanodes(caller: Role, what: &str) -> Result<(), Fault> {
    if caller == Role::Datanode {
        return Ok(());
    }
    Err(Fault::new(
        FaultClass::Forbidden,
        format!("{what} is for DataNodes; the caller's certificate says {caller}"),
    ))
}
