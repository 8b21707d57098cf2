//! `hadal keys`: manages the access keys for S3.

use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::humanize::{Table, listing_time};
use crate::common::operator;
use anyhow::Result;
use clap::Subcommand;
use hadal_client::{AccessKey, Client};
use hadal_proto::access_key::AccessKeyInfo;
use serde_json::json;
use std::sync::Arc;

/// The `keys` subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Keys {
    /// Create a key, and print it as shell commands. The secret is shown only once
    Create {
        /// Create the key for this user instead of yourself (superusers only)
        #[arg(long)]
        user: Option<String>,
        /// What the key is for
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
    /// List your keys, without their secrets
    List {
        /// List this user's keys instead (superusers only)
        #[arg(long)]
        user: Option<String>,
        /// List the keys of all users (superusers only)
        #[arg(long, conflicts_with = "user")]
        all: bool,
    },
    /// Revoke a key and its presigned URLs. Superusers can revoke any user's key
    Revoke {
        /// Access key ID, as shown by `list`
        id: String,
    },
}

pub(crate) fn run(global: &Global, console: Arc<Console>, verb: &Keys) -> Result<i32> {
    operator::run(global, console, async |operator| {
        let (client, console) = (Client::from(operator.dfs.clone()), &operator.console);
        match verb {
            Keys::Create { user, comment } => {
                let user = user.as_deref().unwrap_or(&operator.user);
                let comment = comment.as_deref().unwrap_or_default();
                let key = client.admin().create_access_key(user, comment).await?;
                print_key(console, &key);
            }
            Keys::List { user, all } => {
                let user = (!all).then_some(user.as_deref().unwrap_or(&operator.user));
                print_list(console, &operator.dfs.access_keys(user).await?);
            }
            Keys::Revoke { id } => {
                client.revoke_access_key(id).await?;
                match console.json {
                    true => console.json(&json!({ "revoked": id })),
                    false => console.line(format!("Revoked the access key {id}")),
                }
            }
        }
        Ok(0)
    })
}

fn print_key(console: &Console, key: &AccessKey) {
    let (id, secret, user) = (key.id(), key.secret(), key.user());
    if console.json {
        return console.json(&json!({ "id": id, "secret": secret, "user": user }));
    }
    console.remark(format!(
        "Created an access key for {user}. Its secret will not be shown again."
    ));
    console.line(format!("export AWS_ACCESS_KEY_ID={id}"));
    console.line(format!("export AWS_SECRET_ACCESS_KEY={secret}"));
}

fn print_list(console: &Console, keys: &[AccessKeyInfo]) {
    if console.json {
        let row = |it: &AccessKeyInfo| {
            json!({
                "id": it.id.to_string(),
                "user": it.user,
                "created_ms": it.created_ms,
                "comment": it.comment,
            })
        };
        return console.json(&json!({ "keys": keys.iter().map(row).collect::<Vec<_>>() }));
    }
    let mut table = Table::new(&[false; 4]);
    table.row(["ID", "USER", "CREATED", "COMMENT"].map(String::from));
    for key in keys {
        table.row([
            key.id.to_string(),
            key.user.clone(),
            listing_time(key.created_ms),
            key.comment.clone(),
        ]);
    }
    for line in table.lines_separated_by("  ") {
        console.line(printable(&line));
    }
}
