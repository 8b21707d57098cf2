//! The credentials with which clients log in to DataNodes.

use crate::answer::{CallResult, Failure, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{DataEncryptionKeyProto, GetDataEncryptionKeyResponseProto};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::CarriesBlockTokens;
use hadal_proto::client::{Request, Response};

impl<E: Sockets> RpcCall<'_, E> {
    /// Gives the message's block tokens their identifiers, if clients need them.
    pub(crate) fn with_identifiers<M: CarriesBlockTokens>(&self, mut message: M) -> M {
        if self.front_end.options().block_token_identifiers {
            message.add_identifiers();
        }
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
