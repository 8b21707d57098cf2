//! Prints the first and last bytes of every file under a directory: `ends [DIRECTORY]`.

use hadal_client::Client;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let top = std::env::args().nth(1).unwrap_or("/".into());
    let client = Client::from_env().await?;
    let mut entries = client.walk_dir(&top).await?;
    while let Some(entry) = entries.next_entry().await? {
        if entry.metadata().is_file() {
            let file = client.open(entry.path()).await?;
            let tail = file.len().saturating_sub(4)..file.len();
            let ends = file.read_ranges(&[0..4, tail]).await?;
            println!("{} {ends:?}", entry.path());
        }
    }
    Ok(())
}
