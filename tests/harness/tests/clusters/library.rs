//! Tests the client library the way tokio programs use it.

mod cancellation;
mod objects;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use hadal_client::{
    Access, Client, ClientBuilder, CreateOptions, DifferenceKind, EventKind, Order, Parts,
    Permissions, ReadDir, XAttrMode,
};
use harness::{TestClient, TestCluster, example, run, take_turn};
use std::error::Error;
use std::io::{ErrorKind, SeekFrom};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt, copy};

/// Runs `test` against a new cluster. It is spawned, which checks that its futures are `Send`.
fn with_cluster<F>(datanodes: u16, test: impl FnOnce(ClientBuilder) -> F)
where
    F: Future<Output = std::io::Result<()>> + Send + 'static,
{
    let _turn = take_turn();
    let cluster = TestCluster::start(datanodes);
    let builder = Client::builder()
        .config_file(cluster.root().join("client.toml"))
        .retry_window(Duration::from_secs(120));
    let client = TestClient::new(&cluster);
    let task = client.runtime().spawn(test(builder));
    client.block_on(task).unwrap().unwrap();
}

fn content(len: u32) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn kind<T: std::fmt::Debug>(result: hadal_client::Result<T>) -> ErrorKind {
    result.unwrap_err().kind()
}

async fn paths(entries: ReadDir) -> Vec<String> {
    let paths = entries.map_ok(|entry| entry.path().to_owned());
    paths.try_collect().await.unwrap()
}

#[test]
fn examples_find_the_development_cluster() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let project = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(cluster.root(), project.path().join("hadal-dev")).unwrap();
    let subdirectory = tempfile::tempdir_in(&project).unwrap();
    let output = |name| {
        let mut program = Command::new(example("hadal-client", name));
        program.env_remove("HADAL_CONFIG");
        run(program.current_dir(&subdirectory)).ok().stdout
    };
    assert_eq!(output("hello"), "hello, world\n");
    assert_eq!(output("ends"), "/hello [b\"hell\", b\"rld\\n\"]\n");
}

#[test]
fn examples_recover_a_log_and_ingest_files() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let config = cluster.root().join("client.toml");
    let output = |name, args: &[&str]| {
        let mut program = Command::new(example("hadal-client", name));
        run(program.env("HADAL_CONFIG", &config).args(args))
            .ok()
            .stdout
    };
    let host = TestClient::new(&cluster);
    let builder = Client::builder().config_file(&config);
    let client = host.block_on(builder.build()).unwrap();

    assert_eq!(output("wal", &["/wal", "one"]), "committed one\n");
    // This writer stops in the middle of a record, and keeps its lease.
    let mut stalled = host.block_on(client.append("/wal")).unwrap();
    host.block_on(stalled.write_bytes("two\nthr".into()))
        .unwrap();
    host.block_on(stalled.sync_data()).unwrap();
    let recovered = output("wal", &["/wal", "three"]);
    assert_eq!(recovered, "replayed one\nreplayed two\ncommitted three\n");
    host.block_on(async move { drop(stalled) });
    let read = |path| host.block_on(client.read_to_string(path)).unwrap();
    assert_eq!(read("/wal"), "one\ntwo\nthree\n");

    assert_eq!(output("ingest", &[]), "wrote 200 files to /events\n");
    assert_eq!(read("/events/199.json"), "{\"id\": 199}\n");
}

#[test]
fn reader_follows_a_log_until_it_is_closed() {
    with_cluster(3, async |builder| {
        let client = builder.set("client.block_size", "1MiB").build().await?;
        let data = content(1_500_000);
        let mut writer = client.create("/log").await?;
        let (mut log, mut seen) = (client.open("/log").await?, Vec::new());
        client.rename("/log", "/rotated").await?;
        for end in [10, 700, 1_200_000] {
            writer.write_all(&data[seen.len()..end]).await?;
            writer.flush().await?;
            assert_eq!(log.refresh().await?, end as u64);
            assert!(log.is_being_written());
            log.read_to_end(&mut seen).await?;
        }
        writer.write_all(&data[seen.len()..]).await?;
        writer.close().await?;
        log.refresh().await?;
        assert!(!log.is_being_written());
        log.read_to_end(&mut seen).await?;
        assert!(seen == data);

        client.remove("/rotated").await?;
        assert_eq!(kind(log.refresh().await), ErrorKind::NotFound);
        Ok(())
    });
}

#[test]
fn reads_after_a_seek_cross_windows_and_blocks() {
    with_cluster(1, async |builder| {
        let builder = builder.set("client.local_reads", false);
        let client = builder.set("client.block_size", "2MiB").build().await?;
        let data = content(5_000_000);
        client.write_bytes("/f", data.clone().into()).await?;
        let mut file = client.open("/f").await?;
        // A stream reserves as much memory as it has requested, up to its read-ahead.
        let idle = client.stats().reserved_memory;
        file.seek(SeekFrom::Start(2 << 20)).await?;
        assert_eq!(file.read_u8().await?, data[2 << 20]);
        assert!(client.stats().reserved_memory <= idle + (256 << 10));
        for (start, len) in [(3_000_001, 4096), (77, 3_000_000), (4_100_000, 900_000)] {
            let mut bytes = vec![0; len];
            file.seek(SeekFrom::Start(start as u64)).await?;
            file.read_exact(&mut bytes).await?;
            assert!(bytes == data[start..][..len], "{len} bytes at {start}");
        }

        let error = client.read_to_string("/f").await.unwrap_err();
        assert!(error.source().unwrap().is::<std::str::Utf8Error>());
        Ok(())
    });
}

#[test]
fn files_implement_tokio_io_traits() {
    let text: String = (0..400_000).map(|line| format!("line {line}\n")).collect();
    with_cluster(3, async move |builder| {
        let dfs = builder.build().await?;
        let options = CreateOptions::new().block_size(1 << 20);
        let mut file = dfs.create_with("/text", &options).await.unwrap();
        copy(&mut text.as_bytes(), &mut file).await.unwrap();
        // The native methods and `AsyncWrite` can be mixed.
        file.write_bytes("the ".into()).await.unwrap();
        file.write_all(b"end").await.unwrap();
        file.flush().await.unwrap();
        assert_eq!(file.position(), text.len() as u64 + 7);
        let flushed = dfs.open("/text").await.unwrap();
        assert_eq!(
            flushed.len(),
            text.len() as u64 + 7,
            "a flush makes all data visible"
        );
        file.sync_data().await?;
        file.sync_all().await?;
        assert_eq!(dfs.metadata("/text").await?.len(), file.position());
        file.shutdown().await.unwrap();
        file.shutdown().await.unwrap();
        let closed = file.write_all(b"more").await;
        assert!(closed.is_err());

        let mut file = dfs.open("/text").await.unwrap();
        let mut read_back = String::new();
        file.read_to_string(&mut read_back).await.unwrap();
        assert!(read_back == text.clone() + "the end");
        let end = file.seek(SeekFrom::End(-3)).await;
        assert_eq!(end.unwrap(), text.len() as u64 + 4);
        let mut lines = file.lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("end"));
        assert_eq!(lines.next_line().await.unwrap(), None);

        // Canceling a read must not block later reads or lose any bytes.
        let mut file = dfs.open("/text").await.unwrap();
        drop(futures_util::poll!(Box::pin(file.read_u8())));
        let position = file.stream_position().await?;
        let mut rest = Vec::new();
        file.read_to_end(&mut rest).await?;
        assert!(rest == [text.as_bytes(), b"the end"].concat()[position as usize..]);

        let missing = async {
            dfs.open("/nothing").await?;
            std::io::Result::Ok(())
        };
        assert_eq!(missing.await.unwrap_err().kind(), ErrorKind::NotFound);
        Ok(())
    });
}

#[test]
fn positioned_reads_do_not_call_the_namenode() {
    with_cluster(3, async |builder| {
        let client = builder.set("client.block_size", "2MiB").build().await?;
        let (data, policy) = (content(7_000_000), "XOR-2-1-1024k");
        client.admin().set_ec_policy_enabled(policy, true).await?;
        for options in [CreateOptions::new(), CreateOptions::new().striped(policy)] {
            let mut writer = client.create_with("/f", &options).await?;
            copy(&mut &data[..], &mut writer).await?;
            writer.close().await?;
            let mut file = client.open("/f").await?;
            client.rename("/f", "/moved").await?;
            let calls = client.stats().namenode_calls;

            assert_eq!(file.read_u8().await?, 0);
            assert_eq!(file.clone().read_u8().await?, 1);
            assert_eq!(file.read_at(5..=6).await?, data[5..7]);
            assert_eq!(file.read_at(6_999_990..u64::MAX).await?, data[6_999_990..]);
            assert!(file.read_at(8_000_000..).await?.is_empty());
            let ranges = [900..5_000_000, 3..3, 0..950, 990..999, 4_999_999..6_000_000];
            for (range, bytes) in ranges.iter().zip(file.read_ranges(&ranges).await?) {
                assert!(bytes == data[range.start as usize..range.end as usize]);
            }
            let chunks: Vec<_> = file.chunks(9..3_000_000).try_collect().await?;
            assert!(chunks.concat() == data[9..3_000_000]);
            assert_eq!(file.read_u8().await?, 1, "the position has not moved");
            assert_eq!(client.stats().namenode_calls, calls);
        }
        Ok(())
    });
}

/// Asserts that `parts` returns each byte of `data[start..]` exactly once. Returns whether they
/// were in order.
async fn check_parts(parts: Parts, data: &[u8], start: usize) -> bool {
    let mut parts: Vec<_> = parts.try_collect().await.unwrap();
    let was_sorted = parts.is_sorted_by_key(|part| part.offset);
    parts.sort_by_key(|part| part.offset);
    let mut at = start;
    for part in parts {
        let bytes = part.pieces.concat();
        assert!(part.offset == at as u64 && data[at..].starts_with(&bytes));
        at += bytes.len();
    }
    assert_eq!(at, data.len());
    was_sorted
}

#[test]
fn parallel_reads_return_every_byte_once() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let builder = Client::builder()
        .config_file(cluster.root().join("client.toml"))
        .set("client.block_size", "2MiB");
    let remote = || builder.clone().set("client.local_reads", false).sockets(8);
    let (data, policy) = (content(19_000_001), "XOR-2-1-1024k");
    let paths = ["/closed", "/striped", "/open"];
    let test = async {
        let local = builder.clone().build().await?;
        local.admin().set_ec_policy_enabled(policy, true).await?;
        local.write("/closed", &data).await?;
        let options = CreateOptions::new().striped(policy);
        let mut striped = local.create_with("/striped", &options).await?;
        striped.write_all(&data).await?;
        striped.close().await?;
        let mut open = local.create("/open").await?;
        open.write_all(&data).await?;
        open.flush().await?;

        // Concurrent streams take a socket each, so the sockets count the blocks in progress.
        for (builder, blocks) in [
            (remote(), 2..=4),
            (remote().set("client.parallel_blocks", 0), 1..=1),
            (remote().memory_budget(1 << 20), 1..=1),
        ] {
            let builder = builder.set("client.hedged_read_threshold", 0);
            let client = builder.build().await?;
            assert!(client.read("/closed").await? == data);
            let stats = client.stats();
            assert!(blocks.contains(&stats.sockets), "{stats:?}");
            assert_eq!(stats.reserved_memory, 0);
        }

        let client = remote().build().await?;
        for path in paths {
            for client in [&local, &client] {
                let file = client.open(path).await?;
                check_parts(
                    file.parts(77..18_999_999, Order::Any),
                    &data[..18_999_999],
                    77,
                )
                .await;
                assert!(check_parts(file.parts(.., Order::Sequential), &data, 0).await);
                assert!(file.parts(5..5, Order::Any).next_part().await?.is_none());
            }
            cluster.dfs(&["-get", "-f", path, "got"]).ok();
            assert!(std::fs::read(cluster.local("got"))? == data);
            assert!(cluster.dfs(&["-cat", path]).ok().bytes == data);
        }

        // The files were opened before these changes, so their locations and lengths are stale.
        let files = try_join_all(paths.map(|path| client.open(path))).await?;
        open.write_all(b"later").await?;
        open.flush().await?;
        cluster.kill_node("dn1");
        for file in &files {
            check_parts(file.parts(.., Order::Any), &data, 0).await;
        }

        let impatient = remote()
            .set("client.stream_timeout", "50ms")
            .build()
            .await?;
        let mut parts = impatient.open("/striped").await?.parts(.., Order::Any);
        client.remove("/striped").await?;
        cluster.kill_node("dn2");
        assert_eq!(kind(parts.next_part().await), ErrorKind::NotFound);
        assert!(parts.next_part().await?.is_none());
        std::io::Result::Ok(())
    };
    TestClient::new(&cluster).block_on(test).unwrap();
}

#[test]
fn one_task_can_use_more_files_than_fit_in_the_budget() {
    const BUDGET: usize = 4 << 20;
    with_cluster(3, async |builder| {
        let builder = builder.memory_budget(BUDGET).sockets(3);
        let client = builder.set("client.write_window", "2MiB").build().await?;
        let (data, names) = (content(3 << 20), ["/a", "/b", "/c", "/striped/d"]);
        let mut alone = client.create("/alone").await?;
        alone.write_bytes(content(1_500_000).into()).await?;
        assert!(client.stats().reserved_memory < 2 << 20, "not a window");
        alone.close().await?;
        assert_eq!(client.stats().sockets, 1);
        let policy = "XOR-2-1-1024k";
        client.admin().set_ec_policy_enabled(policy, true).await?;
        client.create_dir("/striped").await?;
        client.set_ec_policy("/striped", Some(policy)).await?;

        let mut writers = try_join_all(names.map(|name| client.create(name))).await?;
        for writer in &mut writers {
            writer.write_bytes(data.clone().into()).await?;
        }
        assert_eq!(client.stats().sockets, 3);
        for writer in &mut writers {
            writer.close().await?;
        }
        let mut files = try_join_all(names.map(|name| client.open(name))).await?;
        for file in &mut files {
            file.read_u8().await?;
        }
        assert!(client.stats().reserved_memory > 0);
        for file in files.iter_mut().rev() {
            let mut rest = Vec::new();
            file.read_to_end(&mut rest).await?;
            assert!(rest == data[1..]);
        }
        assert_eq!(client.stats().reserved_memory, 0);
        Ok(())
    });
}

#[test]
fn listings_walks_and_changes_are_streams() {
    with_cluster(1, async |builder| {
        let client = builder.build().await?;
        let admin = client.admin();
        let mut names: Vec<_> = (1000..2002).map(|it| format!("/t/{it}")).collect();
        let creating: Vec<_> = names.iter().map(|it| client.create_dir_all(it)).collect();
        try_join_all(creating).await?;
        let calls = client.stats().namenode_calls;
        let entries = client.read_dir("/t").await?;
        assert_eq!(client.stats().namenode_calls, calls + 1, "one page so far");
        assert_eq!(paths(entries).await, names);

        client.write("/t/1000/f", "").await?;
        client.write("/t/1001/gone", "").await?;
        admin.allow_snapshots("/t").await?;
        client.create_snapshot("/t", Some("s")).await?;
        let mut changes = admin.changes(admin.last_transaction().await?);
        let walk = client.walk_dir("/t/").await?;
        client.remove_dir_all("/t/1001").await?;
        names.insert(1, "/t/1000/f".into());
        assert_eq!(paths(walk).await, names);
        let saved = paths(client.walk_dir("/t/.snapshot").await?).await;
        assert_eq!(saved[4], "/t/.snapshot/s/1001/gone");

        let transaction = changes.try_next().await?.unwrap();
        let event = transaction.events().next().unwrap();
        assert_eq!((event.path, event.kind), ("/t/1001", EventKind::Remove));
        let diff = client.snapshot_diff("/t", Some("s"), None).await?;
        assert_eq!(diff[1].kind, DifferenceKind::Removed);
        Ok(())
    });
}

#[test]
fn attributes_and_errors_follow_std() {
    use ErrorKind::*;
    with_cluster(1, async |builder| {
        assert!(Client::builder().build().await.is_err(), "no NameNode");
        assert!(builder.clone().set("no.key", 1).build().await.is_err());
        let client = builder.set("client.umask", "027").build().await?;
        let mut writer = client.create_new("/d/f").await?;
        writer.write_all(b"ok\xff").await?;
        writer.sync_all().await?;
        assert_eq!(kind(client.append("/d/f").await), ResourceBusy);
        let time = UNIX_EPOCH + Duration::from_millis(1234);
        client.set_times("/d/f", Some(time), None).await?;
        let metadata = client.metadata("/d/f").await?;
        assert_eq!((metadata.len(), metadata.modified()), (3, time));
        assert_eq!(metadata.permissions(), Permissions::from_mode(0o640));
        client.recover_lease("/d/f").await?;
        drop(writer);
        assert_eq!(kind(client.read_to_string("/d/f").await), InvalidData);
        client.truncate("/d/f", 2).await?;
        assert_eq!(client.read_to_string("/d/f").await?, "ok");

        let acl = "user::rwx,user:ann:r--,group::---,mask::r--,other::---";
        client.set_acl("/d", &acl.parse()?).await?;
        assert_eq!(client.acl("/d").await?.to_string(), acl);
        let set = client.set_xattr("/d", "user.a", b"1", XAttrMode::Create);
        set.await?;
        assert_eq!(client.list_xattrs("/d").await?, ["user.a"]);
        client.check_access("/d", Access::WRITE).await?;

        assert_eq!(kind(client.create_new("/d/f").await), AlreadyExists);
        assert_eq!(kind(client.read_dir("/d/f").await), NotADirectory);
        assert_eq!(kind(client.remove_dir("/d").await), DirectoryNotEmpty);
        assert_eq!(kind(client.remove_file("/d").await), IsADirectory);
        assert_eq!(kind(client.create_dir("/x/y").await), NotFound);
        assert_eq!(
            kind(client.as_user("ann").open("/d/f").await),
            PermissionDenied
        );
        client.create("/d/g").await?.discard().await?;
        assert_eq!(kind(client.remove("/d/g").await), NotFound);
        client.admin().set_name_quota("/d", Some(2)).await?;
        assert_eq!(kind(client.write("/d/g", "").await), QuotaExceeded);
        Ok(())
    });
}
