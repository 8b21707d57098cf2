//! A persistent connection to an S3 server. Unlike the harness's client, it never copies a body.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use harness::s3::{Client, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

/// S3's default and largest page.
pub(super) const PAGE_KEYS: usize = 1_000;
const BUCKET: &str = "/bench";
const PUT_ATTEMPTS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(300);

/// What the benchmark checks of a ListObjectsV2 response.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) keys: usize,
    pub(super) first_key: Option<String>,
    pub(super) token: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Connection {
    signer: Client,
    sender: Arc<Mutex<SendRequest<Full<Bytes>>>>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, signer: Client) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, driver) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(Self {
            signer,
            sender: Arc::new(Mutex::new(sender)),
        })
    }

    pub(crate) async fn create_bucket(&self) -> Result<()> {
        self.send(self.signer.request("PUT", BUCKET), Bytes::new(), |_| ())
            .await
    }

    pub(crate) async fn put(&self, key: &str, body: Bytes) -> Result<()> {
        let request = self.request("PUT", key);
        // SeaweedFS sometimes fails concurrent writes with status 500, which an SDK would retry.
        for _ in 1..PUT_ATTEMPTS {
            match self.send(request.clone(), body.clone(), |_| ()).await {
                Ok(()) => return Ok(()),
                Err(error) => eprintln!("retrying {error:#}"),
            }
        }
        self.send(request, body, |_| ()).await
    }

    pub(super) async fn get(&self, key: &str, expected: &[u8]) -> Result<()> {
        let request = self.request("GET", key);
        let mut rest = Some(expected);
        self.send(request, Bytes::new(), |data| {
            rest = rest.and_then(|rest| rest.strip_prefix(data));
        })
        .await?;
        ensure!(
            rest.is_some_and(<[u8]>::is_empty),
            "{key} has the wrong content"
        );
        Ok(())
    }

    /// Lists one page. `position` is the query parameter that says where it starts.
    pub(super) async fn list(&self, position: Option<(&str, String)>) -> Result<Page> {
        let mut request = self.signer.request("GET", BUCKET).query("list-type", "2");
        if let Some((name, value)) = position {
            request = request.query(name, &value);
        }
        let mut xml = Vec::new();
        self.send(request, Bytes::new(), |data| xml.extend_from_slice(data))
            .await?;
        let xml = String::from_utf8(xml)?;
        let text_after = |tag: &str| Some(xml.split_once(tag)?.1.split_once('<')?.0.to_owned());
        Ok(Page {
            keys: xml.matches("<Contents>").count(),
            first_key: text_after("<Key>"),
            token: text_after("<NextContinuationToken>"),
        })
    }

    /// Starts a request for a key, or for the bucket if `key` is empty.
    pub(crate) fn request(&self, method: &str, key: &str) -> Request {
        self.signer.request(method, &format!("{BUCKET}/{key}"))
    }

    /// Passes the body of a successful response to `receive`, piece by piece.
    pub(crate) async fn send(
        &self,
        request: Request,
        body: Bytes,
        mut receive: impl FnMut(&[u8]),
    ) -> Result<()> {
        let request = request
            .header("content-length", &body.len().to_string())
            .header("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
            .signed();
        let (method, target, headers) = request.parts();
        let mut builder = hyper::Request::builder().method(method).uri(&target);
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        let exchange = async {
            let mut sender = self.sender.lock().await;
            sender.ready().await?;
            let response = sender.send_request(builder.body(Full::new(body))?).await?;
            let (status, mut body) = (response.status(), response.into_body());
            if !status.is_success() {
                let error = body.collect().await?.to_bytes();
                bail!("{status}: {}", String::from_utf8_lossy(&error));
            }
            while let Some(frame) = body.frame().await {
                if let Some(data) = frame?.data_ref() {
                    receive(data);
                }
            }
            Ok(())
        };
        let outcome = tokio::time::timeout(TIMEOUT, exchange).await;
        outcome
            .context("timed out")
            .flatten()
            .with_context(|| format!("{method} {target}"))
    }
}
