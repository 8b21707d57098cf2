//! Tests for image transfers between simulated NameNodes, including crashes, power failures, and
//! corruption.

use super::fetch::{self, fetch_image};
use super::upload::{receive, upload};
use super::{Images, images_dir, offer_of};
use crate::config::{HaSettings, NamenodeConfig, NamenodePeer};
use crate::error::{BootstrapError, FetchError, RunError};
use crate::identity;
use crate::setup::bootstrap::bootstrap_standby;
use bytes::Bytes;
use hadal_blocks::BlockConfig;
use hadal_env::{Conn, Disk, Env, Expect, Net, Runtime};
use hadal_namesystem::{
    CheckpointConfig, ImageSource, Namesystem, NamesystemConfig, Section, UploadOutcome,
};
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::frame::{Ack, FrameKind};
use hadal_proto::image::{self, GetImage, ImageProtocol, ImageReply, PutImage};
use hadal_proto::{FaultClass, Protocol, ProtocolId};
use hadal_quic::{Incoming, accept, open_append, open_read};
use hadal_types::{
    BlockPoolId, CallId, ClientId, ClusterId, FormatRange, FormatVersion, HaState, InodeId,
    NamespaceInfo, Role, Tick, TxId,
};
use sim::{Crash, NodeId, SimEnv, World};
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use store_fsimage::{Image, ImageError, ImageWriter, SectionId, list};

/// The content size of the test images, in bytes.
const CONTENT_LEN: usize = 3 << 20;

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 1, number], 8020))
}

fn peer(number: u8) -> NamenodePeer {
    NamenodePeer {
        name: format!("nn{number}"),
        address: address(number).into(),
    }
}

fn info(namespace_id: u64) -> NamespaceInfo {
    NamespaceInfo {
        namespace_id,
        cluster_id: ClusterId("CID-test".into()),
        block_pool_id: BlockPoolId("BP-test".into()),
        created_ms: 1,
    }
}

fn config(number: u8, bytes_per_second: u64) -> NamenodeConfig {
    NamenodeConfig {
        name: format!("nn{number}"),
        dir: PathBuf::from("/name"),
        journalnodes: Vec::new(),
        shared_edits_dir: None,
        boot_id: String::new(),
        availability_zone: None,
        ha: HaSettings::default(),
        peers: (1..=2).filter(|other| *other != number).map(peer).collect(),
        namesystem: NamesystemConfig {
            info: info(7),
            ..NamesystemConfig::default()
        },
        blocks: BlockConfig::default(),
        kms: Default::default(),
        token_life_ms: None,
        groups: Arc::new(|_| Ok(Vec::new())),
        group_threads: hadal_env::LookupPool::inline(),
        proxy_users: Default::default(),
        service_acls: Default::default(),
        login_problem: Arc::new(|| None),
        notice_port: None,
        is_http_crowded: || false,
        batches_in_flight: 4,
        software: String::new(),
        memory: Arc::new(|| None),
        images_retained: 2,
        extra_edits_retained: 1_000_000,
        checkpoint: CheckpointConfig::default(),
        image_bytes_per_second: bytes_per_second,
        log_dir: "/logs".into(),
        audit: None,
        helpers: None,
        caller_contexts: None,
        slow_call_ms: 0,
        hosts: Arc::new(|| Ok(Default::default())),
        refreshes: Default::default(),
    }
}

/// Runs the part of a NameNode that sends and receives images.
async fn serve(env: SimEnv, number: u8, bytes_per_second: u64) {
    let config = config(number, bytes_per_second);
    let images = Rc::new(Images::new(env.clone(), &config));
    env.disk().create_dir_all(&images.dir).await.unwrap();
    let found = list(env.disk(), &images.dir).await.unwrap();
    let newest = found.first().map_or(TxId(0), |image| image.txid);
    images.loaded(newest);
    while let Some(conn) = env.net().accept().await {
        let (images, task) = (Rc::clone(&images), env.clone());
        env.spawn("connection", async move {
            while let Ok(incoming) = accept(&conn).await {
                let role = conn.peer().role;
                let images = Rc::clone(&images);
                match incoming {
                    Incoming::Append(ProtocolId::Image, stream) => {
                        task.spawn("arrives", async move {
                            receive(images, stream, role, TxId(u64::MAX)).await;
                        });
                    }
                    Incoming::Read(ProtocolId::Image, stream) => {
                        task.spawn("leaves", fetch::serve(images, stream));
                    }
                    Incoming::Call(ProtocolId::Image, stream) => {
                        let (mut requests, writer) = stream.split::<ImageProtocol>();
                        task.spawn("answers", writer);
                        task.spawn("calls", async move {
                            while let Some((_, responder)) = requests.next().await {
                                responder.answer(Ok(image::Response::Description {
                                    info: images.info.clone(),
                                    state: HaState::Active,
                                    committed: TxId(12),
                                    format: FormatVersion::CURRENT,
                                    rollback_image: None,
                                }));
                            }
                        });
                    }
                    other => other.refuse(FaultClass::Unsupported),
                }
            }
        });
    }
}

struct Pair {
    world: World,
    /// The node that the test drives.
    local: NodeId,
    /// The other node, which runs [`serve`].
    remote: NodeId,
    bytes_per_second: u64,
}

impl Pair {
    fn new(seed: u64, bytes_per_second: u64) -> Self {
        let world = World::new(seed);
        let local = world.add_node("nn1", Role::Namenode, address(1), |_| {
            Box::pin(std::future::pending())
        });
        let remote = world.add_node("nn2", Role::Namenode, address(2), move |env| {
            Box::pin(serve(env, 2, bytes_per_second))
        });
        Self {
            world,
            local,
            remote,
            bytes_per_second,
        }
    }

    fn images(&self) -> Rc<Images<SimEnv>> {
        let env = self.world.env_of(self.local);
        Rc::new(Images::new(env, &config(1, self.bytes_per_second)))
    }

    /// Creates an image on a node.
    fn create_image(&self, node: NodeId, txid: u64, namespace_id: u64) {
        let env = self.world.env_of(node);
        self.world.block_on(node, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            env.disk().create_dir_all(&dir).await.unwrap();
            let created = ImageWriter::create(
                env.disk(),
                &dir,
                &info(namespace_id),
                TxId(txid),
                FormatVersion::OLDEST,
            )
            .await;
            let mut writer = created.unwrap();
            writer.section(SectionId(1), false);
            let content: Vec<u8> = (0..CONTENT_LEN as u64)
                .map(|n| (n * n % 251 + txid) as u8)
                .collect();
            writer.write(Bytes::from(content)).await.unwrap();
            writer.finish().await.unwrap();
        });
    }

    fn upload(&self, txid: u64) -> UploadOutcome {
        let images = self.images();
        self.world.block_on(self.local, async move {
            upload(&images, &peer(2), TxId(txid), &|| false).await
        })
    }

    /// Verifies the published images and returns their txids.
    fn found(&self, node: NodeId) -> Vec<u64> {
        let env = self.world.env_of(node);
        self.world.block_on(node, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            let mut txids = Vec::new();
            for file in list(env.disk(), &dir).await.unwrap() {
                let image = Image::open(env.disk(), &dir, file.txid, 7).await.unwrap();
                image.verify().await.unwrap();
                txids.push(file.txid.0);
            }
            txids
        })
    }

    fn digest(&self, node: NodeId, txid: u64) -> [u8; 16] {
        let env = self.world.env_of(node);
        self.world.block_on(node, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            let image = Image::open(env.disk(), &dir, TxId(txid), 7).await.unwrap();
            image.info().file_digest
        })
    }

    fn seconds<T>(&self, work: impl FnOnce() -> T) -> (u64, T) {
        let before = self.world.now();
        let value = work();
        ((self.world.now() - before).as_secs(), value)
    }

    fn restart(&self, node: NodeId, crash: Crash) {
        self.world.crash(node, crash);
        self.world.restart(node);
    }
}

/// An uploaded image is published unchanged and survives a power failure. A receiver declines the
/// upload if it already has the image or recently received another one.
#[test]
fn upload_is_published() {
    let pair = Pair::new(1, 0);
    pair.create_image(pair.local, 12, 7);
    assert_eq!(pair.upload(12), UploadOutcome::Published);
    pair.restart(pair.remote, Crash::Power);
    assert_eq!(pair.found(pair.remote), [12]);
    assert_eq!(pair.digest(pair.remote, 12), pair.digest(pair.local, 12));
    assert_eq!(pair.upload(12), UploadOutcome::UpToDate(TxId(12)));
    pair.create_image(pair.local, 20, 7);
    assert_eq!(pair.upload(20), UploadOutcome::Published);
    pair.create_image(pair.local, 21, 7);
    assert!(matches!(pair.upload(21), UploadOutcome::Later(ms) if ms > 2_000_000));
    assert_eq!(pair.found(pair.remote), [20, 12]);
}

/// Checkpoints are not urgent, so a small image is sent at less than the configured rate, and both
/// sides also throttle the reads that verify it. This avoids delaying the active NameNode's
/// clients.
#[test]
fn small_image_is_sent_slowly() {
    let pair = Pair::new(8, 64 << 20);
    pair.create_image(pair.local, 12, 7);
    let before = pair.world.now();
    assert_eq!(pair.upload(12), UploadOutcome::Published);
    let took = (pair.world.now() - before).as_millis();
    // The 3 MiB are sent at 8 MiB/s and read twice at 64 MiB/s.
    assert!((460..700).contains(&took), "{took} ms");
    assert_eq!(pair.found(pair.remote), [12]);
}

/// An unwanted image is rejected before any of it is sent. At this rate, sending it would take an
/// hour.
#[test]
fn unwanted_image_is_rejected_before_it_is_sent() {
    let pair = Pair::new(2, 1_000);
    pair.create_image(pair.remote, 30, 7);
    pair.restart(pair.remote, Crash::Process);
    pair.create_image(pair.local, 12, 7);
    let (seconds, outcome) = pair.seconds(|| pair.upload(12));
    assert_eq!((seconds, outcome), (0, UploadOutcome::UpToDate(TxId(30))));

    let images = {
        let mut config = config(1, 1_000);
        config.namesystem.info = info(8);
        Rc::new(Images::new(pair.world.env_of(pair.local), &config))
    };
    pair.create_image(pair.local, 40, 8);
    let (seconds, outcome) = pair.seconds(|| {
        pair.world.block_on(pair.local, async move {
            upload(&images, &peer(2), TxId(40), &|| false).await
        })
    });
    assert_eq!((seconds, outcome), (0, UploadOutcome::Failed));
    // A second upload is rejected while the first is in progress.
    pair.create_image(pair.local, 50, 7);
    let images = pair.images();
    let first = async move {
        upload(&images, &peer(2), TxId(50), &|| false).await;
    };
    pair.world.spawn_on(pair.local, "first", first);
    pair.world.run_for(Duration::from_secs(5));
    let (seconds, outcome) = pair.seconds(|| pair.upload(50));
    assert_eq!((seconds, outcome), (0, UploadOutcome::Later(1_000)));
    assert_eq!(pair.found(pair.remote), [30]);
}

/// A throttled upload (100 B/s) stops immediately when the role changes.
#[test]
fn throttled_upload_is_canceled_immediately() {
    let pair = Pair::new(3, 100);
    pair.create_image(pair.local, 12, 7);
    let images = pair.images();
    let stop = Rc::new(Cell::new(false));
    let outcome = Rc::new(Cell::new(None));
    let (cancel, result) = (Rc::clone(&stop), Rc::clone(&outcome));
    pair.world.spawn_on(pair.local, "upload", async move {
        let ended = upload(&images, &peer(2), TxId(12), &|| cancel.get()).await;
        result.set(Some(ended));
    });
    pair.world.run_for(Duration::from_secs(60));
    assert_eq!(outcome.get(), None);
    stop.set(true);
    pair.world.run_for(Duration::from_secs(1));
    assert_eq!(outcome.get(), Some(UploadOutcome::Cancelled));
    assert!(pair.found(pair.remote).is_empty());
}

/// Crashes the sender or receiver at various points during an upload. A partial image is never
/// visible, and the next attempt succeeds. After a sender crash, that attempt resumes where the
/// first one stopped.
#[test]
fn crash_during_upload_leaves_no_partial_image() {
    // At 1 MiB/s, the upload takes three seconds.
    for (seed, ms) in (10..).zip([0, 5, 300, 1_500, 2_900, 3_010, 3_060, 3_100, 3_150]) {
        for sender in [true, false] {
            for crash in [Crash::Process, Crash::Power] {
                let pair = Pair::new(seed, 1 << 20);
                pair.create_image(pair.local, 12, 7);
                let images = pair.images();
                pair.world.spawn_on(pair.local, "upload", async move {
                    upload(&images, &peer(2), TxId(12), &|| false).await;
                });
                pair.world.run_for(Duration::from_millis(ms));
                pair.restart(if sender { pair.local } else { pair.remote }, crash);
                pair.world.run_for(Duration::from_secs(20));
                let found = pair.found(pair.remote);
                assert!(found.is_empty() || found == [12], "{found:?}");
                let (seconds, outcome) = pair.seconds(|| pair.upload(12));
                if found.is_empty() {
                    assert_eq!(outcome, UploadOutcome::Published, "{ms} ms");
                } else {
                    assert_eq!(outcome, UploadOutcome::UpToDate(TxId(12)));
                }
                if sender && ms == 1_500 {
                    assert!(seconds < 2, "the upload started over and took {seconds} s");
                }
                assert_eq!(pair.found(pair.remote), [12]);
            }
        }
    }
}

/// An image that was corrupted in transit, or that does not match its announced digest, is rejected
/// and removed.
#[test]
fn corrupt_image_is_rejected() {
    for damage in ["digest", "byte", "frame"] {
        let pair = Pair::new(4, 0);
        pair.create_image(pair.local, 12, 7);
        let env = pair.world.env_of(pair.local);
        let fault = pair.world.block_on(pair.local, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            let image = Image::open(env.disk(), &dir, TxId(12), 7).await.unwrap();
            let mut offer = offer_of(image.info());
            let length = usize::try_from(offer.length).unwrap();
            let mut bytes = image.read_raw(0, length).await.unwrap().to_vec();
            if damage == "digest" {
                offer.digest ^= 1;
            }
            if damage == "byte" {
                bytes[1 << 20] ^= 1;
            }
            let expect = Expect::node(Role::Namenode, "nn2");
            let conn = env.net().connect(address(2), &expect).await.unwrap();
            let header = PutImage {
                info: info(7),
                offer,
            };
            let opened = open_append(&conn, ImageProtocol::ID, &header).await;
            let (mut sender, mut acks) = opened.unwrap();
            assert_eq!(acks.next().await.unwrap(), Some(Ack::for_stream(0)));
            let mut at = 0;
            for piece in bytes.chunks(1 << 18) {
                let mut crc = crc32c_of(piece);
                if damage == "frame" {
                    crc ^= 1;
                }
                let aux = Bytes::copy_from_slice(&crc.to_le_bytes());
                let mut payload = [Bytes::copy_from_slice(piece)];
                let sent = sender.send(FrameKind::Data, 0, at, aux, &mut payload).await;
                if sent.is_err() {
                    break;
                }
                at += piece.len() as u64;
            }
            let finish = sender.send(FrameKind::Finish, 0, at, Bytes::new(), &mut []);
            let _ = finish.await;
            acks.next().await.unwrap().unwrap().fault.unwrap()
        });
        assert_eq!(fault.class, FaultClass::Corrupt, "{damage}: {fault}");
        assert!(pair.found(pair.remote).is_empty(), "{damage}");
        assert_eq!(pair.upload(12), UploadOutcome::Published, "{damage}");
    }
}

fn crc32c_of(bytes: &[u8]) -> u32 {
    store_record::checksum::crc32c(bytes)
}

/// An operator may fetch images, but not upload them.
#[test]
fn operators_cannot_upload_images() {
    let pair = Pair::new(5, 0);
    let world = &pair.world;
    let admin = world.add_node("admin", Role::Admin, address(9), |_| {
        Box::pin(std::future::pending())
    });
    let env = world.env_of(admin);
    let fault = world.block_on(admin, async move {
        let expect = Expect::node(Role::Namenode, "nn2");
        let conn = env.net().connect(address(2), &expect).await.unwrap();
        let header = PutImage {
            info: info(7),
            offer: image::ImageOffer {
                txid: TxId(12),
                length: 1 << 20,
                digest: 0,
            },
        };
        let opened = open_append(&conn, ImageProtocol::ID, &header).await;
        let (_sender, mut acks) = opened.unwrap();
        acks.next().await.unwrap().unwrap().fault.unwrap()
    });
    assert_eq!(fault.class, FaultClass::Forbidden);
}

/// A fetch resumes after its server crashes. It also reports when there is no image or the server
/// is unreachable.
#[test]
fn fetch_survives_a_server_crash() {
    let pair = Pair::new(6, 1 << 20);
    let fetched = |pair: &Pair| {
        let env = pair.world.env_of(pair.local);
        pair.world.block_on(pair.local, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            env.disk().create_dir_all(&dir).await.unwrap();
            fetch_image(&env, &dir, &peer(2), 7).await
        })
    };
    assert_eq!(fetched(&pair).unwrap().image, None);
    pair.create_image(pair.remote, 12, 7);
    pair.restart(pair.remote, Crash::Process);
    let remote = pair.remote;
    pair.world.at(Duration::from_millis(1_500), move |handle| {
        handle.crash(remote, Crash::Process);
        handle.restart(remote);
    });
    let (seconds, outcome) = pair.seconds(|| fetched(&pair));
    assert_eq!(outcome.unwrap().image.unwrap().txid, TxId(12));
    assert!(seconds < 15, "{seconds} s");
    assert_eq!(pair.digest(pair.remote, 12), pair.digest(pair.local, 12));
    pair.world.crash(pair.remote, Crash::Process);
    assert!(matches!(
        fetched(&pair),
        Err(FetchError::Unreachable { .. })
    ));
}

/// Clients that stay connected but stop reading do not prevent others from fetching images.
#[test]
fn stalled_fetches_do_not_block_others() {
    let pair = Pair::new(9, 0);
    pair.create_image(pair.remote, 12, 7);
    pair.restart(pair.remote, Crash::Process);
    let env = pair.world.env_of(pair.local);
    // These streams stay open, unread, until the end of the test.
    let _stalled = pair.world.block_on(pair.local, async move {
        let mut stalled = Vec::new();
        for _ in 0..fetch::SERVING_MAX {
            let expect = Expect::node(Role::Namenode, "nn2");
            let conn = env.net().connect(address(2), &expect).await.unwrap();
            let request = GetImage {
                namespace_id: 7,
                txid: TxId(0),
                offset: 0,
            };
            let opened = open_read::<_, _, ImageReply>(&conn, ImageProtocol::ID, &request).await;
            let (reply, frames) = opened.unwrap();
            assert_eq!(reply.offer.unwrap().txid, TxId(12));
            stalled.push((conn, frames));
        }
        stalled
    });
    let env = pair.world.env_of(pair.local);
    let fetched = pair.world.block_on(pair.local, async move {
        let dir = images_dir(&PathBuf::from("/name"));
        env.disk().create_dir_all(&dir).await.unwrap();
        fetch_image(&env, &dir, &peer(2), 7).await
    });
    assert_eq!(fetched.unwrap().image.unwrap().txid, TxId(12));
}

/// Bootstrapping copies the identity and image to a new NameNode, and only overwrites an existing
/// namespace when forced. An unreachable peer and missing edits produce distinct errors. In both
/// cases, the directory is left either unchanged or without a namespace.
#[test]
fn bootstrap_copies_identity_and_image_or_changes_nothing() {
    let pair = Pair::new(7, 0);
    let bootstrap = |pair: &Pair, force| {
        let env = pair.world.env_of(pair.local);
        pair.world.block_on(pair.local, async move {
            bootstrap_standby(env, &config(1, 0), force).await
        })
    };
    let identity = |pair: &Pair| {
        let env = pair.world.env_of(pair.local);
        pair.world.block_on(pair.local, async move {
            let dir = PathBuf::from("/name");
            let read = identity::read(env.disk(), &dir, FormatRange::KNOWN).await;
            read.unwrap().map(|identity| identity.info)
        })
    };
    // The peer has no image, twelve edits are committed, and no JournalNode has them.
    assert!(matches!(
        bootstrap(&pair, false),
        Err(BootstrapError::MissingEdits {
            image: 0,
            from: 1,
            to: 12,
            ..
        })
    ));
    assert_eq!(identity(&pair), None);
    pair.create_image(pair.remote, 12, 7);
    pair.restart(pair.remote, Crash::Process);
    let done = bootstrap(&pair, false).unwrap();
    assert_eq!((done.image, done.from.as_str()), (TxId(12), "nn2"));
    assert_eq!(identity(&pair), Some(info(7)));
    assert_eq!(pair.found(pair.local), [12]);
    assert!(matches!(
        bootstrap(&pair, false),
        Err(BootstrapError::Exists { .. })
    ));
    assert_eq!(bootstrap(&pair, true).unwrap().image, TxId(12));
    pair.restart(pair.local, Crash::Power);
    assert_eq!(identity(&pair), Some(info(7)));
    assert_eq!(pair.found(pair.local), [12]);
    pair.world.crash(pair.remote, Crash::Process);
    assert!(matches!(
        bootstrap(&pair, true),
        Err(BootstrapError::NoNamenode { .. })
    ));
    assert_eq!(
        identity(&pair),
        Some(info(7)),
        "the directory should be unchanged"
    );
}

/// Any section that is truncated but has valid checksums is reported as `BrokenImage`. A flipped
/// bit in the file is reported as corruption, so that startup falls back to an older image.
#[test]
fn corruption_in_any_section_is_reported() {
    let pair = Pair::new(3, 0);
    let mut created = Namesystem::format(config(1, 0).namesystem, BlockConfig::default(), 1);
    let op = EditOp::Mkdir {
        parent: InodeId::ROOT,
        inode: InodeId(InodeId::ROOT.0 + 1),
        name: "a".into(),
        permission: 0o755,
        owner: "o".into(),
        group: "g".into(),
        acl: Vec::new(),
    };
    let edit = Edit {
        subject: None,
        time_ms: 1,
        client: ClientId(0),
        call: CallId(0),
        user: 0,
        op,
    };
    created.replay(Tick::from_ms(1), TxId(1), &edit);
    let mut sections: Vec<(u32, Vec<u8>)> = vec![(0, vec![7; 16])];
    for (section, chunk) in ImageSource::new(created.view()) {
        let mut framed = (chunk.len() as u32).to_le_bytes().to_vec();
        framed.extend_from_slice(&chunk);
        sections.push((u32::from(section as u8), framed));
    }
    // A side section with one empty storage.
    let side = [&32u32.to_le_bytes()[..], &[1; 32]].concat();
    sections.push((u32::from(Section::Storages as u8), side));
    let env = pair.world.env_of(pair.local);
    let load = |sections: Vec<(u32, Vec<u8>)>, flip: Option<u64>| {
        let env = env.clone();
        pair.world.block_on(pair.local, async move {
            let dir = images_dir(&PathBuf::from("/name"));
            env.disk().create_dir_all(&dir).await.unwrap();
            let created =
                ImageWriter::create(env.disk(), &dir, &info(7), TxId(9), FormatVersion::OLDEST)
                    .await;
            let mut writer = created.unwrap();
            for (id, content) in sections {
                writer.section(SectionId(id), false);
                writer.write(Bytes::from(content)).await.unwrap();
            }
            let length = writer.finish().await.unwrap().length;
            let path = dir.join(store_fsimage::image_name(TxId(9)));
            if let Some(at) = flip.filter(|at| *at < length) {
                env.disk().flip_bit(&path, 8 * at);
            }
            let read = crate::checkpoint::read_image(env.disk(), &env, &path).await;
            env.disk().remove_file(&path).await.unwrap();
            read.map(|image| image.view.txid())
        })
    };
    assert_eq!(load(sections.clone(), None).unwrap(), TxId(1));
    let ids: Vec<u32> = sections.iter().map(|(id, _)| *id).collect();
    assert_eq!(ids, [0, 1, 2, 3, 4, 7]);
    for at in 0..sections.len() {
        let id = sections[at].0;
        // Test two cases: truncate only the section, or also shorten the length prefix so that the
        // framing is valid but the chunk is truncated.
        for reframed in [false, true] {
            let mut truncated = sections.clone();
            let content = &mut truncated[at].1;
            content.truncate(content.len() - 1);
            if reframed && id > 0 {
                let length = content.len() as u32 - 4;
                content[..4].copy_from_slice(&length.to_le_bytes());
            }
            let error = load(truncated, None).unwrap_err();
            assert!(
                matches!(error, RunError::BrokenImage { txid: 9, .. }),
                "section {id}: {error}"
            );
        }
    }
    // Flip bits throughout the file: the header, sections, section table, and footer.
    for at in (16..3 * 4_096).step_by(97) {
        match load(sections.clone(), Some(at)) {
            Err(RunError::Image(ImageError::Damaged { .. })) => {}
            other => panic!("byte {at}: {other:?}"),
        }
    }
}
