//! `hadal keys`: manages the access keys for S3.

use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::humanize::{Table, listing_time, now_ms};
use crate::common::operator;
use anyhow::Result;
use clap::Subcommand;
use hadal_client::{AccessKey, AccessKeyOptions, Client};
use hadal_proto::access_key::AccessKeyInfo;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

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
        /// Make the key stop working after this long, as in 12h or 90d [default: never]
        #[arg(long, value_name = "DURATION")]
        expires_in: Option<hadal_config::Duration>,
        /// Allow only reading and listing
        #[arg(long)]
        read_only: bool,
        /// Allow access only to the objects in this bucket
        #[arg(long, value_name = "NAME")]
        bucket: Option<String>,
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
            Keys::Create {
                user,
                comment,
                expires_in,
                read_only,
                bucket,
            } => {
                let user = user.as_deref().unwrap_or(&operator.user);
                let comment = comment.as_deref().unwrap_or_default();
                let mut options = AccessKeyOptions::new().read_only(*read_only);
                if let Some(lifetime) = expires_in {
                    options =
                        options.expires(SystemTime::now() + Duration::from_millis(lifetime.0));
                }
                if let Some(bucket) = bucket {
                    options = options.bucket(bucket);
                }
                let key = client
                    .admin()
                    .create_access_key_with(user, comment, &options)
                    .await?;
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
                "expires_ms": it.restrictions.expires_ms,
                "read_only": it.restrictions.is_read_only,
                "bucket": it.restrictions.bucket,
                "comment": it.comment,
            })
        };
        return console.json(&json!({ "keys": keys.iter().map(row).collect::<Vec<_>>() }));
    }
    let mut table = Table::new(&[false; 7]);
    table.row(
        [
            "ID", "USER", "CREATED", "EXPIRES", "ACCESS", "BUCKET", "COMMENT",
        ]
        .map(String::from),
    );
    for key in keys {
        let restrictions = &key.restrictions;
        let expires = match restrictions.expired_at(now_ms()) {
            Some(_) => "expired".into(),
            None => restrictions.expires_ms.map_or("never".into(), listing_time),
        };
        let access = match restrictions.is_read_only {
            true => "read-only",
            false => "read-write",
        };
        table.row([
            key.id.to_string(),
            key.user.clone(),
            listing_time(key.created_ms),
            expires,
            access.into(),
            restrictions.bucket.as_deref().unwrap_or("*").into(),
            key.comment.clone(),
        ]);
    }
    for line in table.lines_separated_by("  ") {
        console.line(printable(&line));
    }
}
