//! Tests the client library the way tokio programs use it.

use hadal_client_core::CreateOptions;
use harness::{TestClient, TestCluster, example, run, take_turn};
use std::io::{ErrorKind, SeekFrom};
use std::process::Command;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt, copy};

#[test]
fn documentation_example_runs() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let client = TestClient::new(&cluster);
    let config = client.config();
    let namenode = &config.cluster.namenodes[0];
    let mut hello = Command::new(example("hadal-client-core", "hello"));
    hello
        .arg(format!("{}={}", namenode.id, namenode.address))
        .arg(&config.tls.name)
        .current_dir(&config.tls.dir);
    assert_eq!(run(&mut hello).ok().stdout, "hello, world\n");
}

#[test]
fn files_implement_tokio_io_traits() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let client = TestClient::new(&cluster);
    let text: String = (0..400_000).map(|line| format!("line {line}\n")).collect();
    client.block_on(async {
        let dfs = client.dfs();
        let options = CreateOptions {
            block_size: Some(1 << 20),
            ..CreateOptions::default()
        };
        let mut file = dfs.create("/text", &options).await.unwrap();
        copy(&mut text.as_bytes(), &mut file).await.unwrap();
        // The native methods and `AsyncWrite` can be mixed.
        file.write_bytes("the ".into()).await.unwrap();
        AsyncWriteExt::write_all(&mut file, b"end").await.unwrap();
        file.flush().await.unwrap();
        assert_eq!(file.position(), text.len() as u64 + 7);
        let flushed = dfs.open("/text").await.unwrap();
        assert_eq!(
            flushed.length(),
            text.len() as u64 + 7,
            "a flush makes all data visible"
        );
        file.shutdown().await.unwrap();
        file.shutdown().await.unwrap();
        let closed = AsyncWriteExt::write_all(&mut file, b"more").await;
        assert!(closed.is_err());

        let mut file = dfs.open("/text").await.unwrap();
        let mut read_back = String::new();
        file.read_to_string(&mut read_back).await.unwrap();
        assert!(read_back == text.clone() + "the end");
        let end = AsyncSeekExt::seek(&mut file, SeekFrom::End(-3)).await;
        assert_eq!(end.unwrap(), text.len() as u64 + 4);
        let mut lines = file.lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("end"));
        assert_eq!(lines.next_line().await.unwrap(), None);

        // Canceling a read must not block later reads or lose any bytes.
        let mut file = dfs.open("/text").await.unwrap();
        drop(futures_util::poll!(Box::pin(file.read_u8())));
        let position = file.position();
        let rest = file.read_to_end().await.unwrap();
        assert!(rest == [text.as_bytes(), b"the end"].concat()[position as usize..]);

        let missing = async {
            dfs.open("/nothing").await?;
            std::io::Result::Ok(())
        };
        assert_eq!(missing.await.unwrap_err().kind(), ErrorKind::NotFound);
    });
}
