//! The `/fsck` servlet, which Hadoop's `hdfs fsck` calls. The tool prints the response as it
//! arrives, and takes its exit code from the last line.

use crate::json::Reply;
use crate::limits::{CHECK_BYTES, QUEUE_TIMEOUT};
use crate::request::{Nameservice, origin_of};
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::response::IntoResponse;
use futures_util::stream;
use hadal_client_core::NamenodeAddress;
use hadal_fsck::{Event, Fsck, FsckArgs, Outcome};
use hadal_http::exception::{AUTHORIZATION, RemoteException};
use hadal_http::parameters::Parameters;
use hadal_types::{one_field, one_line};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The maximum number of concurrent checks. Others wait for up to [`QUEUE_TIMEOUT`].
const CHECKS_MAX: usize = 16;
/// The share of one user, whose slow readers must not lock out the others.
const USER_CHECKS_MAX: usize = 3;
/// How far a check can get ahead of its client.
const EVENTS_MAX: usize = 256;
/// A silent check sends an empty line this often, because the tool gives up after a minute.
const KEEPALIVE: Duration = Duration::from_secs(10);

pub(crate) struct Servlet {
    namenode: NamenodeAddress,
    checks: Arc<Semaphore>,
    shares: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Servlet {
    pub(crate) fn new(namenode: NamenodeAddress) -> Self {
        Self {
            namenode,
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            shares: Mutex::default(),
        }
    }

    fn share_of(&self, user: &str) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let new = || Arc::new(Semaphore::new(USER_CHECKS_MAX));
        Arc::clone(shares.entry(user.to_owned()).or_insert_with(new))
    }

    pub(crate) async fn reply(
        &self,
        nameservice: &Nameservice,
        request: &Parts,
        check_active: impl Future<Output = Result<(), RemoteException>>,
    ) -> Reply {
        let parameters = parameters(request)?;
        let (user, origin) = (nameservice.user(request, &parameters)?, origin_of(request));
        let args = args(&parameters);
        if args.delete || args.move_corrupt {
            let checked = nameservice
                .hosts
                .check_mutating_get(&request.headers, origin);
            checked.map_err(|reason| RemoteException::new(AUTHORIZATION, reason))?;
        }
        let is_active = check_active.await.map_err(|error| error.message);
        if is_active.is_ok() {
            nameservice.check_service_acl(&user).await?;
        }
        let path = parameters.text("path").unwrap_or("/").to_owned();
        let is_listing = args.list_corruptfileblocks;
        let (tx, events) = mpsc::channel(EVENTS_MAX);
        let fsck = Fsck {
            dfs: nameservice.client(&user).core().clone(),
            namenode: Ok(self.namenode.clone()),
            path: path.clone(),
            args,
            json: false,
            events: tx,
        };
        let (share, checks) = (self.share_of(&user.name), Arc::clone(&self.checks));
        let account = nameservice.account(&user);
        // With its own task, a check whose client has left stops between two files, and not in the
        // middle of a `-move`.
        let task = tokio::spawn(async move {
            is_active?;
            let turn = async {
                let permits = (share.acquire().await, checks.acquire().await);
                Some((permits, account.reserve(CHECK_BYTES).await.ok()?))
            };
            let _permit = tokio::select! {
                permit = timeout(QUEUE_TIMEOUT, turn) => permit.ok().flatten(),
                () = fsck.events.closed() => return Err("the client has left".into()),
            }
            .ok_or("too many other checks are running; try again later")?;
            hadal_fsck::run(fsck)
                .await
                .map_err(|error| format!("{error:#}"))
        });
        let report = Report {
            path,
            is_listing,
            events,
            task,
        };
        let chunks = stream::unfold(Some(report), |report| async move {
            let mut report = report?;
            let (text, rest) = match timeout(KEEPALIVE, report.next_lines()).await {
                Ok(Some(text)) => (text, Some(report)),
                Ok(None) => (report.ending().await, None),
                Err(_) => ("\n".into(), Some(report)),
            };
            Some((Ok::<_, Infallible>(text), rest))
        });
        let headers = [
            (CONTENT_TYPE, "text/plain; charset=utf-8"),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        Ok((headers, Body::from_stream(chunks)).into_response())
    }
}

/// Parses the query. The tool names its user in `ugi`, which old clients follow with groups.
fn parameters(request: &Parts) -> Result<Parameters, RemoteException> {
    let parameters = Parameters::parse(request.uri.query().unwrap_or_default())?;
    match parameters.text("ugi").and_then(|it| it.split(',').next()) {
        Some(user) => Parameters::parse(&parameters.query(&[], &[("user.name", user)])),
        None => Ok(parameters),
    }
}

fn args(parameters: &Parameters) -> FsckArgs {
    // HDFS ignores the value, and would delete files for `delete=0`.
    let flag = |name| parameters.all(name).any(|it| !matches!(it, "0" | "false"));
    let block_ids = parameters
        .all("blockid")
        .flat_map(|it| it.trim().split(' '));
    FsckArgs {
        path: None,
        files: flag("files"),
        blocks: flag("blocks"),
        locations: flag("locations"),
        racks: flag("racks"),
        storagepolicies: flag("storagepolicies"),
        list_corruptfileblocks: flag("listcorruptfileblocks"),
        openforwrite: flag("openforwrite"),
        include_snapshots: flag("includesnapshots"),
        move_corrupt: flag("move"),
        delete: flag("delete"),
        block_ids: block_ids.map(str::to_owned).collect(),
        replicate: flag("replicate"),
        showprogress: flag("showprogress"),
        replica_details: flag("replicadetails"),
        maintenance: flag("maintenance"),
        upgradedomains: flag("upgradedomains"),
    }
}

/// The response of a running check.
struct Report {
    path: String,
    /// With `-list-corruptfileblocks`, the tool counts every unexpected line as a corrupt block,
    /// and repeats its request until it sees the end of the list.
    is_listing: bool,
    events: mpsc::Receiver<Event>,
    task: JoinHandle<Result<Outcome, String>>,
}

impl Report {
    /// Returns `None` once the check has ended. Canceling this loses no output.
    async fn next_lines(&mut self) -> Option<String> {
        let (mut events, mut text) = (Vec::new(), String::new());
        while text.is_empty() && self.events.recv_many(&mut events, EVENTS_MAX).await > 0 {
            for event in events.drain(..) {
                match event {
                    Event::Corrupt(path, blocks) => {
                        let path = one_field(&path);
                        text.extend(blocks.iter().map(|id| format!("{id}\t{path}\n")))
                    }
                    Event::Line(it) | Event::Remark(it) | Event::Error(it) if !self.is_listing => {
                        text += &line(&it)
                    }
                    _ => {}
                }
            }
        }
        (!text.is_empty()).then_some(text)
    }

    async fn ending(self) -> String {
        let path = one_field(&self.path).into_owned();
        let reason = match self.task.await.unwrap_or_else(|it| Err(it.to_string())) {
            Ok(Outcome::Checked(code)) if self.is_listing => {
                let count = if code == 0 { "no" } else { "no more" };
                return format!(
                    "\n\nThe filesystem under path '{path}' has {count} CORRUPT files\n"
                );
            }
            Ok(Outcome::Checked(_)) => return String::new(),
            Ok(Outcome::StaleMetadata) => "The metadata is stale, so files may be missing".into(),
            Ok(Outcome::ActionFailed) => "Some files could not be moved or deleted".into(),
            Err(reason) => reason,
        };
        let failed = format!("Fsck on path '{path}' FAILED");
        if self.is_listing {
            // A cookie that is not a number stops the tool.
            line(&format!("{reason}. {failed}")) + "Cookie:\tnone\n"
        } else {
            format!("{}\n\n{failed}\n", line(&reason))
        }
    }
}

/// Keeps a file name from forging lines, which scripts might take for files to delete.
fn line(text: &str) -> String {
    format!("{}\n", one_line(text))
}
