//! The credentials with which clients log in to DataNodes.

use crate::answer::{CallResult, Failure, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{DataEncryptionKeyProto, GetDataEncryptionKeyResponseProto};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::CarriesBlocks;
use hadal_proto::client::{Request, Response};

impl<E: Sockets> RpcCall<'_, E> {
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
