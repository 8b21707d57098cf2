//! Tests the real `engine/store/record`, which stores small durable records, on a faulty disk. Once
//! a version has been stored or returned by a read, it must never be lost, mixed with another
//! version or reported as unreadable.

use crate::env::SimEnv;
use crate::nemesis::{Fault, Nemesis, repair_all};
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use hadal_env::{Clock, Disk, Env};
use hadal_types::Role;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use store_record::{Contents, PAYLOAD_MAX, Record, RecordError};

/// The `records` scenario.
pub(crate) struct Records;

/// The range of versions that the disk may hold, from the newest version known to be durable to the
/// newest one attempted.
struct Model {
    durable: u64,
    attempted: u64,
    rng: Rng,
}

/// Returns the payload for a version, derived from the version number.
fn payload(version: u64) -> Vec<u8> {
    let mut rng = Stream::Workload.rng(version, version);
    let length = 8 + rng.below(PAYLOAD_MAX as u64 - 7) as usize;
    let mut bytes = version.to_le_bytes().to_vec();
    bytes.resize_with(length, || rng.next_u64() as u8);
    bytes
}

fn check(world: &Handle, model: &mut Model, contents: &Contents) {
    world.count("records opened", 1);
    let found = match contents {
        Contents::Empty => 0,
        Contents::Unreadable => {
            world.violate(
                Invariant::P2,
                format!(
                    "the record is unreadable, but version {} was durable",
                    model.durable
                ),
            );
            return;
        }
        Contents::Present { payload: bytes, .. } => {
            let version = bytes
                .first_chunk()
                .map_or(0, |head| u64::from_le_bytes(*head));
            if *bytes != payload(version) {
                world.violate(
                    Invariant::P5,
                    format!(
                        "the record holds {} bytes that were never stored",
                        bytes.len()
                    ),
                );
            }
            version
        }
    };
    if found < model.durable || found > model.attempted {
        let detail = format!(
            "found version {found}, but the last durable version is {} and the last attempted version is {}",
            model.durable, model.attempted
        );
        world.violate(Invariant::P2, detail);
    }
    // Once a version has been read, it must never be lost.
    model.durable = model.durable.max(found);
}

/// Opens the record, checks it, and stores a series of new versions.
async fn open_and_store(env: &SimEnv, model: &RefCell<Model>) -> Result<(), RecordError> {
    let (world, disk) = (env.world(), env.disk());
    disk.create_dir_all(Path::new("/current")).await?;
    let (mut record, contents) = Record::open(disk, Path::new("/current/promise")).await?;
    check(&world, &mut model.borrow_mut(), &contents);
    loop {
        let (version, wait_ms) = {
            let mut model = model.borrow_mut();
            model.attempted = model.attempted.max(model.durable) + 1;
            (model.attempted, model.rng.below(150))
        };
        record.store(&payload(version)).await?;
        world.count("records stored", 1);
        model.borrow_mut().durable = version;
        env.sleep_until(env.now().after_ms(wait_ms)).await;
        // Reopen the record occasionally to check it. A lost write can only be detected before the
        // next write, and few crashes happen in that window.
        if model.borrow_mut().rng.chance(1, 32) {
            return Ok(());
        }
    }
}

impl Scenario for Records {
    fn name(&self) -> &'static str {
        "records"
    }

    fn planted(&self) -> &'static [&'static str] {
        &[]
    }

    fn finds_disk_bugs(&self) -> &'static [&'static str] {
        &["skip-dir-sync", "skip-dsync", "swallow-write-errors"]
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "records stored",
            "records opened",
            "power failures",
            "disk errors injected",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = run.world(|_| {});
        let rng = world.rng(Stream::Workload, 0);
        let model = Rc::new(RefCell::new(Model {
            durable: 0,
            attempted: 0,
            rng,
        }));
        let shared_model = Rc::clone(&model);
        let start = move |env: SimEnv| -> Pin<Box<dyn Future<Output = ()>>> {
            let model = Rc::clone(&shared_model);
            Box::pin(async move {
                loop {
                    if let Err(error) = open_and_store(&env, &model).await {
                        return env.stop(74, &error.to_string());
                    }
                }
            })
        };
        let node = world.add_node(
            "jn1",
            Role::Journalnode,
            SocketAddr::from(([10, 0, 0, 1], 8485)),
            start,
        );
        world.plant(run.planted, &[node]);
        // Only the disk matters here. The client exists only so that partitions have a second side.
        let bystander = world.add_client("user");
        let faults = [
            Fault::Kill,
            Fault::PowerFailure,
            Fault::PowerFailure,
            Fault::Pause,
            Fault::SlowDisk,
            Fault::DiskErrors,
            Fault::DiskFull,
        ];
        let nemesis = Nemesis::swarm(&world, &[node], &[bystander], &faults);
        world.spawn("nemesis", nemesis.run(world.now() + run.duration));
        world.run_for(run.duration + Duration::from_secs(1));
        let durable_before = model.borrow().durable;
        for _ in 0..60 {
            repair_all(&world, &[node]);
            if world.run_until(Duration::from_secs(1), || {
                model.borrow().durable > durable_before
            }) {
                break;
            }
        }
        if model.borrow().durable <= durable_before {
            world.violate(
                Invariant::P7,
                "nothing was stored for a minute after the last fault",
            );
        }
        run.finish(&world)
    }
}
