//! Tests for writing and reading erasure-coded files.

use super::*;
use hadal_client_core::{AddedPolicy, EcChoice, LocatedBlock, PolicySpec, PolicyState};
use hadal_env::within;
use hadal_proto::erasure::LocatedGroup;

/// Neither a multiple of the checksum chunk nor a divisor of the block size.
const CELL: u64 = 5 << 10;
const STRIPE: u64 = 3 * CELL;
const GROUP: u64 = BLOCK / CELL * STRIPE;

/// Starts a cluster in which new files are striped with RS-3-2.
fn start(seed: u64, datanodes: usize) -> Cluster {
    let cluster = Cluster::start(seed, datanodes);
    cluster.run(|Scene { dfs, .. }| async move {
        let spec = PolicySpec {
            codec: "rs".into(),
            data: 3,
            parity: 2,
            cell_size: CELL as u32,
        };
        let added = dfs
            .add_ec_policies(vec![spec])
            .await
            .expect("add the policy");
        let [AddedPolicy::Added { policy }] = added[..] else {
            panic!("the policy was rejected: {added:?}");
        };
        let name = policy.to_string();
        let enabled = dfs.set_ec_policy_state(&name, PolicyState::Enabled).await;
        enabled.expect("enable the policy");
        dfs.set_ec_policy("/", &name).await.expect("set the policy");
    });
    cluster
}

async fn first_group(scene: &Scene, path: &str) -> (LocatedBlock, Box<LocatedGroup>) {
    let located = scene.dfs.locations(path, 0, 1).await;
    let located = located.expect("get the block locations");
    let mut block = located
        .blocks
        .into_iter()
        .chain(located.tail)
        .next()
        .expect("the file has a group");
    let group = block.group.take().expect("the block has a group");
    (block, group)
}

async fn kill_members(scene: &Scene, path: &str, indices: &[u8]) {
    let (_, group) = first_group(scene, path).await;
    for index in indices {
        let member = group.members.iter().find(|it| it.index == *index);
        let name = &member.expect("the member has a location").target.name;
        let node = scene.env.world().node(name).expect("the DataNode exists");
        scene.kill(node).await;
    }
}

#[test]
fn damaged_member_is_remembered_across_a_power_failure() {
    start(40, 5).run(|scene| async move {
        let data = content(GROUP, 40);
        scene.make("/f", &data).await;
        scene.wait(10_000).await;
        let (mut block, group) = first_group(&scene, "/f").await;
        block.block = group.group.member(0);
        scene
            .corrupt_replica(&group.members[0].target.name, &block)
            .await;
        // With two more members down, the damaged one cannot be rebuilt.
        kill_members(&scene, "/f", &[3, 4]).await;
        scene.suspect(&block, &group.members[0].target.name).await;
        assert_eq!(first_group(&scene, "/f").await.0.corrupt_replicas, 1);
        scene.cycle_power().await;
        scene.wait(60_000).await;
        kill_members(&scene, "/f", &[3, 4]).await;
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn group_whose_members_are_damaged_in_different_stripes_stays_readable() {
    start(41, 5).run(|scene| async move {
        let data = content(GROUP, 41);
        scene.make("/f", &data).await;
        scene.wait(10_000).await;
        let (mut block, group) = first_group(&scene, "/f").await;
        for member in &group.members[..3] {
            block.block = group.group.member(member.index);
            scene
                .corrupt_byte(
                    &member.target.name,
                    &block,
                    u64::from(member.index) * 3 * CHUNK,
                )
                .await;
        }
        scene.suspect(&block, &group.members[2].target.name).await;
        scene.wait(20_000).await;
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn awkward_lengths_are_readable_with_up_to_two_dead_datanodes() {
    start(1, 5).run(|scene| async move {
        let boundaries = [
            1,
            CELL,
            2 * CELL,
            STRIPE,
            STRIPE + CELL,
            GROUP,
            2 * GROUP + CELL,
        ];
        let mut files = Vec::new();
        for length in boundaries.into_iter().flat_map(|at| at - 1..at + 2) {
            let (path, data) = (format!("/f{length}"), content(length, length));
            let options = CreateOptions {
                first_block: length.is_multiple_of(2),
                ..CreateOptions::default()
            };
            let mut file = scene.dfs.create(&path, &options).await.expect("create");
            for part in data.chunks(12_345) {
                file.write_all(part).await.expect("write the file");
            }
            file.close().await.expect("close the file");
            assert!(scene.read(&path).await == data, "{path}");
            files.push((path, data));
        }
        scene.wait(1_000).await;
        let largest = &files[files.len() - 1].0;
        let checksum = scene.dfs.file_checksum(largest).await.expect("checksum");
        for node in &scene.datanodes[..2] {
            scene.kill(*node).await;
            for (path, data) in &files {
                assert!(scene.read(path).await == *data, "{path}");
            }
        }
        let degraded = scene.dfs.file_checksum(largest).await.expect("checksum");
        assert_eq!(degraded, checksum);
    });
}

#[test]
fn seeks_and_limits_work_across_an_appended_group() {
    start(2, 5).run(|scene| async move {
        let data = content(2 * GROUP, 2);
        let (before, after) = data.split_at((STRIPE + CELL + 7) as usize);
        scene.make("/f", before).await;
        let options = AppendOptions { new_block: true };
        let mut file = scene.dfs.append("/f", &options).await.expect("append");
        file.write_all(after).await.expect("write the file");
        file.close().await.expect("close the file");
        scene.wait(1_000).await;
        let mut rng = Stream::Schedule.rng(2, 0);
        for round in 0..40 {
            if round == 10 {
                kill_members(&scene, "/f", &[0, 2]).await;
            }
            let mut file = scene.dfs.open("/f").await.expect("open the file");
            let end = rng.range(1, 2 * GROUP);
            file.limit(end);
            for _ in 0..5 {
                file.seek(rng.range(0, end - 1));
                let expected = &data[file.position() as usize..];
                let bytes = file.read_chunk().await.expect("read the file");
                assert!(bytes.is_some_and(|bytes| expected.starts_with(&bytes)));
            }
            let expected = &data[file.position() as usize..end as usize];
            assert!(file.read_to_end().await.expect("read the file") == expected);
        }
    });
}

#[test]
fn losing_three_members_is_a_clear_error() {
    start(3, 5).run(|scene| async move {
        scene.make("/lost", &content(GROUP, 3)).await;
        scene.wait(1_000).await;
        let group = first_group(&scene, "/lost").await.0.block.to_string();
        kill_members(&scene, "/lost", &[0, 1, 4]).await;
        let mut file = scene.dfs.open("/lost").await.expect("open the file");
        let error = file.read_to_end().await.expect_err("the group is lost");
        for part in ["/lost", group.as_str(), "[0, 1, 4]"] {
            assert!(error.to_string().contains(part), "{error}");
        }
    });
}

#[test]
fn corrupt_member_is_decoded_and_reported() {
    start(4, 5).run(|scene| async move {
        let data = content(GROUP, 4);
        scene.make("/f", &data).await;
        scene.wait(1_000).await;
        let (mut block, located) = first_group(&scene, "/f").await;
        block.block = located.group.member(1);
        scene
            .corrupt_replica(&located.members[1].target.name, &block)
            .await;
        let mut file = scene.dfs.open("/f").await.expect("open the file");
        file.limit(STRIPE);
        assert!(file.read_to_end().await.expect("read the file") == data[..STRIPE as usize]);
        for _ in 0..1_000 {
            if first_group(&scene, "/f").await.0.corrupt_replicas == 1 {
                return;
            }
            scene.wait(10).await;
        }
        panic!("the member was never marked as corrupt");
    });
}

#[test]
fn writer_continues_only_while_the_group_has_redundancy() {
    for (seed, dead) in [(5, vec![1]), (6, vec![4]), (7, vec![0, 3])] {
        start(seed, 5).run(move |scene| async move {
            let data = content(2 * GROUP + 1, seed);
            let (before, after) = data.split_at(2 * STRIPE as usize);
            let mut file = scene.create("/f", None).await;
            file.write_all(before).await.expect("write the file");
            kill_members(&scene, "/f", &dead).await;
            let written = file.write_all(after).await;
            if dead.len() == 1 {
                written.expect("write the file");
                file.close().await.expect("close the file");
                assert!(scene.read("/f").await == data);
            } else {
                let error = written.expect_err("only three members are left");
                assert!(error.to_string().contains("redundancy"), "{error}");
            }
        });
    }
}

#[test]
fn writer_replaces_a_group_that_was_allocated_on_dead_datanodes() {
    start(8, 7).run(|scene| async move {
        let options = CreateOptions {
            first_block: true,
            ..CreateOptions::default()
        };
        let mut file = scene.dfs.create("/f", &options).await.expect("create");
        kill_members(&scene, "/f", &[0, 4]).await;
        let data = content(STRIPE, 8);
        file.write_all(&data).await.expect("write the file");
        assert_eq!(file.pipeline_nodes().len(), 5);
        file.close().await.expect("close the file");
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn flush_is_refused_without_harming_the_stream() {
    start(9, 5).run(|scene| async move {
        let data = content(GROUP + STRIPE + 1, 9);
        let mut file = scene.create("/f", None).await;
        file.write_all(&data).await.expect("write the file");
        for refused in [file.hflush().await, file.hsync().await] {
            let class = refused.expect_err("the file is striped").class();
            assert_eq!(class, Some(FaultClass::Unsupported));
        }
        assert!(scene.read("/f").await == data[..GROUP as usize]);
        file.close().await.expect("close the file");
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn canceled_writes_lose_nothing() {
    start(10, 5).run(|scene| async move {
        let data = content(8 * GROUP + 1, 10);
        let mut file = scene.create("/f", None).await;
        for limit_ms in 0..30 {
            let rest = &data[file.position() as usize..];
            if let Some(written) = within(&scene.env, limit_ms, file.write_all(rest)).await {
                written.expect("write the file");
            }
        }
        let rest = &data[file.position() as usize..];
        file.write_all(rest).await.expect("write the file");
        file.close().await.expect("close the file");
        assert!(scene.read("/f").await == data);
    });
}

#[test]
fn open_reader_survives_conversion_and_the_loss_of_a_holder() {
    start(11, 5).run(|scene| async move {
        let data = content(3 * BLOCK, 11);
        let options = CreateOptions {
            ec_policy: Some(EcChoice::Replicated),
            ..CreateOptions::default()
        };
        let mut file = scene.dfs.create("/f", &options).await.expect("create");
        file.write_all(&data).await.expect("write the file");
        file.close().await.expect("close the file");
        let mut reader = scene.dfs.open("/f").await.expect("open the file");
        for attempt in 0.. {
            let progress = scene.dfs.convert("/f", Some("RS-3-2-5k")).await;
            if progress.expect("convert the file").done == 3 * BLOCK {
                break;
            }
            assert!(attempt < 300, "the conversion did not finish");
            scene.wait(1_000).await;
        }
        // Let the DataNodes delete the excess replicas.
        scene.wait(30_000).await;
        kill_members(&scene, "/f", &[1]).await;
        assert!(reader.read_to_end().await.expect("read the file") == data);
        assert!(scene.read("/f").await == data);
    });
}

/// The group can spare one member. The writer waits for each of the others to restart.
#[test]
fn open_group_survives_a_restart_of_every_datanode() {
    start(90, 5).run(|scene| async move {
        let (world, data) = (scene.env.world(), content(GROUP - 1, 90));
        let mut parts = data.chunks(2 * STRIPE as usize);
        let mut file = scene.create("/f", None).await;
        for (&node, part) in scene.datanodes.iter().zip(&mut parts) {
            file.write_all(part).await.expect("write the file");
            while !scene.datanodes.iter().all(|it| world.is_up(*it)) {
                scene.wait(3_000).await;
            }
            world.terminate(node);
            while world.is_up(node) {
                scene.wait(100).await;
            }
            world.at(Duration::from_secs(2), move |world| world.restart(node));
        }
        for part in parts {
            file.write_all(part).await.expect("write the file");
        }
        file.close().await.expect("close the file");
        assert!(scene.read("/f").await == data);
    });
}
