//! The credentials that a NameNode issues: delegation tokens, block tokens and encryption keys.

use crate::answer::{CallResult, Failure, parts, response};
use crate::front_end::FrontEnd;
use crate::rpc_call::{RpcCall, unnumbered_call};
use bytes::Bytes;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    DataEncryptionKeyProto, DelegationTokenProto, GetDataEncryptionKeyResponseProto, NumberProto,
    TextProto,
};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::CarriesBlocks;
use hadal_proto::client::{ProxiedUser, Request, Response};
use hadal_proto::delegation::{DelegationToken, KeySecret, TokenHolder};
use hadal_proto::{Fault, FaultClass};
use std::rc::Rc;
use tokio::sync::watch;

/// How often a shard checks whether a token may have become invalid.
const WATCH_MS: u64 = 1_000;

/// A token that was valid when it was looked up.
#[derive(Clone)]
pub(crate) struct ValidToken {
    pub(crate) identifier: Bytes,
    pub(crate) holder: TokenHolder,
    /// The NameNode's count of cancelled tokens before the lookup.
    cancellations: u64,
}

impl ValidToken {
    /// Finds a token and its password. The lookup counts against `user`'s share of the NameNode.
    pub(crate) async fn look_up<E: Sockets>(
        front_end: &FrontEnd<E>,
        user: &str,
        identifier: Bytes,
    ) -> Result<(Self, KeySecret), Fault> {
        let cancellations = front_end.namenode.tokens_cancelled();
        let (stream, length) = (front_end.namenode.stream(user), identifier.len());
        let user = ProxiedUser {
            name: user.into(),
            may_be_superuser: true,
            client: None,
        };
        let request = Request::LookUpDelegationToken {
            identifier: identifier.clone(),
        };
        let call = unnumbered_call(user, request);
        match front_end.send(&stream, None, &call, length).await?.response {
            Response::TokenSecret { holder, password } => Ok((
                Self {
                    identifier,
                    holder,
                    cancellations,
                },
                password,
            )),
            other => {
                let message = format!("unexpected response to a token lookup: {}", other.name());
                Err(Fault::new(FaultClass::Internal, message))
            }
        }
    }

    /// Looks the token up again if it may have become invalid.
    pub(crate) async fn refresh<E: Sockets>(
        &mut self,
        front_end: &FrontEnd<E>,
    ) -> Result<(), Fault> {
        // The cancelled token may be a different one, and this one may have been renewed.
        if front_end.namenode.tokens_cancelled() != self.cancellations
            || front_end.env.wall_ms() >= self.holder.expires_ms
        {
            let found =
                Self::look_up(front_end, &self.holder.user, self.identifier.clone()).await?;
            *self = found.0;
        }
        Ok(())
    }

    /// Completes when the token has been cancelled or has expired, or when this NameNode can no
    /// longer tell. Returns the fault to close the connection with.
    pub(crate) async fn ended<E: Sockets>(self, front_end: &Rc<FrontEnd<E>>) -> Fault {
        let mut rx = self.subscribe(front_end);
        let ended = rx.wait_for(Option::is_some).await;
        let fault = ended.ok().and_then(|fault| fault.clone());
        fault.unwrap_or_else(|| Fault::new(FaultClass::Retry, "the NameNode is stopping"))
    }

    /// All tasks of a job have the same token, so their connections share one watcher. Otherwise,
    /// each canceled token would cost the namespace thread a lookup for every connection.
    fn subscribe<E: Sockets>(self, front_end: &Rc<FrontEnd<E>>) -> watch::Receiver<Option<Fault>> {
        let mut watches = front_end.token_watches.borrow_mut();
        if let Some(tx) = watches.get(&self.identifier) {
            return tx.subscribe();
        }
        let (tx, rx) = watch::channel(None);
        let (identifier, this) = (self.identifier.clone(), Rc::clone(front_end));
        watches.insert(identifier.clone(), tx.clone());
        front_end.env.spawn("hadoop token watch", async move {
            tokio::select! {
                biased;
                () = tx.closed() => {}
                fault = self.poll_until_ended(&this) => drop(tx.send(Some(fault))),
            }
            this.token_watches.borrow_mut().remove(&identifier);
        });
        rx
    }

    async fn poll_until_ended<E: Sockets>(mut self, front_end: &FrontEnd<E>) -> Fault {
        let env = &front_end.env;
        loop {
            env.sleep_until(env.now().after_ms(WATCH_MS)).await;
            if let Err(fault) = self.refresh(front_end).await
                && exception::class_of(&fault) != exception::RETRIABLE
            {
                // A long-running job replaces its token before it expires, but keeps its connection.
                // A retriable error makes it log in again instead of failing its pending calls.
                if exception::class_of(&fault) == exception::INVALID_TOKEN
                    && env.wall_ms() >= self.holder.expires_ms
                {
                    return Fault::new(FaultClass::Retry, fault.message);
                }
                return fault;
            }
        }
    }
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_delegation_token(&self) -> CallResult {
        let TextProto { value: renewer } = self.request()?;
        let user = self.session.kerberos.as_ref();
        let real_user = user.and_then(|user| user.real.as_ref());
        let request = Request::GetDelegationToken {
            owner: user.map(|it| it.effective.full.clone()).unwrap_or_default(),
            real_user: real_user.map(|it| it.full.clone()).unwrap_or_default(),
            renewer: match self.front_end.options().kerberos {
                Some(_) => self.user_name(&renewer)?,
                None => renewer,
            },
        };
        let token =
            parts!(self.forward(request).await?, Response::DelegationToken { token } => token);
        response(&DelegationTokenProto::new(token))
    }

    pub(crate) async fn renew_delegation_token(&self) -> CallResult {
        let token = self.token_argument()?;
        let renewed = self
            .forward(Request::RenewDelegationToken { token })
            .await?;
        let value = parts!(renewed, Response::TokenRenewed { expires_ms } => expires_ms);
        response(&NumberProto { value })
    }

    pub(crate) async fn cancel_delegation_token(&self) -> CallResult {
        let token = self.token_argument()?;
        self.forward_unit(Request::CancelDelegationToken { token })
            .await
    }

    fn token_argument(&self) -> Result<DelegationToken, Failure> {
        let token = self.request::<DelegationTokenProto>()?.into_token();
        let message = "the delegation token was not issued by this cluster";
        token.ok_or_else(|| Failure::new(exception::INVALID_TOKEN, message))
    }

    /// Adapts the message's block tokens and DataNode ports to the security settings.
    pub(crate) fn with_security<M: CarriesBlocks>(&self, mut message: M) -> M {
        let options = self.front_end.options();
        message.for_each_block(|block| {
            if options.block_token_identifiers {
                block.add_identifiers();
            }
            if options.https {
                for datanode in &mut block.locs {
                    datanode.id.use_https();
                }
            }
        });
        message
    }

    pub(crate) async fn get_data_encryption_key(&self) -> CallResult {
        // The Go client asks even if encryption is off, and would prefer a key to its block token.
        if !self.front_end.options().encrypt_data_transfer {
            return response(&GetDataEncryptionKeyResponseProto { key: None });
        }
        let pool = self.pool().await?;
        let answer = self.forward(Request::GetDataEncryptionKey).await?;
        let key = parts!(answer, Response::DataEncryptionKey { key } => key);
        // A client that receives no key would connect without encryption.
        let key = key.ok_or_else(|| {
            let message = "security.encrypt_data_transfer requires cluster.block_tokens = true";
            Failure::new(exception::IO, message)
        })?;
        let key = DataEncryptionKeyProto::new(pool, key, self.front_end.env.wall_ms());
        response(&GetDataEncryptionKeyResponseProto { key: Some(key) })
    }
}
