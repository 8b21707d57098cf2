//! A write-ahead log with recovery: `wal PATH [RECORD]...`.
//!
//! Replays the log, even if its last writer crashed, and then commits each record. A record is one
//! line of text.

use hadal_client::{Client, FileWriter};
use std::io::{self, ErrorKind};
use tokio::io::AsyncBufReadExt;

#[tokio::main]
async fn main() -> io::Result<()> {
    let mut args = std::env::args().skip(1);
    let usage = || io::Error::other("usage: wal PATH [RECORD]...");
    let path = args.next().ok_or_else(usage)?;
    let client = Client::from_env().await?;
    let mut log = recover(&client, &path).await?;
    for record in args {
        log.write_bytes(format!("{record}\n").into()).await?;
        // A record may be acknowledged only once it is on disk.
        log.sync_data().await?;
        println!("committed {record}");
    }
    Ok(log.close().await?)
}

/// Replays every complete record, and returns a writer that continues after the last one.
async fn recover(client: &Client, path: &str) -> io::Result<FileWriter> {
    // This fences the previous writer, so that it cannot commit a record after the replay.
    match client.recover_lease(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(client.create_new(path).await?);
        }
        recovered => recovered?,
    }
    let mut file = client.open(path).await?;
    let (mut line, mut replayed) = (Vec::new(), 0);
    while file.read_until(b'\n', &mut line).await? > 0
        && let Some(record) = line.strip_suffix(b"\n")
    {
        println!("replayed {}", String::from_utf8_lossy(record));
        replayed += line.len() as u64;
        line.clear();
    }
    // A crash can leave part of a record, which was never acknowledged.
    if replayed < file.len() {
        client.truncate(path, replayed).await?;
    }
    Ok(client.append(path).await?)
}
