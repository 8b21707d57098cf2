//! Tests taking back an append, as WebHDFS does if an upload fails.

use super::*;
use hadal_proto::storage::StoragePolicy::Cold;

async fn await_closed(scene: &Scene, path: &str) {
    for _ in 0..600 {
        if scene.dfs.is_file_closed(path).await.unwrap() {
            return;
        }
        scene.wait(100).await;
    }
    panic!("{path} is still open");
}

/// Guarantee: an undone append leaves the old contents, wherever in a block they and it end.
#[test]
fn undone_append_leaves_the_old_contents() {
    Cluster::start(90, 3).run(|scene| async move {
        for length in [0, 100, BLOCK, BLOCK + 5_000] {
            for added in [0, 7, 2 * BLOCK] {
                let (path, old) = (format!("/f-{length}-{added}"), content(length, 1));
                scene.make(&path, &old).await;
                let options = AppendOptions::default();
                let mut file = scene.dfs.append(&path, &options).await.unwrap();
                file.write_all(&content(added, 2)).await.unwrap();
                file.undo_append(length).await.unwrap();
                await_closed(&scene, &path).await;
                assert!(scene.read(&path).await == old, "{path}");
                scene.append(&path, b"more").await.unwrap();
                assert!(scene.read(&path).await == [&old[..], b"more"].concat());
            }
        }
    });
}

/// The cluster has no `ARCHIVE` storage, so it is as good as full for these files.
#[test]
fn append_is_undone_if_no_datanode_can_take_its_next_block() {
    Cluster::start(92, 3).run(|scene| async move {
        for length in [0, 100, BLOCK, BLOCK + 5_000] {
            for added in [BLOCK + 7, 2 * BLOCK] {
                let (path, old) = (format!("/f-{length}-{added}"), content(length, 1));
                scene.make(&path, &old).await;
                scene.dfs.set_storage_policy(&path, Cold).await.unwrap();
                let options = AppendOptions::default();
                let mut file = scene.dfs.append(&path, &options).await.unwrap();
                let written = async {
                    file.write_all(&content(added, 2)).await?;
                    file.close().await
                };
                let error = written.await.unwrap_err().to_string();
                assert!(error.contains("could only be written to 0"), "{error}");
                file.undo_append(length).await.unwrap();
                await_closed(&scene, &path).await;
                assert!(scene.read(&path).await == old, "{path}");
            }
        }
    });
}

/// Undoes an append after another client has taken the file over, appended to it and closed it.
/// Returns whether that was refused, and the file's contents.
fn undo_after_another_writer() -> (bool, Vec<u8>) {
    let cluster = Cluster::start(91, 3);
    let other = cluster.dfs(|_| {});
    cluster.run(|scene| async move {
        scene.make("/f", b"old").await;
        let options = AppendOptions::default();
        let mut first = scene.dfs.append("/f", &options).await.unwrap();
        first.write_all(b", first").await.unwrap();
        first.hflush().await.unwrap();
        assert!(other.recover_lease_and_wait("/f", 60_000).await.unwrap());
        let mut second = other.append("/f", &options).await.unwrap();
        second.write_all(b", second").await.unwrap();
        second.close().await.unwrap();
        let is_refused = first.undo_append(3).await.is_err();
        await_closed(&scene, "/f").await;
        (is_refused, scene.read("/f").await)
    })
}

/// Guarantee: undoing an append never removes another writer's bytes.
#[test]
fn undo_is_refused_once_another_writer_has_appended() {
    let expected = (true, b"old, first, second".to_vec());
    assert_eq!(undo_after_another_writer(), expected);
}

#[cfg(planted_faults)]
#[test]
fn planted_undo_of_later_appends_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::UndoLaterAppends]);
    assert_eq!(undo_after_another_writer(), (false, b"old".to_vec()));
}
