//! Authenticates every request before it is routed, so that new routes are protected by default.
//!
//! The first credential that a request has decides its outcome:
//!
//! 1. a grant from a redirect (WebHDFS only)
//! 2. a delegation token (WebHDFS only)
//! 3. a Kerberos ticket (SPNEGO)
//! 4. the cookie from an earlier SPNEGO login

use crate::access::{STATIC_USER, impersonated_user};
use crate::cookie::{Cookies, Session};
use crate::cors::FromAllowedOrigin;
use crate::exception::{AUTHORIZATION, IO, RemoteException, STANDBY};
use crate::grant::{self, GRANT, Grant};
use crate::parameters::{NAMESERVICE, PREFIX, Parameters, file_path, select_nameservice};
use crate::url_token::{self, DELEGATION};
use axum::http::header::{self, COOKIE, SET_COOKIE, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use hadal_auth::kerberos::Acceptor;
use hadal_auth::{AuthError, LoginLog, RefusedLogin};
use hadal_client_core::{ClientError, ClientOptions, Dfs, Identity, ProxiedUser, connect};
use hadal_env::uptime;
use hadal_hadoop::access::{self, Access, HadoopProtocol, Origin, may_connect};
use hadal_hadoop::exception::{ACCESS_CONTROL, INVALID_TOKEN, RETRIABLE};
use hadal_proto::client::Login;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// How long to look for a NameNode that can check a token.
const TOKEN_CHECK_TIMEOUT_MS: u64 = 5_000;
const NO_KEYTAB: &str =
    "this node has no key for security.http_principal; see security.http_keytab";

/// Settings for an [`Authenticator`].
#[derive(Clone, Debug)]
pub struct Kerberos {
    /// Checks tickets. A node without one accepts only grants and delegation tokens.
    pub acceptor: Option<Acceptor>,
    /// Records refused requests.
    pub log: LoginLog,
    /// The node's certificate, which signs and checks grants.
    pub identity: Identity,
    /// Controls which clients may connect.
    pub access: Access,
    /// The name and the client settings of each nameservice that WebHDFS serves.
    pub nameservices: Vec<(String, ClientOptions)>,
    /// Whether cookies are restricted to HTTPS.
    pub https: bool,
    /// Whether `/metrics` is served without a login.
    pub open_metrics: bool,
    /// Whether `/jmx` and `/isActive` are served without a login.
    pub open_probes: bool,
}

/// With Kerberos on, the server adds this to every request's extensions, even on an open route.
#[derive(Clone, Copy, Debug)]
pub struct KerberosEnabled;

/// A request's verified user. With Kerberos on, the server adds this to the request's extensions.
#[derive(Clone, Debug)]
pub struct Authenticated {
    /// The user that calls run as. Outside WebHDFS, this is always the owner of a ticket.
    pub user: ProxiedUser,
    /// Only a ticket can be exchanged for a delegation token.
    pub credential: Credential,
}

/// What a client proved its identity with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credential {
    /// A ticket, or the cookie that was issued for one.
    Ticket {
        /// The full name in the ticket. With `doas`, this is the real user.
        principal: String,
    },
    /// A delegation token.
    Token,
    /// The grant in a redirect.
    Grant,
}

/// The reason a request was not authenticated. No message contains a credential.
pub(crate) enum Refusal {
    /// There is no usable credential. This is also the first step of a normal SPNEGO login.
    Anonymous(&'static str),
    /// The ticket was refused. Only the log has the cause.
    Ticket(String),
    Other(RemoteException),
}

impl Refusal {
    fn new(class: &'static str, cause: impl fmt::Display) -> Self {
        Self::Other(RemoteException::new(class, cause.to_string()))
    }

    pub(crate) fn cause(&self) -> &str {
        match self {
            Self::Anonymous(cause) => cause,
            Self::Ticket(cause) => cause,
            Self::Other(exception) => &exception.message,
        }
    }
}

impl From<RemoteException> for Refusal {
    fn from(exception: RemoteException) -> Self {
        Self::Other(exception)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Self::Anonymous(cause) => {
                let message = format!(
                    "Authentication required: {cause}. Run kinit, and use a client that supports SPNEGO, such as `curl --negotiate -u :'"
                );
                let exception = RemoteException::new(ACCESS_CONTROL, message);
                (
                    StatusCode::UNAUTHORIZED,
                    [(WWW_AUTHENTICATE, "Negotiate")],
                    exception,
                )
                    .into_response()
            }
            Self::Ticket(_) => {
                let message = "the Kerberos login failed; see the server's log for the cause";
                RemoteException::new(ACCESS_CONTROL, message).into_response()
            }
            Self::Other(exception) => exception.into_response(),
        }
    }
}

/// Checks the credentials of one HTTP server's clients.
pub struct Authenticator {
    options: Kerberos,
    pub(crate) cookies: Cookies,
    /// The clients that check tokens, by nameservice.
    nameservices: Vec<(String, Dfs)>,
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator").finish_non_exhaustive()
    }
}

impl Authenticator {
    /// Must be called inside the tokio runtime that will serve the requests.
    ///
    /// # Errors
    /// Returns [`ClientError::Setup`] if a socket cannot be opened.
    pub(crate) fn new(options: Kerberos) -> Result<Arc<Self>, ClientError> {
        let mut nameservices = Vec::new();
        for (name, client) in &options.nameservices {
            let mut client = client.clone();
            client.failover.window_ms = TOKEN_CHECK_TIMEOUT_MS;
            client.proxied = Some(ProxiedUser {
                name: STATIC_USER.into(),
                may_be_superuser: false,
                client: None,
            });
            nameservices.push((name.clone(), connect(client, &options.identity)?));
        }
        let key: [u8; 32] = rand::random();
        let cookies = Cookies::new(&key, &options.identity.principal().name, options.https);
        Ok(Arc::new(Self {
            options,
            cookies,
            nameservices,
        }))
    }

    /// Returns whether `path` is served in full without a login.
    pub(crate) fn is_open(&self, path: &str) -> bool {
        (path == "/metrics" && self.options.open_metrics)
            || (matches!(path, "/jmx" | "/isActive") && self.options.open_probes)
    }

    /// Identifies a request's user. Adds the headers that the response needs to `reply`.
    pub(crate) async fn authenticate(
        &self,
        request: &Parts,
        origin: Origin,
        reply: &mut HeaderMap,
    ) -> Result<Authenticated, Refusal> {
        let rules = &self.options.access;
        if !may_connect(&rules.networks, origin.address) {
            return Err(Refusal::new(
                AUTHORIZATION,
                access::Refusal::Address(origin.address),
            ));
        }
        let parameters = webhdfs_parameters(request)?;
        let doas = |user: &str| impersonated_user(user, &parameters, |name| self.user_name(name));
        let admit = |user: &str, real_user: Option<&str>, login: Login, credential: Credential| {
            if !matches!(doas(user), Ok(None)) {
                let cause = format!(
                    "a token or grant of {user} cannot be used to impersonate another user"
                );
                return Err(Refusal::new(AUTHORIZATION, cause));
            }
            rules
                .admit_authenticated(origin, HadoopProtocol::WebHdfs, user, real_user, login)
                .map(|mut user| {
                    if let Some(client) = &mut user.client {
                        client.is_redirected = credential == Credential::Grant;
                    }
                    Authenticated { user, credential }
                })
                .map_err(|refusal| Refusal::new(AUTHORIZATION, refusal))
        };
        if let Some(text) = parameters.text(GRANT) {
            // This must not be an `InvalidToken`, or Java would replace its token and retry the
            // same URL forever.
            let grant = self
                .check_grant(text, &file_path(request.uri.path())?, &parameters)
                .map_err(|cause| Refusal::new(ACCESS_CONTROL, cause))?;
            return admit(
                &grant.user,
                grant.real_user.as_deref(),
                grant.login,
                Credential::Grant,
            );
        }
        if let Some(text) = parameters.text(DELEGATION) {
            let token = url_token::decode(text)
                .ok_or_else(|| RemoteException::login(INVALID_TOKEN, url_token::MALFORMED))?;
            let (_, dfs) = select_nameservice(&self.nameservices, |it| &it.0, &parameters)?;
            let holder = dfs
                .verify_delegation_token(&token)
                .await
                .map_err(token_error)?;
            let login = Login::Token {
                sequence: holder.sequence,
            };
            return admit(
                &holder.user,
                holder.real_user.as_deref(),
                login,
                Credential::Token,
            );
        }
        // `Hosts` stops other sites from using a visitor's login for changes, but it exempts GET
        // requests. This is the only one that changes anything.
        let site = request.headers.get("sec-fetch-site");
        if site.is_some_and(|site| site != "same-origin" && site != "none")
            && parameters.op() == "GETDELEGATIONTOKEN"
            && request.extensions.get::<FromAllowedOrigin>().is_none()
        {
            return Err(Refusal::new(
                AUTHORIZATION,
                "cross-origin requests cannot obtain a delegation token",
            ));
        }
        let Session { user, principal } = self
            .session(&request.headers, origin.address, reply)
            .await?;
        let ticket = Credential::Ticket { principal };
        match doas(&user)? {
            Some(other) => admit(&other, Some(&user), Login::Kerberos, ticket),
            None => admit(&user, None, Login::Kerberos, ticket),
        }
    }

    /// Checks the request's ticket or, if there is none, its cookie.
    async fn session(
        &self,
        headers: &HeaderMap,
        address: IpAddr,
        reply: &mut HeaderMap,
    ) -> Result<Session, Refusal> {
        let now_ms = wall_ms();
        let Some(text) = negotiate_token(headers) else {
            let cookies = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes);
            return self
                .cookies
                .find(cookies, now_ms)
                .map_err(Refusal::Anonymous);
        };
        let token = BASE64
            .decode(text.as_bytes())
            .map_err(|_| Refusal::Ticket("the Negotiate header is not valid base64".into()))?;
        let acceptor = self
            .options
            .acceptor
            .as_ref()
            .ok_or_else(|| Refusal::new(ACCESS_CONTROL, NO_KEYTAB))?;
        let accepted = match acceptor.accept(address, token).await {
            Ok(accepted) => accepted,
            Err(error @ AuthError::Busy) => return Err(Refusal::new(RETRIABLE, error)),
            Err(error) => return Err(Refusal::Ticket(error.to_string())),
        };
        let session = Session {
            user: accepted.user,
            principal: accepted.principal,
        };
        let cookies = self.cookies.issue(&session, accepted.valid_for, now_ms);
        let proof = (!accepted.reply.is_empty()).then(|| {
            (
                WWW_AUTHENTICATE,
                format!("Negotiate {}", BASE64.encode(&accepted.reply)),
            )
        });
        for (name, text) in cookies
            .into_iter()
            .map(|text| (SET_COOKIE, text))
            .chain(proof)
        {
            let mut value = HeaderValue::try_from(text).map_err(|error| Refusal::new(IO, error))?;
            value.set_sensitive(true);
            reply.append(name, value);
        }
        Ok(session)
    }

    fn check_grant(
        &self,
        text: &str,
        path: &str,
        parameters: &Parameters,
    ) -> Result<Grant, String> {
        let grant = Grant::verify(text, &self.options.identity, path, parameters, wall_ms())?;
        // A node with a single nameservice otherwise ignores this parameter.
        let named = parameters.text(NAMESERVICE).unwrap_or_default();
        if !self
            .nameservices
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case(named))
        {
            return Err(format!(
                "the grant is for nameservice `{named}', which this node does not serve; check cluster.nameservice"
            ));
        }
        Ok(grant)
    }

    /// Appends a grant for `user` to the query string of a redirect.
    pub fn add_grant(
        &self,
        user: &ProxiedUser,
        path: &str,
        query: &str,
    ) -> Result<String, RemoteException> {
        let parameters = Parameters::parse(query)?;
        let client = user.client.as_ref().expect("an admitted user has a client");
        let grant = Grant {
            user: user.name.clone(),
            real_user: client.real_user.clone(),
            login: client.login,
            op: parameters.op(),
            scope: grant::scope(path, &parameters),
            issued_ms: wall_ms(),
        };
        let text = grant
            .sign(&self.options.identity)
            .map_err(|reason| RemoteException::new(IO, reason))?;
        Ok(format!("{query}&{GRANT}={text}"))
    }

    /// Maps a principal to a user name.
    pub fn user_name(&self, principal: &str) -> Result<String, String> {
        let rules = self.options.acceptor.as_ref().ok_or(NO_KEYTAB)?.rules();
        rules
            .user_name(principal)
            .map_err(|error| error.to_string())
    }

    /// Records a refused request. `cause` must not contain a credential.
    pub fn log_refusal(&self, address: IpAddr, user: Option<&str>, cause: &str) {
        let login = RefusedLogin {
            address,
            protocol: "webhdfs",
            user,
            cause: &cause,
        };
        self.options.log.refused(uptime(), &login);
    }
}

/// Returns the parameters of a WebHDFS request, and none for other requests. Only the NameNode
/// checks `doas`, so honoring it in the web UI would let any user pose as the superuser.
fn webhdfs_parameters(request: &Parts) -> Result<Parameters, RemoteException> {
    let rest = request.uri.path().strip_prefix(PREFIX);
    let is_webhdfs = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let query = request.uri.query().filter(|_| is_webhdfs);
    // The parser's message quotes the value, which could be a token.
    Parameters::parse(query.unwrap_or_default())
        .map_err(|error| RemoteException::new(error.class, "a parameter is not valid UTF-8"))
}

fn negotiate_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("Negotiate")
        .then_some(token.trim())
}

fn token_error(error: ClientError) -> RemoteException {
    let error = RemoteException::from(error);
    match error.class {
        INVALID_TOKEN => RemoteException::login(INVALID_TOKEN, error.message),
        // This node may be cut off from the active NameNode, so make the client fail over.
        RETRIABLE => RemoteException::new(
            STANDBY,
            format!("cannot check the token: {}", error.message),
        ),
        _ => error,
    }
}

/// Returns the wall-clock time, in milliseconds since the Unix epoch.
#[must_use]
pub fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}
