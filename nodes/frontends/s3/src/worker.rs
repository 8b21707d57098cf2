//! The threads that serve requests.

use crate::handler::{Handler, Site};
use anyhow::{Context, Result};
use hadal_client::{Client, ClientBuilder};
use std::sync::Arc;
use tokio::runtime::{Builder, Handle};

/// A thread with its own client, because one task does all the encryption for a client's socket.
pub(crate) struct Worker {
    pub(crate) runtime: Handle,
    pub(crate) client: Client,
    pub(crate) handler: Arc<Handler>,
}

impl Worker {
    /// Starts a thread that runs until the process exits.
    pub(crate) async fn start(
        index: usize,
        site: &Arc<Site>,
        client: ClientBuilder,
    ) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name(format!("s3 worker {index}"))
            .spawn(move || runtime.block_on(std::future::pending::<()>()))
            .context("cannot start a thread (see s3.threads)")?;
        let client = handle.spawn(client.build()).await??;
        Ok(Self {
            handler: Arc::new(Handler::new(Arc::clone(site), client.gateway())),
            runtime: handle,
            client,
        })
    }

    /// Returns a measure of load. Each connection and each running request holds a reference.
    pub(crate) fn load(&self) -> usize {
        Arc::strong_count(&self.handler)
    }
}
