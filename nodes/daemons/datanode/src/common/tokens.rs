//! Checks client block tokens. The first shard receives the keys from the NameNodes, and all shards
//! use them.
//!
//! Every client request needs a token, even when a node makes it on a user's behalf. Operations
//! reserved for DataNodes, such as transfers and block recovery, are authorized by the role in the
//! certificate instead. Tokens would add no protection there, because DataNodes hold the keys and
//! could sign any token.

use hadal_env::Clock;
use hadal_proto::client::{BlockToken, ReplicaTarget};
use hadal_proto::datanode::{BlockKey, KeySecret};
use hadal_proto::{Fault, FaultClass};
use hadal_token::{Access, Credential, Refusal, Verifier};
use hadal_types::{BlockId, Principal, Role, Tick};
use parking_lot::RwLock;

/// How long a request waits for the key that signed its token. A NameNode starts sending clients to
/// a DataNode as soon as it has processed the registration. Those clients can arrive before the
/// DataNode has received the registration response, which carries the keys.
pub(crate) const KEY_WAIT_MS: u64 = 1_000;
/// How often a waiting request checks for the key.
const KEY_PAUSE_MS: u64 = 20;

/// The keys from all NameNodes, or `None` if block tokens are disabled.
pub(crate) struct Keys(Option<RwLock<Verifier>>);

impl Keys {
    pub(crate) fn new(tokens_needed: bool) -> Self {
        Self(tokens_needed.then(RwLock::default))
    }

    pub(crate) fn are_required(&self) -> bool {
        self.0.is_some()
    }

    /// Adds the keys received from a NameNode.
    pub(crate) fn learn(&self, now: Tick, keys: &[BlockKey]) {
        if let Some(verifier) = &self.0 {
            let mut verifier = verifier.write();
            verifier.learn(now, keys);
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
        let Some(verifier) = &self.0 else {
            return Ok(());
        };
        let verifier = verifier.read();
        verifier.verify(now, token, block, access, user)
    }

    /// See [`Verifier::password`]. If tokens are disabled, no key is known.
    pub(crate) fn password(
        &self,
        now: Tick,
        credential: &Credential,
    ) -> Result<KeySecret, Refusal> {
        let verifier = self.0.as_ref().ok_or(Refusal::UnknownKey)?;
        let verifier = verifier.read();
        verifier.password(now, credential)
    }

    /// See [`Verifier::is_fresh`]. Always true if tokens are disabled.
    pub(crate) fn is_fresh(&self, now: Tick, token: &BlockToken) -> bool {
        self.0.as_ref().is_none_or(|verifier| {
            let verifier = verifier.read();
            verifier.is_fresh(now, token)
        })
    }

    /// Rejects the creation of a replica if the token is not fresh or was not issued for the
    /// DataNode `name`. The token must already have passed [`Self::check`].
    pub(crate) fn admit_new(
        &self,
        now: Tick,
        name: &str,
        token: &BlockToken,
        block: BlockId,
    ) -> Result<(), Fault> {
        let Some(verifier) = &self.0 else {
            return Ok(());
        };
        let mut verifier = verifier.write();
        let verdict = verifier.admit_new(now, token, block, name);
        verdict.map_err(|refusal| fault(name, block, &refusal))
    }

    /// Rejects a caller whose token does not grant this access to the block. Nodes and gateways
    /// may present any user's token. `name` is this DataNode's name.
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
        "no access to {block} on {name}: its block token {refusal}; request the block locations from the NameNode again"
    );
    Fault::new(FaultClass::InvalidToken, message)
}

/// Rejects an operation that would expose the first `length` bytes of a block, if the token covers
/// fewer.
pub(crate) fn check_read_limit(
    token: &BlockToken,
    block: BlockId,
    length: u64,
) -> Result<(), Fault> {
    let limit = hadal_token::read_limit(token);
    if length <= limit {
        return Ok(());
    }
    let message = format!(
        "no access to {length} bytes of {block}: its block token covers only the first {limit}"
    );
    // Not `InvalidToken`: a short-circuit reader should fall back to the network, because a new
    // token for the same snapshot would be no better.
    Err(Fault::new(FaultClass::Forbidden, message))
}

/// Rejects a client's attempt to send an internal block to further DataNodes. A client that does
/// not understand striping mistakes a group's DataNodes for a pipeline, and would otherwise leave
/// an unreadable file.
pub(crate) fn check_pipeline(block: BlockId, downstream: &[ReplicaTarget]) -> Result<(), Fault> {
    if downstream.is_empty() || !block.is_grouped() {
        return Ok(());
    }
    let message = format!(
        "{block} belongs to an erasure-coded file and cannot be written through a pipeline: use a client that supports striping, or write to a replicated directory and run `hadal ec -convert`"
    );
    Err(Fault::new(FaultClass::Unsupported, message))
}

/// Rejects a caller that is not an operator.
pub(crate) fn require_operator(caller: Role, operation: &str) -> Result<(), Fault> {
    if caller == Role::Admin {
        return Ok(());
    }
    let message = format!(
        "{operation} is restricted to operators, but the caller's certificate has the role {caller}"
    );
    Err(Fault::new(FaultClass::Forbidden, message))
}

/// Rejects a caller that is not a DataNode. Block recovery stops writers and transfers can replace
/// replicas, so clients must not be allowed to do either.
pub(crate) fn require_datanode(caller: Role, operation: &str) -> Result<(), Fault> {
    if caller == Role::Datanode {
        return Ok(());
    }
    Err(Fault::new(
        FaultClass::Forbidden,
        format!(
            "{operation} is restricted to DataNodes, but the caller's certificate has the role {caller}"
        ),
    ))
}
