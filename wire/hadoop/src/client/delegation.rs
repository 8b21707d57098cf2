//! Messages for delegation tokens. Field numbers match `Security.proto`.

use crate::hdfs::TokenProto;
use bytes::Bytes;
use hadal_proto::delegation::{DelegationToken, KeySecret, TOKEN_KIND};
use hadal_protobuf::protobuf;

protobuf! {
    /// The response to `getDelegationToken`, and the request to renew or cancel a token. It does
    /// not implement `Debug`, because it holds a password.
    #[prost(skip_debug)]
    pub message DelegationTokenProto {
        /// Absent from a response if Kerberos is off.
        optional TokenProto token = 1;
    }
}

impl DelegationTokenProto {
    /// Converts a token to Hadoop's form.
    #[must_use]
    pub fn new(token: Option<DelegationToken>) -> Self {
        let token = token.map(|token| TokenProto {
            identifier: token.identifier,
            password: Bytes::copy_from_slice(&token.password.0),
            kind: TOKEN_KIND.into(),
            // Only the client knows by which name it reaches the cluster.
            service: String::new(),
        });
        Self { token }
    }

    /// Returns the token, or `None` if it is missing or its password has the wrong length.
    #[must_use]
    pub fn into_token(self) -> Option<DelegationToken> {
        let token = self.token?;
        Some(DelegationToken {
            password: KeySecret(token.password[..].try_into().ok()?),
            identifier: token.identifier,
        })
    }
}
