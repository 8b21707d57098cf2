//! The `erasure` scenario: striped and converted files under random faults, forged parity and the
//! permanent loss of replicas (P13).
//!
//! Each `owner` runs a workload on its own files. The `model` checks the disks while the faults
//! last, and `healing` has the final checks.

mod code;
mod disks;
mod healing;
mod model;
mod owner;
mod racks;
mod raw_writer;
mod testbed;

use super::images::{self, Images};
use super::tempo::{Intervals, PRODUCTION, QUICK};
use super::{FAULTS, blackout, namenodes, world_of};
use crate::nemesis::{Fault, Nemesis};
use crate::planted::built_in;
use crate::report::{Counters, Violation};
use crate::rng::Stream;
use crate::scenario::{Run, Scenario};
use futures_util::future::LocalBoxFuture;
use hadal_proto::erasure::{Codec, EcPolicy};
pub use model::Model;
pub use owner::{COLD, MANUAL, Owner, STRIPED};
pub use racks::{layout_of, rack_name};
pub use raw_writer::Flaw;
use snapshot_model::Checked;
use std::rc::Rc;
use std::time::Duration;
pub use testbed::Testbed;

/// The block size, which is a multiple of every cell size.
pub const BLOCK_BYTES: u64 = 8 << 10;
/// The replication factor of files that are not striped.
const REPLICATION: u16 = 3;
/// The number of concurrent clients.
const OWNERS: u8 = 3;

/// The `erasure` scenario.
pub(crate) struct Erasure;

/// Returns the user-defined policy for a seed.
fn policy_of(seed: u64) -> EcPolicy {
    let (codec, data, parity, cell_kib) = match seed % 5 {
        0 => (Codec::Rs, 3, 2, 1),
        1 => (Codec::Rs, 2, 2, 4),
        2 => (Codec::Xor, 2, 1, 2),
        3 => (Codec::Rs, 4, 2, 2),
        _ => (Codec::Rs, 3, 3, 4),
    };
    EcPolicy::new(64, codec, data, parity, cell_kib * 1024).expect("the policy is valid")
}

impl Scenario for Erasure {
    fn name(&self) -> &'static str {
        "erasure"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&[
            "delete-last-of-index",
            "close-without-redundancy",
            "trust-rebuilt-blocks",
            "skip-parity-check",
            "drop-replicas-early",
            "drop-parity-early",
            "drop-rack-spares",
            "await-every-member",
        ])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "AddErasureCodingPolicies",
            "SetPolicyState",
            "SetConversionRule",
            "Convert",
            "striped groups written",
            "leases recovered",
            "concats",
            "snapshots created",
            "conversions finished",
            "conversions undone",
            "deletions checked for rack tolerance",
            "streams read across a conversion",
            "checksums compared",
            "parity blocks forged",
            "members corrupted",
            "members rebuilt",
            "surplus copies of members deleted",
            "files read back",
            "digests compared",
            "images verified",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Faults, 1);
        let mut images = Images::from_rng(&mut rng);
        // The model must see every edit before it is purged.
        images.extra_edits = images.extra_edits.max(100);
        let tempo = Intervals::from_rng(run, &mut rng);
        let bed = Testbed::start(&world, namenodes(run), images.clone(), tempo);
        if world.violation().is_some() {
            return run.finish(&world);
        }
        let (cluster, end) = (&bed.cluster, world.now() + run.duration);
        let mut bystanders = vec![cluster.admin];
        for index in 0..OWNERS {
            let owner = Owner::new(&bed, index);
            bystanders.push(owner.link.node);
            bed.spawn(owner.link.node, owner.run(end));
        }
        // I/O errors make DataNodes discard replicas, possibly more than a group can survive.
        let mut faults = FAULTS.to_vec();
        faults.retain(|fault| *fault != Fault::DiskErrors);
        let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &bystanders, &faults);
        world.spawn("nemesis", nemesis.run(end));
        blackout::start(&world, cluster, rng.fork(), end);
        images::start(&world, cluster, &images, &bed.audit, rng.fork(), end);
        bed.spawn(cluster.admin, Rc::clone(&bed).disturb(rng.fork(), end));
        world.run_for(run.duration + Duration::from_secs(1));
        bed.finish_tasks();
        if world.violation().is_none() {
            bed.spawn(cluster.admin, Rc::clone(&bed).check_after_healing(rng));
            bed.finish_tasks();
        }
        run.finish(&world)
    }
}

/// How quickly the NameNodes of a scripted run declare a DataNode dead.
#[derive(Clone, Copy)]
pub enum Timers {
    /// Within seconds.
    Quick,
    /// After the default interval.
    Production,
}

/// What a test does instead of the random workload.
pub type Script =
    Box<dyn for<'a> FnOnce(&'a Testbed, &'a mut Owner) -> LocalBoxFuture<'a, Checked>>;

/// Runs a script with no random faults. The model checks it like any other run.
///
/// # Panics
/// Panics if the script fails or an invariant is violated.
pub fn run_script(seed: u64, timers: Timers, script: Script) {
    let tempo = match timers {
        Timers::Quick => QUICK,
        Timers::Production => PRODUCTION,
    };
    let world = world_of(&mut Run::new("erasure", seed, 0, None));
    let bed = Testbed::start(&world, 2, Images::no_checkpoints(), tempo);
    let mut owner = Owner::new(&bed, 0);
    bed.spawn(owner.link.node, async move {
        let bed = Rc::clone(&owner.bed);
        owner.set_up().await?;
        script(&bed, &mut owner).await?;
        bed.check_namespace().await?;
        bed.check_nothing_leaks().await
    });
    bed.finish_tasks();
    if let Some(violation) = world.violation() {
        panic!("{violation}");
    }
}
