//! Tests logs that sync a few bytes at a time.

use super::*;

const RECORD: usize = 700;
const RECORDS: usize = 14;

/// Syncs each record, but only flushes every fifth. Returns how many bytes were synced.
async fn write_log(store: &Store, data: &[u8]) -> usize {
    let mut synced = 0;
    let write = async {
        let mut writer = store.create_rbw(id(1), gs(1), chunk(512)).await?;
        writer.allow_write_behind();
        for (index, start) in (0..data.len()).step_by(RECORD).enumerate() {
            send(&mut writer, data, start, start + RECORD).await?;
            match index % 5 {
                4 => drop(writer.flush().await?),
                _ => synced = writer.sync().await? as usize,
            }
        }
        Ok::<_, StoreError>(())
    };
    let _ = write.await;
    synced
}

#[test]
fn synced_records_survive_a_power_failure_at_any_operation() {
    let data = content(1, RECORDS * RECORD);
    for buffers in [Some(1 << 20), None] {
        for k in 0.. {
            let disk = MemDisk::reordering();
            let store = block_on(open_buffered(&disk, small(), buffers));
            disk.inject(k, Fault::Crash);
            let synced = block_on(write_log(&store, &data));
            for keep in [Keep::Mask(0), Keep::Torn(k)] {
                let (store, _) = block_on(open(&disk.after_crash(keep), small()));
                let found = block_on(read_recovered(&store, 1)).unwrap_or_default();
                assert!(found.len() >= synced, "synced bytes were lost at {k}");
                assert!(data.starts_with(&found), "{k}");
            }
            if synced == data.len() {
                break;
            }
        }
    }
}

#[test]
#[cfg(planted_faults)]
#[should_panic(expected = "synced bytes were lost")]
fn planted_unsynced_tail_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipTailSync]);
    synced_records_survive_a_power_failure_at_any_operation();
}

#[test]
fn sync_within_a_page_is_one_write() {
    block_on(async {
        let (disk, data) = (MemDisk::default(), content(1, 1_000));
        let (store, _) = open(&disk, files_only()).await;
        let mut writer = store.create_rbw(id(1), gs(1), chunk(512)).await.unwrap();
        for start in (0..data.len()).step_by(100) {
            let before = disk.operations();
            send(&mut writer, &data, start, start + 100).await.unwrap();
            writer.sync().await.unwrap();
            assert!(start < 200 || disk.operations() - before == 1, "{start}");
            writer.set_visible_length(start as u64 + 100);
            assert!(read_all(&store, 1).await.unwrap() == data[..start + 100]);
        }
    });
}
