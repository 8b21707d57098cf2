//! `interfaces`: times everyday operations through each of Hadal's interfaces, next to HDFS where it
//! has the same one.
//!
//! The clusters are those of [`super`], at their defaults, so only Hadal syncs on close. All clients
//! and the S3 gateway run on a separate host. Hadoop's Java client speaks both RPC and WebHDFS. The
//! shells start a process for every call, and their positioned read is `-tail`. Reads come from the
//! page cache wherever a system has left the file there.

mod calls;
mod clients;

use super::apache::{self, Apache};
use super::java::{CALL_LIST, Java, Program};
use super::results::Measurement;
use super::{FIRST_DATANODE, System, in_scratch_dir, measure};
use crate::cluster::runtime;
use crate::device;
use crate::hosted::HostedCluster;
use crate::hosts::{Host, Hosts, Process, finish, retry};
use crate::report::number;
use crate::s3::connection::Connection;
use crate::settings::Settings;
use crate::stats::median;
use crate::text_table::TextTable;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use calls::{Call, LARGE_BYTES, MIXED, Operation, ROOT, ROWS, Row, SMALL_BYTES};
use hadal_client::{Client, Permissions};
use harness::s3::Client as Signer;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use tokio::runtime::Runtime;

/// A JVM needs this many rounds to compile its hot paths.
const WARM_UP_ROUNDS: usize = 2;
/// The hosts share a file system, but a remote client must not benefit from that.
const REMOTE_READS: (&str, &str) = ("HADAL_CLIENT__LOCAL_READS", "false");
const HADAL: usize = 0;
const HDFS: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Interface {
    Library,
    Shell,
    Rpc,
    WebHdfs,
    S3,
}

impl Interface {
    /// Each with its name in the report, and in `--op`.
    const ALL: [(Self, &str, &str); 5] = [
        (Self::Library, "Library", "library"),
        (Self::Shell, "Shell", "shell"),
        (Self::Rpc, "Hadoop RPC", "rpc"),
        (Self::WebHdfs, "WebHDFS", "webhdfs"),
        (Self::S3, "S3", "s3"),
    ];

    /// Returns how many of a row's calls to make, or `None` if the system cannot make them.
    fn count(self, system: usize, row: &Row) -> Option<u64> {
        match (self, system, row.name) {
            (Self::Library | Self::S3, HDFS, _)
            | (Self::S3, _, "rename")
            | (Self::Shell, _, MIXED) => None,
            // Starting a JVM takes seconds.
            (Self::Shell, HDFS, _) => Some(1),
            (Self::Shell, ..) => Some(row.count.min(20)),
            (Self::WebHdfs, ..) => Some(row.count.div_ceil(4)),
            _ => Some(row.count),
        }
    }
}

/// The cost per call in every round, by row, interface and system.
type Costs = BTreeMap<(usize, Interface, usize), Vec<Measurement>>;

/// Runs the benchmark for the interfaces in `settings.operations`. Returns the tables of rates and
/// of CPU times.
///
/// # Errors
/// Fails without root, or if a cluster does not start or a call gives a wrong result.
pub fn run(settings: &Settings) -> Result<Vec<TextTable>> {
    let names = Interface::ALL.map(|it| it.2);
    for name in &settings.operations {
        let choices = names.join(", ");
        ensure!(
            names.contains(&&**name),
            "unknown --op {name}: use {choices}"
        );
    }
    let java = Java::new()?;
    // Maven has no network on the client's host.
    java.build(&CALL_LIST)?;
    let mut costs = Costs::new();
    let outcome = in_scratch_dir(settings, |dir| {
        let hosts = Hosts::create(1500)?;
        hosts.within(Host::CLIENT, || {
            compare(settings, &hosts, java, dir, &mut costs)
        })?
    });
    let mut rates = table(&costs, "Calls per second", |it| it.seconds, f64::recip);
    if outcome.is_err() && !costs.is_empty() {
        eprintln!("Measured before the failure:\n{}", rates.grid());
    }
    outcome?;
    let note = "In parentheses: how many times better than HDFS, as the median of the pairs.";
    rates.notes.push(note.into());
    let title = "Servers' CPU microseconds per call";
    let cpu = table(&costs, title, |it| it.cpu_seconds, |it| it * 1e6);
    Ok(vec![rates, cpu])
}

fn compare(
    settings: &Settings,
    hosts: &Hosts,
    java: Java,
    dir: &Path,
    costs: &mut Costs,
) -> Result<()> {
    let mut testbed = Testbed::start(hosts, &java, dir)?;
    let selected = Interface::ALL
        .into_iter()
        .filter(|it| settings.selects(it.2));
    for (interface, _, name) in selected {
        // No shell process outlives its call.
        let warm_up = match interface {
            Interface::Shell => 0,
            _ => WARM_UP_ROUNDS,
        };
        for round in 0..warm_up + settings.runs {
            eprintln!("hadal-bench: {name}, round {}", round + 1);
            let directory = format!("{name}-{round}");
            // Not every interface creates parents.
            testbed.prepare(&[Call::new(Operation::Write, format!("{directory}/first"), 0)])?;
            for (index, row) in ROWS.iter().enumerate() {
                for system in [round % 2, 1 - round % 2] {
                    let Some(count) = interface.count(system, row) else {
                        continue;
                    };
                    let calls = (0..count).map(|at| (row.call)(&directory, at)).collect();
                    let mut cost = (testbed.measure(interface, system, calls))
                        .with_context(|| format!("{} through {name}", row.name))?;
                    cost.seconds /= count as f64;
                    cost.cpu_seconds /= count as f64;
                    if round >= warm_up {
                        let key = (index, interface, system);
                        costs.entry(key).or_default().push(cost);
                    }
                }
            }
        }
    }
    Ok(())
}

fn table(
    costs: &Costs,
    title: &str,
    cost_of: fn(&Measurement) -> f64,
    show: fn(f64) -> f64,
) -> TextTable {
    let mut table = TextTable::new(title, &["Operation"]);
    table.columns.extend(Interface::ALL.map(|it| it.1.into()));
    for (index, row) in ROWS.iter().enumerate() {
        let cell = |interface| {
            let [ours, theirs] = [HADAL, HDFS].map(|system| {
                let runs = costs.get(&(index, interface, system));
                Vec::from_iter(runs.into_iter().flatten().map(cost_of))
            });
            let ratios = Vec::from_iter(theirs.iter().zip(&ours).map(|(a, b)| a / b));
            let figure = number(show(median(&ours)?));
            Some(match median(&ratios).filter(|it| it.is_normal()) {
                Some(ratio) => format!("{figure} ({})", number(ratio)),
                None => figure,
            })
        };
        let cells = Interface::ALL.map(|it| cell(it.0).unwrap_or_default());
        table.push([row.name.to_owned()].into_iter().chain(cells));
    }
    table
}

/// Both clusters and all of their clients. Pairs are indexed by [`HADAL`] and [`HDFS`].
struct Testbed<'a> {
    hosts: &'a Hosts,
    java: &'a Java,
    dir: &'a Path,
    programs: [Program; 2],
    client: Client,
    gateway: Process,
    signer: Signer,
    content: Bytes,
    runtime: Runtime,
    systems: [System; 2],
    hadal: HostedCluster<'a>,
}

impl<'a> Testbed<'a> {
    /// Must be called on the client's host.
    fn start(hosts: &'a Hosts, java: &'a Java, dir: &'a Path) -> Result<Self> {
        let hadal_dir = dir.join("hadal");
        let mut hadal =
            HostedCluster::start_with(hosts, harness::hadal(), &hadal_dir, &[REMOTE_READS])?;
        let apache = Apache::configure(hosts, java, &dir.join("hdfs"), &[])?;
        let mut systems = [
            System::of_hadal(&mut hadal, &hadal_dir)?,
            apache::start(apache.switchable(None)?)?,
        ];
        apache::set_sync_on_close(&mut systems[HDFS].servers[FIRST_DATANODE..], false)?;
        let content = Bytes::from(vec![0x5A; LARGE_BYTES as usize]);
        for length in [0, SMALL_BYTES, LARGE_BYTES] {
            std::fs::write(dir.join(length.to_string()), &content[..length as usize])?;
        }
        let runtime = runtime()?;
        let builder = Client::builder().config_file(hadal.config(Host::CLIENT));
        let client = runtime.block_on(builder.set("client.local_reads", false).build())?;
        let (gateway, signer) = runtime.block_on(start_gateway(&hadal, &hadal_dir, &client))?;
        let program = |system: usize| java.start(&CALL_LIST, hosts, Host::CLIENT, &systems[system]);
        let mut testbed = Self {
            programs: [program(HADAL)?, program(HDFS)?],
            hosts,
            java,
            dir,
            client,
            gateway,
            signer,
            content,
            runtime,
            systems,
            hadal,
        };
        testbed.prepare(&calls::fixtures())?;
        Ok(testbed)
    }

    /// Makes calls on both systems without measuring them.
    fn prepare(&mut self, calls: &[Call]) -> Result<()> {
        for system in [HADAL, HDFS] {
            self.call(Interface::Rpc, system, calls.to_vec())?;
        }
        device::wait_until_idle(self.dir)
    }

    fn measure(
        &mut self,
        through: Interface,
        system: usize,
        calls: Vec<Call>,
    ) -> Result<Measurement> {
        let mut servers = self.systems[system].pids();
        servers.extend((through == Interface::S3).then(|| self.gateway.pid()));
        let writes = calls.iter().any(|it| it.operation == Operation::Write);
        let cost = measure(&servers, self.dir, || self.call(through, system, calls))?;
        if writes {
            // The next measurement must not pay for this one's writeback.
            device::wait_until_idle(self.dir)?;
        }
        Ok(cost)
    }

    fn call(&mut self, interface: Interface, system: usize, calls: Vec<Call>) -> Result<f64> {
        let uri = match interface {
            Interface::Library => {
                let load = clients::library(&self.client, &self.content, calls);
                return self.runtime.block_on(load);
            }
            Interface::S3 => {
                let load = clients::s3(&self.signer, &self.content, calls);
                return self.runtime.block_on(load);
            }
            Interface::Shell => return clients::shell(|| self.shell(system), self.dir, &calls),
            Interface::Rpc => "/".into(),
            Interface::WebHdfs => {
                format!("webhdfs://{}:{}", Host::FIRST.ip(), [9870, 19870][system])
            }
        };
        let (program, dir) = (&mut self.programs[system], &self.systems[system].dir);
        clients::java(program, dir, &uri, &calls)
    }

    fn shell(&self, system: usize) -> Result<Command> {
        let (mut command, word) = match system {
            HADAL => (self.hadal.hadal(Host::CLIENT), "dfs"),
            _ => {
                let conf = &self.systems[HDFS].conf;
                let java = self.java.hdfs(&CALL_LIST, self.hosts, Host::CLIENT, conf)?;
                (java, "org.apache.hadoop.fs.FsShell")
            }
        };
        command.arg(word);
        Ok(command)
    }
}

/// Starts a gateway, creates the bucket at [`ROOT`], and returns the key of its owner.
async fn start_gateway(
    hadal: &HostedCluster<'_>,
    dir: &Path,
    superuser: &Client,
) -> Result<(Process, Signer)> {
    let issue = ["tls", "issue", "--role", "gateway", "--name", "gw1"];
    finish(hadal.hadal(Host::CLIENT).args(issue).arg(dir.join("tls")))?;
    let (buckets, _) = ROOT.rsplit_once('/').expect("the root is absolute");
    superuser.create_dir(buckets).await?;
    let everyone = Permissions::from_mode(0o777);
    superuser.set_permissions(buckets, everyone).await?;
    let key = superuser
        .admin()
        .create_access_key("s3", "benchmark")
        .await?;

    let mut serve = Command::new(harness::hadal_s3());
    serve.env("HADAL_CONFIG", hadal.config(Host::CLIENT));
    serve.envs([REMOTE_READS]).args(["serve", "--id", "gw1"]);
    serve.args(["-Ds3.https=false", "-Ds3.log_requests=false"]);
    let log = dir.join("gw1.log");
    let gateway = Process::start(&mut serve, &log)?;
    retry(Command::new("cat").arg(log), "serving S3 at")?;
    let signer = Signer::new(clients::GATEWAY, key.id(), key.secret());
    let connection = Connection::open(clients::GATEWAY, signer.clone()).await?;
    connection.create_bucket().await?;
    // The directories that Hadoop's client creates implicitly get the bucket's mode.
    superuser.set_permissions(ROOT, everyone).await?;
    Ok((gateway, signer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_interface_removes_only_files_that_it_wrote() {
        for ((interface, ..), system) in Interface::ALL
            .into_iter()
            .flat_map(|it| [(it, HADAL), (it, HDFS)])
        {
            let mut files = Vec::from_iter(calls::fixtures().into_iter().map(|it| it.key));
            for row in &ROWS {
                for at in 0..interface.count(system, row).unwrap_or(0) {
                    let call = (row.call)("new", at);
                    match call.operation {
                        Operation::Write => files.push(call.key),
                        Operation::List => {}
                        _ => assert!(files.contains(&call.key), "{interface:?}: {call:?}"),
                    }
                }
            }
        }
    }

    #[test]
    fn the_mixed_row_has_one_write_in_twenty_calls() {
        let row = ROWS.iter().find(|it| it.name == MIXED).unwrap();
        let is_write = |at: &u64| (row.call)("new", *at).operation == Operation::Write;
        assert_eq!(
            (0..row.count).filter(is_write).count() as u64 * 20,
            row.count
        );
    }
}
