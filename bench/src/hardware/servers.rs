//! Measures what a NameNode and a DataNode could do if each had this machine to itself.
//!
//! Here they share it with each other and with the client, so their rates would understate that.
//! Instead, this divides the work by the CPU time that the daemon itself needed.

use crate::cluster::{Cluster, Shape, runtime};
use crate::cpu::ThreadTimes;
use crate::load::{Measured, split_evenly};
use crate::namespace::{Operation, Paths, load, prepare};
use crate::pacer::Pacer;
use crate::pipeline;
use crate::report::{Better, Row, Run, show};
use crate::settings::Settings;
use anyhow::Result;
use hadal_shard::Resources;

/// Each has its own connection. Calls that share datagrams would be much cheaper than real ones.
const CALLERS: usize = 64;
const DATANODES: [&str; 3] = ["dn1", "dn2", "dn3"];

pub(super) struct Servers {
    /// The CPU limits of the NameNode, in calls per second.
    pub(super) lookups: Row,
    pub(super) mutations: Row,
    /// The CPU limit of a DataNode, in MB/s.
    pub(super) replicas: Row,
    /// The rate at which all DataNodes together wrote replicas to their shared disk, in MB/s.
    pub(super) written: Row,
}

/// Each run makes `calls` calls of each kind, and writes a file of `bytes`.
pub(super) fn measure(settings: &Settings, calls: usize, bytes: u64) -> Result<Servers> {
    let cluster = Cluster::open_scratch(settings, Shape::default())?;
    let pid = |id| Ok(cluster.pid(id)?.as_raw());
    let namenode = [pid("nn1")?];
    let datanodes = DATANODES.into_iter().map(pid).collect::<Result<Vec<_>>>()?;
    let cpus = Resources::available().cpus as f64;
    let [mut lookups, mut mutations, mut replicas, mut written] = [const { Vec::new() }; 4];
    runtime()?.block_on(async {
        let (clients, unpaced) = (cluster.clients(CALLERS, true)?, Pacer::default());
        for round in 0..=settings.runs {
            let paths = Paths::new("", CALLERS, round, calls);
            prepare(&clients, &paths, &[Operation::FileStatus], &unpaced).await?;
            for (operation, runs) in [
                (Operation::FileStatus, &mut lookups),
                (Operation::Mkdirs, &mut mutations),
            ] {
                let inputs = split_evenly(paths.inputs(operation, false), CALLERS);
                let work = load(operation, inputs, &clients, &unpaced);
                let (_, busiest, total) = with_cpu_time(&namenode, work).await?;
                // One thread owns the namespace, so more CPUs help only until it is saturated.
                runs.push(Run::new(calls as f64 / busiest.max(total / cpus)));
            }
            crate::device::wait_until_idle(&settings.dir)?;
            let work = pipeline::write(&clients[0], "/file", bytes, &unpaced);
            let (measured, _, total) = with_cpu_time(&datanodes, work).await?;
            let megabytes = (bytes * DATANODES.len() as u64) as f64 / 1e6;
            replicas.push(Run::new(megabytes / (total / cpus)));
            written.push(Run::new(megabytes / measured.elapsed.as_secs_f64()));
            clients[0].delete("/file", false).await?;
        }
        anyhow::Ok(())
    })?;
    let row = |figure, load: &str, unit, runs: &[Run]| {
        Row::new(figure, load, (unit, Better::Higher), "", &runs[1..]).inspect(show)
    };
    let (callers, file) = (format!("{CALLERS} clients"), format!("{} MiB", bytes >> 20));
    Ok(Servers {
        lookups: row(
            "NameNode: CPU limit for getFileInfo",
            &callers,
            "calls/s",
            &lookups,
        )?,
        mutations: row(
            "NameNode: CPU limit for mkdirs",
            &callers,
            "calls/s",
            &mutations,
        )?,
        replicas: row(
            "DataNode: CPU limit for replica writes",
            &file,
            "MB/s",
            &replicas,
        )?,
        written: row("Three DataNodes: replica writes", &file, "MB/s", &written)?,
    })
}

/// Also returns the CPU seconds of the busiest thread of `pids`, and of all their threads.
async fn with_cpu_time(
    pids: &[i32],
    work: impl Future<Output = Result<Measured>>,
) -> Result<(Measured, f64, f64)> {
    let read = || {
        pids.iter()
            .map(|pid| ThreadTimes::read(*pid))
            .collect::<Result<Vec<_>>>()
    };
    let before = read()?;
    let measured = work.await?;
    let (mut busiest, mut total) = (0f64, 0.0);
    for (now, before) in read()?.iter().zip(&before) {
        let (_, thread, process) = now.since(before);
        (busiest, total) = (busiest.max(thread), total + process);
    }
    Ok((measured, busiest, total))
}
