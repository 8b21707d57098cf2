//! Authenticates an RPC connection when Kerberos is on.

use crate::client::{Client, ClientError, Input};
use bytes::{Bytes, BytesMut};
use hadal_auth::RefusedLogin;
use hadal_env::{Sockets, TcpStream, linger, within};
use hadal_hadoop::hdfs::TokenProto;
use hadal_hadoop::rpc::UserInformationProto;
use hadal_hadoop::rpc::sasl::{
    Channel, Handshake, Identity, KerberosUser, Policy, SaslError, Step,
};
use hadal_proto::client::BlockToken;
use std::fmt::Display;

const READ_SIZE: usize = 4 << 10;
/// Limits on waiting for a refused client to read its error.
const LINGER_MS: u64 = 2_000;
const LINGER_BYTES: usize = 1 << 20;

/// The client on a connection.
pub(super) enum Caller {
    /// Kerberos is off, so the client only states a name.
    Unverified(UserInformationProto),
    Kerberos(KerberosUser),
    /// A reader, which may only ask about its token's block.
    Token {
        user: String,
        token: BlockToken,
    },
}

impl Caller {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Unverified(names) => names.effective_user(),
            Self::Kerberos(user) => &user.effective.full,
            Self::Token { user, .. } => user,
        }
    }
}

/// Authenticates a client. If that fails, this function logs the cause and tells the client.
pub(super) async fn log_in<E: Sockets>(
    client: &Client<E>,
    policy: &Policy,
    channel: &mut Channel,
    input: &mut Input,
) -> Option<Caller> {
    let (timeout_ms, mut user) = (client.front_end.options().first_operation_ms, None);
    let login = authenticate(client, policy, channel, &mut input.buffer, &mut user);
    // The whole login counts as idle, so a client cannot avoid eviction by trickling bytes.
    let outcome = client
        .unless_evicted(within(client.env(), timeout_ms, login))
        .await
        .ok_or("the login was evicted because too many connections are idle")
        .and_then(|outcome| outcome.ok_or("the login timed out"));
    let user = user.as_deref();
    match outcome {
        Ok(Ok(caller)) => return Some(caller),
        Ok(Err(ClientError::RpcSasl(error))) => refuse(client, channel, user, &error).await,
        Ok(Err(_)) => log_refusal(
            client,
            user,
            &"the client abandoned the login; check its credentials and its hadoop.rpc.protection, and that this DataNode has a keytab if the client is dfsadmin",
        ),
        Err(cause) => log_refusal(client, user, &cause),
    }
    None
}

/// Runs the handshake. `name` is set as soon as the client names a user, even an unverified one.
async fn authenticate<E: Sockets>(
    client: &Client<E>,
    policy: &Policy,
    channel: &mut Channel,
    input: &mut BytesMut,
    name: &mut Option<String>,
) -> Result<Caller, ClientError> {
    let (env, options) = (client.env(), client.front_end.options());
    let address = client.stream.peer_addr().ip().to_canonical();
    let mut handshake = Handshake::new(policy, options.rpc_acceptor.as_ref(), || env.random_u64());
    let mut output = BytesMut::new();
    loop {
        let step = handshake.advance(channel, input, &mut output)?;
        client.send(output.split()).await?;
        match step {
            Step::Read => {
                input.reserve(READ_SIZE);
                if client.stream.read(input).await? == 0 {
                    return Err(ClientError::Disconnected);
                }
            }
            Step::Ticket(acceptor, ticket) => {
                let accepted = acceptor
                    .accept(address, ticket)
                    .await
                    .map_err(SaslError::from)?;
                *name = Some(accepted.principal.clone());
                handshake.ticket_accepted(accepted, &mut output)?;
            }
            Step::Token(identifier) => {
                let found = client.front_end.token_login(&identifier).await;
                let (user, password) = found.map_err(SaslError::from)?;
                *name = Some(user.clone());
                let token = TokenProto {
                    identifier,
                    password: Bytes::copy_from_slice(&password),
                    ..TokenProto::default()
                };
                // The handshake returns the token only if the client proves that it has it.
                let caller = Caller::Token {
                    user,
                    token: token.block_token(),
                };
                handshake.token_found(caller, &password, channel, &mut output)?;
                if let Some(cipher) = channel.weak_cipher() {
                    options
                        .login_log
                        .weak_cipher(env.now(), address, cipher, "RPC");
                }
            }
            Step::Done(Identity::Kerberos(user)) => return Ok(Caller::Kerberos(user)),
            Step::Done(Identity::Token { token, .. }) => return Ok(token),
        }
    }
}

/// Logs a fatal error, sends it to the client, and shuts the connection down.
pub(super) async fn refuse<E: Sockets>(
    client: &Client<E>,
    channel: &mut Channel,
    user: Option<&str>,
    error: &SaslError,
) {
    log_refusal(client, user, error);
    let mut output = BytesMut::new();
    channel.put_error(&mut output, error);
    let close = async {
        within(client.env(), LINGER_MS, client.send(output)).await;
        linger(client.env(), &client.stream, LINGER_BYTES, LINGER_MS).await;
    };
    client.unless_evicted(close).await;
}

pub(super) fn log_refusal<E: Sockets>(client: &Client<E>, user: Option<&str>, cause: &dyn Display) {
    let address = client.stream.peer_addr().ip().to_canonical();
    let login = RefusedLogin {
        address,
        protocol: "rpc",
        user,
        cause,
    };
    client
        .front_end
        .options()
        .login_log
        .refused(client.env().now(), &login);
}
