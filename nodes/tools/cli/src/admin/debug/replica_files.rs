//! `debug verifyMeta` and `computeMeta`, which work directly on the files in a data directory and
//! need no cluster. A meta file's name is derived from its data file's name, so either `-meta` or
//! `-block` is enough.

use crate::common::console::Console;
use anyhow::{Context, Result, bail};
use hadal_shard::{ShardOptions, run_on_this_thread};
use serde_json::json;
use std::path::{Path, PathBuf};
use store_replica::{StoredReplica, VerifyOutcome, compute_checksums, verify_file};

/// Verifies every replica in a file. Returns exit code 1 if any of them is corrupt.
pub(crate) fn verify(console: &Console, file: Option<PathBuf>) -> Result<i32> {
    let Some(file) = file else {
        console.error("You must specify a file with -meta or -block; run `hadal debug dn-replicas' to locate replicas");
        return Ok(1);
    };
    let path = file.clone();
    let options = ShardOptions::new("verifyMeta");
    let read = run_on_this_thread(options, |shard| async move {
        verify_file(shard.disk(), &path).await
    })?;
    let display_path = file.display();
    let replicas = read.with_context(|| format!("cannot verify {display_path}"))?;
    let corrupt_count = replicas.iter().filter(|it| !is_intact(it)).count();
    if console.json {
        console.json(&json!(replicas.iter().map(row).collect::<Vec<_>>()));
    } else {
        if let Some(first) = replicas.iter().find(|it| it.bytes_per_checksum > 0) {
            console.line(format!(
                "Checksum type: DataChecksum(type={}, chunkSize={})",
                format!("{:?}", first.crc_type).to_uppercase(),
                first.bytes_per_checksum
            ));
        }
        for line in replicas.iter().filter_map(describe_corruption) {
            console.line(line);
        }
        let count = replicas.len();
        match corrupt_count {
            0 => console.line(format!(
                "Checksum verification succeeded on block file {display_path}: {count} replica(s)"
            )),
            _ => console.line(format!(
                "Checksum verification failed on block file {display_path}: {corrupt_count} of {count} replica(s)"
            )),
        }
    }
    console.flush();
    Ok(i32::from(corrupt_count > 0))
}

/// Writes a new meta file for a replica. Invalid arguments produce the same exit codes as in HDFS.
pub(crate) fn compute(
    console: &Console,
    block: Option<PathBuf>,
    out: Option<PathBuf>,
) -> Result<i32> {
    let Some(block) = block else {
        console.error("You must specify a block file with -block");
        return Ok(2);
    };
    if !block.is_file() {
        let display_path = block.display();
        console.error(format!(
            "Block file <{display_path}> does not exist or is not a file"
        ));
        return Ok(3);
    }
    let Some(out) = out else {
        console.error("You must specify a output file with -out");
        return Ok(4);
    };
    if out.exists() {
        console.error("output file already exists!");
        return Ok(5);
    }
    let (from, to) = (block.clone(), absolute(&out)?);
    let options = ShardOptions::new("computeMeta");
    let copied = run_on_this_thread(options, |shard| async move {
        compute_checksums(shard.disk(), &from, &to).await
    })?;
    let (from, to) = (block.display(), out.display());
    let copied = copied.with_context(|| format!("cannot compute checksums for {from}"))?;
    let Some(copied) = copied else {
        bail!(
            "{from} has no meta file with a readable header (small replicas are stored in shared files, which have no meta file; for a file that HDFS wrote, use `hdfs debug computeMeta`)"
        );
    };
    console.line(format!(
        "Checksum calculation succeeded on block file {from} saved metadata of {copied} to meta file {to}"
    ));
    console.flush();
    Ok(0)
}

fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("cannot resolve path {}", path.display()))
}

fn is_intact(replica: &StoredReplica) -> bool {
    matches!(replica.outcome, VerifyOutcome::Ok { .. })
}

fn name(replica: &StoredReplica) -> String {
    match replica.block {
        Some(block) => block.to_string(),
        None => "a replica with an unreadable header".into(),
    }
}

fn describe_corruption(replica: &StoredReplica) -> Option<String> {
    let VerifyOutcome::Corrupt { chunk, what } = replica.outcome else {
        return None;
    };
    let (name, at) = (name(replica), replica.offset);
    Some(match u64::from(replica.bytes_per_checksum) {
        0 => format!("{name} at offset {at}: {what}"),
        size => format!("{name} at offset {at}: {what} (from byte {})", chunk * size),
    })
}

fn row(replica: &StoredReplica) -> serde_json::Value {
    json!({
        "block": replica.block.map(|block| block.id.signed()),
        "generation_stamp": replica.block.map(|block| block.generation_stamp.0),
        "length": replica.block.map(|block| block.length),
        "offset": replica.offset,
        "bytes_per_checksum": replica.bytes_per_checksum,
        "good": is_intact(replica),
    })
}
