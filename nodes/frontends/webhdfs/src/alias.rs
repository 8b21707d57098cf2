//! Distinguishes a NameNode's aliases from the address of a Hadoop Router.
//!
//! A Router's redirect has its own address, and a path that only its mount table can resolve. In
//! this namespace, the same path can be another file.

use hadal_env::{Address, LookupPool};
use hadal_hadoop::rpc::HTTP_RESPONSE;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
/// Leaves time to try a name's other addresses if a NameNode's host is down.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(4);

static THREADS: LazyLock<LookupPool> = LazyLock::new(|| LookupPool::new("alias dns"));

/// Returns whether `named` can stand for `namenodes`. Any DNS lookup is charged to `caller`.
pub(crate) async fn is_namenode(named: &str, namenodes: &[Address], caller: &str) -> bool {
    let Ok(named) = named.parse::<Address>() else {
        return false;
    };
    let is_known = |it: &Address| {
        it.port() == named.port()
            && (named.is_loopback() || it.host().eq_ignore_ascii_case(&named.host()))
    };
    // Routers can use the NameNodes' port, and load balancers any other, so we have to ask.
    namenodes.iter().any(is_known) || timeout(TIMEOUT, probe(&named, caller)).await == Ok(true)
}

async fn probe(named: &Address, caller: &str) -> bool {
    let named = named.to_string();
    let Ok(Ok(addresses)) = THREADS.run(caller, move || named.to_socket_addrs()).await else {
        return false;
    };
    for address in addresses {
        if let Ok(Ok(answer)) = timeout(ADDRESS_TIMEOUT, is_hadal(address)).await {
            return answer;
        }
    }
    false
}

/// An RPC port refuses HTTP before any login, and Hadal's words differ from Hadoop's.
async fn is_hadal(address: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    // The client chose the address, so this must not be a request that a web server would act on.
    stream.write_all(b"GET ").await?;
    let mut answer = vec![0; HTTP_RESPONSE.len()];
    stream.read_exact(&mut answer).await?;
    Ok(answer == HTTP_RESPONSE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn alias_is_accepted_unless_another_server_answers() {
        let namenodes: [Address; 1] = ["nn1.invalid:8020".parse().unwrap()];
        for named in ["NN1.invalid:8020", "localhost:8020", "127.0.0.1:8020"] {
            assert!(is_namenode(named, &namenodes, "ann").await, "{named}");
        }
        let router: &[u8] = b"HTTP/1.1 404 Not Found\r\nContent-type: text/plain\r\n\r\n\
            It looks like you are making an HTTP request to a Hadoop IPC port. This is not the";
        for answer in [HTTP_RESPONSE, router, &[]] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let named = format!("localhost:{}", listener.local_addr().unwrap().port());
            tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_u32().await.unwrap();
                stream.write_all(answer).await.unwrap();
            });
            let is_accepted = is_namenode(&named, &namenodes, "ann").await;
            assert_eq!(is_accepted, answer == HTTP_RESPONSE);
        }
    }
}
