//! The client's background task, which drives call streams, sends batches and renews leases.

use crate::batches;
use crate::dfs::ClientInner;
use crate::error::AttemptError;
use futures_channel::{mpsc, oneshot};
use futures_util::future::select;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, select_biased};
use hadal_env::{Net, Runtime};
use hadal_proto::admin::AdminProtocol;
use hadal_proto::client::{ClientProtocol, RENEWED_FILES_MAX, Request};
use hadal_proto::transfer::TransferProtocol;
use hadal_quic::CallClient;
use hadal_types::InodeId;
use std::pin::pin;
use std::sync::Weak;

/// The maximum number of queued requests to open a call stream. When the queue is full, callers
/// wait.
pub(crate) const OPEN_QUEUE: usize = 256;

/// A request to open a call stream on a connection.
pub(crate) enum Open<C> {
    Client(
        C,
        oneshot::Sender<Result<CallClient<ClientProtocol>, AttemptError>>,
    ),
    Transfer(
        C,
        oneshot::Sender<Result<CallClient<TransferProtocol>, AttemptError>>,
    ),
    Admin(
        C,
        oneshot::Sender<Result<CallClient<AdminProtocol>, AttemptError>>,
    ),
}

/// A client's background task, which drives its call streams and renews its leases.
///
/// The future returned by [`Background::run`] must be polled for as long as the client is in use.
/// [`connect`](crate::connect) spawns it for you.
pub struct Background<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) shared: Weak<ClientInner<R>>,
    pub(crate) opens: mpsc::Receiver<Open<<R::Net as Net>::Conn>>,
    pub(crate) first_opened: mpsc::Receiver<()>,
    pub(crate) queued_blocks: mpsc::Receiver<batches::Queued>,
}

impl<R: Runtime> Background<R> {
    /// Runs the background task until every handle to the client has been dropped.
    pub async fn run(self) {
        let batches = batches::run(self.shared.clone(), self.queued_blocks);
        let renewal = renew_leases(self.runtime.clone(), self.shared, self.first_opened);
        let streams = drive_streams::<R>(self.opens);
        select(pin!(streams), select(pin!(batches), pin!(renewal))).await;
    }
}

async fn drive_streams<R: Runtime>(mut opens: mpsc::Receiver<Open<<R::Net as Net>::Conn>>) {
    let mut clients = FuturesUnordered::new();
    let mut transfers = FuturesUnordered::new();
    let mut admins = FuturesUnordered::new();
    loop {
        select_biased! {
            open = opens.next() => match open {
                None => return,
                Some(Open::Client(conn, reply)) => match CallClient::open(&conn).await {
                    Ok((client, driver)) => {
                        clients.push(driver);
                        drop(reply.send(Ok(client)));
                    }
                    Err(error) => drop(reply.send(Err(error.into()))),
                },
                Some(Open::Transfer(conn, reply)) => match CallClient::open(&conn).await {
                    Ok((client, driver)) => {
                        transfers.push(driver);
                        drop(reply.send(Ok(client)));
                    }
                    Err(error) => drop(reply.send(Err(error.into()))),
                },
                Some(Open::Admin(conn, reply)) => match CallClient::open(&conn).await {
                    Ok((client, driver)) => {
                        admins.push(driver);
                        drop(reply.send(Ok(client)));
                    }
                    Err(error) => drop(reply.send(Err(error.into()))),
                },
            },
            _ = clients.select_next_some() => {}
            _ = transfers.select_next_some() => {}
            _ = admins.select_next_some() => {}
        }
    }
}

/// Periodically renews the leases of files that have an open stream. The interval is half the lease
/// soft limit, capped at 30 seconds.
async fn renew_leases<R: Runtime>(
    runtime: R,
    shared: Weak<ClientInner<R>>,
    mut first_opened: mpsc::Receiver<()>,
) {
    // Wait until the first file is opened, because the server's lease limits are unknown before
    // then.
    while first_opened.next().await.is_some() {
        while let Some(period_ms) = Weak::upgrade(&shared).map(|shared| shared.renewal_period_ms())
        {
            runtime.sleep_until(runtime.now().after_ms(period_ms)).await;
            let Some(shared) = Weak::upgrade(&shared) else {
                return;
            };
            let files = shared.writers.files();
            if files.is_empty() {
                break;
            }
            renew(&shared, &files).await;
        }
    }
}

async fn renew<R: Runtime>(shared: &ClientInner<R>, files: &[InodeId]) {
    let origin = shared.writers.origin();
    for files in files.chunks(RENEWED_FILES_MAX) {
        let request = Request::RenewLease {
            files: files.to_vec(),
        };
        if let Err(error) = shared.namenodes.call(request, origin.as_deref()).await {
            tracing::warn!("lease renewal failed: {error}");
        }
    }
}
