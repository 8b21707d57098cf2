//! An S3 gateway to a Hadal cluster. The README follows a request through the modules.
#![forbid(unsafe_code)]

mod admin;
mod audit;
mod auth;
mod bucket;
mod chunked;
mod connection;
mod context;
mod dev;
mod encoding;
mod error;
mod guard;
mod handler;
mod head;
mod limit;
mod listing;
mod metrics;
mod object;
mod operations;
mod payload;
mod query;
mod server;
mod sources;
mod worker;

use anyhow::{Error, Result};
use clap::{Parser, Subcommand};
use hadal_features as _;
use hadal_trace::LogMode;
use server::Server;
use sources::Sources;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};
use tracing::level_filters::LevelFilter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// An S3 gateway to a Hadal cluster
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(flatten)]
    sources: Sources,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a gateway until SIGTERM
    Serve {
        /// The name of the gateway's certificate [default: tls.name]
        #[arg(long)]
        id: Option<String>,
    },
    /// Run a gateway for the development cluster, and print its endpoint and an access key
    Dev(dev::Options),
}

fn main() -> ExitCode {
    hadal_shard::skip_library_destructors();
    let arguments = Arguments::parse();
    let _logging = hadal_trace::init_logging(LogMode::Daemon, "hadal-s3");
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(
    Arguments {
        mut sources,
        command,
    }: Arguments,
) -> Result<()> {
    // s3s logs every 404 as an error, and valid signatures at the debug level.
    hadal_trace::set_log_level("s3s", LevelFilter::OFF).map_err(Error::msg)?;
    let server = match command {
        Command::Serve { id } => {
            // Nodes reload on SIGHUP, so it must not kill a gateway, which reloads by itself.
            drop(signal(SignalKind::hangup())?);
            if let Some(id) = id {
                sources.set("tls.name", id);
            }
            Server::start(&sources.load()?, sources.client()).await?
        }
        Command::Dev(options) => dev::start(sources, options).await?,
    };
    server.run().await
}
