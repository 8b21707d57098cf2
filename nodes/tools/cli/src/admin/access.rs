//! `hadal access`: shows why a user may or may not access a path.

use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::operator;
use anyhow::{Result, ensure};
use clap::Subcommand;
use hadal_client_core::unexpected;
use hadal_proto::access::{AccessExplanation, AccessVerdict};
use hadal_proto::client::{Request, Response};
use serde_json::json;
use std::sync::Arc;

/// The `access` subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Access {
    /// Show what a user may do with a path, and which mode, ACL entry or Ranger policy decides
    Explain {
        /// Short user name. Only superusers can ask about other users
        user: String,
        /// A file, a directory, or a path that does not exist yet
        path: String,
        /// Assume these comma-separated groups instead of the user's own (superusers only)
        #[arg(long, value_delimiter = ',')]
        groups: Option<Vec<String>>,
    },
}

pub(crate) fn run(global: &Global, console: Arc<Console>, verb: &Access) -> Result<i32> {
    let Access::Explain { user, path, groups } = verb;
    ensure!(
        !user.starts_with('/'),
        "{user} is not a user name: give the user first, and then the path"
    );
    operator::run_on(global, console, Some(path.as_str()), async |operator| {
        let path = operator.path(path)?;
        let request = Request::ExplainAccess {
            path: path.clone(),
            user: user.clone(),
            groups: groups.clone(),
        };
        match operator.dfs.call(request).await? {
            Response::AccessExplanation { explanation } => {
                print(&operator.console, user, &path, &explanation);
                Ok(0)
            }
            other => Err(unexpected(&other).into()),
        }
    })
}

fn print(console: &Console, user: &str, path: &str, explanation: &AccessExplanation) {
    let AccessExplanation { groups, verdicts } = explanation;
    if console.json {
        let row = |it: &AccessVerdict| json!({ "operation": it.operation, "allowed": it.is_allowed, "reason": it.reason });
        let rows: Vec<_> = verdicts.iter().map(row).collect();
        return console
            .json(&json!({ "user": user, "groups": groups, "path": path, "verdicts": rows }));
    }
    let groups = match groups.is_empty() {
        true => "no groups".to_owned(),
        false => format!("groups: {}", groups.join(", ")),
    };
    console.line(printable(&format!("{user} ({groups}) on {path}")));
    for it in verdicts {
        let verdict = if it.is_allowed { "allowed" } else { "denied" };
        console.line(format!(
            "{:8} {verdict:8} {}",
            it.operation,
            printable(&it.reason)
        ));
    }
}
