//! Reads on a NameNode whose last edit cannot commit, so that a failover would take it back.

use super::*;
use hadal_env::{Env, until};

/// An edit, and a read that could show it.
#[derive(Clone, Copy, Debug)]
enum Case {
    Rename,
    Delete,
    Permission,
    MissingName,
    Listing,
    Blocks,
}

async fn edit(case: Case, dfs: Dfs, mut open: DfsOutputStream<SimEnv>) {
    let _ = match case {
        Case::Rename | Case::MissingName => dfs.rename("/d/f", "/e/g", false).await,
        Case::Delete => dfs.delete("/d/f", false).await.map(drop),
        Case::Permission => dfs.set_permission("/d", 0o700).await,
        Case::Listing => dfs.mkdirs("/d/sub/new", 0o755, false).await.map(drop),
        Case::Blocks => open.write_all(&content(BLOCK, 1)).await,
    };
}

async fn observe(case: Case, dfs: &Dfs) -> String {
    match case {
        Case::Rename => format!("{:?}", dfs.try_file_status("/e/g").await),
        Case::Delete | Case::Permission | Case::MissingName => {
            format!("{:?}", dfs.try_file_status("/d/f").await)
        }
        Case::Listing => format!("{:?}", dfs.list("/d").await),
        Case::Blocks => {
            let located = dfs.locations("/e/open", 0, u64::MAX).await;
            format!("{:?}", located.map(|it| it.blocks.len()))
        }
    }
}

/// Returns whether a reader saw the edit.
fn shows_uncommitted_edit(case: Case) -> bool {
    let cluster = Cluster::start(1, 3);
    let env = cluster.world.env_of(cluster.world.add_client("ann"));
    let reader = daemons::connect(&env, daemons::client_options([0]));
    cluster.run(move |scene| async move {
        let world = scene.env.world();
        for path in ["/d/f", "/d/sub/f", "/e/f", "/other/f"] {
            scene.make(path, b"data").await;
        }
        let open = scene.create("/e/open", None).await;
        // The first read records an access time.
        observe(case, &reader).await;
        scene.wait(100).await;
        let before = observe(case, &reader).await;

        let namenode = world.node(&namenode_name(0)).expect("the NameNode");
        for journalnode in (0..3).filter_map(|it| world.node(&journalnode_name(it))) {
            world.cut(namenode, journalnode);
        }
        scene.env.spawn("edit", edit(case, scene.dfs.clone(), open));
        scene.wait(20).await;
        let soon = || scene.env.now().after_ms(50);
        let unrelated = until(&scene.env, soon(), Box::pin(reader.file_status("/other/f"))).await;
        assert!(
            unrelated.is_some_and(|it| it.is_ok()),
            "{case:?} held up another read"
        );
        let seen = until(&scene.env, soon(), Box::pin(observe(case, &reader))).await;
        seen.is_some_and(|it| it != before)
    })
}

const CASES: [Case; 6] = [
    Case::Rename,
    Case::Delete,
    Case::Permission,
    Case::MissingName,
    Case::Listing,
    Case::Blocks,
];

/// Guarantee: a read waits for an edit that it saw, and for no other.
#[test]
fn no_reader_sees_an_uncommitted_edit() {
    for case in CASES {
        assert!(!shows_uncommitted_edit(case), "{case:?}");
    }
}

#[cfg(planted_faults)]
#[test]
fn planted_missing_dependencies_are_detected() {
    use hadal_types::Planted::*;
    let faults = [
        ShowUncommittedRename,
        ShowUncommittedDelete,
        ShowUncommittedPermission,
        ShowUncommittedAbsence,
        ShowUncommittedEntry,
        ShowUncommittedBlock,
    ];
    for (case, fault) in CASES.into_iter().zip(faults) {
        let _planted = hadal_types::plant(&[fault]);
        assert!(shows_uncommitted_edit(case), "{case:?}");
    }
}
