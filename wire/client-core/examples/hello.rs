//! Writes a file and reads it back.
//!
//! Run it as `hello NAMENODE=ADDRESS USER` from the directory that contains the cluster's
//! certificates.

use hadal_client_core::{Address, ClientOptions, CreateOptions, Identity, connect};
use std::env::args;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const USAGE: &str = "usage: hello NAMENODE=ADDRESS USER";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let namenode = args().nth(1).ok_or(USAGE)?;
    let (name, address) = namenode.split_once('=').ok_or(USAGE)?;
    let user = args().nth(2).ok_or(USAGE)?;
    let (certificate, key) = (format!("{user}.pem"), format!("{user}-key.pem"));
    let identity = Identity::load("ca.pem".as_ref(), certificate.as_ref(), key.as_ref())?;
    let address: Address = address.parse()?;
    let dfs = connect(ClientOptions::new([(name, address)]), &identity)?;

    let mut file = dfs.create("/hello", &CreateOptions::default()).await?;
    file.write_all(b"hello, world\n").await?;
    file.shutdown().await?;
    let mut text = String::new();
    dfs.open("/hello").await?.read_to_string(&mut text).await?;
    print!("{text}");
    Ok(())
}
