//! Tests for images that store block locations to speed up a restart.

use crate::datanode::{BLOCK, Node, assert_in_sync, cluster, locate, written};
use crate::support::{World, config};
use hadal_blocks::BlockConfig;
use hadal_namesystem::{ImageError, ImageSource, Loaded, LocationSource, Namesystem, Section};
use hadal_proto::client::Request;
use hadal_proto::datanode::{ChangeKind, DigestReport, DigestRound, Request as FromNode};
use hadal_types::{Block, DatanodeUuid, DigestKey, DigestTree, StorageUuid};

pub(crate) type Chunks = Vec<(Section, bytes::Bytes)>;

/// Returns all the chunks that a driver would write.
pub(crate) fn image(ns: &Namesystem) -> Chunks {
    let mut chunks: Chunks = ImageSource::new(ns.view()).collect();
    let mut source = LocationSource::new(ns.view(), ns.blocks());
    while let Some(chunk) = source.next_chunk(ns.blocks()) {
        chunks.push(chunk);
    }
    chunks
}

pub(crate) fn load(chunks: &Chunks) -> Result<Loaded, ImageError> {
    let mut loader = config().image_loader();
    for (section, chunk) in chunks {
        loader.feed(*section, chunk)?;
    }
    loader.finish()
}

/// Creates files whose blocks are stored on all three DataNodes. One file is empty, and the rest
/// have one or two blocks.
fn known_files() -> (World, Vec<Block>) {
    let (mut world, mut nodes) = cluster();
    world.mkdirs("/dir");
    world.touch("/dir/empty");
    let mut blocks = Vec::new();
    for index in 0..40 {
        let path = format!("/dir/part-{index}");
        let lengths = [BLOCK, 77];
        let lengths = &lengths[..1 + index % 2];
        blocks.extend(written(&mut world, &mut nodes, &path, lengths).1);
    }
    (world, blocks)
}

/// Builds the first digest report for a DataNode that has these replicas.
pub(crate) fn root_digest_report(id: u128, world: &World, blocks: &[Block]) -> FromNode {
    let mut tree = DigestTree::new(DigestKey::new(&world.ns.config().info));
    blocks.iter().for_each(|block| tree.insert(block));
    FromNode::DigestReport {
        report: DigestReport {
            uuid: DatanodeUuid(id),
            storage: StorageUuid(id),
            report_id: 7,
            includes: 0,
            acknowledged: world.ns.epoch(),
            round: DigestRound::Root {
                replicas: tree.replicas(),
                digest: tree.root(),
            },
            open: Vec::new(),
        },
    }
}

/// Restarts from an image, and checks that one digest from each DataNode confirms all of `replicas`.
pub(crate) fn assert_confirmed_after_restart(
    old: &World,
    nodes: &[Node],
    replicas: &[Block],
) -> World {
    let mut ns = Namesystem::load(
        config(),
        BlockConfig::default(),
        1,
        load(&image(&old.ns)).unwrap(),
    );
    ns.start(old.now);
    let mut world = World::active(ns, 9);
    let holders = |world: &World, block: &Block| world.ns.blocks().holders_of(block.id);
    for id in nodes.iter().map(|it| it.id) {
        let mut held = replicas.to_vec();
        held.retain(|it| holders(old, it).contains(&DatanodeUuid(id)));
        let node = Node::register_without_report(id, &mut world);
        let root = root_digest_report(id, &world, &held);
        assert_in_sync(node.ask(&mut world, root));
    }
    assert!(replicas.iter().all(|it| !holders(&world, it).is_empty()));
    assert_eq!(
        world.ns.blocks().stats().blocks,
        old.ns.blocks().stats().blocks
    );
    world
}

#[test]
fn blocks_get_their_storage_policies_while_they_are_loaded() {
    let (mut old, mut nodes) = cluster();
    let paths = [
        "/user/a/cold",
        "/user/a/own",
        "/user/a/.Trash/Current/f",
        "/hot",
    ];
    let blocks = paths.map(|path| written(&mut old, &mut nodes, path, &[7]).1[0]);
    for (path, policy) in [("/user", "COLD"), ("/user/a/own", "HOT")] {
        old.ok(Request::SetStoragePolicy {
            path: path.into(),
            policy: policy.into(),
        });
    }
    let mut world = assert_confirmed_after_restart(&old, &nodes, &blocks);
    (0..40).for_each(|_| world.advance(1_000));
    assert_eq!(world.ns.blocks().misplaced_blocks(), 1);
}

/// A saved location is not returned to readers until the DataNode's digest report confirms it.
#[test]
fn saved_locations_are_used_once_digests_confirm_them() {
    let (old, blocks) = known_files();
    let chunks = image(&old.ns);
    let side_sections: Vec<Section> = chunks
        .iter()
        .map(|(section, _)| *section)
        .filter(|section| section.is_side())
        .collect();
    assert_eq!(side_sections, [Section::Storages, Section::Locations]);
    let loaded = load(&chunks).unwrap();
    let mut ns = Namesystem::load(config(), BlockConfig::default(), 1, loaded);
    assert_eq!(ns.blocks().unconfirmed(), 3 * blocks.len() as u64);
    ns.start(old.now);
    let mut world = World::active(ns, 9);
    for id in 1..=3 {
        Node::register_without_report(id, &mut world);
    }
    let location_count = |world: &mut World| {
        locate(world, "/dir/part-1", 0, 9_000).blocks[0]
            .locations
            .len()
    };
    assert_eq!(
        location_count(&mut world),
        0,
        "an unconfirmed location was returned to a reader"
    );
    for (id, confirmed) in (1..=3).zip(1..) {
        let root = root_digest_report(id, &world, &blocks);
        let node = Node::silent(id);
        let response = node.ask(&mut world, root);
        assert_in_sync(response);
        assert_eq!(location_count(&mut world), confirmed);
    }
    assert_eq!(world.ns.blocks().unconfirmed(), 0);
    // The location section of the next image is byte-for-byte identical to the original.
    assert_eq!(image(&world.ns).last(), chunks.last());
}

/// The side sections are optional. An image with an unsupported version is rejected.
#[test]
fn image_without_locations_loads() {
    let (old, _) = known_files();
    let mut chunks = image(&old.ns);
    chunks.retain(|(section, _)| !section.is_side());
    load(&chunks).unwrap();
    let mut header = chunks[0].1.to_vec();
    for (version, is_supported) in [(0, false), (header[0], true), (99, false)] {
        header[0] = version;
        chunks[0].1 = header.clone().into();
        assert_eq!(load(&chunks).is_ok(), is_supported, "version {version}");
    }
}

/// Corrupt bytes are either rejected or harmless. They never cause a panic, during or after
/// loading.
#[test]
fn corrupt_locations_are_rejected_or_harmless() {
    let (old, _) = known_files();
    let chunks = image(&old.ns);
    for (index, (section, chunk)) in chunks.iter().enumerate().skip(chunks.len() - 2) {
        let mut rejected = 0;
        for byte in 0..chunk.len() {
            for flip in [1u8, 4, 0x80] {
                let mut bytes = chunk.to_vec();
                bytes[byte] ^= flip;
                let mut flipped = chunks.clone();
                flipped[index].1 = bytes.into();
                match load(&flipped) {
                    Err(_) => rejected += 1,
                    Ok(loaded) => {
                        let mut ns = Namesystem::load(config(), BlockConfig::default(), 1, loaded);
                        ns.start(old.now);
                        assert_eq!(ns.blocks().stats().safe, 0);
                    }
                }
            }
        }
        assert!(rejected > 0 || *section == Section::Storages);
        let mut truncated = chunks.clone();
        truncated[index].1 = chunk.slice(..chunk.len() - 1);
        assert!(
            load(&truncated).is_err(),
            "truncated {section:?} section was accepted"
        );
    }
    let mut without_storages = chunks.clone();
    without_storages.remove(chunks.len() - 2);
    assert!(
        load(&without_storages).is_err(),
        "locations without a storage table were accepted"
    );
    let mut duplicated = chunks.clone();
    duplicated.extend(chunks.last().cloned());
    assert!(load(&duplicated).is_err(), "duplicate files were accepted");
}

/// A saved location is dropped if the DataNode reports deleting the replica before it sends its
/// digest.
#[test]
fn incremental_report_overrides_a_saved_location() {
    let (old, blocks) = known_files();
    let loaded = load(&image(&old.ns)).unwrap();
    let mut ns = Namesystem::load(config(), BlockConfig::default(), 1, loaded);
    ns.start(old.now);
    let mut world = World::active(ns, 9);
    let mut node = Node::register_without_report(1, &mut world);
    node.reports(&mut world, ChangeKind::Deleted, blocks[0]);
    let FromNode::DigestReport { mut report } = root_digest_report(1, &world, &blocks[1..]) else {
        unreachable!()
    };
    report.includes = 1;
    let response = node.ask(&mut world, FromNode::DigestReport { report });
    assert_in_sync(response);
    let live = |block: &Block| world.ns.blocks().stored(block.id).unwrap().live;
    assert_eq!((live(&blocks[0]), live(&blocks[1])), (0, 1));
}
