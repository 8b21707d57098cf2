//! Makes calls with Hadal's client on behalf of `tests/deploy/writers`, which connects to the Unix
//! socket given as the argument. The protocol is that of `tests/faults/HadoopClient.java`.

use data_encoding::BASE64;
use hadal_client::{Client, FileWriter};
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use tokio::io::AsyncWriteExt;
use tokio::runtime::{Handle, Runtime};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let socket = std::env::args().nth(1);
    let listener = UnixListener::bind(socket.ok_or("usage: remote-client SOCKET")?)?;
    let runtime = Runtime::new()?;
    let client = runtime.block_on(Client::from_env())?;
    writeln!(std::io::stdout(), "listening")?;
    loop {
        let (connection, _) = listener.accept()?;
        let (runtime, client) = (runtime.handle().clone(), client.clone());
        std::thread::spawn(move || serve(&runtime, &client, &connection));
    }
}

fn serve(runtime: &Handle, client: &Client, mut connection: &UnixStream) -> std::io::Result<()> {
    let mut open_file = None;
    for request in BufReader::new(connection).lines() {
        let response = match runtime.block_on(call(client, &mut open_file, &request?)) {
            Ok(data) => format!("ok {}", BASE64.encode(&data)),
            Err(error) => format!("error {error}").replace('\n', " "),
        };
        writeln!(connection, "{response}")?;
    }
    Ok(())
}

async fn call(
    client: &Client,
    open_file: &mut Option<FileWriter>,
    request: &str,
) -> Result<Vec<u8>> {
    match request.split(' ').collect::<Vec<_>>()[..] {
        ["read", path] => return Ok(client.read(path).await?),
        ["create", path] => *open_file = Some(client.create_new(path).await?),
        [operation @ ("hflush" | "close"), _, data] => {
            let file = open_file.as_mut().ok_or("no file is open")?;
            file.write_all(&BASE64.decode(data.as_bytes())?).await?;
            match operation {
                "hflush" => file.flush().await?,
                _ => file.close().await?,
            }
        }
        _ => return Err(format!("unknown request: {request}").into()),
    }
    Ok(Vec::new())
}
