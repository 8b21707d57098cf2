//! Requests, with their logins and timeouts.

use crate::background::{BlockingLane, runtime};
use crate::error::Error;
use crate::login::{Cookies, Login, basic};
use crate::server::{Origin, Request, Server};
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, COOKIE, HOST, LOCATION, USER_AGENT};
use hyper::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

const JSON: &str = "application/json";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Escapes a path segment or a query value.
#[must_use]
pub fn escape(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, RESERVED)
}

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The identity for all requests. A ticket is sent only when a server asks for one.
    pub login: Login,
    /// A PEM file with the CAs to trust, which is read for each new HTTPS connection. If the path
    /// is empty, the system's CAs are trusted.
    pub ca_file: PathBuf,
    /// The time limit for a whole request, including DNS, the login and the body.
    pub timeout: Duration,
    /// The maximum size of a response's body, in bytes.
    pub response_max: usize,
}

/// A complete response. It does not implement `Debug`, because the body can be secret.
pub struct Response {
    /// Any HTTP status. Redirects are not followed.
    pub status: u16,
    /// The target of a redirect, which can contain a token.
    pub location: Option<String>,
    /// Empty if the response has no body.
    pub body: Zeroizing<Vec<u8>>,
}

/// An HTTP client for a few servers. Clones share connections and cookies.
#[derive(Clone)]
pub struct Client(Arc<Session>);

struct Session {
    options: Options,
    servers: Mutex<BTreeMap<Origin, Arc<Server>>>,
    logins: BlockingLane,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.0.options).finish()
    }
}

impl Client {
    /// Creates a client without doing any I/O.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self(Arc::new(Session {
            options,
            servers: Mutex::default(),
            logins: BlockingLane::default(),
        }))
    }

    /// Sends a `GET` request.
    ///
    /// # Errors
    /// Fails unless a complete response arrives in time. An error status is not a failure.
    pub async fn get(&self, url: &str) -> Result<Response, Error> {
        self.send(url, None).await
    }

    /// Like [`Self::get`], for threads that do not run async tasks.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::get`].
    pub fn get_blocking(&self, url: &str) -> Result<Response, Error> {
        runtime()?.block_on(self.get(url))
    }

    /// Sends a `POST` request, which must be safe to repeat.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::get`].
    pub async fn post_json(&self, url: &str, body: Vec<u8>) -> Result<Response, Error> {
        self.send(url, Some(body)).await
    }

    async fn send(&self, url: &str, body: Option<Vec<u8>>) -> Result<Response, Error> {
        let session = Arc::clone(&self.0);
        let (origin, request) = session.request(url, body).ok_or(Error::Url)?;
        let task = runtime()?.spawn(async move {
            let limit = session.options.timeout;
            let outcome = tokio::time::timeout(limit, session.send(origin, request)).await;
            outcome.unwrap_or(Err(Error::Timeout(limit)))
        });
        task.await.map_err(Error::connection)?
    }
}

impl Session {
    fn request(&self, url: &str, body: Option<Vec<u8>>) -> Option<(Origin, Request)> {
        let uri: Uri = url.parse().ok()?;
        let mut target = uri.path_and_query()?.to_string();
        if let Login::User(name) = &self.options.login {
            let separator = if uri.query().is_some() { '&' } else { '?' };
            target = format!("{target}{separator}user.name={}", escape(name));
        }
        let mut request = hyper::Request::get(target)
            .header(HOST, uri.authority()?.as_str())
            .header(ACCEPT, JSON)
            .header(USER_AGENT, concat!("hadal/", env!("CARGO_PKG_VERSION")));
        if body.is_some() {
            request = request.method(Method::POST).header(CONTENT_TYPE, JSON);
        }
        let request = request.body(Full::from(body.unwrap_or_default())).ok()?;
        Some((Origin::of(&uri)?, request))
    }

    fn server(&self, origin: Origin) -> Arc<Server> {
        let new =
            |origin: &Origin| Arc::new(Server::new(origin.clone(), self.options.ca_file.clone()));
        Arc::clone(self.servers.lock().entry(origin).or_insert_with_key(new))
    }

    async fn send(&self, origin: Origin, mut request: Request) -> Result<Response, Error> {
        let (server, options) = (self.server(origin), &self.options);
        if let Login::Password { user, file } = &options.login {
            // Ranger Admin may redirect to its login page instead of sending a challenge.
            let (user, file) = (user.clone(), file.clone());
            let header = self.logins.run(move || basic(&user, &file)).await?;
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        let mut with_cookies = request.clone();
        if let Some(cookies) = server.cookies.lock().header() {
            with_cookies.headers_mut().insert(COOKIE, cookies);
        }
        let mut response = server.send(with_cookies, options.response_max).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && options.login.can_answer(response.headers())
        {
            let (login, host) = (options.login.clone(), server.origin.host.clone());
            let ticket = self.logins.run(move || login.negotiate(&host)).await?;
            request.headers_mut().insert(AUTHORIZATION, ticket);
            response = server.send(request, options.response_max).await?;
        }
        let status = response.status();
        // Not every server challenges an expired session. Some redirect to a login page or report
        // an error, and would do so for as long as they get the cookie.
        if !status.is_success() && status != StatusCode::NOT_MODIFIED {
            *server.cookies.lock() = Cookies::default();
        }
        Ok(Response {
            status: status.as_u16(),
            location: response
                .headers()
                .get(LOCATION)
                .and_then(|it| it.to_str().ok())
                .map(str::to_owned),
            body: response.into_body(),
        })
    }
}
