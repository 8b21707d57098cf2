//! Serves the most recent lines of the node's own log at `/api/log`.

use crate::json::Json;
use axum::extract::Query;
use hadal_trace::recent_log;
use serde::Deserialize;
use serde_json::{Value, json};
use tracing::Level;

/// The default number of lines in a response.
const DEFAULT_ROWS: usize = 100;

/// The query parameters sent by the web UI.
#[derive(Deserialize, Default, Debug)]
#[serde(default)]
pub(crate) struct QueryParams {
    /// The minimum severity to include.
    level: MinLevel,
    /// Space-separated substrings, all of which must appear in a line.
    search: String,
    rows: Option<usize>,
}

#[derive(Clone, Copy, Deserialize, Default, Debug)]
#[serde(rename_all = "lowercase")]
enum MinLevel {
    Error,
    Warn,
    Info,
    #[default]
    All,
}

impl MinLevel {
    fn level(self) -> Level {
        match self {
            Self::Error => Level::ERROR,
            Self::Warn => Level::WARN,
            Self::Info => Level::INFO,
            Self::All => Level::TRACE,
        }
    }
}

/// Returns the matching lines, newest first.
pub(crate) async fn reply(Query(params): Query<QueryParams>) -> Json<Value> {
    let search = params.search.to_lowercase();
    let words: Vec<&str> = search.split_whitespace().collect();
    let min_level = params.level.level();
    let lines = recent_log(params.rows.unwrap_or(DEFAULT_ROWS), |line| {
        // More verbose levels compare as greater.
        line.level <= min_level && {
            let text = line.text.to_lowercase();
            words.iter().all(|word| text.contains(word))
        }
    });
    let rows = lines.into_iter().map(|line| {
        json!({
            "number": line.number,
            "atMs": line.at_ms,
            "level": line.level.as_str().to_lowercase(),
            "text": line.text,
        })
    });
    Json(rows.collect())
}
