//! The login, as a state machine.

use super::{Channel, SaslError};
use crate::access::{Access, HadoopProtocol, Origin, Refusal};
use crate::rpc::{
    Authentication, Frame, RpcSaslProto, SaslAuthProto, SaslOfferProto, SaslState, put_sasl,
    take_preamble,
};
use bytes::{Bytes, BytesMut};
use data_encoding::BASE64;
use hadal_auth::kerberos::{Accepted, Acceptor, Context};
use hadal_auth::sasl::{digest, gssapi};
use hadal_auth::{AuthError, NameRules, Protection, WeakCipher};
use hadal_proto::client::{Login, ProxiedUser};
use std::mem;

/// Hadoop's name for each authentication method, and its SASL mechanism.
const TOKEN: (&str, &str) = ("TOKEN", "DIGEST-MD5");
const KERBEROS: (&str, &str) = ("KERBEROS", "GSSAPI");
const TOKEN_REALM: &str = "default";
const TOKEN_URI: &str = "/default";
/// The limit on an incomplete message, in bytes. Active Directory's tickets reach 64 KiB.
const MESSAGE_LEN_MAX: usize = 68 << 10;
const OUT_OF_ORDER: SaslError = SaslError::Protocol("received a SASL message out of order");

/// What a server offers its clients.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The levels that a client can choose from.
    pub protections: Vec<Protection>,
    /// The ciphers for privacy after a token login.
    pub weak_ciphers: Vec<WeakCipher>,
    /// Whether a Kerberos client that chose integrity or privacy may leave all its requests
    /// unwrapped. Only the Go client does that, and it cannot log in with a token.
    pub allow_unwrapped: bool,
}

/// A principal and the user that it maps to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserName {
    /// The name with its realm, if it has one.
    pub full: String,
    /// The result of the `auth_to_local` rules.
    pub short: String,
}

/// A client that has presented a valid ticket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KerberosUser {
    /// The user that the calls run as.
    pub effective: UserName,
    /// The ticket's owner, if it wants to impersonate `effective`. Its right to do so has not been
    /// checked.
    pub real: Option<UserName>,
}

impl KerberosUser {
    pub(super) fn new(
        owner: UserName,
        claimed: Option<String>,
        rules: &NameRules,
    ) -> Result<Self, AuthError> {
        if let Some(full) = claimed.filter(|name| *name != owner.full) {
            let short = rules.user_name(&full)?;
            if short != owner.short {
                let (effective, real) = (UserName { full, short }, Some(owner));
                return Ok(Self { effective, real });
            }
        }
        Ok(Self {
            effective: owner,
            real: None,
        })
    }

    /// Applies the access rules.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the client is rejected.
    pub fn admit(&self, access: &Access, origin: Origin) -> Result<ProxiedUser, Refusal> {
        let (user, real) = (
            &self.effective.short,
            self.real.as_ref().map(|it| &*it.short),
        );
        access.admit_authenticated(origin, HadoopProtocol::Rpc, user, real, Login::Kerberos)
    }
}

/// The outcome of a login. `T` is what the driver knows about a token.
#[derive(Debug)]
pub enum Identity<T> {
    /// The client has a ticket.
    Kerberos(KerberosUser),
    /// The client knows a token's password.
    Token {
        /// The value that was passed to [`Handshake::token_found`].
        token: T,
        /// The unverified user in the connection context. Hadoop's clients name none.
        claimed: Option<String>,
    },
}

/// What the driver must do next.
pub enum Step<'a, T> {
    /// Send the output, then read more input.
    Read,
    /// Pass the ticket to the acceptor, and the result to [`Handshake::ticket_accepted`].
    Ticket(&'a Acceptor, Vec<u8>),
    /// Look up the token with this unverified identifier, and call [`Handshake::token_found`].
    Token(Bytes),
    /// Send the output and serve the client's calls.
    Done(Identity<T>),
}

/// What a handshake is waiting for.
enum Awaiting<T> {
    Preamble(digest::Challenge),
    Negotiate(digest::Challenge),
    Initiate(digest::Challenge),
    Acceptance,
    /// The empty response by which the client accepts the server's identity.
    Acknowledgment(UserName, Context),
    Choice(UserName, gssapi::Negotiation),
    KerberosContext(UserName),
    Password(digest::Response),
    TokenContext(T),
    /// The handshake has ended, so any message is an error.
    Nothing,
}

/// One client's login. After any error, the connection must be closed.
pub struct Handshake<'a, T> {
    policy: &'a Policy,
    acceptor: Option<&'a Acceptor>,
    awaiting: Awaiting<T>,
}

impl<'a, T> Handshake<'a, T> {
    /// Starts a handshake. Without an acceptor, only tokens are offered. `random` must be
    /// cryptographically secure.
    pub fn new(
        policy: &'a Policy,
        acceptor: Option<&'a Acceptor>,
        random: impl Fn() -> u64,
    ) -> Self {
        let mut nonce = [0; 24];
        nonce.copy_from_slice([(); 3].map(|()| random().to_le_bytes()).as_flattened());
        let (levels, ciphers) = (&policy.protections, &policy.weak_ciphers);
        let challenge = digest::Challenge::new(TOKEN_REALM, TOKEN_URI, levels, ciphers, nonce);
        Self {
            policy,
            acceptor,
            awaiting: Awaiting::Preamble(challenge),
        }
    }

    /// Processes the input until the driver has something to do.
    ///
    /// # Errors
    /// Fails if the client violates the protocol or tries to avoid authentication.
    pub fn advance(
        &mut self,
        channel: &mut Channel,
        input: &mut BytesMut,
        output: &mut BytesMut,
    ) -> Result<Step<'a, T>, SaslError> {
        self.awaiting = match self.take_state() {
            Awaiting::Preamble(challenge) => match take_preamble(input)? {
                Some(Authentication::Sasl) => Awaiting::Negotiate(challenge),
                Some(Authentication::Simple) => return Err(self.not_enabled("SIMPLE")),
                None => {
                    self.awaiting = Awaiting::Preamble(challenge);
                    return Ok(Step::Read);
                }
            },
            other => other,
        };
        while let Some(frame) = channel.take_frame(input)? {
            let step = match frame {
                Frame::Sasl(message) => self.on_message(&message, channel, output)?,
                // The real user in the context is ignored, because only the login can establish it.
                Frame::Context(context) => {
                    let claimed = context.user_info.and_then(|user| user.effective_user);
                    Step::Done(self.identify(claimed.filter(|name| !name.is_empty()))?)
                }
                Frame::Ping | Frame::Call(_) => {
                    return Err(SaslError::Protocol("Connection context not established"));
                }
            };
            if !matches!(step, Step::Read) {
                return Ok(step);
            }
        }
        if input.len() + channel.requests_len() > MESSAGE_LEN_MAX {
            return Err(SaslError::Protocol("a login message is too long"));
        }
        Ok(Step::Read)
    }

    /// Continues after [`Step::Ticket`].
    ///
    /// # Errors
    /// Fails if the Kerberos library cannot protect the next message.
    pub fn ticket_accepted(
        &mut self,
        accepted: Accepted,
        output: &mut BytesMut,
    ) -> Result<(), SaslError> {
        let Awaiting::Acceptance = self.take_state() else {
            return Err(OUT_OF_ORDER);
        };
        let owner = UserName {
            full: accepted.principal,
            short: accepted.user,
        };
        // The Go client does not ask for mutual authentication, and expects the offer right away.
        if accepted.reply.is_empty() {
            return self.offer_protection(owner, accepted.context, output);
        }
        put_step(output, SaslState::Challenge, Some(accepted.reply));
        self.awaiting = Awaiting::Acknowledgment(owner, accepted.context);
        Ok(())
    }

    /// Continues after [`Step::Token`].
    ///
    /// # Errors
    /// Fails unless the client knows `password`.
    pub fn token_found(
        &mut self,
        token: T,
        password: &[u8],
        channel: &mut Channel,
        output: &mut BytesMut,
    ) -> Result<(), SaslError> {
        let Awaiting::Password(response) = self.take_state() else {
            return Err(OUT_OF_ORDER);
        };
        let (proof, layer) = response.verify(BASE64.encode(password).as_bytes())?;
        put_step(output, SaslState::Success, Some(proof));
        *channel = Channel::new(layer, false);
        self.awaiting = Awaiting::TokenContext(token);
        Ok(())
    }

    fn take_state(&mut self) -> Awaiting<T> {
        mem::replace(&mut self.awaiting, Awaiting::Nothing)
    }

    fn on_message(
        &mut self,
        message: &RpcSaslProto,
        channel: &mut Channel,
        output: &mut BytesMut,
    ) -> Result<Step<'a, T>, SaslError> {
        match (self.take_state(), message.state()) {
            (Awaiting::Negotiate(challenge), SaslState::Negotiate) => {
                put_sasl(output, &self.methods(&challenge));
                self.awaiting = Awaiting::Initiate(challenge);
            }
            // As in HDFS, a client that knows the server's principal may skip the negotiation.
            (
                Awaiting::Negotiate(challenge) | Awaiting::Initiate(challenge),
                SaslState::Initiate,
            ) => {
                return self.initiate(challenge, message);
            }
            (Awaiting::Acknowledgment(owner, context), SaslState::Response) => {
                self.offer_protection(owner, context, output)?;
            }
            (Awaiting::Choice(owner, negotiation), SaslState::Response) => {
                let layer = negotiation.finish(message.token())?;
                // hdfs-native fails if this message has a token, even an empty one.
                put_step(output, SaslState::Success, None);
                *channel = Channel::new(layer, self.policy.allow_unwrapped);
                self.awaiting = Awaiting::KerberosContext(owner);
            }
            _ => return Err(OUT_OF_ORDER),
        }
        Ok(Step::Read)
    }

    /// Lists the methods. Clients take the first one that they have credentials for.
    fn methods(&self, challenge: &digest::Challenge) -> SaslOfferProto {
        let entry = |(method, mechanism): (&str, &str), protocol: &str, host: &str| SaslAuthProto {
            method: method.into(),
            mechanism: mechanism.into(),
            protocol: Some(protocol.into()),
            server_id: Some(host.into()),
            challenge: None,
        };
        // The Go client reads the protection level from this challenge, although it uses Kerberos.
        let mut auths = vec![SaslAuthProto {
            challenge: Some(challenge.encode().into()),
            ..entry(TOKEN, "", TOKEN_REALM)
        }];
        if let Some(service) = self.acceptor.and_then(Acceptor::principal) {
            let host = service.instance().unwrap_or_default();
            auths.push(entry(KERBEROS, service.primary(), host));
        }
        SaslOfferProto {
            state: SaslState::Negotiate.into(),
            auths,
        }
    }

    fn initiate(
        &mut self,
        challenge: digest::Challenge,
        message: &RpcSaslProto,
    ) -> Result<Step<'a, T>, SaslError> {
        let Some(choice) = &message.auth else {
            return Err(SaslError::Protocol("Client mechanism is malformed"));
        };
        match ((&*choice.method, &*choice.mechanism), self.acceptor) {
            (TOKEN, _) => {
                let response = challenge.read(message.token())?;
                let Ok(identifier) = BASE64.decode(response.user_name().as_bytes()) else {
                    return Err(SaslError::Protocol("the token's identifier is not base64"));
                };
                self.awaiting = Awaiting::Password(response);
                Ok(Step::Token(identifier.into()))
            }
            (KERBEROS, Some(acceptor)) => {
                self.awaiting = Awaiting::Acceptance;
                Ok(Step::Ticket(acceptor, message.token().to_vec()))
            }
            ((method, _), _) => Err(self.not_enabled(method)),
        }
    }

    fn offer_protection(
        &mut self,
        owner: UserName,
        context: Context,
        output: &mut BytesMut,
    ) -> Result<(), SaslError> {
        let (negotiation, offer) = gssapi::Negotiation::offer(context, &self.policy.protections)?;
        put_step(output, SaslState::Challenge, Some(offer));
        self.awaiting = Awaiting::Choice(owner, negotiation);
        Ok(())
    }

    fn identify(&mut self, claimed: Option<String>) -> Result<Identity<T>, SaslError> {
        match (self.take_state(), self.acceptor) {
            (Awaiting::TokenContext(token), _) => Ok(Identity::Token { token, claimed }),
            (Awaiting::KerberosContext(owner), Some(acceptor)) => {
                let user = KerberosUser::new(owner, claimed, acceptor.rules())?;
                Ok(Identity::Kerberos(user))
            }
            _ => Err(SaslError::Protocol(
                "Connection header sent during SASL negotiation",
            )),
        }
    }

    fn not_enabled(&self, method: &str) -> SaslError {
        SaslError::NotEnabled {
            method: method.escape_default().take(32).collect(),
            available: match self.acceptor {
                Some(_) => "TOKEN, KERBEROS",
                None => "TOKEN",
            },
        }
    }
}

fn put_step(output: &mut BytesMut, state: SaslState, token: Option<Vec<u8>>) {
    let message = RpcSaslProto {
        state: state.into(),
        token: token.map(Bytes::from),
        ..RpcSaslProto::default()
    };
    put_sasl(output, &message);
}
