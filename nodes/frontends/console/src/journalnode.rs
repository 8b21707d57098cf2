//! The JournalNode console.

use crate::json::Json;
use crate::metrics::{self, JournalnodeMetrics};
use crate::node::{Node, build_router};
use crate::options::{Member, Options};
use crate::process::uptime_ms;
use crate::{assets, health, jmx};
use axum::Router;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use hadal_client_core::ClientError;
use hadal_proto::qjournal::{JournalState, Standing};
use serde_json::{Value, json};
use std::sync::Arc;

/// Describes what is wrong with the JournalNode's disk, if anything.
pub type DiskProblemSource = Box<dyn Fn() -> Option<String> + Send + Sync>;

struct Console {
    node: Node,
    /// The journal's name in the HDFS JMX beans.
    nameservice: String,
    disk_problem: DiskProblemSource,
}

impl Console {
    /// Returns the journal's state, or the reason that the JournalNode cannot do its job.
    async fn fetch_state(&self) -> Result<JournalState, String> {
        // Check the disk first. The JournalNode responds only after earlier writes finish, so a
        // disk problem would make the call time out without revealing the cause.
        if let Some(problem) = (self.disk_problem)() {
            return Err(problem);
        }
        let Member { name, address, .. } = &self.node.member;
        let state = self.node.dfs.journal_state(address, name).await;
        state.map_err(|error| error.to_string())
    }
}

/// Builds the routes for a JournalNode's console. `local` is the JournalNode that the console
/// reports on, and `nameservice` is the cluster's name in URIs. Must be called from the tokio
/// runtime that serves the routes.
///
/// # Errors
/// Returns [`ClientError::Setup`] if a socket cannot be opened.
pub fn journalnode(
    options: Options,
    local: Member,
    namenodes: Vec<Member>,
    nameservice: String,
    disk_problem: DiskProblemSource,
) -> Result<Router, ClientError> {
    let console = Console {
        node: Node::new(&options, local, namenodes)?,
        nameservice,
        disk_problem,
    };
    let routes = Router::new()
        .route("/", get(assets::JOURNALNODE))
        .route("/api/journalnode", get(overview))
        .route("/metrics", get(serve_metrics))
        .route("/jmx", get(beans))
        .route("/healthz", get(is_healthy))
        .route("/readyz", get(is_ready));
    Ok(build_router(routes, options, console))
}

async fn overview(State(console): State<Arc<Console>>) -> Json<Value> {
    let mut reply = match console.fetch_state().await {
        Ok(state) => of(&state),
        Err(error) => json!({"absent": error}),
    };
    reply["name"] = json!(console.node.member.name);
    reply["diskIo"] = json!(hadal_shard::IoBackend::describe());
    reply["uptimeMs"] = json!(uptime_ms());
    reply["software"] = json!(env!("CARGO_PKG_VERSION"));
    reply["pages"] = Member::pages(&console.node.namenodes);
    Json(reply)
}

fn of(state: &JournalState) -> Value {
    json!({
        "standing": match state.standing {
            Standing::Unformatted => "unformatted",
            Standing::Unconfirmed => "unconfirmed",
            Standing::Voter => "voter",
            Standing::Learner => "learner",
        },
        "cluster": state.info.as_ref().map(|info| info.cluster_id.to_string()),
        "promised": state.promised.0,
        "writer": state.writer.0,
        "written": state.last.0,
        "committed": state.committed.txid.0,
    })
}

async fn serve_metrics(State(console): State<Arc<Console>>) -> Response {
    metrics::reply(
        JournalnodeMetrics(console.fetch_state().await.ok()),
        console.node.transport.metrics(),
    )
}

async fn beans(
    State(console): State<Arc<Console>>,
    Query(params): Query<jmx::QueryParams>,
) -> Response {
    let state = console.fetch_state().await.ok();
    let (local, nameservice) = (&console.node.member, &console.nameservice);
    let process = jmx::Process::now(console.node.memory_limit);
    params.reply(jmx::journalnode::beans(
        &process,
        local,
        nameservice,
        state.as_ref(),
    ))
}

async fn is_ready(State(console): State<Arc<Console>>) -> Response {
    console.node.readiness().await
}

/// Reports the JournalNode's health. A JournalNode that cannot vote in the quorum yet counts as
/// healthy, because restarting it would not help.
async fn is_healthy(State(console): State<Arc<Console>>) -> Response {
    match console.fetch_state().await {
        Ok(_) => health::healthy(),
        Err(reason) => health::unhealthy(&reason),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hadal_proto::qjournal::{CommitMark, Incarnation};
    use hadal_types::{Epoch, NamespaceInfo, TxId};

    pub(crate) fn state() -> JournalState {
        JournalState {
            name: "jn1".into(),
            info: Some(NamespaceInfo::default()),
            standing: Standing::Voter,
            promised: Epoch(4),
            writer: Epoch(3),
            committed: CommitMark {
                txid: TxId(88),
                ..CommitMark::default()
            },
            last: TxId(90),
            incarnation: Incarnation::default(),
            hdfs_journals: Vec::new(),
            requested: None,
        }
    }

    #[test]
    fn overview_shows_journal_progress() {
        let reply = of(&state());
        assert_eq!(reply["standing"], "voter");
        assert_eq!(
            (&reply["written"], &reply["committed"]),
            (&json!(90), &json!(88))
        );
    }

    #[test]
    fn beans_use_hadoop_names() {
        let local = Member {
            name: "jn1".into(),
            address: ([127, 0, 0, 1], 8485).into(),
            http: None,
            https: false,
        };
        let beans =
            jmx::journalnode::beans(&jmx::Process::now(1 << 30), &local, "hadal", Some(&state()));
        let journal = beans
            .iter()
            .find(|bean| bean["name"] == "Hadoop:service=JournalNode,name=Journal-hadal");
        let journal = journal.expect("the journal bean exists");
        assert_eq!(journal["LastWrittenTxId"], 90);
        assert_eq!(journal["CurrentLagTxns"], 0);
    }
}
