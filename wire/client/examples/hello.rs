//! Writes a file and reads it back. Start a cluster with `hadal dev --detach` first.

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let client = hadal_client::Client::from_env().await?;
    client.write("/hello", "hello, world\n").await?;
    print!("{}", client.read_to_string("/hello").await?);
    Ok(())
}
