//! `hadal bucket`: makes existing directories available over S3.

use crate::common::console::{Console, printable};
use crate::common::global::Global;
use crate::common::humanize::Table;
use crate::common::operator;
use anyhow::{Result, ensure};
use clap::Subcommand;
use hadal_client::{BucketName, Client};
use serde_json::json;
use std::sync::Arc;

/// The `bucket` subcommands.
#[derive(Subcommand, Debug)]
pub(crate) enum Bucket {
    /// Make a directory that you own a bucket. Its permissions continue to apply
    Add {
        /// The name that S3 clients will use
        name: String,
        /// An existing directory, which may be in a snapshot
        directory: String,
    },
    /// Release a bucket's name. Its directory and files stay
    Remove {
        /// The bucket's name
        name: String,
    },
    /// List the buckets that you own or may list
    List,
}

pub(crate) fn run(global: &Global, console: Arc<Console>, verb: &Bucket) -> Result<i32> {
    let path = match verb {
        Bucket::Add { directory, .. } => Some(directory.as_str()),
        Bucket::Remove { .. } | Bucket::List => None,
    };
    operator::run_on(global, console, path, async |operator| {
        let client = Client::from(operator.dfs.clone());
        match verb {
            Bucket::Add { name, directory } => {
                add(&client, &BucketName::new(name)?, &operator.path(directory)?).await?;
            }
            Bucket::Remove { name } => client.remove_bucket(&BucketName::new(name)?).await?,
            Bucket::List => list(&client, &operator.console).await?,
        }
        Ok(0)
    })
}

/// Succeeds if the bucket already has this directory, so that scripts can repeat the command.
async fn add(client: &Client, name: &BucketName, path: &str) -> Result<()> {
    if !client.add_bucket(name, path).await? {
        let found = client.buckets(name.as_str(), "", 1).await?;
        ensure!(
            found
                .iter()
                .any(|it| it.name == name.as_str() && it.path == path),
            "the bucket {name} already has another directory: choose another name, or first run \
             `hadal bucket remove {name}`"
        );
    }
    Ok(())
}

async fn list(client: &Client, console: &Console) -> Result<()> {
    let buckets = client.buckets("", "", usize::MAX).await?;
    if console.json {
        let rows = buckets.iter().map(|it| {
            json!({
                "name": it.name,
                "owner": it.owner,
                "path": it.path,
                "has_directory": it.has_directory,
            })
        });
        console.json(&rows.collect());
        return Ok(());
    }
    let mut table = Table::new(&[false; 3]);
    table.row(["NAME", "OWNER", "DIRECTORY"].map(String::from));
    for it in buckets {
        let note = if it.has_directory { "" } else { " (gone)" };
        table.row([it.name, it.owner, it.path + note]);
    }
    for line in table.lines() {
        console.line(printable(&line));
    }
    Ok(())
}
