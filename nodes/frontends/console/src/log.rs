//! `/api/log`: the last lines of the node's own log.

use crate::json::Json;
use axum::extract::Query;
use hadal_trace::recent_log;
use serde::Deserialize;
use serde_json::{Value, json};
use tracing::Level;

/// The lines in an answer, unless more are asked for.
const ROWS: usize = 100;

/// The query of the page.
#[derive(Deserialize, Default, Debug)]
#[serde(default)]
pub(crate) struct Wanted {
    /// Less serious lines are left out.
    level: Least,
    /// Parts of lines, separated by spaces. All must match.
    search: String,
    rows: Option<usize>,
}

#[derive(Clone, Copy, Deserialize, Default, Debug)]
#[serde(rename_all = "lowercase")]
enum Least {
    Error,
    Warn,
    Info,
    #[default]
    All,
}

impl Least {
    fn level(self) -> Level {
        match self {
            Self::Error => Level::ERROR,
            Self::Warn => Level::WARN,
            Self::Info => Level::INFO,
            Self::All => Level::TRACE,
        }
    }
}

/// The newest line comes first.
pub(crate) async fn answer(Query(wanted): Query<Wanted>) -> Json<Value> {
    let search = wanted.search.to_lowercase();
    let words: Vec<&str> = search.split_whitespace().collect();
    let least = wanted.level.level();
    let lines = recent_log(wanted.rows.unwrap_or(ROWS), |line| {
        // The levels are in the order of how much they let through.
        line.level <= least && {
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
