//! Makes a row's calls through each interface. Every function returns their duration in seconds.

use super::calls::{Call, Operation, SMALL_BYTES};
use crate::hdfs::java::Program;
use crate::hosts::finish;
use crate::load::{run_closed_loop, split_evenly};
use crate::s3::connection::Connection;
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use hadal_client::{Client, File};
use harness::s3::Client as Signer;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OnceCell;

/// The number of concurrent calls, except in the shells.
const CALLERS: usize = 8;
pub(super) const GATEWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9878);

/// `content` is at least as long as any file.
pub(super) async fn library(client: &Client, content: &Bytes, calls: Vec<Call>) -> Result<f64> {
    let context = |_| (client.clone(), content.clone(), Arc::new(OnceCell::new()));
    let load = run_closed_loop(split_evenly(calls, CALLERS), context, call_library);
    Ok(load.await?.elapsed.as_secs_f64())
}

async fn call_library(
    (client, content, open): (Client, Bytes, Arc<OnceCell<File>>),
    call: Call,
) -> Result<()> {
    let (path, number) = (call.path(), call.number);
    let mut found = 0;
    match call.operation {
        Operation::Stat => found = client.metadata(&path).await?.len(),
        Operation::List => {
            let mut entries = client.read_dir(&path).await?;
            while entries.next_entry().await?.is_some() {
                found += 1;
            }
        }
        Operation::Write => {
            let content = content.slice(..number as usize);
            return Ok(client.write_bytes(&path, content).await?);
        }
        Operation::Read => {
            let mut chunks = client.open(&path).await?.chunks(..);
            while let Some(chunk) = chunks.next_chunk().await? {
                found += chunk.len() as u64;
            }
        }
        Operation::ReadAt => {
            let file = open.get_or_try_init(|| client.open(&path)).await?;
            let bytes = file.read_at(number..number + SMALL_BYTES).await?;
            found = number + bytes.len() as u64 - SMALL_BYTES;
        }
        Operation::Rename => client.rename_new(&path, &format!("{path}-renamed")).await?,
        Operation::Delete => client.remove(&path).await?,
    }
    ensure!(found == number, "{call:?} returned {found}");
    Ok(())
}

pub(super) async fn s3(signer: &Signer, content: &Bytes, calls: Vec<Call>) -> Result<f64> {
    let open = |_| Connection::open(GATEWAY, signer.clone());
    let connections = try_join_all((0..CALLERS).map(open)).await?;
    let context = |caller: usize| (connections[caller].clone(), content.clone());
    let load = run_closed_loop(split_evenly(calls, CALLERS), context, call_s3);
    Ok(load.await?.elapsed.as_secs_f64())
}

async fn call_s3((connection, content): (Connection, Bytes), call: Call) -> Result<()> {
    let (key, number) = (&call.key, call.number);
    let (request, expected) = match call.operation {
        Operation::Stat => (connection.request("HEAD", key), 0),
        Operation::List => {
            let request = connection.request("GET", "").query("list-type", "2");
            let request = request.query("prefix", &format!("{key}/"));
            (request.query("delimiter", "/"), number)
        }
        Operation::Write => return connection.put(key, content.slice(..number as usize)).await,
        Operation::Read => (connection.request("GET", key), number),
        Operation::ReadAt => {
            let range = format!("bytes={number}-{}", number + SMALL_BYTES - 1);
            let request = connection.request("GET", key);
            (request.header("range", &range), SMALL_BYTES)
        }
        Operation::Rename => bail!("S3 cannot rename"),
        Operation::Delete => (connection.request("DELETE", key), 0),
    };
    let (mut found, mut xml) = (0, Vec::new());
    let receive = |data: &[u8]| match call.operation {
        Operation::List => xml.extend_from_slice(data),
        _ => found += data.len(),
    };
    connection.send(request, Bytes::new(), receive).await?;
    found += String::from_utf8(xml)?.matches("<Contents>").count();
    ensure!(found as u64 == expected, "{call:?} returned {found}");
    Ok(())
}

/// Has `CallList.java`, which runs in `dir`, make the calls on the file system at `uri`.
pub(super) fn java(program: &mut Program, dir: &Path, uri: &str, calls: &[Call]) -> Result<f64> {
    let line = |it: &Call| format!("{:?} {} {}\n", it.operation, it.path(), it.number);
    std::fs::write(
        dir.join("calls.txt"),
        String::from_iter(calls.iter().map(line)),
    )?;
    program.call(uri, CALLERS, calls.len(), 0)
}

/// Starts one process per call, one at a time. `sources` holds a local file of each length, which is
/// also its name.
pub(super) fn shell(
    command: impl Fn() -> Result<Command>,
    sources: &Path,
    calls: &[Call],
) -> Result<f64> {
    let start = Instant::now();
    for call in calls {
        let (mut command, path) = (command()?, call.path());
        match call.operation {
            Operation::Stat => command.args(["-stat", &path]),
            Operation::List => command.args(["-ls", &path]),
            Operation::Write => {
                let source = sources.join(call.number.to_string());
                command.arg("-put").arg(source).arg(path)
            }
            Operation::Read => command.args(["-cat", &path]),
            Operation::ReadAt => command.args(["-tail", &path]),
            Operation::Rename => command.args(["-mv", &path, &format!("{path}-renamed")]),
            Operation::Delete => command.args(["-rm", "-skipTrash", &path]),
        };
        finish(command.stdout(Stdio::null()))?;
    }
    Ok(start.elapsed().as_secs_f64())
}
