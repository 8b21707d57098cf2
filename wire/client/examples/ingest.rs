//! Writes many small files, and reports those that fail: `ingest [DIRECTORY]`.

use futures_util::stream;
use hadal_client::{Bytes, Client, StageOptions};
use std::io;

const EVENTS: usize = 200;

#[tokio::main]
async fn main() -> io::Result<()> {
    let directory = std::env::args().nth(1).unwrap_or("/events".into());
    let client = Client::from_env().await?;
    // The client takes files only as fast as it writes them, so the source may be endless.
    let events = stream::iter((0..EVENTS).map(|id| {
        let contents = Bytes::from(format!("{{\"id\": {id}}}\n"));
        (format!("{directory}/{id}.json"), contents)
    }));
    let mut results = client.write_many(events, &StageOptions::new());
    let mut failed = 0;
    while let Some((path, result)) = results.next_file().await {
        if let Err(error) = result {
            eprintln!("{path}: {error}");
            failed += 1;
        }
    }
    if failed > 0 {
        // Each file is whole or absent, so it is safe to run the program again.
        return Err(io::Error::other(format!("{failed} files failed")));
    }
    println!("wrote {EVENTS} files to {directory}");
    Ok(())
}
