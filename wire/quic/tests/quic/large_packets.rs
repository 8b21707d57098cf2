//! Compares large packets with standard ones. Run with `--nocapture` to see the ratios.

use crate::common::{Cluster, endpoint_with, long_timeouts};
use crate::link::{Conditions, Executor, RECEIVER};
use bytes::Bytes;
use hadal_env::{Conn, Expect, Net, RecvStream, SendStream};
use hadal_quic::transport::{JUMBO_MTU, SAFE_MTU};
use hadal_quic::{Identity, QuicConn, QuicNet, TransportOptions};
use hadal_types::Role;
use quinn::Runtime;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use tokio::sync::Mutex;

const CLEAN: Conditions = Conditions {
    gbits: 10,
    mtu: 1472,
    has_offloads: true,
    lost_per_mille: 0,
    late_per_mille: 0,
    forged_per_mille: 0,
};
/// For tests that cover much time, since the CPU time depends on the number of bytes.
const SLOW: Conditions = Conditions { gbits: 1, ..CLEAN };

static DATA: LazyLock<Bytes> = LazyLock::new(|| (0..1 << 20).map(|it| (it % 251) as u8).collect());

/// Pauses while `gate` is locked.
async fn send_forever(conn: QuicConn, gate: Arc<Mutex<()>>) {
    let (mut stream, _unused) = conn.open().await.unwrap();
    while stream.write_chunk(DATA.clone()).await.is_ok() {
        drop(gate.lock().await);
    }
}

/// Reads and verifies the piece at `offset`, and returns its length.
async fn read_piece(stream: &mut impl RecvStream, offset: usize) -> usize {
    let expected = &DATA[offset % DATA.len()..];
    let piece = stream.read_chunk(expected.len()).await.unwrap().unwrap();
    assert!(expected.starts_with(&piece), "wrong data at {offset}");
    piece.len()
}

struct Flow {
    sender: QuicConn,
    received: Arc<AtomicUsize>,
}

struct Scene {
    executor: Executor,
    dialer: Identity,
    flows: Vec<Flow>,
    gate: Arc<Mutex<()>>,
}

impl Scene {
    /// Starts a flow to one DataNode for each of `senders`, which tell whether to allow large packets.
    fn new(conditions: Conditions, senders: &[bool]) -> Self {
        Self::between([Role::Datanode; 2], conditions, senders, true)
    }

    fn between(roles: [Role; 2], conditions: Conditions, senders: &[bool], receiver: bool) -> Self {
        // Handshakes vary in length, which must not affect the timing.
        let mut executor = Executor::new(Conditions {
            gbits: 0,
            mtu: conditions.mtu,
            ..CLEAN
        });
        let (cluster, link) = (Cluster::new(), executor.link.clone());
        let [dialer, listener] = roles.map(|role| cluster.identity(role, "it"));
        let endpoint = |identity, large_packets, index| {
            let options = TransportOptions {
                large_packets,
                ..long_timeouts()
            };
            let (runtime, seed) = (Arc::new(link.clone()), Some([index; 32]));
            QuicNet::on_socket(link.socket(), runtime, identity, &options, index == 0, seed)
                .unwrap()
        };
        let listening = endpoint(&listener, receiver, 0);
        let mut flows = Vec::new();
        for (&large_packets, index) in senders.iter().zip(1..) {
            let dialing = endpoint(&dialer, large_packets, index);
            let sender = executor
                .block_on(dialing.dial(RECEIVER, &Expect::role(roles[1])))
                .unwrap();
            let conn = executor.block_on(listening.accept()).unwrap();
            let received = Arc::new(AtomicUsize::new(0));
            flows.push(Flow {
                sender,
                received: Arc::clone(&received),
            });
            link.spawn(Box::pin(async move {
                let (_unused, mut stream) = conn.accept().await.unwrap();
                loop {
                    let bytes = read_piece(&mut stream, received.load(Relaxed)).await;
                    received.fetch_add(bytes, Relaxed);
                }
            }));
        }
        executor.run_ms(1);
        link.set(conditions);
        let gate = Arc::default();
        for flow in &flows {
            link.spawn(Box::pin(send_forever(
                flow.sender.clone(),
                Arc::clone(&gate),
            )));
        }
        Self {
            executor,
            dialer,
            flows,
            gate,
        }
    }

    /// Returns how many bytes each flow delivered.
    fn run(&mut self, conditions: Conditions, ms: u64) -> Vec<f64> {
        let totals = || self.flows.iter().map(|it| it.received.load(Relaxed));
        let before: Vec<_> = totals().collect();
        self.executor.link.set(conditions);
        self.executor.run_ms(ms);
        totals()
            .zip(before)
            .map(|(after, before)| (after - before) as f64)
            .collect()
    }

    fn idle(&mut self, ms: u64) {
        let _closed = self.gate.try_lock().unwrap();
        self.executor.run_ms(ms);
    }

    fn is_large(&self) -> bool {
        self.flows[0].sender.stats().path.current_mtu > JUMBO_MTU
    }

    /// Returns how many milliseconds it took the first flow to switch.
    fn run_until(&mut self, conditions: Conditions, is_large: bool) -> u64 {
        let switched = (1..10_000).find(|_| {
            self.run(conditions, 1);
            self.is_large() == is_large
        });
        switched.expect("the packet size should have changed")
    }

    fn path_mtu(&self) -> u16 {
        self.dialer.paths().into_iter().next().unwrap().1.mtu
    }
}

fn compare(name: &str, scenes: [&mut Scene; 2], conditions: Conditions, ms: u64) {
    let [large, standard] = scenes.map(|it| it.run(conditions, ms).iter().sum::<f64>());
    println!("{name}: {large} / {standard} = {:.3}", large / standard);
    assert!(standard > 0.0 && large >= 0.9 * standard, "{name}");
}

/// Compares goodput after conditions have changed under a flow that is using large packets.
fn compare_after_change(name: &str, before: Conditions, after: Conditions, ms: u64) -> Scene {
    let [mut large, mut standard] = [true, false].map(|it| Scene::new(before, &[it]));
    let warm_up_ms = large.run_until(before, true);
    large.run(before, 10);
    standard.run(before, warm_up_ms + 10);
    compare(name, [&mut large, &mut standard], after, ms);
    large
}

#[test]
fn goodput_holds_under_loss() {
    for (lost_per_mille, ms) in [(1, 200), (10, 500)] {
        let lossy = Conditions {
            lost_per_mille,
            ..CLEAN
        };
        let name = format!("{lost_per_mille} in 1000 lost");
        assert!(!compare_after_change(&name, CLEAN, lossy, ms).is_large());
    }
}

#[test]
fn goodput_holds_under_reordering() {
    let reordering = Conditions {
        late_per_mille: 200,
        ..CLEAN
    };
    assert!(compare_after_change("reordering", CLEAN, reordering, 20).is_large());
}

#[test]
fn goodput_holds_without_offloads() {
    let plain = Conditions {
        has_offloads: false,
        ..CLEAN
    };
    assert!(compare_after_change("no offloads", plain, plain, 10).is_large());
}

#[test]
fn goodput_holds_with_64_senders() {
    let mut scenes = [true, false].map(|it| Scene::new(CLEAN, &[it; 64]));
    compare("64 senders", scenes.each_mut(), CLEAN, 40);
}

#[test]
fn segments_follow_the_path_through_a_black_hole() {
    for mtus in [[1472, 1300], [8972, 1472]] {
        let [before, after] = mtus.map(|mtu| Conditions { mtu, ..SLOW });
        let mut scene = compare_after_change(&format!("black hole {mtus:?}"), before, after, 300);
        assert!(!scene.is_large());
        scene.idle(2000);
        let is_wide = after.mtu >= SAFE_MTU.into();
        scene.run_until(after, is_wide);
        let finds_mtu = (0..1000).any(|_| {
            scene.run(after, 1);
            (after.mtu - 50..=after.mtu).contains(&scene.path_mtu().into())
        });
        assert!(finds_mtu, "the MTU stayed at {}", scene.path_mtu());
        assert!(scene.run(after, 100)[0] > 10e6 && scene.is_large() == is_wide);
    }
}

#[test]
fn a_standard_flow_keeps_its_share() {
    let mut scene = Scene::new(CLEAN, &[true, false]);
    scene.run_until(CLEAN, true);
    let bytes = scene.run(CLEAN, 200);
    let share = bytes[1] / (bytes[0] + bytes[1]);
    println!("share of the standard flow: {share:.3}");
    assert!(share >= 0.4 && scene.is_large());
}

/// The forger can see the traffic, so its segments have the right token.
#[test]
fn forged_segments_neither_corrupt_nor_stall() {
    let attack = Conditions {
        forged_per_mille: 1000,
        ..SLOW
    };
    assert!(!compare_after_change("forgery", SLOW, attack, 400).is_large());
}

#[test]
fn retries_back_off() {
    let lossy = Conditions {
        lost_per_mille: 50,
        ..SLOW
    };
    let mut scene = Scene::new(SLOW, &[true]);
    scene.run_until(SLOW, true);
    for backoff_ms in [2000, 4000] {
        assert!(scene.run_until(lossy, false) < 100);
        scene.executor.link.set(SLOW);
        scene.idle(backoff_ms - 300);
        let ms = scene.run_until(SLOW, true);
        assert!((250..400).contains(&ms), "{ms}");
    }
}

/// A peer with the setting off sends the same handshake as one that predates the extension.
#[test]
fn only_willing_peers_with_blocks_or_images_use_large_packets() {
    use Role::{Client, Datanode, Journalnode, Namenode};
    for (roles, dialer, listener, expected) in [
        ([Client, Datanode], true, true, true),
        ([Client, Datanode], true, false, false),
        ([Client, Datanode], false, true, false),
        ([Namenode, Namenode], true, true, true),
        ([Datanode, Namenode], true, true, false),
        ([Namenode, Journalnode], true, true, false),
    ] {
        let mut scene = Scene::between(roles, CLEAN, &[dialer], listener);
        let bytes = scene.run(CLEAN, 25)[0];
        assert!(bytes > 20e6, "{roles:?} {dialer} {listener}: {bytes}");
        assert_eq!(scene.is_large(), expected, "{roles:?} {dialer} {listener}");
    }
}

#[tokio::test]
async fn large_packets_cross_real_sockets_that_share_a_port() {
    let options = TransportOptions {
        mtu: Some(SAFE_MTU),
        ..long_timeouts()
    };
    let cluster = Cluster::new();
    let (address, count) = ("127.0.0.1:0".parse().unwrap(), 3.try_into().unwrap());
    let sockets = hadal_shard::udp::bind_lanes(address, 8 << 20, count).unwrap();
    let sockets = sockets.into_iter().map(|it| it.socket).collect();
    let identity = cluster.identity(Role::Datanode, "dn1");
    let lanes = QuicNet::lanes(sockets, hadal_shard::udp::runtime(), &identity, &options).unwrap();
    let lanes: Vec<_> = lanes.into_iter().map(|it| it.listen().unwrap()).collect();
    let client = endpoint_with(&cluster.identity(Role::Client, "alice"), false, &options);
    for lane in &lanes {
        let dialer = client
            .dial(lane.local_addr(), &Expect::role(Role::Datanode))
            .await
            .unwrap();
        let accepts = lanes.iter().map(|it| Box::pin(it.accept()));
        let listener = futures_util::future::select_all(accepts).await.0.unwrap();
        for (sender, receiver) in [(&dialer, &listener), (&listener, &dialer)] {
            let counted = hadal_quic::large_packet_bytes();
            tokio::spawn(send_forever(sender.clone(), Arc::default()));
            let (_unused, mut stream) = receiver.accept().await.unwrap();
            let (mut total, mut large) = (0, 0);
            while large < 4 << 20 {
                let bytes = read_piece(&mut stream, total).await;
                total += bytes;
                large += if bytes > SAFE_MTU.into() { bytes } else { 0 };
                assert!(total < 2 << 30, "packets stayed small");
            }
            assert!(hadal_quic::large_packet_bytes() > counted);
        }
    }
}
