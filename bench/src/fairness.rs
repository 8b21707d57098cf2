//! `fairness`: runs one user's careless jobs against nodes with little memory, and checks that the
//! nodes and another user come to no harm. It counts calls and bytes instead of milliseconds.
//!
//! Both users use the same protocol. A case fails if a node dies, an election happens, a call of
//! the other user fails, the job itself stalls, or a limit in `jobs` is missed. The benchmark needs
//! `hadal-s3` and e2fsprogs, besides what its help lists.

mod cgroup;
mod hadoop;
mod http;
mod jobs;
mod session;
mod testbed;

use crate::cluster::runtime;
use crate::settings::Settings;
use crate::text_table::TextTable;
use anyhow::{Result, ensure};
use jobs::Job;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use session::Protocol;
use testbed::Testbed;

/// The shards of each NameNode and DataNode, and their names in `--op`.
const SHARDS: [(u16, &str); 2] = [(2, "2-shards"), (8, "8-shards")];

/// Runs the selected jobs. Returns the outcomes that it printed, and whether all checks passed.
///
/// # Errors
/// Fails without root, or if a cluster cannot be set up.
pub fn run(settings: &Settings) -> Result<(TextTable, bool)> {
    let names = [
        &Job::ALL.map(Job::name)[..],
        &Protocol::ALL.map(Protocol::name),
        &SHARDS.map(|it| it.1),
    ]
    .concat();
    for name in &settings.operations {
        ensure!(
            names.contains(&name.as_str()),
            "unknown --op {name}: use {}",
            names.join(", ")
        );
    }
    let (_, descriptors) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, descriptors, descriptors)?;
    let jobs = selected(settings, &Job::ALL, Job::name);
    let protocols = selected(settings, &Protocol::ALL, Protocol::name);
    let cases: Vec<_> = (jobs.iter())
        .flat_map(|job| job.runs(&protocols).into_iter().map(|it| (*job, it)))
        .collect();
    ensure!(
        !cases.is_empty(),
        "none of these jobs runs over these protocols"
    );
    let columns = [
        "Shards",
        "Job",
        "Protocol",
        "Outcome",
        "Largest node",
        "Verdict",
    ];
    let (mut report, mut has_passed) = (TextTable::new("Results", &columns), true);
    report.notes.push(testbed::describe());
    println!("{}\n\n{}", testbed::describe(), report.grid());
    // The job has its own threads, so that the other user's calls do not queue in this process.
    let (main, careless) = (runtime()?, runtime()?);
    for (shards, _) in selected(settings, &SHARDS, |it| it.1) {
        main.block_on(async {
            let mut bed = Testbed::start(
                settings,
                shards,
                careless.handle().clone(),
                jobs.iter().any(|it| it.needs_slow_disk()),
            )
            .await?;
            for job in &jobs {
                job.prepare(&bed).await?;
            }
            for (job, protocols) in &cases {
                let outcome = job.run(&bed, protocols, settings.time).await;
                let health = bed.check().await;
                let is_ok = outcome.is_ok() && health.is_ok();
                has_passed &= is_ok;
                let is_usable = health.is_ok();
                let [outcome, health] = [outcome, health].map(|it| {
                    it.unwrap_or_else(|error| format!("{error:#}").replace(['\n', '|'], " "))
                });
                let protocols: Vec<_> = protocols.iter().map(|it| it.name()).collect();
                let (job, protocols) = (job.name(), protocols.join(", "));
                let verdict = if is_ok { "passed" } else { "**failed**" };
                let shards = shards.to_string();
                let cells = [shards.as_str(), job, &protocols, &outcome, &health, verdict];
                println!("| {} |", cells.join(" | "));
                report.push(cells);
                if !is_usable {
                    bed.recover().await?;
                }
            }
            anyhow::Ok(())
        })?;
    }
    Ok((report, has_passed))
}

/// Returns the items that `--op` names, or all of them if it names none.
fn selected<T: Copy>(settings: &Settings, all: &[T], name: fn(T) -> &'static str) -> Vec<T> {
    let named: Vec<T> = all
        .iter()
        .copied()
        .filter(|it| settings.selects(name(*it)))
        .collect();
    if named.is_empty() {
        all.to_vec()
    } else {
        named
    }
}
