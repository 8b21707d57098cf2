//! Tests the CPUs that shards are pinned to.

use hadal_config::CpuList;
use harness::{TestCluster, eventually, report_skipped, take_turn};

/// Returns the CPUs of a process or thread, given its directory in `/proc`.
fn affinity(dir: &str) -> Vec<usize> {
    let status = std::fs::read_to_string(format!("{dir}/status")).unwrap();
    let list = status
        .lines()
        .find_map(|it| it.strip_prefix("Cpus_allowed_list:"));
    list.unwrap().parse::<CpuList>().unwrap().0
}

#[test]
fn shards_take_their_listed_cpus_or_those_that_no_other_node_has() {
    let _turn = take_turn();
    let all = affinity("/proc/self");
    let [first, .., last] = all[..] else {
        return report_skipped("pinning: this needs two CPUs");
    };
    let cluster = TestCluster::start_with(2, 2);
    let first_shard = |id| {
        eventually("the shard is pinned", || {
            match affinity(&format!("/proc/{}", cluster.pid(id)))[..] {
                [cpu] => Ok(cpu),
                ref cpus => Err(format!("{id} runs on {cpus:?}")),
            }
        })
    };
    let [one, other] = ["dn1", "dn2"].map(|id| {
        cluster.reconfigure(id, &[("pin_shards", "true")]);
        first_shard(id)
    });
    assert_ne!(one, other);

    for (id, section) in [("dn1", "[datanode]"), ("nn1", "[namenode]")] {
        let config = cluster.config(id).replace("cpus = \"\"\n", "");
        let config = config.replace(section, &format!("{section}\ncpus = \"{last},{first}\""));
        std::fs::write(cluster.config_file(id), config).unwrap();
        cluster.reconfigure(id, &[]);
        assert_eq!(first_shard(id), last);
    }
    // The lease must be renewed even while the namespace's CPU is busy.
    eventually("the lease thread is not pinned", || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.pid("nn1"))).unwrap();
        let mut threads = threads.map(|it| it.unwrap().path().display().to_string());
        let is_lease = |dir: &String| {
            std::fs::read_to_string(format!("{dir}/comm")).is_ok_and(|it| it == "nn1 lease\n")
        };
        let cpus = affinity(&threads.find(is_lease).ok_or("it has not started")?);
        (cpus == all).then_some(()).ok_or(format!("{cpus:?}"))
    });
}
