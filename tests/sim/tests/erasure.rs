//! Scripted runs with RS-3-2 and no random faults. The model checks them like any other run.

use hadal_proto::client::{Request, Response};
use sim::NodeId;
use sim::erasure::{
    BLOCK_BYTES, COLD, Flaw, MANUAL, Owner, STRIPED, Testbed, Timers, layout_of, rack_name,
    run_script,
};
use snapshot_model::Checked;
use std::time::Duration;

/// Almost fills a group.
const LENGTH: u64 = 3 * BLOCK_BYTES - 100;
/// Enough polls for any conversion to finish.
const POLLS: u32 = 60;

fn run(script: impl AsyncFnOnce(&Testbed, &mut Owner) -> Checked + 'static) {
    run_with(0, Timers::Quick, script);
}

fn run_with(
    seed: u64,
    timers: Timers,
    script: impl AsyncFnOnce(&Testbed, &mut Owner) -> Checked + 'static,
) {
    run_script(
        seed,
        timers,
        Box::new(|bed, owner| Box::pin(script(bed, owner))),
    );
}

/// Returns the DataNodes that hold some members of a file's first group.
fn holders(bed: &Testbed, path: &str, indices: &[u8]) -> Vec<NodeId> {
    let model = bed.model();
    let group = model.groups_of(path).remove(0);
    indices
        .iter()
        .flat_map(|it| model.holders(group.member(*it)))
        .collect()
}

fn lose_disks(bed: &Testbed, path: &str, indices: &[u8]) {
    for node in holders(bed, path, indices) {
        bed.model().lose_disk(node);
    }
}

/// Waits until every file is in perfect condition, and reads them all.
async fn assert_heals(bed: &Testbed) -> Checked {
    let intact = bed.settle().await?;
    assert_eq!(intact, bed.paths("/"));
    bed.read_all(&intact).await
}

async fn check_listed_as_corrupt(bed: &Testbed, file: &str) -> Checked {
    let mut cookie = 0;
    loop {
        let path = "/".to_owned();
        match bed
            .call(Request::ListCorruptFileBlocks { path, cookie })
            .await?
        {
            Response::CorruptFiles { paths, .. } if paths == [file] => return Ok(()),
            Response::CorruptFiles { cookie: next, .. } if next != cookie => cookie = next,
            other => return Err(format!("{file} is not listed as corrupt: {other:?}")),
        }
    }
}

#[test]
fn groups_are_rebuilt_after_m_losses() {
    run(async |bed, owner| {
        for length in [1, 1023, 1024, 1025, 3072, 3073, 3 * BLOCK_BYTES + 1] {
            owner.create(STRIPED, length, true).await?;
        }
        let path = owner.create(STRIPED, LENGTH, true).await?;
        for indices in [[0, 1], [2, 3], [3, 4]] {
            assert_heals(bed).await?;
            lose_disks(bed, &path, &indices);
            bed.read_all(&bed.paths("/")).await?;
        }
        assert_heals(bed).await
    });
}

#[test]
fn forged_parity_is_repaired() {
    run(async |bed, owner| {
        let path = owner.create_flawed(LENGTH, Flaw::ForgedParity).await?;
        assert!(bed.model().has_forgery(&path));
        assert_heals(bed).await?;
        assert!(!bed.model().has_forgery(&path));
        lose_disks(bed, &path, &[0, 4]);
        assert_heals(bed).await
    });
}

#[test]
fn lost_data_is_not_rebuilt_from_forged_parity() {
    run(async |bed, owner| {
        let path = owner.create_flawed(LENGTH, Flaw::ForgedParity).await?;
        let group = bed.model().groups_of(&path).remove(0);
        assert!(bed.model().try_corrupt(&group, 0));
        assert_heals(bed).await
    });
}

#[test]
fn nothing_is_rebuilt_if_parity_disagrees_and_no_fingerprint_decides() {
    run(async |bed, owner| {
        let path = owner
            .create_flawed(LENGTH, Flaw::ForgedParityAndNoFirstBlock)
            .await?;
        assert!(bed.settle().await?.is_empty());
        let read = async { bed.dfs.open(&path).await?.read_to_end().await };
        assert!(read.await.is_err(), "readers must not use the parity");
        // The NameNode keeps withholding the good parity after the forged block is lost, and the
        // model must allow for that.
        let group = bed.model().groups_of(&path).remove(0);
        let forged = bed.model().disks_with(group.member(3));
        for node in forged {
            bed.model().lose_disk(node);
        }
        assert!(!bed.model().has_forgery(&path));
        assert!(bed.model().may_be_unreadable(&path));
        bed.read_all(&[path]).await
    });
}

#[test]
fn file_without_parity_is_recovered_and_gains_redundancy() {
    run(async |bed, owner| {
        owner.create_flawed(LENGTH, Flaw::NoParity).await?;
        assert_heals(bed).await
    });
}

#[test]
fn losing_more_than_m_members_is_reported_and_the_rest_are_kept() {
    run(async |bed, owner| {
        let path = owner.create(STRIPED, LENGTH, true).await?;
        assert_heals(bed).await?;
        lose_disks(bed, &path, &[0, 1, 3]);
        bed.eventually(|| check_listed_as_corrupt(bed, &path))
            .await?;
        let error = bed.read(&bed.dfs, &path, 0).await.unwrap_err().to_string();
        assert!(error.contains(&path) && error.contains("blk_-"), "{error}");
        // The survivors must outlast a full block report and several scans.
        bed.world.sleep(Duration::from_secs(70)).await;
        for index in [2, 4] {
            assert!(!holders(bed, &path, &[index]).is_empty());
        }
        Ok(())
    });
}

#[test]
fn converted_file_can_be_read_degraded_changed_and_restored() {
    async fn encode(bed: &Testbed, owner: &mut Owner, path: &str) -> Checked {
        owner.convert(path, true, POLLS).await?;
        assert_eq!(bed.model().groups_of(path).len(), 2);
        assert_heals(bed).await
    }
    run(async |bed, owner| {
        let length = 3 * BLOCK_BYTES + LENGTH;
        let path = owner.create(MANUAL, length, true).await?;
        encode(bed, owner, &path).await?;
        for node in holders(bed, &path, &[0, 2]) {
            bed.kill(node);
        }
        bed.read_all(&bed.paths("/")).await?;
        bed.killed.borrow_mut().clear();
        assert_heals(bed).await?;
        owner.append(&path, 50).await?;
        encode(bed, owner, &path).await?;
        owner.truncate(&path, length - 1000).await?;
        encode(bed, owner, &path).await?;
        owner.convert(&path, false, POLLS).await?;
        assert!(bed.model().groups_of(&path).is_empty());
        assert_heals(bed).await
    });
}

#[test]
fn rule_converts_cold_files_unless_they_are_too_small() {
    run(async |bed, owner| {
        let small = owner.create(COLD, 100, true).await?;
        let large = owner.create(COLD, LENGTH, true).await?;
        bed.eventually(|| {
            let group = bed.model().groups_of(&large).pop();
            std::future::ready(group.ok_or_else(|| format!("{large} is still replicated")))
        })
        .await?;
        assert_heals(bed).await?;
        assert!(bed.model().groups_of(&small).is_empty());
        Ok(())
    });
}

#[test]
fn decommissioning_moves_members_to_other_datanodes() {
    run(async |bed, owner| {
        let striped = owner.create(STRIPED, LENGTH, true).await?;
        let converted = owner.create(MANUAL, LENGTH, true).await?;
        owner.convert(&converted, true, POLLS).await?;
        for path in [striped, converted] {
            assert_heals(bed).await?;
            let name = bed.world.name(holders(bed, &path, &[0])[0]);
            bed.excluded().insert(name);
            assert_heals(bed).await?;
            // Recommissioning leaves two copies of each member that was moved.
            bed.excluded().clear();
        }
        assert_heals(bed).await
    });
}

#[test]
fn converted_file_can_be_changed_before_its_datanodes_are_declared_dead() {
    for appends in [true, false] {
        run_with(0, Timers::Production, async move |bed, owner| {
            let path = owner.create(MANUAL, LENGTH, true).await?;
            owner.convert(&path, true, POLLS).await?;
            assert_heals(bed).await?;
            bed.kill(holders(bed, &path, &[2])[0]);
            if appends {
                bed.kill(holders(bed, &path, &[3])[0]);
                owner.append(&path, 50).await?;
            } else {
                let group = bed.model().groups_of(&path).remove(0);
                assert!(bed.model().try_corrupt(&group, 0));
                owner.truncate(&path, LENGTH - 50).await?;
            }
            bed.read_all(&[path]).await?;
            bed.killed.borrow_mut().clear();
            assert_heals(bed).await
        });
    }
}

#[test]
fn converted_file_can_be_read_without_the_larger_of_two_racks() {
    // With this seed, the third DataNode has a rack to itself.
    const SEED: u64 = 10;
    run_with(SEED, Timers::Quick, async |bed, owner| {
        let path = owner.create(MANUAL, LENGTH, true).await?;
        owner.convert(&path, true, POLLS).await?;
        bed.excluded().insert(bed.world.name(bed.datanodes()[2]));
        assert_heals(bed).await?;
        for (index, node) in bed.datanodes().iter().enumerate() {
            if !rack_name(layout_of(SEED), index).ends_with("/rack1") {
                bed.kill(*node);
            }
        }
        let paths = [path];
        bed.eventually(|| bed.read_all(&paths)).await?;
        bed.killed.borrow_mut().clear();
        Ok(())
    });
}
