//! The `zones` scenario: creates in encryption zones, while nodes and the KMS fail (P16).
//!
//! The clients make their calls by hand, so that they can also retry one whose reply did arrive,
//! and compare the two replies.

mod kms;

use super::audit::Audit;
use super::images::{self, Images};
use super::nodes::{BLOCK_BYTES, Cluster, Settings, namenode_address, namenode_name};
use super::tempo::Intervals;
use super::tokens::heal_until;
use super::{FAULTS, blackout, world_of};
use crate::Crash;
use crate::env::SimEnv;
use crate::nemesis::{Fault, Nemesis};
use crate::node::NodeId;
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use futures_util::future::{join, join_all};
use hadal_env::{Expect, Net, Runtime, within};
use hadal_proto::FaultClass;
use hadal_proto::client::{ClientCall, ClientProtocol, FileStatus, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{CallId, ClientId, Role, TxId};
use kms::{EXPIRY, Health, Kms, TIMEOUT};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The top-level directories that are zones. Each has a key with the same name.
const ZONES: [&str; 2] = ["a", "b"];
const NAMENODES: usize = 2;
const WRITERS: usize = 3;
/// Shorter than the KMS's timeout, so that a retry can arrive while the first attempt is held.
const ATTEMPT_MS: u64 = 3_000;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The `zones` scenario.
pub(crate) struct Zones;

impl Scenario for Zones {
    fn name(&self) -> &'static str {
        "zones"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&[
            "forget-keys-on-replay",
            "reuse-file-keys",
            "keep-expired-keys",
        ])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "CreateEncryptionZone",
            "creates retried across a failover",
            "encrypted files overwritten",
            "failed key fetches",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Faults, 1);
        let (images, kms) = (Images::from_rng(&mut rng), Rc::new(Kms::default()));
        let settings = Settings {
            kms: Rc::clone(&kms).start(&world, rng.fork()),
            tune_namenode: |config| {
                config.namesystem.key_provider_uri = "kms://http@kms/kms".into()
            },
            ..Settings::new(images.clone(), Intervals::from_rng(run, &mut rng))
        };
        let cluster = Cluster::start(&world, &mut rng, NAMENODES, &settings);
        let workload = Rc::new(Workload {
            world: world.handle(),
            env: world.env_of(cluster.admin),
            namenodes: cluster.namenodes.clone(),
            kms,
            phase: Cell::new(Phase::Scripted),
            calls: Cell::new(0),
            active: Cell::new(0),
            files: RefCell::default(),
            used_ivs: RefCell::default(),
        });
        world.spawn_on(cluster.admin, "zone workload", Rc::clone(&workload).run());
        if !heal_until(&world, &cluster, || workload.phase.get() == Phase::Faults) {
            return run.finish(&world);
        }

        let end = world.now() + run.duration;
        // The retry cache follows the wall clock, so a jump of several years rightly empties it.
        let mut faults = FAULTS.to_vec();
        faults.retain(|fault| *fault != Fault::WallJump);
        let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &[cluster.admin], &faults);
        world.spawn("nemesis", nemesis.run(end));
        blackout::start(&world, &cluster, rng.fork(), end);
        let audit = Audit::new(world.handle(), Rc::default(), &cluster.journalnodes);
        images::start(
            &world,
            &cluster,
            &images,
            &Rc::new(RefCell::new(audit)),
            rng.fork(),
            end,
        );
        while world.now() <= end && world.violation().is_none() {
            let states = [Health::Up, Health::Up, Health::Down, Health::Hung(ZONES[0])];
            workload.kms.health.set(*rng.one_of(&states));
            world.run_for(Duration::from_millis(rng.range(100, 5_000)));
        }

        workload.kms.health.set(Health::Up);
        workload.phase.set(Phase::FinalCheck);
        heal_until(&world, &cluster, || workload.phase.get() == Phase::Done);
        run.finish(&world)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Scripted,
    Faults,
    FinalCheck,
    Done,
}

/// A create that was acknowledged.
struct Created {
    call: ClientCall,
    status: FileStatus,
    namenode: usize,
}

struct Workload {
    world: Handle,
    env: SimEnv,
    namenodes: Vec<NodeId>,
    kms: Rc<Kms>,
    phase: Cell<Phase>,
    calls: Cell<u64>,
    /// The index of the NameNode that served the latest call.
    active: Cell<usize>,
    files: RefCell<BTreeMap<String, FileStatus>>,
    used_ivs: RefCell<BTreeSet<[u8; 16]>>,
}

impl Workload {
    async fn run(self: Rc<Self>) {
        for zone in ZONES {
            self.create_zone(zone).await;
        }
        self.retry_after_failover_without_kms().await;
        self.hang_one_key().await;
        self.phase.set(Phase::Faults);
        join_all(
            (0..WRITERS).map(|it| self.write(it, self.world.rng(Stream::Workload, it as u64))),
        )
        .await;
        for (path, expected) in self.files.take() {
            let call = self.new_call(Request::GetFileInfo { path });
            self.expect_same_file(&call, &expected).await;
        }
        self.phase.set(Phase::Done);
    }

    async fn create_zone(&self, name: &str) {
        let path = format!("/{name}");
        let mkdirs = Request::Mkdirs {
            path: path.clone(),
            permission: 0o755,
            create_parent: false,
            unmasked: None,
        };
        for request in [
            mkdirs,
            Request::CreateEncryptionZone {
                path,
                key_name: name.into(),
            },
        ] {
            self.send(&self.new_call(request)).await;
        }
        self.world.count("CreateEncryptionZone", 1);
    }

    async fn retry_after_failover_without_kms(&self) {
        let created = self.create(ZONES[0], "first").await;
        self.kms.health.set(Health::Down);
        self.world
            .crash(self.namenodes[created.namenode], Crash::Process);
        self.retry(&created).await;
    }

    async fn hang_one_key(&self) {
        self.kms.health.set(Health::Hung(ZONES[0]));
        // Leave keys in a queue until they are too old for the next file.
        self.create(ZONES[1], "early").await;
        self.world.sleep(3 * EXPIRY).await;
        let bystander = async {
            self.world.sleep(RETRY_PAUSE).await;
            let start = self.world.now();
            self.create("plain", "free").await;
            self.create(ZONES[1], "free").await;
            let elapsed = self.world.now() - start;
            if elapsed > TIMEOUT / 2 {
                self.violate(format!(
                    "a hung key delayed unrelated creates by {elapsed:?}"
                ));
            }
            self.kms.health.set(Health::Up);
        };
        join(self.create(ZONES[0], "held"), bystander).await;
    }

    async fn write(&self, writer: usize, mut rng: Rng) {
        while self.phase.get() == Phase::Faults {
            let name = format!("{writer}-{}", rng.below(8));
            let created = self.create(ZONES[rng.index(ZONES.len())], &name).await;
            self.world
                .sleep(Duration::from_millis(rng.range(1, 1_000)))
                .await;
            self.retry(&created).await;
        }
    }

    /// Creates or overwrites a file, which must get a fresh key of its zone that no other file has.
    async fn create(&self, directory: &str, name: &str) -> Created {
        let (path, start) = (format!("/{directory}/{name}"), self.world.now());
        let overwrite = self.files.borrow().contains_key(&path);
        let call = self.new_call(Request::Create {
            path: path.clone(),
            permission: 0o644,
            overwrite,
            must_exist: false,
            create_parent: true,
            replication: 1,
            block_size: BLOCK_BYTES,
            first_block: false,
            writer_host: None,
            unmasked: None,
            storage_policy: None,
            ec_policy: None,
        });
        let status = self.status_from(&call).await;
        let is_right = match status.encryption.as_deref() {
            None => !ZONES.contains(&directory),
            Some(info) => {
                let generated = self.kms.generated_at(directory, &info.key);
                // The NameNode measures a key's age on a clock that drifts.
                generated.is_some_and(|at| at + 2 * EXPIRY >= start)
                    && info.key_name == directory
                    && self.used_ivs.borrow_mut().insert(info.key.iv)
            }
        };
        if !is_right {
            self.violate(format!(
                "{path} got a missing, foreign, expired or used key: {:?}",
                status.encryption
            ));
        }
        self.world
            .count("encrypted files overwritten", overwrite.into());
        self.files.borrow_mut().insert(path, status.clone());
        Created {
            call,
            status,
            namenode: self.active.get(),
        }
    }

    async fn retry(&self, created: &Created) {
        self.expect_same_file(&created.call, &created.status).await;
        let has_failed_over = self.active.get() != created.namenode;
        self.world
            .count("creates retried across a failover", has_failed_over.into());
    }

    async fn expect_same_file(&self, call: &ClientCall, expected: &FileStatus) {
        let found = self.status_from(call).await;
        if (found.inode, &found.encryption) != (expected.inode, &expected.encryption) {
            self.violate(format!(
                "{:?} returned {found:?}, not {expected:?}",
                call.request
            ));
        }
    }

    async fn status_from(&self, call: &ClientCall) -> FileStatus {
        match self.send(call).await {
            Response::Created { status, .. } => *status,
            Response::FileInfo {
                status: Some(status),
            } => status,
            other => panic!("{:?} returned {other:?}", call.request),
        }
    }

    fn new_call(&self, request: Request) -> ClientCall {
        self.calls.update(|count| count + 1);
        ClientCall {
            client: ClientId(7),
            call: CallId(self.calls.get()),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            trace: None,
            context: None,
            supports_encryption: true,
            request,
        }
    }

    /// Repeats a call on each NameNode in turn, until it succeeds.
    async fn send(&self, call: &ClientCall) -> Response {
        let mut namenode = self.active.get();
        loop {
            if let Some(Some(response)) =
                within(&self.env, ATTEMPT_MS, self.attempt(namenode, call)).await
            {
                self.active.set(namenode);
                return response;
            }
            namenode = (namenode + 1) % NAMENODES;
            self.world.sleep(RETRY_PAUSE).await;
        }
    }

    async fn attempt(&self, namenode: usize, call: &ClientCall) -> Option<Response> {
        let expect = Expect::node(Role::Namenode, namenode_name(namenode));
        let conn = self
            .env
            .net()
            .connect(namenode_address(namenode), &expect)
            .await
            .ok()?;
        let outcome = CallClient::<ClientProtocol>::call_once(&conn, call).await;
        if let Err(error) = &outcome
            && let Some(fault) = error.fault()
            && !fault.is_retriable()
            && fault.class != FaultClass::SafeMode
        {
            self.violate(format!("{:?} failed: {fault}", call.request));
        }
        Some(outcome.ok()?.response)
    }

    fn violate(&self, message: String) {
        self.world.violate(Invariant::P16, message);
    }
}
