//! The connections to one server.

use crate::background::BlockingLane;
use crate::error::Error;
use crate::login::Cookies;
use crate::tls;
use http_body_util::{BodyExt, Full};
use hyper::Uri;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

/// Further requests wait, within their timeouts.
const CONNECTIONS_MAX: usize = 64;
/// An older connection is not reused, because a firewall may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// How long to wait for one of a host's addresses before trying the next.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// A body that holds a key fits in this many bytes, so no reallocation leaves a copy of it behind.
const BODY_CAPACITY: usize = 1_024;

pub(crate) type Request = hyper::Request<Full<Bytes>>;
type Response = hyper::Response<Zeroizing<Vec<u8>>>;
type Connection = http1::SendRequest<Full<Bytes>>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    is_https: bool,
    pub(crate) host: String,
    port: u16,
}

impl Origin {
    pub(crate) fn of(uri: &Uri) -> Option<Self> {
        let (is_https, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let host = uri.host()?;
        // This also rejects a user name, and a port that `Uri` would ignore as out of range.
        let port = match uri.authority()?.as_str().strip_prefix(host)? {
            "" => default_port,
            rest => rest.strip_prefix(':')?.parse().ok()?,
        };
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        Some(Self {
            is_https,
            host,
            port,
        })
    }
}

pub(crate) struct Server {
    pub(crate) origin: Origin,
    pub(crate) cookies: Mutex<Cookies>,
    ca_file: PathBuf,
    slots: Semaphore,
    idle: Mutex<Vec<(Instant, Connection)>>,
    lookups: BlockingLane,
}

impl Server {
    pub(crate) fn new(origin: Origin, ca_file: PathBuf) -> Self {
        Self {
            origin,
            cookies: Mutex::default(),
            ca_file,
            slots: Semaphore::new(CONNECTIONS_MAX),
            idle: Mutex::default(),
            lookups: BlockingLane::default(),
        }
    }

    /// Sends a request, possibly twice, and reads a body of up to `limit` bytes.
    pub(crate) async fn send(&self, request: Request, limit: usize) -> Result<Response, Error> {
        let _slot = self.slots.acquire().await.map_err(Error::connection)?;
        if let Some(connection) = self.take_idle() {
            match self.exchange(connection, request.clone(), limit).await {
                // A server can close an idle connection at any moment.
                Err(Error::Connection(_)) => {}
                outcome => return outcome,
            }
        }
        self.exchange(self.connect().await?, request, limit).await
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| since.elapsed() < IDLE_MAX && !connection.is_closed());
        idle.pop().map(|(_, connection)| connection)
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request,
        limit: usize,
    ) -> Result<Response, Error> {
        connection.ready().await.map_err(Error::connection)?;
        let response = connection.send_request(request).await;
        let (head, mut frames) = response.map_err(Error::connection)?.into_parts();
        self.cookies.lock().update(&head.headers);
        let mut body = Zeroizing::new(Vec::with_capacity(BODY_CAPACITY));
        while let Some(frame) = frames.frame().await {
            if let Some(data) = frame.map_err(Error::connection)?.data_ref() {
                if data.len() > limit - body.len() {
                    return Err(Error::TooLarge(limit));
                }
                body.extend_from_slice(data);
            }
        }
        self.idle.lock().push((Instant::now(), connection));
        Ok(Response::from_parts(head, body))
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let (origin, ca_file) = (self.origin.clone(), self.ca_file.clone());
        let look_up = move || {
            let connector = origin
                .is_https
                .then(|| tls::connector(&ca_file))
                .transpose()?;
            let addresses = (origin.host, origin.port).to_socket_addrs();
            Ok((connector, addresses.map_err(Error::connection)?))
        };
        let (connector, addresses) = self.lookups.run(look_up).await?;
        let stream = dial(addresses.as_slice())
            .await
            .map_err(Error::connection)?;
        stream.set_nodelay(true).map_err(Error::connection)?;
        let Some(connector) = connector else {
            return handshake(stream).await;
        };
        let name = ServerName::try_from(self.origin.host.clone()).map_err(|_| Error::Url)?;
        let stream = connector.connect(name, stream).await;
        handshake(stream.map_err(Error::connection)?).await
    }
}

async fn dial(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let (others, last) = addresses.split_at(addresses.len().saturating_sub(1));
    for address in others {
        if let Ok(Ok(stream)) =
            tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect(*address)).await
        {
            return Ok(stream);
        }
    }
    TcpStream::connect(last).await
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<Connection, Error> {
    let started = http1::handshake(TokioIo::new(stream)).await;
    let (connection, driver) = started.map_err(Error::connection)?;
    // The task ends once the connection is dropped, and reports its errors through the request.
    tokio::spawn(driver);
    Ok(connection)
}
