//! Fixed images of each format version. Such images exist on disk, so the bytes must never change
//! and every later version must be able to read them. Those of version 6 were derived from the
//! format description. Those of later versions were recorded with `FREEZE_FORMAT`.

use crate::buckets::keys;
use crate::datanode::{
    BLOCK, add, append, expect_block, locate, register_nodes, with_length, written,
};
use crate::ec_policies::{set_policy, set_state};
use crate::lengths::write_surveyed_log;
use crate::locations::{Chunks, image, load};
use crate::metadata::{digests, head, metadata, set};
use crate::quotas::{name_quota, space_quota};
use crate::retry_floods::attempt;
use crate::snapshots::take_snapshot;
use crate::staging::{
    Upload, create_bucket, create_upload, delete_object, publish, put, put_directory, stage, write,
};
use crate::support::{World, client_call, config, fresh, load_chunks, mkdirs, root};
use crate::zones::make_zone;
use bytes::Bytes;
use hadal_blocks::BlockConfig;
use hadal_namesystem::{Caller, ImageSource, Namesystem, NamesystemConfig, Section};
use hadal_proto::access_key::{AccessKeyId, AccessKeyInfo, KeyRestrictions};
use hadal_proto::client::{ClientCall, Request, Response};
use hadal_proto::datanode::ChangeKind;
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::erasure::{BlockGroup, EcPolicy, PolicyState};
use hadal_proto::nodes::NodeRecord;
use hadal_proto::object::ChecksumAlgorithm::Crc32;
use hadal_proto::sharing::{ShareChange, UserShare};
use hadal_proto::staging::{Condition, Written};
use hadal_proto::upgrade::UpgradeAction;
use hadal_proto::{admin, decode, encode};
use hadal_types::{BlockId, CallId, ClientId, FormatVersion, NamenodeMemory, Tick, TxId};
use std::path::{Path, PathBuf};

/// An image containing `/a/f` with one 77-byte block, the open file `/g`, and a rolling upgrade in
/// progress.
const IMAGE: [(Section, &str); 8] = [
    (
        Section::Header,
        "06098580018180808004e90702020102010180d095ffbc310180d095ffbc3103000001fbcf95ffbc310881808080\
         0401",
    ),
    (
        Section::Owners,
        "04686466730a737570657267726f757005616c696365057374616666",
    ),
    (
        Section::Inodes,
        "818001000000ed030080d095ffbc31ff9fabfef96201008180010161c00301fccf95ffbc31f79fabfef96201018280010166\
         a40301fdcf95ffbc31020380808040018180808004e9074d02038180010167800301ffcf95ffbc31000180804000",
    ),
    (Section::Directories, "8180010202068280010102"),
    (Section::OpenFiles, OPEN_FILE),
    (
        Section::RetryCache,
        "ab000000000000000000000000000000040980d095ffbc3180d095ffbc3100",
    ),
    (
        Section::Storages,
        "0100000000000000000000000000000002000000000000000000000000000000",
    ),
    (Section::Locations, "8380010100"),
];

fn bytes_of(hex: &str) -> Bytes {
    let digit = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("the input is valid hex");
    (0..hex.len()).step_by(2).map(digit).collect()
}

/// Guarantee: images of every released format version from 6 on remain readable.
#[test]
fn version_6_image_round_trips() {
    let chunks: Chunks = IMAGE
        .iter()
        .map(|(section, hex)| (*section, bytes_of(hex)))
        .collect();
    let loaded = load(&chunks).unwrap();
    let mut ns = Namesystem::load(config(), BlockConfig::default(), 1, loaded);
    assert_eq!(ns.blocks().unconfirmed(), 1);
    let written: Chunks = ImageSource::new(ns.view()).collect();
    assert_eq!(written, chunks[..written.len()]);
    assert_eq!(
        written.len(),
        6,
        "expected every section except the side sections"
    );
    let upgrade = ns
        .upgrade_status()
        .upgrade
        .expect("the image has an upgrade in progress");
    assert_eq!(
        (upgrade.txid, upgrade.last_block),
        (TxId(8), BlockId((1 << 30) + 1))
    );
    let mut world = {
        ns.start(Tick::from_ms(1));
        World::standby(ns)
    };
    world.activate(9);
    let file = world.stat("/a/f").expect("the image contains /a/f");
    assert_eq!(
        (file.length, &*file.owner, file.permission),
        (77, "alice", 0o644)
    );
    assert_eq!(world.names("/"), ["a", "g"]);
}

/// Records of the features section: the snapshot counter, the token counter, a token key, a
/// finalized import, and the permission to snapshot `/a`.
const FEATURES: [&str; 5] = [
    "01400000000000000207000000",
    "01400000000000001109000000",
    "014000000000000012010000000200000000000000000102030405060708090a0b0c0d0e0f101112\
         131415161718191a1b1c1d1e1f",
    "01400000000000001405000000000000000600000000000000034000000000000001000040000000\
         00e90300000000000001",
    "024000000000000003",
];

/// The open file `/g`, with one DataNode in its pipeline.
const OPEN_FILE: &str = "858001ab0000000000000000000000000000000001010000000000000000000000000000\
    000200000000000000000000000000000003646e3102";

#[test]
fn version_6_features_round_trip() {
    let features = FEATURES.concat();
    let sections = IMAGE[..6]
        .iter()
        .copied()
        .chain([(Section::Features, &*features)]);
    let chunks: Chunks = sections
        .map(|(section, hex)| (section, bytes_of(hex)))
        .collect();
    let ns = Namesystem::load(config(), BlockConfig::default(), 1, load(&chunks).unwrap());
    let written: Chunks = ImageSource::new(ns.view()).collect();
    assert_eq!(written, chunks);
}

fn config_for(format_version: FormatVersion) -> NamesystemConfig {
    NamesystemConfig {
        format_version,
        ..config()
    }
}

/// Returns a namespace with everything that version 7 added to the header of an image.
fn with_history(version: FormatVersion) -> World {
    let mut world = World::standby(fresh(config_for(version)));
    let (names, record) = (vec!["dn9".into()], NodeRecord::Decommissioned);
    for op in [
        EditOp::WriteOff { block: BlockId(9) },
        EditOp::SetNodeState { names, record },
    ] {
        let edit = Edit {
            time_ms: world.wall_ms,
            client: ClientId(0),
            call: CallId(0),
            user: 0,
            op,
            subject: None,
        };
        let txid = world.ns.applied().next();
        world.ns.replay(world.now, txid, &edit);
        world.journal.push((txid, edit));
    }
    world.activate(1);
    for action in [UpgradeAction::Prepare, UpgradeAction::Finalize] {
        world
            .admin(admin::Request::RollingUpgrade { action })
            .unwrap();
    }
    world
}

/// Uses the features of version 7, and leaves each of them in the middle of its work.
fn use_version_7(world: &mut World) {
    let nodes = &mut register_nodes(world, 3);
    world.ns.supply_access_key(|| 7);
    world.ok(Request::CreateAccessKey {
        user: "ann".into(),
        comment: "c".into(),
    });
    world.ok(put_directory("/d/marker"));
    world.ok(space_quota("/d", 1 << 40));
    create_bucket(world, "data", "/d");
    make_zone(world, "/d/zone", "k");
    written(world, nodes, "/d/zone/f", &[5]);
    world.ok(set(
        "/d/zone/f",
        None,
        &metadata(Some(digests(1, Crc32, &[])), &["a"]),
    ));
    let late = write(world, nodes, stage("/d/late"), &[6]);
    take_snapshot(world, "/d", "s");
    world.ok(publish("/d/late", late, Condition::Any));
    put(world, "/d/zone/f");
    world.ok(append("/d/late", false));
    write(world, nodes, stage("/d/zone/staged"), &[7]);

    let [_, joined, deleted, aborted] =
        ["pending", "a/joined", "b/c/deleted", "aborted"].map(|key| {
            let upload = Upload::start(world, &format!("/d/{key}"), 1 << 30);
            upload.add(world, nodes, 1, &[1 << 30]);
            upload.add(world, nodes, 2, &[BLOCK]);
            upload
        });
    world.ok(joined.complete(&[1, 2], |_| {}));
    world.ok(deleted.complete(&[1], |_| {}));
    world.ok(delete_object(&deleted.path, Condition::Any));
    world.ok(aborted.abort());

    let policy = EcPolicy::SYSTEM
        .into_iter()
        .find(|it| it.width() == 3)
        .unwrap();
    world.ok(set_state(&policy.to_string(), PolicyState::Enabled));
    world.ok(set_policy("/d", &policy.to_string()));
    let striped = Upload::start(world, "/d/striped", policy.cell_size());
    let inode = write(world, nodes, striped.stage(), &[]).inode;
    let located = expect_block(world.ok(add("", inode, None)));
    let group = BlockGroup::striped(with_length(located.block, policy.stripe_size()), policy);
    for ((_, block), member) in group.members().zip(located.group.unwrap().members) {
        nodes[member.target.datanode.0 as usize - 1].reports(world, ChangeKind::Received, block);
    }
    world.ok(striped.commit(
        1,
        Written {
            inode,
            last: Some(group.block),
        },
    ));
    world.ok(striped.complete(&[1], |_| {}));
}

const SHARE: UserShare = UserShare {
    weight: 250,
    limit_percent: Some(40),
};

fn restrictions() -> KeyRestrictions {
    KeyRestrictions {
        expires_ms: Some(1_800_000_000_000),
        is_read_only: true,
        bucket: Some("data".into()),
    }
}

fn access_keys(world: &mut World, user: &str) -> Vec<AccessKeyInfo> {
    let list = Request::ListAccessKeys {
        user: Some(user.into()),
        from: AccessKeyId::default(),
    };
    match world.ok(list) {
        Response::AccessKeys { keys, .. } => keys,
        other => panic!("expected the access keys, got {other:?}"),
    }
}

/// A retry from Hadoop's client, whose outcome is pinned.
fn pinned_call() -> ClientCall {
    ClientCall {
        seen: ClientCall::LATER_ATTEMPT,
        ..client_call(2, 1, mkdirs("/pinned"))
    }
}

/// Uses the features of version 8. Call [`use_version_7`] first.
fn use_version_8(world: &mut World) {
    let set = ShareChange {
        reset: false,
        weight: Some(SHARE.weight),
        limit_percent: SHARE.limit_percent,
    };
    let reset = ShareChange {
        reset: true,
        ..ShareChange::default()
    };
    for (user, change) in [("ann", set), ("bob", set), ("bob", reset)] {
        let user = user.into();
        world
            .admin(admin::Request::ChangeShare { user, change })
            .unwrap();
    }

    world.ns.supply_access_key(|| 8);
    world.ok(Request::CreateRestrictedKey {
        user: "bob".into(),
        comment: "c".into(),
        restrictions: Box::new(restrictions()),
    });

    put(world, "/e/retained/f");
    world.ok(name_quota("/e/retained", 9));
    world.ok(delete_object("/e/retained/f", Condition::Any));

    let mut upload = create_upload("/u/masked/f", BLOCK);
    let Request::CreateUpload { destination, .. } = &mut upload else {
        unreachable!("the request creates an upload");
    };
    destination.umask = Some(0o027);
    world.ok(upload);

    attempt(world, "ann", &pinned_call()).unwrap();
}

/// A namespace's journal and its final image. In a file, each edit and then each chunk is a line
/// with its name and its bytes.
struct Recording {
    version: FormatVersion,
    edits: Vec<Edit>,
    chunks: Chunks,
}

impl Recording {
    fn path(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/suite/{name}.txt"))
    }

    /// Replaces the file if `FREEZE_FORMAT` names this version.
    fn freeze(name: &str, version: FormatVersion, scenario: impl FnOnce() -> World) {
        if !std::env::var("FREEZE_FORMAT").is_ok_and(|it| it == version.to_string()) {
            return;
        }
        let world = scenario();
        let line = |name: &str, bytes: &[u8]| {
            let hex: Vec<_> = bytes.iter().map(|it| format!("{it:02x}")).collect();
            format!("{name} {}\n", hex.concat())
        };
        let edits = world.journal.iter();
        let edits = edits.map(|(_, it)| line(it.op.name(), &encode(it, version)));
        let chunks = image(&world.ns).into_iter();
        let chunks = chunks.map(|(section, it)| line(&format!("{section:?}"), &it));
        std::fs::write(Self::path(name), edits.chain(chunks).collect::<String>()).unwrap();
    }

    fn read(name: &str, version: FormatVersion) -> Self {
        let (mut edits, mut chunks) = (Vec::new(), Chunks::new());
        for line in std::fs::read_to_string(Self::path(name)).unwrap().lines() {
            let (name, hex) = line.split_once(' ').unwrap();
            match Section::ALL.iter().find(|it| format!("{it:?}") == name) {
                Some(section) => chunks.push((*section, bytes_of(hex))),
                None => edits.push(decode(bytes_of(hex), version).unwrap()),
            }
        }
        Self {
            version,
            edits,
            chunks,
        }
    }

    /// Loads the image, and checks that saving it again gives the same bytes.
    fn load(&self) -> Namesystem {
        let loaded = load_chunks(self.chunks.clone(), &config_for(self.version));
        self.assert_is_image_of(&loaded);
        loaded
    }

    /// During an upgrade, two releases replay the same journal, so what an edit does is frozen too.
    fn assert_edits_lead_to_image(&self) {
        let mut replayed = fresh(config_for(self.version));
        for edit in &self.edits {
            replayed.replay(Tick::from_ms(1), replayed.applied().next(), edit);
        }
        self.assert_is_image_of(&replayed);
    }

    fn assert_is_image_of(&self, ns: &Namesystem) {
        let (view, mut expected) = (ns.view(), self.chunks.clone());
        expected.retain(|(section, _)| !section.is_side());
        view.verify().unwrap();
        assert_eq!(view.format().version, self.version);
        assert_eq!(ImageSource::new(view).collect::<Chunks>(), expected);
    }
}

/// Checks what [`use_version_7`] leaves behind, and returns the active NameNode.
fn activate_version_7(loaded: Namesystem) -> World {
    assert_eq!(loaded.blocks().unconfirmed(), 21);
    let mut world = World::active(loaded, 2);
    assert_eq!(
        world.names("/.reserved/.buckets/data"),
        ["a", "late", "marker", "striped", "zone"]
    );
    assert_eq!(world.names("/d/.snapshot/s"), ["marker", "zone"]);
    let (status, found) = head(&mut world, "/d/.snapshot/s/zone/f");
    assert!(status.encryption.is_some());
    assert_eq!(found, metadata(Some(digests(1, Crc32, &[])), &["a"]));
    assert_eq!(
        locate(&mut world, "/d/a/joined", 0, 1).file_length,
        (1 << 30) + BLOCK
    );
    world
}

#[test]
fn version_7_journal_and_image_encodings_are_stable() {
    let recording = Recording::read("frozen_7", FormatVersion::V7);
    recording.assert_edits_lead_to_image();
    activate_version_7(recording.load());
}

#[test]
fn version_8_journal_and_image_encodings_are_stable() {
    Recording::freeze("frozen_8", FormatVersion::V8, || {
        let mut world = with_history(FormatVersion::V8);
        use_version_7(&mut world);
        use_version_8(&mut world);
        world
    });
    let recording = Recording::read("frozen_8", FormatVersion::V8);
    recording.assert_edits_lead_to_image();
    let world = &mut activate_version_7(recording.load());

    let Ok(admin::Response::Shares { shares }) = world.admin(admin::Request::ListShares) else {
        panic!("expected the shares");
    };
    assert_eq!(
        ["ann", "bob"].map(|it| shares.find(it)),
        [Some(SHARE), None]
    );
    assert_eq!(access_keys(world, "bob")[0].restrictions, restrictions());
    assert_eq!(world.names("/e"), ["retained"]);
    assert_eq!(keys(world, "/e", "", "").unwrap(), "");

    let [.., upload, pinned] = &recording.edits[..] else {
        panic!("the journal is too short");
    };
    let EditOp::CreateUpload { spec } = &upload.op else {
        panic!("expected an upload, got {upload:?}");
    };
    assert_eq!(spec.destination.umask, Some(0o027));
    // Another hash would separate users from their outcomes and marks.
    assert_eq!(upload.user, root().user_hash());
    let ann = Caller::superuser("ann").user_hash();
    assert_eq!(pinned.user, ann | Edit::PINNED);
    let txid = TxId(recording.edits.len() as u64);
    assert_eq!(attempt(world, "ann", &pinned_call()).unwrap(), txid);
}

/// The marks of evicted outcomes have a recording of their own. What a NameNode evicts depends on
/// its memory, so the journal does not determine this image.
#[test]
fn version_8_eviction_mark_encodings_are_stable() {
    let calls = (1..=9).map(|client| client_call(client, 1, mkdirs(&format!("/{client}"))));
    Recording::freeze("frozen_8_evictions", FormatVersion::V8, || {
        // With so little memory, the older marks of clients merge into that of their user.
        let memory = NamenodeMemory {
            retry_cache: 0,
            ..NamenodeMemory::default()
        };
        let mut world = World::with(NamesystemConfig {
            memory,
            retry_cache_max: 2,
            ..config_for(FormatVersion::V8)
        });
        for call in calls.clone() {
            let seen = world.ns.committed();
            attempt(&mut world, "ann", &ClientCall { seen, ..call }).unwrap();
        }
        world.journal.clear();
        world
    });
    let loaded = Recording::read("frozen_8_evictions", FormatVersion::V8).load();
    let world = &mut World::active(loaded, 2);
    let is_forgotten = |world: &mut World, user, call: &ClientCall| {
        attempt(world, user, call).is_err_and(|it| it.is_forgotten_call())
    };
    for (index, call) in calls.enumerate() {
        assert_eq!(is_forgotten(world, "ann", &call), index < 7, "{call:?}");
    }
    let newcomer = client_call(10, 1, mkdirs("/10"));
    assert!(is_forgotten(world, "ann", &newcomer));
    attempt(world, "bob", &newcomer).unwrap();
}

/// Uses the features of version 9, except for a conversion. Call [`use_version_8`] first.
fn use_version_9(world: &mut World) {
    write_surveyed_log(world, "/log", 20);
    world.ns.supply_access_key(|| 9);
    world.ok(Request::CreateAccessKey {
        user: "eve".into(),
        comment: "c".into(),
    });
    let id = access_keys(world, "eve")[0].id;
    world.ok(Request::RevokeAccessKey { id });
}

#[test]
fn version_9_journal_and_image_encodings_are_stable() {
    Recording::freeze("frozen_9", FormatVersion::V9, || {
        let mut world = with_history(FormatVersion::V9);
        use_version_7(&mut world);
        use_version_8(&mut world);
        use_version_9(&mut world);
        world
    });
    let recording = Recording::read("frozen_9", FormatVersion::V9);
    recording.assert_edits_lead_to_image();
    let has_survey = |it: &Edit| matches!(it.op, EditOp::UpdateLengths { .. });
    assert!(recording.edits.iter().any(has_survey));

    let world = &mut activate_version_7(recording.load());
    assert_eq!(world.stat("/log").unwrap().length, 20);
    assert_eq!(access_keys(world, "eve"), []);
    assert_eq!(access_keys(world, "bob")[0].restrictions, restrictions());
}

/// The image of a converted cluster records the version that a rollback returns to.
#[test]
fn version_9_conversion_encodings_are_stable() {
    Recording::freeze("frozen_9_conversion", FormatVersion::V9, || {
        let mut world = World::with(config_for(FormatVersion::V7));
        world.ok(mkdirs("/old"));
        world.ns.start_upgrade(world.wall_ms);
        world.ns.convert_format(world.wall_ms);
        world.pump();
        // The earlier edits have the old version.
        world.journal.drain(..world.journal.len() - 1);
        world
    });
    let recording = Recording::read("frozen_9_conversion", FormatVersion::V9);
    let version = FormatVersion::V9;
    assert_eq!(recording.edits[0].op, EditOp::ConvertFormat { version });
    let loaded = recording.load();
    let upgrade = loaded.upgrade_status().upgrade.unwrap();
    assert_eq!(upgrade.converted_from, Some(FormatVersion::V7));
    assert_eq!(World::active(loaded, 2).names("/"), ["old"]);
}
