//! The `tiers` scenario: storage types that fill up, and the trash, under random faults (P15).
//!
//! Files have one replica, so they are never repaired. They are written to ARCHIVE, and renames ask
//! for more of them on SSD than it can hold. Only moves can therefore fill SSD. Nothing belongs on
//! DISK, which is where the policy of the trash would put a deleted file.
//!
//! A DataNode diverts a write to another type if the requested one is unavailable. The scenario
//! therefore breaks no disks, and writes only while ARCHIVE has room.

use super::images::Images;
use super::nodes::{BLOCK_BYTES, Cluster, Dfs, Settings};
use super::tempo::Intervals;
use super::tokens::heal_until;
use super::{FAULTS, namenodes, world_of};
use crate::daemons::{self, SUPERUSER, datanode_address, datanode_name};
use crate::nemesis::{Fault, Nemesis};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use hadal_client_core::{ClientError, CreateOptions, StoragePolicy, StorageType};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const DATANODES: usize = 2;
const VOLUME_BYTES: u64 = 16 * BLOCK_BYTES;
const RESERVE_PERCENT: u32 = 40;
const RESERVE_BYTES: u64 = VOLUME_BYTES * RESERVE_PERCENT as u64 / 100;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The `tiers` scenario.
pub(crate) struct Tiers;

impl Scenario for Tiers {
    fn name(&self) -> &'static str {
        "tiers"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&["fill-tiers", "move-trashed-blocks"])
    }

    fn floors(&self) -> &'static [&'static str] {
        &["full tiers seen", "files trashed", "files restored"]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Faults, 1);
        let settings = Settings {
            datanodes: (DATANODES as u64, DATANODES as u64),
            tune_datanode: |_, config| {
                daemons::use_all_storage_types(config);
                config.store.capacity_bytes = VOLUME_BYTES;
            },
            tune_namenode: |config| {
                config.blocks.move_reserve_percent = RESERVE_PERCENT;
                config.namesystem.trash_interval_ms = Some(10_000);
            },
            ..Settings::new(Images::regular(), Intervals::from_rng(run, &mut rng))
        };
        let cluster = Cluster::start(&world, &mut rng, namenodes(run), &settings);
        let (dfs, is_ready) = (cluster.admin_dfs(&world), Rc::new(Cell::new(false)));
        let workload = work(world.handle(), dfs.clone(), Rc::clone(&is_ready));
        world.spawn_on(cluster.admin, "tier workload", workload);
        if heal_until(&world, &cluster, || is_ready.get()) {
            for index in 0..DATANODES {
                let check = check_volumes(world.handle(), dfs.clone(), index);
                world.spawn_on(cluster.admin, "volume check", check);
            }
            let mut faults = FAULTS.to_vec();
            faults
                .retain(|it| !matches!(it, Fault::HungDisk | Fault::DiskFull | Fault::DiskErrors));
            let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &[cluster.admin], &faults);
            world.spawn("nemesis", nemesis.run(world.now() + run.duration));
            world.run_for(run.duration);
        }
        run.finish(&world)
    }
}

async fn work(world: Handle, dfs: Dfs, is_ready: Rc<Cell<bool>>) {
    while set_up(&dfs).await.is_err() {
        world.sleep(POLL_INTERVAL).await;
    }
    is_ready.set(true);
    let mut rng = world.rng(Stream::Workload, 0);
    for number in 0..u64::MAX {
        // The invariant holds whichever calls take effect.
        if let Ok(event) = step(&dfs, &mut rng, number).await {
            world.count(event, 1);
        }
        world.sleep(POLL_INTERVAL).await;
    }
}

async fn set_up(dfs: &Dfs) -> Result<(), ClientError> {
    for (path, policy) in [
        ("/cold", StoragePolicy::Cold),
        ("/fast", StoragePolicy::AllSsd),
    ] {
        dfs.mkdirs(path, 0o755, true).await?;
        dfs.set_storage_policy(path, policy).await?;
    }
    Ok(())
}

async fn has_archive_space(dfs: &Dfs) -> Result<bool, ClientError> {
    for index in 0..DATANODES {
        let info = dfs
            .datanode_info(datanode_address(index), Some(&datanode_name(index)))
            .await?;
        let mut reports = info.volumes.iter().map(|it| &it.report);
        if !reports
            .any(|it| it.storage_type == StorageType::Archive && it.remaining >= 4 * BLOCK_BYTES)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes one random change, and returns the event to count.
async fn step(dfs: &Dfs, rng: &mut Rng, number: u64) -> Result<&'static str, ClientError> {
    let directory = ["/cold", "/fast"][rng.below(2) as usize];
    let files = dfs.list(directory).await?;
    if rng.below(4) > 0 && has_archive_space(dfs).await? {
        let path = format!("/cold/{number}");
        let options = CreateOptions {
            replication: Some(1),
            ..CreateOptions::default()
        };
        let mut file = dfs.create(&path, &options).await?;
        file.write_all(&vec![7; 2 * BLOCK_BYTES as usize]).await?;
        file.close().await?;
        if rng.below(4) > 0 {
            dfs.rename(&path, &format!("/fast/{number}"), false).await?;
        }
        return Ok("files written");
    }
    if files.is_empty() {
        return Ok("idle steps");
    }
    let name = &files[rng.below(files.len() as u64) as usize].name;
    let (trash, path) = (dfs.trash(SUPERUSER), format!("{directory}/{name}"));
    trash.put(&path).await?;
    if rng.below(3) > 0 {
        return Ok("files trashed");
    }
    trash.restore(&path).await?;
    Ok("files restored")
}

/// Asks a DataNode what its volumes hold, for as long as the run lasts.
async fn check_volumes(world: Handle, dfs: Dfs, index: usize) {
    let name = datanode_name(index);
    loop {
        world.sleep(POLL_INTERVAL).await;
        let Ok(info) = dfs
            .datanode_info(datanode_address(index), Some(&name))
            .await
        else {
            continue;
        };
        for report in info.volumes.iter().map(|it| &it.report) {
            let free = VOLUME_BYTES.saturating_sub(report.used);
            match report.storage_type {
                StorageType::Disk if report.blocks > 0 => {
                    world.violate(
                        Invariant::P15,
                        format!("deleted data moved to DISK on {name}"),
                    );
                }
                // A NameNode counts neither checksums nor the moves that its predecessor started.
                StorageType::Ssd if free < RESERVE_BYTES / 2 => {
                    let message = format!("moves left only {free} bytes of SSD on {name}");
                    world.violate(Invariant::P15, message);
                }
                StorageType::Ssd if free < RESERVE_BYTES + BLOCK_BYTES => {
                    world.count("full tiers seen", 1)
                }
                _ => {}
            }
        }
    }
}
