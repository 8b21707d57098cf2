//! The `objects` scenario: clients race to publish, update and delete a few objects, and read them
//! slowly, while both nodes and clients die (P17).

mod client;
mod ledger;

use super::audit::Audit;
use super::check::{HEAL_LIMIT, compare_digests};
use super::images::{self, Images};
use super::nodes::{Cluster, Dfs, Settings, datanode_address, datanode_name};
use super::tempo::Intervals;
use super::{FAULTS, blackout, world_of};
use crate::Crash;
use crate::nemesis::{Fault, Nemesis, repair_all};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::Stream;
use crate::scenario::{Run, Scenario};
use client::Client;
use hadal_client_core::FaultClass;
use hadal_env::Expect;
use hadal_proto::admin;
use hadal_proto::client::Request;
use hadal_proto::staging::Condition;
use hadal_types::Role;
use ledger::Ledger;
use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

const BUCKET: &str = "bucket";
const DIRECTORY: &str = "/bucket";
/// The only client that may take snapshots.
const OWNER: &str = "ann";
const GRACE_PERIOD: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Checked = Result<(), Box<dyn Error>>;

/// The `objects` scenario.
pub(crate) struct Objects;

impl Scenario for Objects {
    fn name(&self) -> &'static str {
        "objects"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&[
            "ignore-conditions",
            "publish-into-snapshots",
            "leak-replaced-parts",
            "skip-grace-period",
            "leak-retired-blocks",
        ])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "CreateBucket",
            "DeleteBucket",
            "Stage",
            "Publish",
            "PutDirectory",
            "DeleteObject",
            "SetObjectMetadata",
            "CreateUpload",
            "StagePart",
            "CommitPart",
            "CompleteUpload",
            "AbortUpload",
            "conditional changes won",
            "conditional changes lost",
            "replaced objects read to the end",
            "snapshots taken while staging",
            "object clients killed",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Faults, 1);
        let images = Images::from_rng(&mut rng);
        let settings = Settings {
            tune_namenode: |config| {
                config.namesystem.grace_period_ms = GRACE_PERIOD.as_millis() as u64;
                config.namesystem.lease_soft_limit_ms = 10_000;
                config.namesystem.upload_expiry_ms = 30_000;
            },
            ..Settings::new(images.clone(), Intervals::from_rng(run, &mut rng))
        };
        let cluster = Cluster::start(&world, &mut rng, 2, &settings);
        let ledger = Rc::new(Ledger::new(world.handle()));
        let client_on = |node| Client {
            world: world.handle(),
            dfs: cluster.dfs(&world, node),
            ledger: Rc::clone(&ledger),
        };
        let admin = client_on(cluster.admin);
        eventually(&cluster, &admin, |it| set_up(it.dfs));

        let end = world.now() + run.duration;
        let clients = [OWNER, "bob", "eve"].map(|name| world.add_client(name));
        for node in clients {
            client_on(node).start(node, &mut rng);
        }
        // A jump of the wall clock and a lack of space both rightly end the grace period.
        let mut faults = FAULTS.to_vec();
        faults.retain(|fault| *fault != Fault::WallJump);
        let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &clients, &faults);
        world.spawn("nemesis", nemesis.run(end));
        blackout::start(&world, &cluster, rng.fork(), end);
        let audit = Audit::new(world.handle(), Rc::default(), &cluster.journalnodes);
        let audit = Rc::new(RefCell::new(audit));
        images::start(&world, &cluster, &images, &audit, rng.fork(), end);
        while world.now() <= end && world.violation().is_none() {
            world.run_for(Duration::from_millis(rng.range(100, 8_000)));
            let node = *rng.one_of(&clients);
            world.crash(node, Crash::Process);
            world.restart(node);
            world.count("object clients killed", 1);
            client_on(node).start(node, &mut rng);
        }

        for node in clients {
            world.crash(node, Crash::Process);
        }
        let env = world.env_of(cluster.admin);
        eventually(&cluster, &admin, move |it| {
            let env = env.clone();
            async move {
                for key in it.ledger.keys() {
                    it.read(&key, 0, Duration::ZERO).await?;
                }
                compare_digests(&it.world, &it.dfs, &[0, 1], &env).await;
                Ok(())
            }
        });
        eventually(&cluster, &admin, empty_bucket);
        eventually(&cluster, &admin, |it| check_no_inodes(it.dfs));
        let datanodes = cluster.datanodes.len();
        eventually(&cluster, &admin, move |it| {
            check_no_replicas(it.dfs, datanodes)
        });
        run.finish(&world)
    }
}

/// Runs the world without faults, and repeats `step` until it succeeds.
fn eventually<F>(cluster: &Cluster, admin: &Client, step: impl Fn(Client) -> F + 'static)
where
    F: Future<Output = Checked> + 'static,
{
    let world = &admin.world;
    let outcome = Rc::new(RefCell::new(Checked::Err("no response".into())));
    let (client, latest) = (admin.clone(), Rc::clone(&outcome));
    world.spawn_on(cluster.admin, "object checks", async move {
        while let Err(error) = step(client.clone()).await {
            *latest.borrow_mut() = Err(error);
            client.world.sleep(POLL_INTERVAL).await;
        }
        *latest.borrow_mut() = Ok(());
    });
    let deadline = world.now() + HEAL_LIMIT;
    while world.violation().is_none() {
        repair_all(world, &cluster.daemons());
        world.run_until(POLL_INTERVAL, || outcome.borrow().is_ok());
        match &*outcome.borrow() {
            Ok(()) => return,
            Err(_) if world.now() < deadline => {}
            Err(error) => {
                let statuses = cluster.statuses(world);
                world.violate(
                    Invariant::P17,
                    format!("after {HEAL_LIMIT:?} without faults: {error}; {statuses}"),
                );
            }
        }
    }
}

fn path_of(key: &str) -> String {
    format!("/.reserved/.buckets/{BUCKET}/{key}")
}

async fn set_up(dfs: Dfs) -> Checked {
    let request = Request::CreateBucket {
        name: BUCKET.into(),
        path: DIRECTORY.into(),
        owns_directory: true,
    };
    dfs.call(request).await?;
    dfs.call(Request::SetOwner {
        path: DIRECTORY.into(),
        owner: OWNER.into(),
        group: String::new(),
    })
    .await?;
    dfs.set_permission(DIRECTORY, 0o777).await?;
    Ok(dfs.allow_snapshot(DIRECTORY).await?)
}

/// Deletes every snapshot and object. The implicit directories must disappear with them.
async fn empty_bucket(Client { dfs, ledger, .. }: Client) -> Checked {
    for snapshot in dfs.list(&format!("{DIRECTORY}/.snapshot")).await? {
        dfs.delete_snapshot(DIRECTORY, &snapshot.name).await?;
    }
    for key in ledger.keys().into_iter().chain([client::MARKER.into()]) {
        dfs.objects()
            .delete_object(&path_of(&key), Condition::Any, client::UMASK)
            .await?;
    }
    match dfs.list(DIRECTORY).await?.first() {
        Some(entry) => Err(format!("the bucket still has {entry:?}").into()),
        None => Ok(()),
    }
}

/// Checks that what dead writers staged has expired, and that all grace periods have ended.
async fn check_no_inodes(dfs: Dfs) -> Checked {
    let stats = dfs.fs_stats().await?;
    // The bucket goes last, because its uploads would end with it.
    if stats.inodes > 2 || stats.blocks > 0 {
        return Err(format!("an empty bucket has left {stats:?}").into());
    }
    match dfs
        .call(Request::DeleteBucket {
            name: BUCKET.into(),
            only_name: false,
        })
        .await
    {
        Err(error) if error.class() != Some(FaultClass::NotFound) => Err(error.into()),
        _ => Ok(()),
    }
}

async fn check_no_replicas(dfs: Dfs, datanodes: usize) -> Checked {
    for index in 0..datanodes {
        let expect = Expect::node(Role::Datanode, datanode_name(index));
        let request = admin::Request::Replicas {
            pool: None,
            after: 0,
            limit: 3,
        };
        match dfs
            .admin(datanode_address(index), &expect, &request)
            .await?
        {
            admin::Response::Replicas { replicas, .. } if replicas.is_empty() => {}
            other => return Err(format!("{} still has {other:?}", datanode_name(index)).into()),
        }
    }
    Ok(())
}
