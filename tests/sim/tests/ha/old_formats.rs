//! A cluster on format 6 is refused, but a node that only missed its upgrade rejoins.

use super::cluster::{Cluster, automatic};
use super::versions::{replace_all, replace_software, upgrade};
use hadal_namenode as namenode;
use hadal_proto::upgrade::UpgradeAction;
use hadal_types::{FormatRange, FormatVersion};
use sim::{ClusterBuilder, Crash, NodeId, Status, daemons};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

const RELEASE_0_3: FormatRange = FormatRange {
    oldest: FormatVersion::V6,
    newest: FormatVersion::V6,
};
const RELEASE_0_4: FormatRange = FormatRange {
    oldest: FormatVersion::V6,
    newest: FormatVersion::V7,
};

/// Returns a cluster whose upgrade from 0.3.0 to 0.4.0 is not finalized, and its DataNode.
fn unfinalized(setup: &ClusterBuilder) -> (Cluster, NodeId) {
    let cluster = Cluster::launch(44, setup);
    let datanode = setup.add_datanode(&cluster.world, 0);
    for node in cluster.journalnodes.iter().chain(&cluster.namenodes) {
        replace_software(&cluster, *node, RELEASE_0_3);
    }
    replace_software(&cluster, datanode, RELEASE_0_4);
    cluster.world.set_formats(cluster.admin, RELEASE_0_4);
    cluster.elected();
    cluster.mkdirs("/old");
    await_volumes(&cluster, datanode, FormatVersion::V6);
    upgrade(&cluster, UpgradeAction::Prepare);
    for nn in &cluster.namenodes {
        cluster.until("the rollback image exists", |cluster| {
            let images = cluster.files(*nn, "fsimage_rollback_");
            images.iter().any(|name| !name.ends_with(".ckpt"))
        });
    }
    replace_all(&cluster, RELEASE_0_4, "during");
    (cluster, datanode)
}

fn contents(cluster: &Cluster, node: NodeId) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = cluster.world.disk_of(node);
    let files = disk.files().into_iter();
    files
        .filter(|(path, _)| !path.to_string_lossy().contains("probe"))
        .filter_map(|(path, _)| disk.peek(&path).map(|bytes| (path, bytes)))
        .collect()
}

fn await_volumes(cluster: &Cluster, datanode: NodeId, version: FormatVersion) {
    let line = format!("format={version}\n");
    cluster.until("the volumes have the cluster's format", |cluster| {
        let mut files = contents(cluster, datanode);
        files.retain(|path, _| path.ends_with("VERSION"));
        !files.is_empty() && files.values().all(|it| it.starts_with(line.as_bytes()))
    });
}

fn await_refusal(cluster: &Cluster, node: NodeId) {
    cluster.until("the process exits", |it| !it.world.is_up(node));
    let status = cluster.world.status(node);
    let names_remedy = |it: &str| it.contains("format version 6") && it.contains("Hadal 0.4.0");
    assert!(
        matches!(&status, Status::Exited { code: 1.., reason } if names_remedy(reason)),
        "{status:?}"
    );
}

/// Starts this release on `node`, which must exit without changing a file.
fn assert_refused(cluster: &Cluster, node: NodeId) {
    cluster.world.crash(node, Crash::Process);
    let before = contents(cluster, node);
    replace_software(cluster, node, FormatRange::default());
    await_refusal(cluster, node);
    let after = contents(cluster, node);
    for path in before.keys().chain(after.keys()) {
        assert!(before.get(path) == after.get(path), "{path:?} changed");
    }
}

#[test]
fn every_kind_of_node_refuses_format_6_without_writing() {
    let (cluster, datanode) = unfinalized(&automatic());
    for node in [datanode, cluster.journalnodes[0], cluster.namenodes[0]] {
        assert_refused(&cluster, node);
        replace_software(&cluster, node, RELEASE_0_4);
    }
    // These nodes have nobody to ask.
    let all = || cluster.journalnodes.iter().chain(&cluster.namenodes);
    all().for_each(|node| cluster.world.crash(*node, Crash::Process));
    all().for_each(|node| assert_refused(&cluster, *node));
    all().for_each(|node| replace_software(&cluster, *node, RELEASE_0_4));
    assert!(cluster.exists("/old"));
}

#[test]
fn new_nodes_do_not_join_a_cluster_on_format_6() {
    let setup = automatic();
    let (cluster, _) = unfinalized(&setup);
    let datanode = setup.add_datanode(&cluster.world, 1);
    await_refusal(&cluster, datanode);
    assert!(cluster.files(datanode, "VERSION").is_empty());

    let standby = cluster.namenodes[1 - cluster.elected()];
    for node in [standby, cluster.journalnodes[0]] {
        cluster.world.crash(node, Crash::Process);
        cluster.world.disk_of(node).wipe();
        replace_software(&cluster, node, FormatRange::default());
        // A JournalNode learns the format from the first edit after it has rejoined.
        cluster.world.run_for(Duration::from_secs(30));
        cluster.mkdirs(&format!("/{}", cluster.world.now().as_millis()));
        await_refusal(&cluster, node);
    }
    assert!(cluster.files(standby, "VERSION").is_empty());
}

#[derive(Clone, Copy)]
enum Command {
    Bootstrap,
    Export,
    ExportCheck,
    Initialize,
    Recover,
    RollBack,
}

/// Returns a setup in which the next NameNode to start runs `command`, if that is set.
fn with_commands(command: Rc<Cell<Option<Command>>>) -> ClusterBuilder {
    automatic().namenode_process(move |env, index, config| {
        let Some(command) = command.take() else {
            return daemons::namenode(env, index, config, Default::default());
        };
        Box::pin(async move {
            let run = async |env| -> Result<(), Box<dyn std::error::Error>> {
                match command {
                    Command::Bootstrap => {
                        drop(namenode::bootstrap_standby(env, &config, true).await?)
                    }
                    Command::Export => drop(namenode::final_namespace(env, config).await?),
                    Command::ExportCheck => drop(namenode::recent_namespace(env, config).await?),
                    Command::Initialize => {
                        drop(namenode::initialize_shared_edits(env, config, true).await?)
                    }
                    Command::Recover => drop(namenode::recover(env, config, |_| true).await?),
                    Command::RollBack => drop(namenode::roll_back(env, config).await?),
                }
                Ok(())
            };
            daemons::exit(&env, run(env.clone()).await);
        })
    })
}

#[test]
fn offline_commands_refuse_format_6_without_writing() {
    use Command::{Bootstrap, Export, ExportCheck, Initialize, Recover, RollBack};
    let next = Rc::new(Cell::new(None));
    let (cluster, _) = unfinalized(&with_commands(Rc::clone(&next)));
    let active = cluster.elected();
    let (active, standby) = (cluster.namenodes[active], cluster.namenodes[1 - active]);
    for command in [
        Bootstrap,
        Export,
        ExportCheck,
        Initialize,
        Recover,
        RollBack,
    ] {
        next.set(Some(command));
        assert_refused(&cluster, standby);
    }
    // The standby's images would take an upgraded cluster back to format 6.
    upgrade(&cluster, UpgradeAction::Finalize);
    cluster.mkdirs("/new");
    cluster.world.crash(active, Crash::Process);
    for command in [Initialize, RollBack] {
        next.set(Some(command));
        assert_refused(&cluster, standby);
    }
    cluster.world.restart(standby);
    assert!(cluster.exists("/old") && cluster.exists("/new"));
}

#[test]
fn nodes_that_missed_the_upgrade_to_format_7_rejoin() {
    for others in [RELEASE_0_4, FormatRange::default()] {
        let (cluster, datanode) = unfinalized(&automatic());
        let (active, journalnodes) = (cluster.elected(), &cluster.journalnodes);
        let (active, standby) = (cluster.namenodes[active], cluster.namenodes[1 - active]);
        let absent = [standby, journalnodes[0], datanode];
        for node in absent {
            cluster.world.crash(node, Crash::Process);
        }
        let finalized = upgrade(&cluster, UpgradeAction::Finalize);
        assert_eq!(finalized.format, FormatVersion::V7);
        cluster.mkdirs("/new");
        for node in [active, journalnodes[1], journalnodes[2]] {
            replace_software(&cluster, node, others);
        }
        for node in absent {
            replace_software(&cluster, node, FormatRange::default());
        }
        await_volumes(&cluster, datanode, FormatVersion::V7);
        cluster.mkdirs("/rejoined");
        cluster.assert_converges();

        // The cluster now depends on the nodes that were absent.
        cluster.world.crash(active, Crash::Process);
        cluster.world.crash(journalnodes[1], Crash::Process);
        cluster.mkdirs("/after");
        assert!(cluster.exists("/old") && cluster.exists("/new"));
        assert_eq!(cluster.stats(cluster.elected()).format, FormatVersion::V7);
    }
}
