//! Tests that an unresponsive directory service only delays the users whose groups are being looked
//! up, and that a failed lookup is an error.

use harness::{TestClient, TestCluster, eventually, run, take_turn};
use std::process::Command;

/// A fake directory service that has no users. A lookup for bob creates the file `ASKED` and then
/// blocks until the file `ANSWERS` exists. Until then, a lookup for carol fails.
const DIRECTORY_SERVICE: &str = r#"
#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getpwnam_r(const char *name, struct passwd *user, char *text, size_t length, struct passwd **found) {
    if (strcmp(name, "bob") == 0) {
        close(open(getenv("ASKED"), O_CREAT | O_WRONLY, 0600));
        while (access(getenv("ANSWERS"), F_OK) != 0) usleep(10000);
    }
    *found = NULL;
    if (strcmp(name, "carol") == 0 && access(getenv("ANSWERS"), F_OK) != 0) return errno = EIO;
    return 0;
}
"#;

#[test]
fn slow_group_lookup_delays_only_the_affected_user() {
    others_are_served_while_bob_waits("1");
}

/// With a single network shard, calls from all clients go through the same mailbox.
#[test]
fn blocked_call_does_not_delay_other_clients_on_its_network_shard() {
    others_are_served_while_bob_waits("2");
}

fn others_are_served_while_bob_waits(shards: &str) {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.write_local("service.c", DIRECTORY_SERVICE);
    let (source, library) = (cluster.local("service.c"), cluster.local("service.so"));
    let mut compiler = Command::new("cc");
    let compiler = compiler.args(["-shared", "-fPIC", "-o"]);
    run(compiler.arg(&library).arg(&source)).ok();
    let (lookup_started, lookup_released) = (cluster.local("asked"), cluster.local("answers"));
    cluster.kill_node("nn1");
    let mut start = cluster.command();
    start
        .envs([
            ("LD_PRELOAD", &library),
            ("ASKED", &lookup_started),
            ("ANSWERS", &lookup_released),
        ])
        .env("HADAL_NAMENODE__SHARDS", shards)
        .args(["dev", "--dir"])
        .arg(cluster.root())
        .args(["start", "nn1"]);
    run(&mut start).ok();

    let bob = TestClient::for_user(&cluster, "bob");
    let bob_dfs = bob.dfs();
    let waiting = bob.runtime().spawn(async move { bob_dfs.list("/").await });
    eventually("the lookup for bob has started", || {
        lookup_started
            .exists()
            .then_some(())
            .ok_or_else(String::new)
    });
    let carol = TestClient::for_user(&cluster, "carol");
    let carol_dfs = carol.dfs();
    let retrying = carol
        .runtime()
        .spawn(async move { carol_dfs.list("/").await });
    cluster.await_log("nn1", "cannot look up the groups of carol");
    let admin = TestClient::new(&cluster);
    let dfs = admin.dfs();
    for number in 0..100 {
        let path = format!("/{number}");
        let call = dfs.mkdirs(&path, 0o755, true);
        admin.block_on(call).expect("other users are served");
    }
    assert!(
        !waiting.is_finished(),
        "bob's call should still be waiting for the lookup"
    );
    std::fs::write(&lookup_released, "").expect("the file is created");
    let listed = bob.block_on(waiting).expect("the task does not panic");
    assert_eq!(listed.expect("bob can list the directory").len(), 100);
    // If carol had been served without her groups, she would have seen fewer entries.
    let listed = carol.block_on(retrying).expect("the task does not panic");
    assert_eq!(listed.expect("carol can list the directory").len(), 100);
}
