//! Repeatedly kills the NameNode with SIGKILL while clients are writing.

use harness::{Rng, TestCluster, assert_contains, await_success, eventually, take_turn};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Maximum number of acknowledged operations between kills. Each file takes three or four
/// operations.
const MAX_OPERATIONS_BETWEEN_KILLS: u64 = 12;

/// Sets a flag on drop, so that other threads stop even if a check fails.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A record of the acknowledged operations.
#[derive(Default)]
struct Acknowledged {
    /// Maps each path to its content, or to `None` if it was removed. Paths with an in-flight or
    /// failed operation are omitted.
    known: Mutex<BTreeMap<String, Option<String>>>,
    /// The number of acknowledged operations.
    operations: AtomicU64,
}

/// Loops until `stop` is set. Each iteration creates a directory with a file in it and renames the
/// file, and every third iteration also removes the file. Returns the number of failed namespace
/// operations.
fn write(cluster: &TestCluster, home: &str, acknowledged: &Acknowledged, stop: &AtomicBool) -> u32 {
    let mut failed = 0;
    let record = |path: &str, content: Option<&str>| {
        let mut known = acknowledged.known.lock().unwrap();
        known.insert(path.into(), content.map(str::to_owned));
    };
    let forget = |path: &str| {
        acknowledged.known.lock().unwrap().remove(path);
    };
    let mut done = |args: &[&str]| {
        let output = cluster.dfs(args);
        if output.code != 0 {
            println!("{args:?}: {}", output.stderr);
            // A put may fail until a DataNode has re-registered, but namespace operations must
            // never fail.
            failed += u32::from(args[0] != "-put");
            return false;
        }
        acknowledged.operations.fetch_add(1, Ordering::Relaxed);
        true
    };
    for n in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let dir = format!("{home}/{n}");
        let (file, moved) = (format!("{dir}/f"), format!("{dir}/moved"));
        let local = format!("content{}", home.replace('/', "-"));
        let content = format!("this is {file}\n").repeat(50);
        cluster.write_local(&local, &content);
        if !done(&["-mkdir", &dir]) {
            continue;
        }
        record(&dir, Some("dir"));
        if !done(&["-put", &local, &file]) {
            continue;
        }
        record(&file, Some(&content));
        forget(&file);
        if !done(&["-mv", &file, &moved]) {
            continue;
        }
        record(&file, None);
        record(&moved, Some(&content));
        if n % 3 == 0 {
            forget(&moved);
            if done(&["-rm", "-skipTrash", &moved]) {
                record(&moved, None);
            }
        }
    }
    failed
}

/// Checks that the tree reflects every operation that was acknowledged before the tree was listed.
fn check(cluster: &TestCluster, acknowledged: &Acknowledged) {
    let before = acknowledged.known.lock().unwrap().clone();
    let tree = cluster.dfs(&["-ls", "-C", "-R", "/"]).ok().stdout;
    let after = acknowledged.known.lock().unwrap().clone();
    let names: std::collections::BTreeSet<&str> = tree.lines().collect();
    for (path, state) in &before {
        // Skip paths that another operation has touched in the meantime.
        if after.get(path) == Some(state) {
            assert_eq!(names.contains(&**path), state.is_some(), "{path}");
        }
    }
}

/// Every acknowledged operation survives repeated NameNode crashes. Clients retry, so no
/// namespace operation fails.
#[test]
fn acknowledged_operations_survive_sigkill() {
    let _turn = take_turn();
    let kills = test_support::effort::count(10, 50);
    let cluster = TestCluster::start(3);
    let mut random = Rng::fresh();
    let acknowledged = Acknowledged::default();
    let stop = AtomicBool::new(false);
    for home in ["/a", "/b"] {
        cluster.dfs(&["-mkdir", home]).ok();
    }
    let failed: u32 = std::thread::scope(|scope| {
        let writers = ["/a", "/b"].map(|home| {
            let (cluster, acknowledged, stop) = (&cluster, &acknowledged, &stop);
            scope.spawn(move || write(cluster, home, acknowledged, stop))
        });
        let stopper = StopOnDrop(&stop);
        for _ in 0..kills {
            let done = || acknowledged.operations.load(Ordering::Relaxed);
            let target = done() + 1 + random.below(MAX_OPERATIONS_BETWEEN_KILLS);
            eventually("more operations are acknowledged", || {
                let now = done();
                (now >= target)
                    .then_some(())
                    .ok_or(format!("{now} of {target}"))
            });
            // The writers keep running, so the NameNode can die at any point in an operation.
            cluster.kill_node("nn1");
            cluster.start_node("nn1");
            check(&cluster, &acknowledged);
        }
        drop(stopper);
        writers.map(|writer| writer.join().unwrap()).iter().sum()
    });
    assert_eq!(failed, 0, "some operations failed instead of being retried");
    check(&cluster, &acknowledged);
    let known = acknowledged.known.into_inner().unwrap();
    assert!(known.len() > kills as usize);
    let files: Vec<(&String, &String)> = known
        .iter()
        .filter_map(|(path, state)| Some((path, state.as_ref()?)))
        .filter(|(path, _)| path.ends_with("/moved"))
        .collect();
    let mut cat = vec!["-cat"];
    cat.extend(files.iter().map(|(path, _)| path.as_str()));
    let expected: String = files.iter().map(|(_, content)| content.as_str()).collect();
    // The DataNodes may not have registered with the restarted NameNode yet.
    eventually("every acknowledged file has its content", || {
        let output = cluster.dfs(&cat);
        (output.stdout == expected)
            .then_some(())
            .ok_or(output.stderr)
    });
    println!(
        "{kills} kills, {} paths known, {} files",
        known.len(),
        files.len()
    );
}

/// Without a majority of JournalNodes, a write fails promptly with an error that names the missing
/// nodes. No acknowledged data is lost, reads still work, and writes resume once a majority is
/// back.
#[test]
fn write_error_names_the_missing_journalnodes() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/kept"]).ok();
    cluster.kill_nodes(&["jn1", "jn2"]);
    let refused = cluster.hadal("-D client.retry_window=15s dfs -mkdir /lost");
    assert_eq!((refused.code, &*refused.stdout), (1, ""));
    assert_contains(&refused.stderr, &["mkdir: ", "jn1", "jn2"]);
    // A cluster's only NameNode can still serve reads, because no other NameNode can have taken
    // over.
    assert_eq!(cluster.ls("/"), "/kept\n");
    cluster.start_nodes(&["jn1", "jn2"]);
    await_success("writes resume automatically", || {
        cluster.dfs(&["-mkdir", "-p", "/after"])
    });
    let names = cluster.ls("/");
    for name in ["/kept", "/after"] {
        assert!(names.lines().any(|line| line == name), "{name}: {names}");
    }
}
