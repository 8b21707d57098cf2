//! `hadal share`: the weights and limits of users.

use super::nodes::Session;
use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::humanize::Table;
use crate::common::operator::{self, unexpected};
use anyhow::Result;
use clap::{Args, value_parser};
use hadal_proto::admin::{Request, Response};
use hadal_proto::sharing::{ShareChange, UserShare};
use serde_json::json;
use std::sync::Arc;

/// The arguments of `share`.
#[derive(Args, Debug)]
pub(crate) struct ShareArgs {
    /// The user to show or change [default: list the users who have their own share]
    #[arg(value_name = "USER")]
    name: Option<String>,
    /// Busy users get NameNode and disk time in proportion to their weights. The usual weight is 100
    #[arg(long, requires = "name", value_parser = value_parser!(u16).range(1..=i64::from(UserShare::WEIGHT_MAX)))]
    weight: Option<u16>,
    /// The most that the user may hold of each node's streams, and of its memory for calls and streams
    #[arg(long, requires = "name", value_name = "PERCENT", value_parser = percentage)]
    limit: Option<u8>,
    /// Restore the defaults, before applying any other option
    #[arg(long, requires = "name")]
    reset: bool,
}

fn percentage(text: &str) -> Result<u8, &'static str> {
    match text.trim_end_matches('%').parse() {
        Ok(percent @ 1..=100) => Ok(percent),
        _ => Err("expected a percentage from 1 to 100"),
    }
}

pub(crate) fn run(global: &Global, console: Arc<Console>, args: &ShareArgs) -> Result<i32> {
    let change = ShareChange {
        reset: args.reset,
        weight: args.weight,
        limit_percent: args.limit,
    };
    let request = match args.name.clone() {
        Some(user) if change != ShareChange::default() => Request::ChangeShare { user, change },
        _ => Request::ListShares,
    };
    operator::run(global, Arc::clone(&console), |operator| async move {
        let session = Session::new(global, operator);
        let (mut table, mut objects) = (Table::new(&[false, true, true, false]), Vec::new());
        table.row(["USER", "WEIGHT", "LIMIT", "NAMESERVICE"].map(String::from));
        for cluster in &session.nameservices {
            let shares = match session.call(cluster, &request).await? {
                Response::Shares { shares } => shares,
                other => return Err(unexpected(&other)),
            };
            let rows = match args.name.as_deref() {
                Some(user) => vec![(user, shares.get(user))],
                None => shares.iter().collect(),
            };
            for (user, share) in rows {
                let limit = share
                    .limit_percent
                    .map_or("default".into(), |it| format!("{it}%"));
                table.row([
                    printable(user).into(),
                    share.weight.to_string(),
                    limit,
                    cluster.nameservice.clone(),
                ]);
                objects.push(json!({
                    "user": user,
                    "weight": share.weight,
                    "limit_percent": share.limit_percent,
                    "nameservice": cluster.nameservice,
                }));
            }
        }
        if global.json {
            console.json(&objects.into());
        } else if objects.is_empty() {
            console.line("All users have the default weight and limit.");
        } else {
            table.lines().iter().for_each(|it| console.line(it));
        }
        Ok(0)
    })
}
