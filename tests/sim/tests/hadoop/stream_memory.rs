//! Tests Hadoop's clients on DataNodes that are short of memory.

use super::transfer::bytes;
use super::{cluster, run_on};
use futures_util::future::join_all;

#[test]
fn streams_take_turns_when_not_even_one_packet_fits() {
    let cluster = cluster(Default::default(), Default::default())
        .datanodes(2)
        .tune_datanode(|_, config| config.buffer_memory_bytes = 16 << 10);
    run_on(&cluster, async |scene| {
        let data = bytes(0..140_001);
        join_all(["/a", "/b", "/c"].map(async |path| {
            let mut java = scene.java("ann");
            let mut writer = java.create(path, 2, 1 << 20).await.unwrap();
            for part in data.chunks(70_001) {
                writer.write(part).await.unwrap();
                writer.flush(false).await.unwrap();
            }
            writer.close().await.unwrap();
            assert!(java.read(path, 7..140_001).await.unwrap() == data[7..]);
        }))
        .await;
    });
}
