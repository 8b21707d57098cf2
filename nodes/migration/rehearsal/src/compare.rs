//! Compares paths through both systems. HDFS has moved on since the image, so a mismatch is a
//! difference only if nothing shows that the path has changed.

use crate::now_ms;
use crate::webhdfs::WebHdfs;
use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use hadal_client_core::{Dfs, FileStatus, LocatedBlock, unexpected};
use hadal_proto::client::{Request, Response};
use hadal_proto::import::ImportInfo;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The number of bytes that are read at the end of a file, and at a random offset.
const READ_BYTES: u64 = 64 << 10;
/// Only this many pages of a directory's listing are sampled.
const PAGES_MAX: usize = 10;
/// Attributes that a change to an ancestor affects.
const INHERITED: [&str; 4] = ["exists", "fileId", "storagePolicy", "ecPolicy"];
const ACCESS_RULES: [&str; 4] = ["owner", "group", "permission", "ACL"];
const UNREADABLE_XATTR: &str = "security.hdfs.unreadable.by.superuser";
/// Allows for the duration of a file's reads, and for clock skew.
const ACCESS_MARGIN_MS: u64 = 10 * 60_000;

/// A path that could not be shown to be the same in both systems.
#[derive(Serialize)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct Finding {
    pub path: String,
    pub reason: String,
}

/// The outcome of a comparison.
#[derive(Default, Serialize)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct Findings {
    pub same: usize,
    /// The number of files whose checksums, and whose bytes, were compared.
    pub checksums: usize,
    pub files_read: usize,
    /// The number of files that were read only through Hadal, to keep their access times in HDFS.
    pub files_verified: usize,
    pub changed: Vec<Finding>,
    pub different: Vec<Finding>,
    /// The paths for which either system returned an error.
    pub unverified: Vec<Finding>,
}

/// What does not match for one path, by attribute.
#[derive(Default)]
struct Mismatches(BTreeMap<&'static str, String>);

impl Mismatches {
    fn compare(&mut self, name: &'static str, hdfs: &Value, hadal: impl Serialize) {
        let hadal = json!(hadal);
        if *hdfs != hadal {
            self.0
                .insert(name, format!("{name}: {hdfs} in HDFS, {hadal} in Hadal"));
        }
    }

    fn describe(&self) -> String {
        self.0.values().cloned().collect::<Vec<_>>().join("; ")
    }
}

fn random_below(limit: u64) -> Result<u64> {
    Ok(getrandom::u64()
        .ok()
        .context("the system has no random numbers")?
        % limit)
}

/// Picks up to `count` imported paths, including some in snapshots. Each directory that has been
/// reached is equally likely to supply the next one, so that a huge one does not crowd out the rest.
pub async fn sample(dfs: &Dfs, info: ImportInfo, count: usize) -> Result<Vec<String>> {
    let (mut picked, mut dirs) = (Vec::new(), vec![vec!["/".to_owned()]]);
    while picked.len() < count && !dirs.is_empty() {
        let mut siblings = dirs.swap_remove(random_below(dirs.len() as u64)? as usize);
        let path = siblings.swap_remove(random_below(siblings.len() as u64)? as usize);
        let mut children = Vec::new();
        let status = match dfs.try_file_status(&path).await {
            // Renames and snapshots can put an entry beyond the reach of any path.
            Err(error) if error.is_path_too_long() => None,
            status => status?,
        };
        if let Some(status) = status.filter(|it| it.inode <= info.last_inode) {
            if status.is_dir {
                children = list(dfs, &path).await?;
            }
            if status.is_snapshottable && !path.contains("/.snapshot/") {
                children.extend(list(dfs, &join(&path, ".snapshot")).await?);
            }
            picked.push(path);
        }
        dirs.extend([siblings, children].into_iter().filter(|it| !it.is_empty()));
    }
    Ok(picked)
}

fn join(dir: &str, name: &str) -> String {
    format!("{}/{name}", dir.trim_end_matches('/'))
}

async fn list(dfs: &Dfs, dir: &str) -> Result<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = match dfs
            .list_page(dir, names.last().map_or("", String::as_str))
            .await
        {
            Err(error) if error.is_path_too_long() => break,
            page => page?,
        };
        names.extend(page.entries.into_iter().map(|it| it.name));
        if page.remaining == 0 {
            break;
        }
    }
    Ok(names.iter().map(|name| join(dir, name)).collect())
}

/// Returns a path and its ancestors.
fn lineage(path: &str) -> impl Iterator<Item = &str> {
    Path::new(path).ancestors().filter_map(Path::to_str)
}

/// Returns whether a read is certain to leave the access time of a file in HDFS as it is.
fn keeps_access_time(path: &str, status: &Value, precision_ms: Option<u64>, now_ms: u64) -> bool {
    let due_ms = status["accessTime"]
        .as_u64()
        .zip(precision_ms)
        .map(|it| it.0.saturating_add(it.1));
    path.contains("/.snapshot/")
        || precision_ms == Some(0)
        || due_ms > Some(now_ms + ACCESS_MARGIN_MS)
}

/// A comparison in progress, with its limits.
#[allow(missing_docs, reason = "the names say it all")]
pub struct Comparison<'a> {
    pub dfs: &'a Dfs,
    pub hdfs: &'a WebHdfs,
    pub info: ImportInfo,
    /// The maximum number of files to read through both systems, and through Hadal alone.
    pub reads: usize,
    pub own_reads: usize,
    pub may_update_access_times: bool,
    pub access_time_precision_ms: Option<u64>,
    /// Whether the conversion left anything out, so that directories can have fewer children.
    pub has_dropped: bool,
    /// The files that the NameNode lists as having missing blocks. It omits most snapshot paths.
    pub incomplete: &'a BTreeSet<String>,
    pub findings: Findings,
}

impl Comparison<'_> {
    /// Compares one path at a time, to keep the load on HDFS low.
    pub async fn run(mut self, paths: Vec<String>, edits_dirs: &[PathBuf]) -> Result<Findings> {
        let mut suspects = Vec::new();
        for path in paths {
            let mut mismatches = Mismatches::default();
            if let Err(error) = self.compare(&path, &mut mismatches).await {
                mismatches.0.insert("error", format!("{error:#}"));
            }
            if mismatches.0.is_empty() {
                self.findings.same += 1;
            } else {
                suspects.push((path, mismatches));
            }
        }
        // The evidence is gathered afterward, so that it covers changes during the comparison.
        let wanted: BTreeSet<&str> = suspects.iter().flat_map(|it| lineage(&it.0)).collect();
        let edited = store_hdfs::edits::mentioned(edits_dirs, self.info.hdfs_txid.0, &wanted)?;
        for (path, mismatches) in &suspects {
            let details = mismatches.describe();
            let explanation = self.explain(path, mismatches, &edited).await;
            let (list, reason) = match explanation {
                Ok(Some(cause)) => (&mut self.findings.changed, format!("{cause} ({details})")),
                Ok(None) if mismatches.0.keys().any(|it| *it != "error") => {
                    (&mut self.findings.different, details)
                }
                _ => (&mut self.findings.unverified, details),
            };
            list.push(Finding {
                path: path.clone(),
                reason,
            });
        }
        Ok(self.findings)
    }

    async fn explain(
        &self,
        path: &str,
        mismatches: &Mismatches,
        edited: &BTreeSet<&str>,
    ) -> Result<Option<&'static str>> {
        let ours = self.dfs.file_status(path).await?;
        let theirs = self.hdfs.status(path).await?;
        let is_newer = |theirs: &Value, ours: &FileStatus| {
            theirs["modificationTime"].as_u64() > Some(ours.modified_ms)
        };
        let is_lineage_edited = lineage(path).any(|it| edited.contains(it));
        let is_changed_here = self.is_changed_here(path, &ours).await?;
        let Some(theirs) = theirs.filter(|it| it["fileId"] == ours.inode.0) else {
            // Whichever system moved the path has also updated the time of a directory above it.
            let mut has_moved = is_lineage_edited || is_changed_here;
            for ancestor in lineage(path)
                .skip(1)
                .filter(|it| !it.ends_with("/.snapshot"))
            {
                if !has_moved && let Some(theirs) = self.hdfs.status(ancestor).await? {
                    has_moved = theirs["modificationTime"]
                        != self.dfs.file_status(ancestor).await?.modified_ms;
                }
            }
            return Ok(has_moved.then_some("deleted, renamed or replaced"));
        };
        let is_inherited = mismatches.0.keys().all(|it| INHERITED.contains(it));
        // A write, or a new child, does not explain why the access rules differ.
        if !edited.contains(path) && mismatches.0.keys().any(|it| ACCESS_RULES.contains(it)) {
            return Ok(None);
        }
        let error = mismatches.0.get("error");
        Ok(
            if is_newer(&theirs, &ours)
                || edited.contains(path)
                || (is_inherited && is_lineage_edited)
            {
                Some("modified in HDFS")
            } else if is_changed_here {
                Some("open at the time of the image, or modified in the rehearsal")
            } else {
                error
                    .is_some_and(|it| it.contains("under construction"))
                    .then_some("open in HDFS")
            },
        )
    }

    async fn is_changed_here(&self, path: &str, status: &FileStatus) -> Result<bool> {
        let is_changed = status.under_construction || status.modified_ms >= self.info.imported_ms;
        if is_changed || status.is_dir {
            return Ok(is_changed);
        }
        // Recovering an imported file keeps its time, but gives its last block a new stamp.
        let located = self
            .dfs
            .locations(path, status.length.saturating_sub(1), 1)
            .await?;
        Ok(located
            .blocks
            .iter()
            .any(|it| it.block.generation_stamp > self.info.last_stamp))
    }

    async fn compare(&mut self, path: &str, found: &mut Mismatches) -> Result<()> {
        let ours = self.dfs.file_status(path).await.context("Hadal")?;
        if !ours.is_dir && self.lacks_blocks(path, &ours).await.context("Hadal")? {
            found
                .0
                .insert("blocks", "has missing blocks in Hadal".into());
        }
        let Some(theirs) = self.hdfs.status(path).await.context("HDFS")? else {
            found.0.insert("exists", "not found in HDFS".into());
            return Ok(());
        };
        for (name, value) in [
            (
                "type",
                json!(if ours.is_dir { "DIRECTORY" } else { "FILE" }),
            ),
            ("fileId", json!(ours.inode.0)),
            ("length", json!(ours.length)),
            ("owner", json!(ours.owner)),
            ("group", json!(ours.group)),
            ("permission", json!(format!("{:o}", ours.permission))),
            ("modificationTime", json!(ours.modified_ms)),
            ("replication", json!(ours.replication)),
            ("blockSize", json!(ours.block_size)),
        ] {
            found.compare(name, &theirs[name], value);
        }
        found.compare(
            "storagePolicy",
            &theirs["storagePolicy"],
            ours.storage_policy.map_or(0, |it| it.tag()),
        );
        found.compare(
            "encBit",
            &json!(theirs["encBit"] == true),
            ours.is_encrypted,
        );
        // Older versions do not report this.
        if let Some(policy) = theirs.get("ecPolicy") {
            found.compare("ecPolicy", policy, ours.ec_policy.map(|it| it.to_string()));
        }
        if !self.has_dropped {
            found.compare("childrenNum", &theirs["childrenNum"], ours.children);
        }
        if ours.has_acl || theirs["aclBit"] == true {
            let theirs = self.hdfs.json(path, "GETACLSTATUS").await.context("HDFS")?;
            let acl = self.dfs.acl_status(path).await.context("Hadal")?;
            let entries: Vec<String> = acl.entries.iter().map(ToString::to_string).collect();
            found.compare("ACL", &theirs["AclStatus"]["entries"], entries);
        }
        let xattrs = self.our_xattrs(path).await.context("Hadal")?;
        found.compare(
            "xattrs",
            &json!(self.their_xattrs(path).await.context("HDFS")?),
            &xattrs,
        );
        let is_readable = ours.length > 0 && !xattrs.contains_key(UNREADABLE_XATTR);
        if !is_readable || !found.0.is_empty() {
            return Ok(());
        }
        // The superuser is rarely allowed to decrypt, so read the stored bytes.
        let prefix = if ours.is_encrypted {
            "/.reserved/raw"
        } else {
            ""
        };
        let stored = &format!("{prefix}{path}");
        let may_read = self.may_update_access_times
            || keeps_access_time(path, &theirs, self.access_time_precision_ms, now_ms());
        if may_read && self.reads > 0 {
            self.reads -= 1;
            self.compare_data(stored, &ours, found).await?;
        } else if !may_read && self.own_reads > 0 {
            self.own_reads -= 1;
            // This still verifies the bytes against the CRCs that HDFS wrote.
            let length = ours.length.min(READ_BYTES);
            self.read(stored, ours.length - length, length)
                .await
                .context("Hadal")?;
            self.findings.files_verified += 1;
        }
        Ok(())
    }

    async fn lacks_blocks(&self, path: &str, status: &FileStatus) -> Result<bool> {
        if self.incomplete.contains(path) {
            return Ok(true);
        }
        let is_lost =
            |it: &LocatedBlock| it.block.length > 0 && (it.corrupt || it.locations.is_empty());
        Ok(self
            .dfs
            .locations(path, 0, status.length)
            .await?
            .blocks
            .iter()
            .any(is_lost))
    }

    async fn our_xattrs(&self, path: &str) -> Result<BTreeMap<String, String>> {
        match self
            .dfs
            .call(Request::GetXAttrs {
                path: path.into(),
                names: Vec::new(),
            })
            .await?
        {
            Response::XAttrs { xattrs } => Ok(xattrs
                .into_iter()
                .map(|it| (it.name, HEXLOWER.encode(&it.value)))
                .collect()),
            other => Err(unexpected(&other).into()),
        }
    }

    async fn their_xattrs(&self, path: &str) -> Result<BTreeMap<String, String>> {
        let response = match self.hdfs.json(path, "GETXATTRS&encoding=HEX").await {
            Err(error) if error.to_string().contains("dfs.namenode.xattrs.enabled") => Value::Null,
            result => result?,
        };
        // HDFS sends null for an empty list or value.
        let text = |value: &Value| {
            value
                .as_str()
                .unwrap_or_default()
                .trim_start_matches("0x")
                .to_owned()
        };
        let xattrs = response["XAttrs"].as_array().into_iter().flatten();
        Ok(xattrs
            .map(|it| (text(&it["name"]), text(&it["value"])))
            .collect())
    }

    async fn compare_data(
        &mut self,
        path: &str,
        status: &FileStatus,
        found: &mut Mismatches,
    ) -> Result<()> {
        let response = self
            .hdfs
            .json(path, "GETFILECHECKSUM")
            .await
            .context("HDFS")?;
        let theirs = &response["FileChecksum"];
        // HDFS's DataNodes may be configured for composite CRCs.
        if theirs["algorithm"]
            .as_str()
            .is_some_and(|it| it.starts_with("MD5"))
        {
            let ours = self.dfs.file_checksum(path).await.context("Hadal")?.hex();
            // HDFS pads the value with zeros.
            let theirs = theirs["bytes"].as_str().and_then(|it| it.get(..ours.len()));
            found.compare("checksum", &json!(theirs), ours);
            self.findings.checksums += 1;
        }
        let length = status.length.min(READ_BYTES);
        let last = status.length - length;
        for offset in BTreeSet::from([random_below(last + 1)?, last]) {
            let theirs = self
                .hdfs
                .bytes(path, &format!("OPEN&offset={offset}&length={length}"))
                .await
                .context("HDFS")?;
            if self.read(path, offset, length).await.context("Hadal")? != theirs {
                found.0.insert(
                    "data",
                    format!("the {length} bytes at offset {offset} differ"),
                );
            }
        }
        self.findings.files_read += 1;
        Ok(())
    }

    async fn read(&self, path: &str, offset: u64, length: u64) -> Result<Vec<u8>> {
        let mut reader = self.dfs.open(path).await?;
        reader.seek(offset);
        reader.limit(offset + length);
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < length
            && let Some(chunk) = reader.read_chunk().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        bytes.truncate(length as usize);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_that_hdfs_would_not_record_are_allowed() {
        let hour = Some(3_600_000);
        for (path, precision_ms, minutes, expected) in [
            ("/a", hour, 5, true),
            ("/a", hour, 59, false),
            ("/a", hour, 600, false),
            ("/a", Some(0), 600, true),
            ("/a", None, 0, false),
            ("/.snapshot/s/a", None, 600, true),
        ] {
            let found = keeps_access_time(
                path,
                &json!({ "accessTime": 0 }),
                precision_ms,
                minutes * 60_000,
            );
            assert_eq!(found, expected, "{path} {precision_ms:?} {minutes}");
        }
    }
}
