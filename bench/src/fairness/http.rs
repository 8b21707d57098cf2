//! A persistent HTTP connection, for WebHDFS and S3. It never retries.

use anyhow::{Result, bail};
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request::Builder;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(super) struct Http {
    port: u16,
    sender: Option<SendRequest<Body>>,
    /// Drives the connection, and closes it on drop.
    driver: JoinSet<hyper::Result<()>>,
    /// The connection to the target of the last redirect.
    redirected: Option<Box<Self>>,
}

impl Http {
    pub(super) fn new(port: u16) -> Self {
        Self {
            port,
            sender: None,
            driver: JoinSet::new(),
            redirected: None,
        }
    }

    /// Sends a WebHDFS request. Only the target of a redirect gets the body.
    pub(super) async fn webhdfs(
        &mut self,
        method: &str,
        target: &str,
        body: Body,
    ) -> Result<Incoming> {
        let request = |target: &str| {
            Request::builder()
                .method(method)
                .uri(target)
                .header("host", "127.0.0.1")
        };
        let response = self.send(request(target), Body::default()).await?;
        let Some(location) = response.headers().get("location") else {
            return Ok(response.into_body());
        };
        let location: Uri = location.to_str()?.parse()?;
        let (Some(port), Some(target)) = (location.port_u16(), location.path_and_query()) else {
            bail!("cannot follow the redirect to {location}");
        };
        let datanode = self.redirected.insert(Box::new(Self::new(port)));
        Ok(datanode
            .send(request(target.as_str()), body)
            .await?
            .into_body())
    }

    pub(super) async fn s3(
        &mut self,
        request: harness::s3::Request,
        body: Body,
    ) -> Result<Incoming> {
        let request = request
            .header("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
            .signed();
        let (method, target, headers) = request.parts();
        let mut builder = Request::builder().method(method).uri(target);
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        Ok(self.send(builder, body).await?.into_body())
    }

    async fn send(&mut self, request: Builder, body: Body) -> Result<hyper::Response<Incoming>> {
        let sender = self.connection().await?;
        let response = self
            .sender
            .insert(sender)
            .send_request(request.body(body)?)
            .await?;
        let status = response.status();
        if status.is_client_error() || status.is_server_error() {
            let error = response.into_body().collect().await?.to_bytes();
            bail!("{status}: {}", String::from_utf8_lossy(&error));
        }
        Ok(response)
    }

    async fn connection(&mut self) -> Result<SendRequest<Body>> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.set_nodelay(true)?;
        let (sender, driver) = handshake(TokioIo::new(stream)).await?;
        self.driver = JoinSet::new();
        self.driver.spawn(driver);
        Ok(sender)
    }
}
