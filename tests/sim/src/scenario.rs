//! The interface for scenarios, which define what a simulation runs.

use crate::disk::Omissions;
use crate::report::{Counters, Invariant, Violation, catch};
use crate::rng::Stream;
use crate::world::{Handle, World, WorldConfig};
use std::io::Write;
use std::time::Duration;

/// One run of a scenario.
pub struct Run<'a> {
    /// The seed that determines everything in this run.
    pub seed: u64,
    /// How long faults are injected, in virtual time.
    pub duration: Duration,
    /// The name of the planted fault, if any.
    pub planted: Option<&'a str>,
    /// The command that reproduces this run.
    pub repeat: String,
    /// An optional destination for the event log. [`Run::world`] takes ownership of it.
    pub log: Option<Box<dyn Write>>,
    /// The trace hash, set by [`Run::finish`].
    pub trace_hash: u64,
}

impl<'a> Run<'a> {
    /// Creates a run with no event log.
    #[must_use]
    pub fn new(scenario: &str, seed: u64, minutes: u64, planted: Option<&'a str>) -> Self {
        let prefix = if cfg!(planted_faults) {
            ".ci/planted "
        } else {
            ""
        };
        // Include the build profile, because the same seed behaves differently in debug and release
        // builds. Rolling upgrades run only in debug builds, since release builds have no newer
        // version to upgrade to.
        let build = if cfg!(debug_assertions) {
            "--profile test"
        } else {
            "--release"
        };
        let mut repeat = format!(
            "{prefix}cargo run {build} -p sim -- --scenario {scenario} --seeds {seed}..{} --minutes {minutes}",
            seed + 1
        );
        if let Some(name) = planted {
            repeat.push_str(&format!(" --planted {name}"));
        }
        let duration = Duration::from_secs(60 * minutes);
        Self {
            seed,
            duration,
            planted,
            repeat,
            log: None,
            trace_hash: 0,
        }
    }

    /// Creates the world for this run, after letting `tune` adjust its configuration.
    pub fn world(&mut self, tune: impl FnOnce(&mut WorldConfig)) -> World {
        let mut config = WorldConfig::new(self.seed);
        config.repeat.clone_from(&self.repeat);
        // Hashed, so that the choice is independent of others that scenarios derive from the seed.
        config.disk.rotational = self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 63 == 1;
        match Stream::Disk.rng(self.seed, u64::MAX).below(6) {
            0 => config.disk.write_buffer_bytes = None,
            // Too few for all writers, so that each uses both kinds of buffers.
            1 => config.disk.write_buffer_bytes = Some(128 << 10),
            _ => {}
        }
        tune(&mut config);
        let world = World::with_config(config);
        if let Some(log) = self.log.take() {
            world.log_to(log);
        }
        world
    }

    /// Ends the run, records its trace hash and returns its counters.
    ///
    /// # Errors
    /// Returns the violation if an invariant was violated.
    pub fn finish(&mut self, world: &World) -> Result<Counters, Violation> {
        self.trace_hash = world.trace_hash();
        match world.violation() {
            Some(violation) => Err(violation),
            None => {
                let mut counters = world.counters();
                counters.add("polls", world.polls());
                Ok(counters)
            }
        }
    }

    /// Returns whether the named fault is planted in this run.
    #[must_use]
    pub fn is_planted(&self, name: &str) -> bool {
        self.planted == Some(name)
    }
}

/// A system under test, together with its workload, faults and checks.
pub trait Scenario: Sync {
    /// Returns the scenario's command-line name.
    fn name(&self) -> &'static str;

    /// Returns the faults that can be planted in this scenario, in addition to those in
    /// [`Scenario::finds_disk_bugs`].
    fn planted(&self) -> &'static [&'static str];

    /// Returns the faults that can be planted in this scenario but go undetected, because other
    /// safeguards still prevent the damage.
    fn unproven(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the faults from [`DISK_BUGS`] that this scenario must detect.
    fn finds_disk_bugs(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the counters that must be nonzero after a sweep. If any is zero, the sweep proved
    /// nothing.
    fn floors(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the counters that must reach [`crate::runner::FLOOR`] in a sweep of 1,000 seeds,
    /// each run for ten minutes.
    fn exercised(&self) -> &'static [&'static str] {
        &[]
    }

    /// Runs the scenario once.
    ///
    /// # Errors
    /// Returns the first invariant violation.
    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation>;
}

/// The faults that can be planted in the simulated disk. A scenario can detect all of them only if
/// its daemons use every kind of write and sync.
pub const DISK_BUGS: [&str; 4] = [
    "skip-fsync",
    "skip-dir-sync",
    "skip-dsync",
    "swallow-write-errors",
];

/// Returns the steps (such as syncs) that the disk skips when the named fault is planted. Nothing
/// is skipped unless it is a disk fault.
#[must_use]
pub fn omissions(planted: Option<&str>) -> Omissions {
    let mut omissions = Omissions::default();
    match planted {
        Some("skip-fsync") => omissions.file_sync = true,
        Some("skip-dir-sync") => omissions.dir_sync = true,
        Some("skip-dsync") => omissions.dsync = true,
        Some("swallow-write-errors") => omissions.write_errors = true,
        _ => {}
    }
    omissions
}

impl Handle {
    /// Plants a fault in the disks of `nodes`.
    pub fn plant(&self, planted: Option<&str>, nodes: &[crate::NodeId]) {
        for node in nodes {
            self.disk_of(*node).set_omissions(omissions(planted));
        }
    }
}

/// Returns all scenarios. The first is the default.
#[must_use]
pub fn registry() -> &'static [&'static dyn Scenario] {
    &[
        &crate::scenarios::cluster::WholeCluster,
        &crate::scenarios::cluster::Overlap::Everything,
        &crate::scenarios::cluster::Overlap::Recovery,
        &crate::scenarios::cluster::StaleMetadata,
        &crate::scenarios::cluster::Year,
        &crate::scenarios::cluster::Liveness,
        &crate::scenarios::cluster::Availability,
        &crate::scenarios::cluster::Erasure,
        &crate::scenarios::cluster::Tokens,
        &crate::scenarios::cluster::Zones,
        &crate::scenarios::cluster::Objects,
        &crate::scenarios::cluster::Tiers,
        &crate::scenarios::duel::Duel,
        &crate::scenarios::contention::SharedNames,
        &crate::scenarios::rollout::Rollout,
        &crate::scenarios::records::Records,
        &crate::scenarios::quic::QuicInTheLoop,
    ]
}

/// Looks up a scenario by name. Returns the default scenario if `name` is `None`.
#[must_use]
pub fn find(name: Option<&str>) -> Option<&'static dyn Scenario> {
    let all = registry();
    match name {
        None => all.first().copied(),
        Some(name) => all.iter().find(|scenario| scenario.name() == name).copied(),
    }
}

/// Runs a scenario once, treating a panic as a violation.
///
/// # Errors
/// Returns the first invariant violation.
pub fn run_caught(scenario: &dyn Scenario, run: &mut Run<'_>) -> Result<Counters, Violation> {
    #[cfg(planted_faults)]
    let _planted = run.planted.map(crate::planted::plant);
    catch(|| scenario.run(run)).unwrap_or_else(|message| {
        Err(Violation {
            invariant: Invariant::P10,
            detail: format!("panic: {message}"),
        })
    })
}
