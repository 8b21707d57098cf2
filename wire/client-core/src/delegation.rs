//! Delegation tokens, which a program passes to Hadoop clients that have no Kerberos ticket.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::delegation::{DelegationToken, TokenHolder};

impl<R: Runtime> DistributedFileSystem<R> {
    /// Obtains a token that authenticates its holder as this client's user. `renewer` is the short
    /// name of the user who may renew it. Returns `None` if the cluster does not use Kerberos.
    pub async fn delegation_token(
        &self,
        renewer: &str,
    ) -> Result<Option<DelegationToken>, ClientError> {
        self.delegation_token_for("", "", renewer).await
    }

    /// Like [`Self::delegation_token`], but records the user's and the impersonating service's full
    /// principals in the identifier. Only NameNodes may call this.
    pub async fn delegation_token_for(
        &self,
        owner: &str,
        real_user: &str,
        renewer: &str,
    ) -> Result<Option<DelegationToken>, ClientError> {
        let request = Request::GetDelegationToken {
            owner: owner.into(),
            real_user: real_user.into(),
            renewer: renewer.into(),
        };
        call!(self, request, Response::DelegationToken { token } => token)
    }

    /// Extends a token's life, and returns its new expiry time in milliseconds since the Unix
    /// epoch. This client's user must be the token's renewer.
    pub async fn renew_delegation_token(
        &self,
        token: &DelegationToken,
    ) -> Result<u64, ClientError> {
        let request = Request::RenewDelegationToken {
            token: token.clone(),
        };
        call!(self, request, Response::TokenRenewed { expires_ms } => expires_ms)
    }

    /// Revokes a token. This client's user must be its owner or its renewer.
    pub async fn cancel_delegation_token(
        &self,
        token: &DelegationToken,
    ) -> Result<(), ClientError> {
        let request = Request::CancelDelegationToken {
            token: token.clone(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Checks a token and returns the user that it authenticates. Only nodes may call this.
    pub async fn verify_delegation_token(
        &self,
        token: &DelegationToken,
    ) -> Result<TokenHolder, ClientError> {
        let request = Request::VerifyDelegationToken {
            token: token.clone(),
        };
        call!(self, request, Response::TokenHolder { holder } => holder)
    }
}
