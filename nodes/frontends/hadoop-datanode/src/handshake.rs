//! Drives the SASL handshake of DataTransferProtocol.

use crate::client::{Client, ClientError, Input};
use crate::front_end::FrontEnd;
use crate::protected::Security;
use hadal_env::{Sockets, TcpStream};
use hadal_hadoop::hdfs::block_token_credential;
use hadal_hadoop::transfer::TransferError;
use hadal_hadoop::transfer::sasl::{
    Established, Handshake, SaslError, take_greeting, take_sasl_message,
};
use hadal_proto::{Fault, FaultClass};

/// Performs the handshake. Returns `None` if the connection must be closed.
pub(crate) async fn perform<E: Sockets>(client: &Client<E>, input: &mut Input) -> Option<Security> {
    let (address, mut user) = (client.stream.peer_addr().ip().to_canonical(), None);
    let error = match negotiate(client, input, &mut user).await {
        Ok(established) => {
            if let Some((cipher, purpose)) = established.weak_cipher {
                let log = &client.front_end.options().login_log;
                log.weak_cipher(client.env().now(), address, cipher, purpose);
            }
            client.send_message(&established.reply).await.ok()?;
            return Some(Security::established(established.channel));
        }
        Err(ClientError::Sasl(error)) => *error,
        Err(ClientError::Format(error)) => SaslError::Format(error),
        Err(_) => SaslError::Unfinished,
    };
    client
        .front_end
        .refused_transfer(address, user.as_deref(), &error);
    drop(client.send_message(&error.reply()).await);
    None
}

/// Runs the handshake up to its last message. Sets `user` once the client has named one.
async fn negotiate<E: Sockets>(
    client: &Client<E>,
    input: &mut Input,
    user: &mut Option<String>,
) -> Result<Established, ClientError> {
    let options = client.front_end.options();
    let (timeout_ms, random) = (options.first_operation_ms, || client.env().random_u64());
    let greeting = input.next(client, timeout_ms, take_greeting).await?;
    greeting.ok_or(SaslError::Unfinished)?;
    let policy = options.transfer_sasl.as_ref().ok_or(TransferError::Sasl)?;
    let (handshake, challenge) = Handshake::start(policy, &options.weak_ciphers, random);
    client.send_message(&challenge).await?;
    let response = input.next(client, timeout_ms, take_sasl_message).await?;
    let claim = handshake.read(response.ok_or(SaslError::Unfinished)?)?;
    *user = claim.credential().user().map(String::from);
    // A made-up key ID makes the lookup wait.
    let password = client.front_end.shard.password(claim.credential());
    let password = client
        .unless_evicted(password)
        .await
        .ok_or(SaslError::Unfinished)?;
    Ok(claim.verify(
        password,
        options.require_aes,
        options.transfer_key_bits,
        random,
    )?)
}

impl<E: Sockets> FrontEnd<E> {
    /// Returns the user and the password for a block token's identifier. Until the client has
    /// proved that it knows the password, the user is only a claim, and nothing derived from the
    /// password may be sent.
    pub(crate) async fn token_login(&self, identifier: &[u8]) -> Result<(String, [u8; 32]), Fault> {
        let invalid = |error: SaslError| Fault::new(FaultClass::InvalidToken, error.to_string());
        let credential = block_token_credential(identifier)
            .ok_or_else(|| invalid(SaslError::UserName("block token")))?;
        let password = self.shard.password(&credential).await;
        let password = password.map_err(SaslError::Token).map_err(invalid)?;
        Ok((credential.user().unwrap_or_default().into(), password.0))
    }
}
