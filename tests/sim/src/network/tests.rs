//! Tests for the simulated network's guarantees and the faults it can produce.

use super::NetConfig;
use crate::world::on;
use crate::{Crash, NodeId, SimConn, SimEnv, SimRecv, SimSend, World, WorldConfig};
use bytes::{Bytes, BytesMut};
use hadal_env::{
    Clock, Conn, Env, Expect, Net, NetErrorKind, RecvStream, Runtime, SendStream, Sockets,
    TcpStream, within,
};
use hadal_types::Role;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 8485))
}

/// A server that echoes every stream.
async fn echo(env: SimEnv) {
    while let Some(conn) = env.net().accept().await {
        let env2 = env.clone();
        env.spawn("conn", async move {
            while let Ok((mut send, mut recv)) = conn.accept().await {
                env2.spawn("stream", async move {
                    while let Ok(Some(chunk)) = recv.read_chunk(1000).await {
                        if send.write_chunk(chunk).await.is_err() {
                            return;
                        }
                    }
                    send.finish();
                    // Keep both halves alive until the peer has read everything.
                    std::future::pending::<()>().await;
                });
            }
        });
    }
}

fn world(seed: u64) -> (World, NodeId, NodeId) {
    let world = World::new(seed);
    let server = world.add_node("jn1", Role::Journalnode, addr(1), |env| Box::pin(echo(env)));
    let client = world.add_client("user");
    (world, server, client)
}

async fn dial(env: &SimEnv) -> SimConn {
    env.net()
        .connect(addr(1), &Expect::node(Role::Journalnode, "jn1"))
        .await
        .expect("connect to the server")
}

async fn read(recv: &mut SimRecv, count: usize) -> Vec<u8> {
    let mut all = Vec::new();
    while all.len() < count {
        all.extend_from_slice(
            &recv
                .read_chunk(count - all.len())
                .await
                .expect("read from the stream")
                .expect("the stream should still be open"),
        );
    }
    all
}

async fn ping(send: &mut SimSend, recv: &mut SimRecv) {
    send.write_chunk(Bytes::from_static(b"ping"))
        .await
        .expect("write to the stream");
    assert_eq!(read(recv, 4).await, b"ping");
}

#[test]
fn stream_delivers_bytes_in_order_until_finished() {
    let (world, _, client) = world(1);
    on(&world, client, |env| async move {
        let conn = dial(&env).await;
        assert_eq!(conn.peer().name, "jn1");
        assert_eq!(conn.remote_addr(), addr(1));
        let (mut send, mut recv) = conn.open().await.expect("open a stream");
        let sent: Vec<u8> = (0..50_000u32).map(|number| number as u8).collect();
        let mut chunks: Vec<Bytes> = sent.chunks(777).map(Bytes::copy_from_slice).collect();
        send.write_chunks(&mut chunks)
            .await
            .expect("write to the stream");
        assert!(
            chunks.iter().all(Bytes::is_empty),
            "the written chunks should be left empty"
        );
        send.finish();
        assert_eq!(read(&mut recv, sent.len()).await, sent);
        assert_eq!(recv.read_chunk(1).await, Ok(None));
        assert!(
            send.write_chunk(Bytes::from_static(b"x")).await.is_err(),
            "writing to a finished stream should fail"
        );
    });
}

#[test]
fn dial_verifies_the_peer_identity() {
    let (world, _, client) = world(2);
    on(&world, client, |env| async move {
        for expect in [
            Expect::role(Role::Namenode),
            Expect::node(Role::Journalnode, "jn2"),
        ] {
            let error = env
                .net()
                .connect(addr(1), &expect)
                .await
                .expect_err("dialing the wrong peer should fail");
            assert_eq!(error.kind, NetErrorKind::Untrusted, "{error}");
        }
        env.net()
            .connect(addr(1), &Expect::role(Role::Journalnode))
            .await
            .expect("a matching role should be enough");
        let error = env
            .net()
            .connect(addr(9), &Expect::role(Role::Journalnode))
            .await
            .expect_err("dialing an unused address should fail");
        assert_eq!(error.kind, NetErrorKind::Unreachable);
    });
}

/// A certificate is valid until it is revoked or until the peer's clock passes its expiration time.
/// Either event also closes existing connections. The node is accepted again once it has a new
/// certificate.
#[test]
fn expired_or_revoked_certificate_is_rejected_until_renewed() {
    const DAY: Duration = Duration::from_secs(24 * 3_600);
    let (world, server, client) = world(2);
    world.certify(server, DAY);
    on(&world, client, move |env| async move {
        let (world, expect) = (env.world(), Expect::role(Role::Journalnode));
        let connect_once = async || env.net().connect(addr(1), &expect).await;
        let conn = connect_once().await.expect("the certificate is valid");
        world.set_wall_offset_ms(client, DAY.as_millis() as i64);
        assert_eq!(conn.closed().await.kind, NetErrorKind::Closed);
        let error = connect_once()
            .await
            .expect_err("the certificate has expired");
        assert_eq!(error.kind, NetErrorKind::Untrusted);

        world.certify(server, 3 * DAY);
        let conn = connect_once().await.expect("the certificate was renewed");
        world.revoke(server);
        assert_eq!(conn.closed().await.kind, NetErrorKind::Closed);
        let error = connect_once()
            .await
            .expect_err("the certificate was revoked");
        assert_eq!(error.kind, NetErrorKind::Untrusted);

        world.certify(server, 3 * DAY);
        connect_once()
            .await
            .expect("the certificate was renewed again");
    });
}

#[test]
fn writers_wait_for_credit() {
    let mut config = WorldConfig::new(3);
    config.net = NetConfig {
        stream_window: 10_000,
        ..NetConfig::default()
    };
    let world = World::with_config(config);
    let conns: Rc<RefCell<Vec<SimConn>>> = Rc::default();
    let server_conns = Rc::clone(&conns);
    let server = world.add_node("jn1", Role::Journalnode, addr(1), move |env| {
        let server_conns = Rc::clone(&server_conns);
        Box::pin(async move {
            while let Some(conn) = env.net().accept().await {
                server_conns.borrow_mut().push(conn);
            }
        })
    });
    let client = world.add_client("user");
    let written = Rc::new(Cell::new(0));
    let counter = Rc::clone(&written);
    let env = world.env_of(client);
    world.spawn_on(client, "writer", async move {
        let conn = dial(&env).await;
        let (mut send, _recv) = conn.open().await.expect("open a stream");
        loop {
            send.write_chunk(Bytes::from(vec![0; 3000]))
                .await
                .expect("write to the stream");
            assert!(send.in_flight() <= 10_000);
            counter.set(counter.get() + 3000);
        }
    });
    world.run_for(Duration::from_secs(2));
    assert_eq!(
        written.get(),
        9000,
        "the fourth chunk should not fit in the window"
    );
    let conn = conns
        .borrow()
        .first()
        .expect("the server should have accepted a connection")
        .clone();
    let handle = world.handle();
    let _halves = world.block_on(server, async move {
        let (send, mut recv) = conn.accept().await.expect("accept a stream");
        read(&mut recv, 5000).await;
        handle.sleep(Duration::from_secs(1)).await;
        (send, recv)
    });
    assert_eq!(
        written.get(),
        15_000,
        "credit for 5000 bytes should have been returned"
    );
}

#[test]
fn short_partition_delays_messages_and_long_partition_closes_connection() {
    let (world, server, client) = world(4);
    on(&world, client, move |env| async move {
        let conn = dial(&env).await;
        let (mut send, mut recv) = conn.open().await.expect("open a stream");
        ping(&mut send, &mut recv).await;
        env.world().cut(server, client);
        let handle = env.world();
        env.world()
            .at(Duration::from_secs(2), move |_| handle.heal());
        let before = env.now();
        ping(&mut send, &mut recv).await;
        assert!(
            env.now().since(before) >= Duration::from_secs(2),
            "no data should cross a cut link"
        );
        assert!(
            !conn.is_closed(),
            "a two-second partition should not trigger the idle timeout"
        );
        env.world().cut(server, client);
        let before = env.now();
        assert_eq!(conn.closed().await.kind, NetErrorKind::Lost);
        assert_eq!(
            env.now().since(before).as_secs(),
            5,
            "the connection should close after the idle timeout"
        );
        let error = recv
            .read_chunk(10)
            .await
            .expect_err("reading from a lost connection should fail");
        assert_eq!(error.kind, NetErrorKind::Lost);
        let error = env
            .net()
            .connect(addr(1), &Expect::role(Role::Journalnode))
            .await
            .expect_err("dialing across a cut link should fail");
        assert_eq!(error.kind, NetErrorKind::Unreachable);
    });
}

#[test]
fn partitions_cut_the_expected_links() {
    let world = World::new(5);
    let nodes: Vec<NodeId> = (1..=4)
        .map(|host| {
            world.add_node(&format!("n{host}"), Role::Datanode, addr(host), |env| {
                Box::pin(echo(env))
            })
        })
        .collect();
    let links = |world: &World| -> String {
        let pairs = nodes
            .iter()
            .flat_map(|a| nodes.iter().map(move |b| (*a, *b)));
        pairs
            .map(|(a, b)| if world.is_cut(a, b) { 'x' } else { '.' })
            .collect()
    };
    world.isolate(nodes[0]);
    assert_eq!(links(&world), ".xxxx...x...x...");
    world.heal();
    world.split(&nodes[..2]);
    assert_eq!(links(&world), "..xx..xxxx..xx..");
    world.heal();
    world.cut(nodes[0], nodes[1]);
    assert_eq!(links(&world), ".x..x...........");
    world.heal_between(nodes[0], nodes[1]);
    world.cut_one_way(nodes[2], nodes[3]);
    assert_eq!(links(&world), "...........x....");
    world.heal();
    assert_eq!(links(&world), "................");
}

/// When a link is cut in one direction, the side that receives nothing times out first. The other
/// side times out one idle period later.
#[test]
fn one_way_cut_times_out_the_receiving_side_first() {
    let (world, server, client) = world(6);
    on(&world, client, move |env| async move {
        let conn = dial(&env).await;
        let (mut send, mut recv) = conn.open().await.expect("open a stream");
        ping(&mut send, &mut recv).await;
        env.world().cut_one_way(client, server);
        let before = env.now();
        assert_eq!(conn.closed().await.kind, NetErrorKind::Lost);
        assert_eq!(
            env.now().since(before).as_secs(),
            10,
            "the client should hear the server until the server times out"
        );
    });
}

#[test]
fn tcp_stalls_until_its_acknowledgments_arrive() {
    let (world, server, client) = world(6);
    let remote = world.env_of(server);
    on(&world, client, move |env| async move {
        let listener = remote.listen();
        let sender = env.connect_tcp(addr(1)).await.expect("connect");
        let receiver = remote.accept(&listener).await.expect("accept");
        let has_arrived = async || {
            let mut buffer = BytesMut::with_capacity(1);
            let read = within(&env, 1_000, receiver.read(&mut buffer)).await;
            matches!(read, Some(Ok(1)))
        };
        env.world().cut_one_way(server, client);
        for arrives in [true, false] {
            sender.write(&mut &b"x"[..]).await.expect("write");
            assert_eq!(has_arrived().await, arrives);
            env.sleep_until(env.now().after_ms(1_000)).await;
        }
        env.world().heal();
        assert!(has_arrived().await);
    });
}

#[test]
fn crashed_peer_is_detected_immediately_or_by_timeout() {
    let (mut immediate, mut late) = (0, 0);
    for seed in 0..20 {
        let (world, server, client) = world(seed);
        let waited = on(&world, client, move |env| async move {
            let conn = dial(&env).await;
            env.world().crash(server, Crash::Power);
            let before = env.now();
            assert_eq!(conn.closed().await.kind, NetErrorKind::Lost);
            env.now().since(before)
        });
        if waited < Duration::from_millis(100) {
            immediate += 1
        } else {
            late += 1
        }
    }
    assert!(
        immediate > 0 && late > 0,
        "both outcomes should occur: {immediate} crashes detected immediately, {late} after a timeout"
    );
    // A restarted peer does not recognize the old connection.
    for seed in 0..20 {
        let (world, server, client) = world(seed);
        on(&world, client, move |env| async move {
            let conn = dial(&env).await;
            env.world().crash(server, Crash::Process);
            env.world().restart(server);
            let before = env.now();
            assert_eq!(conn.closed().await.kind, NetErrorKind::Lost);
            assert!(env.now().since(before) <= Duration::from_secs(1));
            let (mut send, mut recv) = dial(&env).await.open().await.expect("open a stream");
            ping(&mut send, &mut recv).await;
        });
    }
}

#[test]
fn connection_to_a_paused_peer_times_out() {
    let (world, server, client) = world(7);
    on(&world, client, move |env| async move {
        let conn = dial(&env).await;
        env.world().pause(server);
        assert_eq!(conn.closed().await.kind, NetErrorKind::Lost);
        env.world().resume(server);
        let (mut send, mut recv) = dial(&env).await.open().await.expect("open a stream");
        ping(&mut send, &mut recv).await;
    });
}

#[test]
fn peer_receives_reset_stop_and_close() {
    let world = World::new(8);
    world.add_node("jn1", Role::Journalnode, addr(1), |env| {
        Box::pin(async move {
            let conn = env.net().accept().await.expect("accept a connection");
            let (mut send, mut recv) = conn.accept().await.expect("accept a stream");
            assert_eq!(
                recv.read_chunk(10).await.expect("read from the stream"),
                Some(Bytes::from_static(b"a"))
            );
            assert_eq!(
                recv.read_chunk(10)
                    .await
                    .expect_err("the client should have reset the stream")
                    .kind,
                NetErrorKind::Reset(7)
            );
            send.reset(9);
            let (_send, mut recv) = conn.accept().await.expect("accept a stream");
            recv.stop(11);
            assert_eq!(conn.closed().await.kind, NetErrorKind::Closed);
            env.world().count("seen", 1);
        })
    });
    let client = world.add_client("user");
    on(&world, client, |env| async move {
        let conn = dial(&env).await;
        let (mut send, mut recv) = conn.open().await.expect("open a stream");
        send.write_chunk(Bytes::from_static(b"a"))
            .await
            .expect("write to the stream");
        env.world().sleep(Duration::from_millis(100)).await;
        send.reset(7);
        assert_eq!(
            recv.read_chunk(10)
                .await
                .expect_err("the server should have reset the stream")
                .kind,
            NetErrorKind::Reset(9)
        );
        let (mut send, _recv) = conn.open().await.expect("open a stream");
        let stopped = loop {
            match send.write_chunk(Bytes::from_static(b"b")).await {
                Ok(()) => env.world().sleep(Duration::from_millis(1)).await,
                Err(error) => break error,
            }
        };
        assert_eq!(stopped.kind, NetErrorKind::Reset(11));
        conn.close(3, "done");
        assert_eq!(conn.closed().await.kind, NetErrorKind::Closed);
    });
    assert!(world.run_until(Duration::from_secs(1), || world.counters().get("seen") == 1));
}

/// As in QUIC, the peer learns about a stream when its first frame arrives. At that point, the peer
/// also learns about all streams opened earlier.
#[test]
fn first_write_announces_a_stream_and_all_earlier_ones() {
    let world = World::new(9);
    world.add_node("jn1", Role::Journalnode, addr(1), |env| {
        Box::pin(async move {
            let conn = env.net().accept().await.expect("accept a connection");
            let mut streams = Vec::new();
            loop {
                streams.push(conn.accept().await.expect("accept a stream"));
                env.world().count("streams", 1);
            }
        })
    });
    let client = world.add_client("user");
    on(&world, client, |env| async move {
        let conn = dial(&env).await;
        let _first = conn.open().await.expect("open the first stream");
        let mut second = conn.open().await.expect("open the second stream");
        env.world().sleep(Duration::from_secs(1)).await;
        assert_eq!(env.world().counters().get("streams"), 0);
        second
            .0
            .write_chunk(Bytes::from_static(b"x"))
            .await
            .expect("write to the second stream");
        env.world().sleep(Duration::from_secs(1)).await;
        assert_eq!(env.world().counters().get("streams"), 2);
    });
}

#[test]
fn open_streams_are_bounded() {
    let mut config = WorldConfig::new(10);
    config.net = NetConfig {
        streams_per_side: 2,
        ..NetConfig::default()
    };
    let world = World::with_config(config);
    world.add_node("jn1", Role::Journalnode, addr(1), |env| {
        Box::pin(async move {
            let conn = env.net().accept().await.expect("accept a connection");
            while let Ok((mut send, mut recv)) = conn.accept().await {
                while let Ok(Some(_)) = recv.read_chunk(10).await {}
                send.finish();
            }
        })
    });
    let client = world.add_client("user");
    let opened = Rc::new(Cell::new(0));
    let counter = Rc::clone(&opened);
    on(&world, client, move |env| async move {
        let conn = dial(&env).await;
        let mut streams = Vec::new();
        for _ in 0..2 {
            streams.push(conn.open().await.expect("open a stream"));
        }
        let (env2, conn2) = (env.clone(), conn.clone());
        env.spawn("third", async move {
            let _third = conn2.open().await.expect("open the third stream");
            counter.set(3);
            env2.world().sleep(Duration::from_secs(9)).await;
        });
        env.world().sleep(Duration::from_secs(1)).await;
        assert_eq!(opened.get(), 0, "the third stream should wait");
        streams.clear();
        env.world().sleep(Duration::from_secs(1)).await;
        assert_eq!(opened.get(), 3, "the third stream should open now");
    });
}

#[test]
fn connection_survives_address_change_and_closes_on_drop() {
    let (world, server, client) = world(11);
    on(&world, client, move |env| async move {
        let conn = dial(&env).await;
        env.world().move_endpoint(server, 0, addr(77));
        assert_eq!(conn.remote_addr(), addr(77));
        let (mut send, mut recv) = conn.open().await.expect("open a stream");
        drop(conn);
        ping(&mut send, &mut recv).await;
    });
    assert!(
        world.run_until(Duration::from_secs(5), || world.task_count() <= 2),
        "the server's tasks should end when the connection closes"
    );
}
