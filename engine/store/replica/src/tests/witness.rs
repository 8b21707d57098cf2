//! Tests that a restarted replica claims to have all its flushes only if it does.

use super::*;
use crate::distrust_volume;

async fn flush(store: &Store, n: u64, stamp: u64, data: &[u8]) {
    let mut writer = store
        .create_rbw(id(n), gs(stamp), chunk(512))
        .await
        .unwrap();
    writer.allow_write_behind();
    for from in (0..data.len()).step_by(3000) {
        send(&mut writer, data, from, data.len().min(from + 3000))
            .await
            .unwrap();
        writer.flush().await.unwrap();
    }
}

/// Returns the replica's length if it claims to have all its flushes.
async fn claim(store: &Store, n: u64) -> Option<u64> {
    let (found, _) = store.init_salvage(id(n), gs(0), gs(99)).await.ok()??;
    found.has_all_flushes.then_some(found.block.length)
}

async fn restart(disk: &mut MemDisk, buffers: Option<usize>) -> Store {
    *disk = disk.after_crash(Keep::Cached);
    open_buffered(disk, small(), buffers).await
}

#[test]
fn claim_survives_restarts_but_no_loss_of_memory() {
    type Loss = fn(&MemDisk);
    let losses: [Loss; 4] = [
        |disk| disk.set_mount(Some(2)),
        |disk| disk.set_mount(None),
        |disk| disk.write_memory().erase(),
        |disk| block_on(distrust_volume(disk, &volume(1).dir)).unwrap(),
    ];
    for (number, lose) in losses.into_iter().enumerate() {
        let mut disk = MemDisk::default();
        disk.set_mount(Some(1));
        let store = block_on(open_buffered(&disk, small(), PLENTY));
        block_on(flush(&store, 1, 10, &content(1, 20_000)));
        for _ in 0..2 {
            let store = block_on(restart(&mut disk, PLENTY));
            assert_eq!(block_on(claim(&store, 1)), Some(20_000));
        }
        lose(&disk);
        let store = block_on(restart(&mut disk, PLENTY));
        assert_eq!(block_on(claim(&store, 1)), None, "loss {number}");

        // An orderly restart does not make up for the loss, but newer replicas are not affected.
        block_on(flush(&store, 2, 11, &content(2, 700)));
        let store = block_on(restart(&mut disk, PLENTY));
        assert_eq!(block_on(claim(&store, 1)), None, "loss {number}");
        assert_eq!(block_on(claim(&store, 2)), (number != 1).then_some(700));
    }
}

#[test]
fn bit_rot_never_leaves_a_short_replica_with_the_claim() {
    for length in [7_000, 21_000] {
        let written = MemDisk::default();
        written.set_mount(Some(1));
        let store = block_on(open_buffered(&written, small(), None));
        block_on(flush(&store, 1, 10, &content(1, length)));
        let mut withdrawn = 0;
        for path in written.files() {
            let bytes = written.content(&path);
            let is_replica = path.parent() != Some(&volume(1).dir);
            let starts = (0..bytes.len()).step_by(4096).filter(|_| is_replica);
            for offset in starts.filter(|it| bytes[*it] != 0) {
                let mut disk = written.after_crash(Keep::All);
                disk.flip(&path, offset + 26, 0x10);
                for _ in 0..2 {
                    let claimed = block_on(claim(&block_on(restart(&mut disk, None)), 1));
                    let is_true = claimed.is_none_or(|it| it == length as u64);
                    assert!(is_true, "{claimed:?} after byte {offset} of {path:?}");
                    withdrawn += usize::from(claimed.is_none());
                }
            }
        }
        assert!(withdrawn > 0);
    }
}
