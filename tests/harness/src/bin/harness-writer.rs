//! A writer that runs in its own process so that a test can kill it:
//! `harness-writer CLIENT_TOML PATH SEED [append]`.
//!
//! The writer opens the file and then executes commands from standard input, one per line:
//! `write N`, `hflush`, `hsync` or `close`. After opening the file and after each command, it
//! prints `ok POSITION` or `error MESSAGE`. The data comes from [`harness::Pattern`].

use hadal_client_core::{AppendOptions, CreateOptions};
use harness::{Pattern, TestClient};
use std::io::BufRead;
use std::path::Path;

/// Number of bytes per write call.
const PIECE: usize = 1 << 20;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (config, path, seed) = match &args[..] {
        [config, path, seed, ..] => (config, path, seed.parse().expect("SEED must be a number")),
        _ => panic!("usage: harness-writer CLIENT_TOML PATH SEED [append]"),
    };
    let pattern = Pattern(seed);
    let client = TestClient::from_config(Path::new(config));
    let dfs = client.dfs_quick(|_| {});
    // No timeout is needed here, because the test enforces one for each command.
    client.runtime().block_on(async {
        let opened = match args.get(3).map(String::as_str) {
            Some("append") => dfs.append(path, &AppendOptions::default()).await,
            _ => dfs.create(path, &CreateOptions::default()).await,
        };
        let mut out = match opened {
            Ok(out) => out,
            Err(error) => return println!("error {error}"),
        };
        println!("ok {}", out.position());
        for line in std::io::stdin().lock().lines() {
            let line = line.expect("cannot read from stdin");
            let outcome = match line.split_once(' ') {
                Some(("write", length)) => {
                    let mut remaining: usize =
                        length.parse().expect("`write` takes a number of bytes");
                    loop {
                        let piece = remaining.min(PIECE);
                        let bytes = pattern.bytes(out.position(), piece);
                        match out.write_bytes(bytes.into()).await {
                            Ok(()) if remaining > piece => remaining -= piece,
                            outcome => break outcome,
                        }
                    }
                }
                _ => match &*line {
                    "hflush" => out.hflush().await,
                    "hsync" => out.hsync().await,
                    "close" => out.close().await,
                    other => panic!("unknown command `{other}'"),
                },
            };
            match outcome {
                Ok(()) => println!("ok {}", out.position()),
                Err(error) => println!("error {error}"),
            }
        }
    });
}
