//! Tests for the calls that treat a striped group as a whole: checksums and block recovery.

use super::scene::{Plan, Scene, block};
use hadal_proto::datanode::{Action, RecoveryWork};
use hadal_proto::erasure::{BlockGroup, Codec, EcPolicy, GroupHealth, LocatedGroup, LocatedMember};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{BlockChecksumKind, Request, Response, WriteStage};
use hadal_types::{BlockId, CrcType, GenerationStamp, WriterCrc};

const GROUP: BlockId = BlockId(7).to_group();
const LENGTH: u64 = 7_000;

fn data() -> Vec<u8> {
    (0..LENGTH).map(|at| (at % 251) as u8).collect()
}

fn data_block(index: u8) -> Vec<u8> {
    let data = data();
    let cells = data.chunks(1024).skip(index.into()).step_by(3);
    cells.flatten().copied().collect()
}

/// Writes the three data blocks of a group, but no parity.
fn write_group(scene: &Scene, final_kind: FrameKind) -> LocatedGroup {
    let policy = EcPolicy::new(64, Codec::Rs, 3, 2, 1024).unwrap();
    let mut members = Vec::new();
    for index in 0..3 {
        let (member, node) = (block(GROUP.internal(index).0, 1, 0), usize::from(index));
        drop(scene.begin(member, &[node], &data_block(index), final_kind));
        members.push(LocatedMember {
            index,
            target: scene.target(node),
        });
    }
    LocatedGroup {
        group: BlockGroup::striped(block(GROUP.0, 1, LENGTH), policy),
        members,
        health: GroupHealth::Unverified,
    }
}

fn scene_with(crc_type: CrcType) -> Scene {
    let scene = Scene::ready(&Plan::new(3));
    scene.writer_crc.set(Some(WriterCrc {
        crc_type,
        bytes_per_crc: 512,
    }));
    scene
}

fn checksum(scene: &Scene, request: Request) -> Vec<u8> {
    match scene.call(0, request) {
        Ok(Response::Checksum { checksum }) => checksum.value.to_vec(),
        other => panic!("{other:?}"),
    }
}

fn group_checksum(
    scene: &Scene,
    group: &LocatedGroup,
    length: u64,
    kind: BlockChecksumKind,
) -> Vec<u8> {
    let request = Request::GetGroupChecksum {
        pool: scene.pool.borrow().clone(),
        group: Box::new(group.clone()),
        length,
        kind,
        token: Default::default(),
    };
    checksum(scene, request)
}

#[test]
fn composite_crc_is_the_same_for_striped_and_replicated_data() {
    let kind = BlockChecksumKind::CompositeCrc;
    for crc_type in [CrcType::Crc32, CrcType::Crc32c] {
        let scene = scene_with(crc_type);
        let group = write_group(&scene, FrameKind::Finish);
        scene.put(block(1, 1, 0), &data(), &[0]);
        for length in [0, 1, 1_023, 1_024, 1_025, 3_071, 3_072, 3_073, LENGTH] {
            let replicated = Request::GetBlockChecksum {
                pool: scene.pool.borrow().clone(),
                block: block(1, 1, length),
                kind,
                token: Default::default(),
            };
            assert_eq!(
                group_checksum(&scene, &group, length, kind),
                checksum(&scene, replicated),
                "{crc_type} of {length} bytes"
            );
        }
    }
}

#[test]
fn group_md5_covers_only_the_blocks_in_range() {
    let scene = scene_with(CrcType::Crc32);
    let group = write_group(&scene, FrameKind::Finish);
    for (length, md5) in [
        (0, 0x454b_7d1c_8eec_2b86_ac4b_00b1_97ef_dbf4),
        (1024, 0x943a_1f4c_2a5c_77c1_dea0_707a_58a8_fb08),
        (1025, 0x940a_45c1_ac32_9b05_9b4b_35b2_88de_0f37),
        (7000, 0xc524_e353_9b0d_8995_e772_7a95_e60b_eb37),
    ] {
        let found = group_checksum(&scene, &group, length, BlockChecksumKind::Md5OfCrcs);
        assert_eq!(found, u128::to_be_bytes(md5), "{length} bytes");
    }
}

#[test]
fn recovery_truncates_members_to_whole_stripes() {
    let scene = Scene::ready(&Plan::new(3));
    let group = write_group(&scene, FrameKind::Flush);
    let work = vec![RecoveryWork {
        block: block(GROUP.0, 1, 0),
        recovery_id: GenerationStamp(9),
        locations: Vec::new(),
        has_missing_member: false,
        with_all_disks: Vec::new(),
        truncate_to: None,
        upgrade: None,
        source: None,
        foreign: Vec::new(),
        group: Some(Box::new(group)),
        pipeline: None,
    }];
    scene.namenodes[0].queue_command("dn1", 1, 1, Action::RecoverBlock { work });
    scene.until("the recovery is committed", |scene| {
        scene.namenodes[0].count("dn1", "CommitBlockSynchronization") > 0
    });
    for index in 0..3 {
        let (id, node) = (GROUP.internal(index).0, usize::from(index));
        assert_eq!(scene.replica(node, id).unwrap().block, block(id, 9, 2_048));
        assert_eq!(scene.read(node, id).unwrap(), data_block(index)[..2_048]);
    }
}

#[test]
fn client_that_ignores_striping_is_refused() {
    let scene = Scene::ready(&Plan::new(2));
    let opened = scene.open(block(GROUP.0, 1, 0), WriteStage::Create, &[0, 1]);
    assert!(opened.is_err_and(|fault| fault.message.contains("supports striping")));
    assert!(scene.replicas(0).is_empty());
}
