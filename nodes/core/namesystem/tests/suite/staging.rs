//! Tests of staged files, multipart uploads and implicit directories.

use crate::acls::{acl_of, modify};
use crate::datanode::{
    BLOCK, NO, Node, YES, add, assert_replays, cluster, complete, expect_block, expect_created,
    locate, report_received, with_length,
};
use crate::feed::take_events;
use crate::hidden_names::bob;
use crate::quotas::{name_quota, set_policy, space_quota, summary};
use crate::snapshots::take_snapshot;
use crate::support::{
    World, chmod, chown, config, delete, info, locations, open_files, reload, rename, renew, root,
};
use crate::zones::make_zone;
use hadal_namesystem::{Caller, NamesystemConfig};
use hadal_proto::FaultClass::{self, AccessDenied, NoSuchUpload, NotFound, QuotaExceeded};
use hadal_proto::client::{Request, Response};
use hadal_proto::inode_path;
use hadal_proto::object::{Checksum, ChecksumAlgorithm, ChecksumKind, PARTS_MAX};
use hadal_proto::staging::{
    Completion, Condition, Destination, FileOptions, Overrides, Parents, PartTag, UploadCursor,
    UploadId, UploadMetadata, Written,
};
use hadal_proto::storage::StoragePolicy;
use hadal_types::{Block, FormatVersion, InodeId};

const ANYWHERE: Destination = Destination {
    parents: Parents::Implicit,
    condition: Condition::Any,
    force: false,
    umask: None,
};

fn options(block_size: u64) -> Box<FileOptions> {
    Box::new(FileOptions {
        permission: 0o644,
        unmasked: Some(0o666),
        replication: 3,
        block_size,
        storage_policy: None,
        ec_policy: None,
    })
}

pub(crate) fn stage(path: &str) -> Request {
    Request::Stage {
        path: path.into(),
        destination: ANYWHERE,
        options: options(BLOCK),
        expected_length: None,
        first_block: false,
        writer_host: None,
    }
}

pub(crate) fn publish(path: &str, file: Written, condition: Condition) -> Request {
    Request::Publish {
        path: path.into(),
        destination: Destination {
            condition,
            ..ANYWHERE
        },
        file,
        metadata: Box::default(),
        overrides: None,
    }
}

pub(crate) fn put_directory(path: &str) -> Request {
    Request::PutDirectory {
        path: path.into(),
        destination: ANYWHERE,
        headers: Vec::new(),
    }
}

pub(crate) fn delete_object(path: &str, condition: Condition) -> Request {
    let path = path.into();
    Request::DeleteObject {
        path,
        condition,
        umask: 0o022,
    }
}

pub(crate) fn create_upload(path: &str, block_size: u64) -> Request {
    Request::CreateUpload {
        path: path.into(),
        destination: ANYWHERE,
        options: options(block_size),
        metadata: UploadMetadata {
            checksum: checksum().map(|it| it.kind),
            ..UploadMetadata::default()
        },
    }
}

fn list_uploads(path: &str, prefix: &str, after: UploadCursor) -> Request {
    Request::ListUploads {
        path: path.into(),
        prefix: prefix.into(),
        after,
        limit: 2,
    }
}

fn tag(number: u16) -> PartTag {
    let md5 = u128::from(number).to_le_bytes();
    PartTag { number, md5 }
}

/// The longest checksum, which makes the largest edits.
fn checksum() -> Option<Checksum> {
    let kind = ChecksumKind {
        algorithm: ChecksumAlgorithm::Sha512,
        is_composite: false,
    };
    let value = vec![7; 64];
    Some(Checksum { kind, value })
}

/// Builds the requests for one upload.
#[derive(Clone)]
pub(crate) struct Upload {
    pub(crate) path: String,
    pub(crate) id: UploadId,
}

impl Upload {
    pub(crate) fn start(world: &mut World, path: &str, block_size: u64) -> Self {
        Self::created(path, world.ok(create_upload(path, block_size)))
    }

    pub(crate) fn created(path: &str, response: Response) -> Self {
        let Response::UploadCreated { upload: id } = response else {
            panic!("{response:?}");
        };
        let path = path.into();
        Self { path, id }
    }

    pub(crate) fn stage(&self) -> Request {
        Request::StagePart {
            path: self.path.clone(),
            upload: self.id,
            expected_length: None,
            first_block: false,
            writer_host: None,
            source: None,
        }
    }

    pub(crate) fn commit(&self, number: u16, file: Written) -> Request {
        Request::CommitPart {
            path: self.path.clone(),
            upload: self.id,
            file,
            tag: tag(number),
            checksum: checksum(),
        }
    }

    pub(crate) fn complete(
        &self,
        numbers: &[u16],
        change: impl FnOnce(&mut Completion),
    ) -> Request {
        let mut completion = Box::new(Completion {
            parts: numbers.iter().copied().map(tag).collect(),
            part_len_min: 0,
            md5: [1; 16],
            checksum: checksum(),
            condition: Condition::Any,
            copy: None,
        });
        change(&mut completion);
        Request::CompleteUpload {
            path: self.path.clone(),
            upload: self.id,
            completion,
        }
    }

    pub(crate) fn abort(&self) -> Request {
        Request::AbortUpload {
            path: self.path.clone(),
            upload: self.id,
        }
    }

    fn list(&self, after: u16) -> Request {
        Request::ListParts {
            path: self.path.clone(),
            upload: self.id,
            after,
            limit: 2,
        }
    }

    pub(crate) fn add(
        &self,
        world: &mut World,
        nodes: &mut [Node],
        number: u16,
        lengths: &[u64],
    ) -> InodeId {
        let file = write(world, nodes, self.stage(), lengths);
        assert_eq!(world.ok(self.commit(number, file)), YES);
        file.inode
    }
}

/// Returns one of each call, for the tests that try them all.
pub(crate) fn calls(path: &str, inode: InodeId) -> Vec<Request> {
    let file = Written { inode, last: None };
    let upload = Upload {
        path: path.into(),
        id: UploadId::default(),
    };
    vec![
        stage(path),
        publish(path, file, Condition::Any),
        create_upload(path, BLOCK),
        upload.stage(),
        upload.commit(1, file),
        upload.complete(&[1], |_| {}),
        upload.list(0),
        upload.abort(),
        list_uploads(path, "", UploadCursor::default()),
        delete_object(path, Condition::Absent),
        put_directory(&format!("{path}/marker")),
    ]
}

/// Adds blocks to an open file, and has every DataNode report them.
pub(crate) fn fill(
    world: &mut World,
    nodes: &mut [Node],
    inode: InodeId,
    lengths: &[u64],
) -> Vec<Block> {
    let mut blocks = Vec::new();
    for length in lengths {
        let located = expect_block(world.ok(add("", inode, blocks.last().copied())));
        let block = with_length(located.block, *length);
        report_received(world, nodes, block);
        blocks.push(block);
    }
    blocks
}

pub(crate) fn write(
    world: &mut World,
    nodes: &mut [Node],
    stage: Request,
    lengths: &[u64],
) -> Written {
    let inode = expect_created(world.ok(stage)).0.inode;
    let last = fill(world, nodes, inode, lengths).pop();
    Written { inode, last }
}

pub(crate) fn put(world: &mut World, path: &str) {
    let file = write(world, &mut [], stage(path), &[]);
    world.ok(publish(path, file, Condition::Any));
}

fn as_bob(world: &mut World, request: Request) -> Result<Response, FaultClass> {
    world.call_as(&bob(), 2, request).map_err(|it| it.class)
}

fn staged_by_bob(world: &mut World, path: &str) -> Written {
    let inode = expect_created(as_bob(world, stage(path)).unwrap()).0.inode;
    Written { inode, last: None }
}

pub(crate) fn create_bucket(world: &mut World, name: &str, path: &str) {
    world.ok(Request::CreateBucket {
        name: name.into(),
        path: path.into(),
        owns_directory: false,
    });
}

/// Guarantee: a staged file is invisible until it is published, and leaves nothing behind if it
/// never is.
#[test]
fn staged_file_is_invisible_until_one_edit_publishes_it() {
    let (mut world, mut nodes) = cluster();
    let file = write(&mut world, &mut nodes, stage("/a/b/f"), &[BLOCK, 5]);
    let by_id = inode_path(file.inode);
    for request in [info(&by_id), locations(&by_id), rename(&by_id, "/g", false)] {
        assert_eq!(world.fails(request).0, NotFound);
    }
    world.assert_fails(
        complete("/a/b/f", file.inode, file.last),
        FaultClass::InvalidArgument,
        "is staged",
    );
    assert!(world.names("/").is_empty());
    assert!(format!("{:?}", world.ok(open_files("/"))).contains("/a/b/f (staged"));
    assert_eq!(world.ns.view().inode_count(), 1);
    assert_eq!(world.ns.view().settled().blocks().count(), 0);
    assert_replays(&world);
    assert!(take_events(&mut world).is_empty());

    world.ok(publish("/a/b/f", file, Condition::Absent));
    assert_eq!(world.stat("/a/b/f").unwrap().length, BLOCK + 5);
    world.ok(delete_object("/a/b/f", Condition::Any));
    assert_eq!(world.journal.len(), 2);
    let events = take_events(&mut world).into_iter();
    let events: Vec<_> = events
        .map(|(path, it)| format!("{} {path}", it.name()))
        .collect();
    assert_eq!(
        events.join(", "),
        "Mkdir /a, Mkdir /a/b, Create /a/b/f, Close /a/b/f, Unlink /a/b/f, Unlink /a"
    );
}

#[test]
fn publish_waits_for_a_replica() {
    let (mut world, mut nodes) = cluster();
    let file = write(&mut world, &mut [], stage("/f"), &[5]);
    assert_eq!(world.ok(publish("/f", file, Condition::Any)), NO);
    assert_eq!(world.stat("/f"), None);
    report_received(&mut world, &mut nodes, file.last.unwrap());
    world.ok(publish("/f", file, Condition::Any));
    assert_eq!(world.stat("/f").unwrap().length, 5);
}

/// Guarantee: racing conditional publishes have one winner, even across a failover.
#[test]
fn race_has_one_winner_across_a_failover() {
    let mut world = World::new();
    let [winner, loser] = [(); 2].map(|()| {
        publish(
            "/f",
            write(&mut world, &mut [], stage("/f"), &[]),
            Condition::Absent,
        )
    });
    let reply = world.exchange(&root(), 1, 500, winner.clone()).unwrap();
    put(&mut world, "/f");
    for ns in [world.replayed(), reload(&world.ns)] {
        let mut next = World::active(ns, 2);
        assert_eq!(next.fails(loser.clone()).0, FaultClass::ConditionFailed);
        assert_eq!(
            next.exchange(&root(), 1, 500, winner.clone()).unwrap(),
            reply
        );
    }
}

#[test]
fn attributes_come_from_the_target() {
    let mut world = World::new();
    world.mkdirs("/d");
    world.ok(chown("/d", "", "staff"));
    world.ok(set_policy("/d", "COLD"));
    let (status, _) = expect_created(world.ok(stage("/d/a/f")));
    assert_eq!(status.storage_policy, Some(StoragePolicy::Cold));
    world.ok(modify("/d", "default:user:bob:r--"));
    let file = Written {
        inode: status.inode,
        last: None,
    };
    world.ok(publish("/d/a/f", file, Condition::Any));
    world.ok(set_policy("/d", "WARM"));
    for path in ["/d/a", "/d/a/f"] {
        let status = world.stat(path).unwrap();
        assert_eq!(
            (&*status.group, status.storage_policy),
            ("staff", Some(StoragePolicy::Warm))
        );
        assert!(acl_of(&mut world, path).contains("user:bob:r--"));
    }
}

/// Guarantee: a staged file cannot be used to bypass a permission, a quota or an encryption zone.
#[test]
fn publish_checks_permissions_again() {
    let mut world = World::new();
    assert_eq!(as_bob(&mut world, stage("/f")), Err(AccessDenied));
    world.ok(chmod("/", 0o777));
    let file = staged_by_bob(&mut world, "/f");
    let plain = publish("/f", file, Condition::Any);
    assert_eq!(world.fails(plain.clone()).0, FaultClass::LeaseExpired);
    world.touch("/f");
    assert_eq!(as_bob(&mut world, plain), Err(AccessDenied));
    let forced = |owner: &str| Request::Publish {
        path: "/f".into(),
        destination: Destination {
            force: true,
            ..ANYWHERE
        },
        file,
        metadata: Box::default(),
        overrides: Some(Box::new(Overrides {
            owner: owner.into(),
            permission: Some(0o400),
            modified_ms: Some(7),
            ..Overrides::default()
        })),
    };
    for (mode, owner) in [(0o755, ""), (0o1777, ""), (0o777, "ann")] {
        world.ok(chmod("/", mode));
        assert_eq!(as_bob(&mut world, forced(owner)), Err(AccessDenied));
    }
    as_bob(&mut world, forced("")).unwrap();
    let status = world.stat("/f").unwrap();
    assert_eq!(
        (&*status.owner, status.permission, status.modified_ms),
        ("bob", 0o400, 7)
    );
}

#[test]
fn staged_data_counts_toward_quotas_once() {
    let (mut world, mut nodes) = cluster();
    world.mkdirs("/d");
    let early = write(&mut world, &mut nodes, stage("/d/early"), &[1]);
    world.ok(space_quota("/d", 6 * BLOCK));
    let upload = Upload::start(&mut world, "/d/a/f", BLOCK);
    upload.add(&mut world, &mut nodes, 1, &[BLOCK, BLOCK]);
    let staged = write(&mut world, &mut nodes, stage("/d/g"), &[]);
    world.assert_fails(
        add("/d/g", staged.inode, None),
        QuotaExceeded,
        "quota of /d",
    );
    let mut world = World::active(reload(&world.ns), 2);
    let mut nodes = crate::datanode::register_nodes(&mut world, 3);
    report_received(&mut world, &mut nodes, early.last.unwrap());
    assert_eq!(
        world.fails(publish("/d/early", early, Condition::Any)).0,
        QuotaExceeded
    );

    world.ok(name_quota("/d", 2));
    for request in [upload.complete(&[1], |_| {}), put_directory("/d/a/b")] {
        assert_eq!(world.fails(request).0, QuotaExceeded);
    }
    assert!(world.names("/d").is_empty());
    world.ok(name_quota("/d", 3));
    world.ok(upload.complete(&[1], |_| {}));
    assert_eq!(summary(&mut world, "/d").space_consumed, 6 * BLOCK);
    put(&mut world, "/d/a/f");
}

#[test]
fn announced_length_reserves_less_than_a_block() {
    const MIB: u64 = 1 << 20;
    let (mut world, mut nodes) = cluster();
    world.mkdirs("/d");
    world.ok(space_quota("/d", 6 * MIB));
    let upload = Upload::start(&mut world, "/d/f", 128 * MIB);
    let announce = |length| Request::StagePart {
        path: upload.path.clone(),
        upload: upload.id,
        expected_length: Some(length),
        first_block: false,
        writer_host: None,
        source: None,
    };
    let huge = write(&mut world, &mut nodes, announce(u64::MAX), &[]);
    assert_eq!(world.fails(add("", huge.inode, None)).0, QuotaExceeded);
    // Understating the length gains nothing.
    let file = write(&mut world, &mut nodes, announce(0), &[MIB, MIB]);
    assert_eq!(world.fails(add("", file.inode, file.last)).0, QuotaExceeded);
    assert_replays(&world);
    assert_eq!(world.ok(upload.commit(1, file)), YES);
    world.ok(upload.complete(&[1], |_| {}));
    assert_eq!(world.stat("/d/f").unwrap().block_size, 128 * MIB);
    assert_replays(&world);
}

#[test]
fn equal_parts_set_the_block_size_that_copies_need() {
    const MIB: u64 = 1 << 20;
    let cases: [(&[&[u64]], u64); 7] = [
        (&[&[8 * MIB], &[5]], 8 * MIB),
        (&[&[5 * MIB], &[5 * MIB], &[5 * MIB]], 5 * MIB),
        (&[&[8 * MIB]], 128 * MIB),
        (&[&[5 * MIB], &[8 * MIB]], 128 * MIB),
        (&[&[8 * MIB], &[5 * MIB], &[5]], 128 * MIB),
        (&[&[8 * MIB + 1], &[5]], 128 * MIB),
        (&[&[128 * MIB, 72 * MIB], &[5]], 128 * MIB),
    ];
    for (parts, block_size) in cases {
        let (mut world, mut nodes) = cluster();
        let upload = Upload::start(&mut world, "/f", 128 * MIB);
        let numbers = Vec::from_iter(1..=parts.len() as u16);
        for (&number, lengths) in numbers.iter().zip(parts) {
            upload.add(&mut world, &mut nodes, number, lengths);
        }
        world.ok(upload.complete(&numbers, |_| {}));
        let status = world.stat("/f").unwrap();
        assert_eq!(status.block_size, block_size, "{parts:?}");
        assert_replays(&world);
    }
}

#[test]
fn dead_writers_and_idle_uploads_leave_nothing_behind() {
    let (mut world, mut nodes) = cluster();
    let dead = write(&mut world, &mut nodes, stage("/dead"), &[5]);
    let live = write(&mut world, &mut nodes, stage("/live"), &[]);
    let upload = Upload::start(&mut world, "/upload", BLOCK);
    upload.add(&mut world, &mut nodes, 1, &[5]);
    for _ in 0..6 {
        world.ok(renew(&[live.inode]));
        world.advance(25_000);
        for node in &nodes {
            node.send_heartbeat(&mut world);
        }
    }
    assert!(
        nodes[0]
            .deleted
            .borrow()
            .iter()
            .eq([&dead.last.unwrap().id])
    );
    assert_eq!(
        world.fails(publish("/dead", dead, Condition::Any)).0,
        FaultClass::LeaseExpired
    );
    world.ok(publish("/live", live, Condition::Any));
    world.ok(upload.list(0));
    world.wall_ms += config().upload_expiry_ms;
    world.advance(20_000);
    assert_eq!(world.fails(upload.list(0)).0, NoSuchUpload);
    assert_eq!(world.ns.view().blocks().count(), 0);
}

#[test]
fn deleted_bucket_stays_deleted_and_loses_its_uploads() {
    let (mut world, key) = (World::new(), "/.reserved/.buckets/data/f");
    world.mkdirs("/d");
    create_bucket(&mut world, "data", "/d");
    let file = write(&mut world, &mut [], stage(key), &[]);
    let upload = Upload::start(&mut world, key, BLOCK);
    upload.add(&mut world, &mut [], 1, &[]);
    world.ok(delete("/d", true));
    for request in calls(key, file.inode) {
        assert!(world.call(request).unwrap_err().is_missing_bucket());
    }
    world.mkdirs("/d");
    assert_eq!(world.fails(upload.list(0)).0, NoSuchUpload);
    assert!(uploads(&mut world, &root(), "").is_empty());
    world.ok(Request::ReleaseLease { inode: file.inode });
    world.advance(20_000);
    assert!(world.ns.view().tree().staging().is_empty());
}

#[test]
fn bucket_that_moves_away_loses_its_uploads() {
    for (from, to) in [("/a/dir", "/trash/dir"), ("/a/dir", "/a/d"), ("/a", "/b")] {
        let mut world = World::new();
        world.mkdirs("/trash");
        world.mkdirs("/a/dir");
        create_bucket(&mut world, "data", "/a/dir");
        let upload = Upload::start(&mut world, "/.reserved/.buckets/data/f", BLOCK);
        upload.add(&mut world, &mut [], 1, &[]);
        world.ok(rename(from, to, false));
        world.mkdirs("/a/dir");
        assert_eq!(world.fails(upload.list(0)).0, NoSuchUpload);
        world.advance(20_000);
        assert!(world.ns.view().tree().staging().is_empty());
    }
}

#[test]
fn pruning_spares_directories_that_somebody_wants() {
    let reasons: [fn(&mut World); 7] = [
        |it| drop(it.ok(chown("/a/b", "bob", ""))),
        |it| drop(it.ok(put_directory("/a/b"))),
        |it| drop(it.ok(chmod("/a/b", 0o700))),
        |it| drop(it.ok(name_quota("/a/b", 9))),
        |it| drop(it.ok(set_policy("/a/b", "COLD"))),
        |it| take_snapshot(it, "/a/b", "s"),
        |it| {
            create_bucket(it, "data", "/a/b");
            assert_eq!(it.ok(delete_object("/a/b/", Condition::Any)), NO);
        },
    ];
    for keep in reasons {
        let mut world = World::new();
        put(&mut world, "/a/b/c/f");
        keep(&mut world);
        assert_eq!(world.ok(delete_object("/a/b/c/f", Condition::Any)), YES);
        assert!(world.names("/a/b").is_empty());
    }
}

#[test]
fn failed_complete_keeps_the_upload_and_a_successful_one_can_be_repeated() {
    let (mut world, mut nodes) = cluster();
    let upload = Upload::start(&mut world, "/f", BLOCK);
    for number in 1..=3 {
        upload.add(&mut world, &mut nodes, number, &[5]);
    }
    for (after, expected) in [(0, (1, true)), (1, (2, false))] {
        let Response::Parts { page } = world.ok(upload.list(after)) else {
            panic!("expected parts");
        };
        assert_eq!((page.parts[0].tag.number, page.is_truncated), expected);
    }
    let elsewhere = Upload {
        path: "/g".into(),
        id: upload.id,
    };
    for (request, class) in [
        (upload.complete(&[], |_| {}), FaultClass::InvalidArgument),
        (
            upload.complete(&[1, 1], |_| {}),
            FaultClass::InvalidArgument,
        ),
        (upload.complete(&[1, 4], |_| {}), FaultClass::InvalidPart),
        (
            upload.complete(&[1], |it| it.parts[0].md5[9] = 1),
            FaultClass::InvalidPart,
        ),
        (
            upload.complete(&[1, 2], |it| it.part_len_min = 6),
            FaultClass::PartTooSmall,
        ),
        (
            upload.complete(&[1], |it| it.condition = Condition::Exists),
            NotFound,
        ),
        (elsewhere.complete(&[1], |_| {}), NoSuchUpload),
    ] {
        assert_eq!(world.fails(request).0, class);
    }
    let request = upload.complete(&[1, 3], |it| it.condition = Condition::Absent);
    let response = world.ok(request.clone());
    let mut next = World::active(reload(&world.ns), 2);
    next.ok(upload.abort());
    assert_eq!(next.call_as(&root(), 9, request), Ok(response));
    for request in [upload.complete(&[1], |_| {}), upload.stage()] {
        assert_eq!(next.fails(request).0, NoSuchUpload);
    }
}

#[test]
fn upload_can_have_10000_parts_and_more_blocks_than_a_file() {
    let mut world = World::with(NamesystemConfig {
        max_blocks_per_file: 2,
        ..config()
    });
    let mut nodes = crate::datanode::register_nodes(&mut world, 3);
    let upload = Upload::start(&mut world, "/f", BLOCK);
    let numbers: Vec<_> = (1..=PARTS_MAX).collect();
    for number in &numbers {
        let lengths: &[u64] = if number % 100 == 2 { &[BLOCK, 1] } else { &[] };
        upload.add(&mut world, &mut nodes, *number, lengths);
    }
    world.ok(upload.complete(&numbers, |_| {}));
    let record = hadal_proto::encode_versioned(&world.journal.last().unwrap().1, FormatVersion::V7);
    // The rest is for paths, headers and ACLs.
    assert!(record.len() + (150 << 10) < hadal_proto::qjournal::RECORD_CAP);
    assert_eq!(world.stat("/f").unwrap().length, 100 * (BLOCK + 1));
    reload(&world.ns).view().verify().unwrap();
}

/// Lists the uploads under `/d`, two at a time.
fn uploads(world: &mut World, caller: &Caller, prefix: &str) -> Vec<String> {
    let (mut paths, mut cursor) = (Vec::new(), Some(UploadCursor::default()));
    while let Some(after) = cursor {
        let response = world.call_as(caller, 3, list_uploads("/d", prefix, after));
        let Ok(Response::Uploads { uploads, next }) = response else {
            panic!("{response:?}");
        };
        paths.extend(uploads.into_iter().map(|it| it.path));
        cursor = next;
    }
    paths
}

#[test]
fn uploads_are_listed_in_key_order() {
    let mut world = World::new();
    world.mkdirs("/d");
    let keys = ["a", "a-b", "a-b", "a/b", "a\u{f03a}", "ab", "z", "é"];
    for key in keys.iter().rev() {
        Upload::start(&mut world, &format!("/d/{key}"), BLOCK);
        Upload::start(&mut world, &format!("/d{key}"), BLOCK);
    }
    assert_eq!(uploads(&mut world, &root(), ""), keys);
    assert_eq!(uploads(&mut world, &root(), "a-b"), keys[1..3]);
}

#[test]
fn upload_belongs_to_its_user() {
    let mut world = World::with(NamesystemConfig {
        max_uploads_per_user: 1,
        ..config()
    });
    world.mkdirs("/d");
    world.ok(chmod("/d", 0o777));
    let upload = Upload::start(&mut world, "/d/f", BLOCK);
    let part = upload.add(&mut world, &mut [], 1, &[]);
    assert_eq!(world.fails(create_upload("/d/g", BLOCK)).0, QuotaExceeded);
    as_bob(&mut world, create_upload("/d/bob", BLOCK)).unwrap();
    let file = staged_by_bob(&mut world, "/d/f");
    for request in [
        upload.stage(),
        upload.commit(1, file),
        upload.list(0),
        upload.abort(),
    ] {
        assert_eq!(as_bob(&mut world, request), Err(AccessDenied));
    }
    assert_eq!(uploads(&mut world, &bob(), ""), ["bob"]);

    world.ok(chown("/d", "bob", ""));
    assert_eq!(uploads(&mut world, &bob(), ""), ["bob", "f"]);
    assert_eq!(
        as_bob(&mut world, locations(&inode_path(part))),
        Err(NotFound)
    );
    assert_eq!(
        as_bob(&mut world, upload.complete(&[1], |_| {})),
        Err(AccessDenied)
    );
    as_bob(&mut world, upload.abort()).unwrap();
    world.ok(create_upload("/d/g", BLOCK));
}

#[test]
fn zone_gets_neither_plaintext_nor_joined_parts() {
    let (mut world, mut nodes) = cluster();
    let plain = write(&mut world, &mut nodes, stage("/z/f"), &[5]);
    make_zone(&mut world, "/z", "k");
    world.assert_fails(
        publish("/z/f", plain, Condition::Any),
        FaultClass::InvalidArgument,
        "zone",
    );
    let upload = Upload::start(&mut world, "/z/a/f", BLOCK);
    for number in [1, 2] {
        let part = upload.add(&mut world, &mut nodes, number, &[5]);
        let located = locate(&mut world, &inode_path(part), 0, 5);
        assert!(located.is_readable && located.encryption.is_some());
    }
    assert_eq!(
        world.fails(upload.complete(&[1, 2], |_| {})).0,
        FaultClass::NeedsCopy
    );
    let (status, _) = expect_created(world.ok(upload.stage()));
    let (inode, key) = (status.inode, status.encryption.unwrap());
    let last = fill(&mut world, &mut nodes, inode, &[10]).pop();
    assert_replays(&world);
    world.ok(upload.complete(&[1, 2], |it| it.copy = Some(Written { inode, last })));
    assert_eq!(world.stat("/z/a/f").unwrap().encryption, Some(key));
    assert_eq!(world.ns.view().tree().staging().file_count(), 1);
}

#[test]
fn memory_limit_covers_long_paths_and_completed_uploads() {
    let mut world = World::with(NamesystemConfig {
        max_staging_memory_per_user: 10_000,
        ..config()
    });
    world.ok(chmod("/", 0o777));
    world.ok(modify("/", "default:user:ann:r--"));
    let long = format!("/{}", "x".repeat(199)).repeat(15);
    let upload = Upload::start(&mut world, &long, BLOCK);
    upload.add(&mut world, &mut [], 1, &[]);
    world.ok(stage(&long));
    assert_eq!(world.fails(upload.stage()).0, QuotaExceeded);
    world.ok(upload.complete(&[1], |_| {}));
    for request in [stage("/f"), create_upload("/f", BLOCK)] {
        world.assert_fails(request.clone(), QuotaExceeded, "NameNode memory");
        as_bob(&mut world, request).unwrap();
    }
    reload(&world.ns).view().verify().unwrap();
    world.wall_ms += 3_600_000;
    world.advance(20_000);
    world.ok(stage("/f"));
}

#[test]
fn open_file_matches_no_tag_and_is_deleted_only_after_its_lease_expires() {
    let mut world = World::new();
    world.ok(chmod("/", 0o777));
    world.open("/f");
    let status = world.stat("/f").unwrap();
    let (etag, version) = (status.etag().unwrap(), status.version.unwrap());
    let file = write(&mut world, &mut [], stage("/f"), &[]);
    for condition in [Condition::ETag { etag }, Condition::Version { version }] {
        for request in [
            publish("/f", file, condition),
            delete_object("/f", condition),
        ] {
            world.assert_fails(request, FaultClass::ConditionFailed, "open for writing");
        }
    }
    let request = delete_object("/f", Condition::Any);
    assert_eq!(
        as_bob(&mut world, request.clone()),
        Err(FaultClass::AlreadyBeingCreated)
    );
    world.advance(config().lease_soft_limit_ms + 1);
    assert_eq!(as_bob(&mut world, request), Ok(YES));
    assert_replays(&world);
}
