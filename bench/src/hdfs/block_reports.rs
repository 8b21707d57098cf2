//! Sends full block reports to a real NameNode process in each system. The reports come from fake,
//! diskless DataNodes, which are implemented separately for Hadal and HDFS because the internal
//! protocols differ.

use super::java::{BLOCK_REPORTS, Java};
use super::plan::{WARM_UP_ROUNDS, Workload};
use super::results::{Comparison, Table};
use super::{System, measure};
use crate::cluster::{Cluster, Shape, runtime};
use crate::hosts::{Host, Hosts};
use crate::large_namespace::LargeNamespace;
use crate::settings::Settings;
use anyhow::Result;

pub(super) fn run(
    reports: &Workload,
    settings: &Settings,
    java: &Java,
    hosts: &Hosts,
    hdfs: &System,
) -> Result<Table> {
    let mut program = java.start(&BLOCK_REPORTS, hosts, Host::CLIENT, hdfs)?;
    let settings = Settings {
        mtu: None,
        ..settings.clone()
    };
    let cluster = Cluster::open_shape(
        &settings,
        Shape {
            datanodes: 1,
            ..Shape::default()
        },
    )?;
    let runtime = runtime()?;
    let (info, _) = runtime.block_on(cluster.as_datanode("nn1", "dn0"))?;
    let mut namespace =
        LargeNamespace::install(&cluster, info, reports.bytes as usize, reports.threads)?;
    let mut row = Comparison::for_workload(reports);
    for round in 0..WARM_UP_ROUNDS + settings.runs {
        let hdfs_run = measure(&[hdfs.namenode_pid()], &hdfs.dir, || program.run(reports))?;
        // Register again in each round, because these DataNodes send no heartbeats while HDFS is
        // being measured.
        let clients = runtime.block_on(namespace.register(&cluster))?;
        let hadal = [cluster.pid("nn1")?.as_raw()];
        let hadal_run = measure(&hadal, &hdfs.dir, || {
            let start = std::time::Instant::now();
            runtime.block_on(namespace.report(&clients, reports.count / reports.threads))?;
            Ok(start.elapsed().as_secs_f64())
        })?;
        runtime.block_on(namespace.check(&cluster))?;
        if round >= WARM_UP_ROUNDS {
            row.hadal.push(hadal_run);
            row.hdfs.push(hdfs_run);
        }
    }
    let title = format!(
        "Full block reports of {} unchanged replicas, CPU time of the NameNode only, MTU 1500 (Hadal runs on loopback with datagrams of that size)",
        reports.bytes
    );
    Ok(Table {
        title,
        rows: vec![row],
    })
}
