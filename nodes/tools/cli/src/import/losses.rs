//! Lists what a rollback would discard. The namespace shows new and modified paths. Deletions,
//! renames and changes to attributes are only in the change feed.

use super::accounting::ask;
use super::cluster::Imported;
use crate::common::console::Console;
use anyhow::Result;
use futures_util::StreamExt;
use futures_util::future::join_all;
use hadal_client_core::{ClientError, Dfs, FileAtRisk, Originals};
use hadal_env::Expect;
use hadal_proto::admin::Request;
use hadal_proto::feed::{Change, Event};
use hadal_proto::import::{LossKind, RollbackLoss};
use hadal_types::{Role, TxId};
use std::collections::BTreeSet;

/// The most files that a risk names. The listing has all of them.
const FILES_NAMED: usize = 100;

/// The files that a risk affects.
#[derive(Default)]
pub(super) struct Files {
    named: Vec<String>,
    others: u64,
}

impl Files {
    pub(super) fn add(&mut self, path: &str) {
        match self.named.len() < FILES_NAMED {
            true => self.named.push(path.into()),
            false => self.others += 1,
        }
    }

    pub(super) fn into_details(mut self) -> Vec<String> {
        let others = (self.others > 0).then(|| format!("{} more files", self.others));
        self.named.extend(others);
        self.named
    }
}

/// The imported files that HDFS could not read after a rollback.
#[derive(Default)]
pub(super) struct Unreadable {
    pub(super) missing: Files,
    pub(super) corrupt: Files,
}

impl Unreadable {
    /// Lists a nameservice's files, and adds them.
    pub(super) async fn list(
        &mut self,
        imported: &Imported,
        will: &str,
        console: &Console,
    ) -> Result<()> {
        list_risks(imported, console, |file| {
            let (files, fate) = match file.originals {
                Originals::Missing => (
                    &mut self.missing,
                    format!("{will} have missing blocks in HDFS"),
                ),
                Originals::Unverified => (&mut self.corrupt, "may be corrupt in HDFS".into()),
                Originals::Intact => return None,
            };
            files.add(&file.path);
            Some(fate)
        })
        .await
    }
}

/// Lists the imported files for which `fate` has a description, and names the nodes that are down.
pub(super) async fn list_risks(
    imported: &Imported,
    console: &Console,
    mut fate: impl FnMut(&FileAtRisk) -> Option<String>,
) -> Result<()> {
    let Imported {
        dfs,
        status,
        cluster,
        ..
    } = imported;
    let mut visit = |file: FileAtRisk| {
        if let Some(fate) = fate(&file) {
            console.entry(&format!("{fate}: {}", file.path));
        }
    };
    let listing = dfs.for_each_file_at_risk(status, &mut visit);
    for (name, reason) in listing.await? {
        console.line(format!(
            "down: {name} ({reason}); its replicas are treated as missing"
        ));
    }
    let namenodes = cluster.namenodes.iter().map(|it| (Role::Namenode, it));
    let journalnodes = cluster
        .journalnodes
        .iter()
        .map(|it| (Role::Journalnode, it));
    let probes = namenodes.chain(journalnodes).map(async |(role, member)| {
        let expect = Expect::node(role, member.id.clone());
        if ask(dfs, &member.address, expect, Request::GetStatus)
            .await
            .is_err()
        {
            console.line(format!("down: {} at {}", member.id, member.address));
        }
    });
    join_all(probes).await;
    console.line("Only DataNodes that have contacted the NameNode since it started are listed.");
    Ok(())
}

/// Lists the changes since the import at `hdfs_txid`. Returns the txid at which the listing began.
/// `will` is "will" or "would", depending on whether the operator has confirmed.
pub(super) async fn list(
    dfs: &Dfs,
    hdfs_txid: TxId,
    will: &str,
    console: &Console,
) -> Result<TxId> {
    let began = dfs.current_txid().await?;
    let mut visit = |loss: RollbackLoss| {
        let fate = match loss.kind {
            LossKind::Created => "be lost",
            LossKind::Changed => "revert",
        };
        console.entry(&format!("{will} {fate}: {}", loss.path));
    };
    let listing = dfs.for_each_rollback_loss(&mut visit);
    listing.await?;
    let mut created = BTreeSet::new();
    list_events(dfs, hdfs_txid, began, console, |it| {
        describe(it, will, &mut created)
    })
    .await;
    Ok(began)
}

/// Lists what clients changed between the start of [`list`] and the operator's confirmation.
pub(super) async fn list_late(dfs: &Dfs, began: TxId, console: &Console) -> Result<()> {
    list_events(dfs, began, dfs.current_txid().await?, console, |it| {
        let is_time = matches!(it.change, Change::Times { .. });
        (!is_time).then(|| format!("changed since the listing, and also discarded: {}", it.path))
    })
    .await;
    Ok(())
}

/// Errors are only printed, because a purged or damaged journal must not prevent a rollback.
async fn list_events(
    dfs: &Dfs,
    after: TxId,
    last: TxId,
    console: &Console,
    mut line_for: impl FnMut(Event) -> Option<String>,
) {
    let mut feed = dfs.events_until(after, last);
    while let Some(batch) = feed.next().await {
        match batch {
            Ok(batch) => {
                for line in batch.events.into_iter().filter_map(&mut line_for) {
                    console.entry(&line);
                }
            }
            Err(error) => {
                console.error(format!(
                    "warning: some deletions, renames and attribute changes are not listed: {error}"
                ));
                if !matches!(error, ClientError::MissingEvents { .. }) {
                    return;
                }
            }
        }
    }
}

/// Describes how an event would be undone, unless it happened in a tree that would be lost anyway.
/// `created` tracks the roots of those trees.
fn describe(
    Event { path, change }: Event,
    will: &str,
    created: &mut BTreeSet<String>,
) -> Option<String> {
    let mut ancestors = path.match_indices('/').map(|(end, _)| &path[..end]);
    let is_new = created.contains(&path) || ancestors.any(|it| created.contains(it));
    let line = match change {
        Change::Mkdir { .. } | Change::Create { .. } => {
            if !is_new {
                created.insert(path);
            }
            return None;
        }
        Change::Unlink => {
            created.remove(&path);
            format!("{will} be restored: {path}")
        }
        Change::Rename { to } => {
            created.remove(&path);
            created.remove(&to);
            created.extend(is_new.then(|| to.clone()));
            format!("{will} move back: {to} -> {path}")
        }
        Change::Replication { .. } => format!("replication {will} revert: {path}"),
        Change::Owner { .. } => format!("owner {will} revert: {path}"),
        Change::Permission { .. } | Change::Acl { .. } => {
            format!("permissions {will} revert: {path}")
        }
        Change::SetXAttr { .. } | Change::RemoveXAttr { .. } => {
            format!("extended attributes {will} revert: {path}")
        }
        // The namespace shows changes to contents, and merely reading a file changes its times.
        Change::Close { .. }
        | Change::Append { .. }
        | Change::Truncate { .. }
        | Change::Times { .. } => return None,
    };
    (!is_new).then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_to_imported_paths_are_described() {
        let mut created = BTreeSet::from(["/new".to_owned()]);
        let events = [
            ("/new/part", Change::Rename { to: "/out".into() }),
            ("/out", Change::Unlink),
            ("/newer", Change::Rename { to: "/out".into() }),
            ("/out", Change::Permission { permission: 0 }),
        ];
        let lines: Vec<String> = events
            .into_iter()
            .map(|(path, change)| Event {
                path: path.into(),
                change,
            })
            .filter_map(|event| describe(event, "would", &mut created))
            .collect();
        assert_eq!(
            lines,
            [
                "would move back: /out -> /newer",
                "permissions would revert: /out"
            ]
        );
    }
}
