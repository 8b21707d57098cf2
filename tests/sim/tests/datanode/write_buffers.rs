//! Tests for acks of bytes that are only in write buffers.

use super::recovery::frozen_length;
use super::scene::{Plan, Scene, Writer, block, content};
use hadal_proto::frame::FrameKind;
use hadal_types::FormatVersion;
use sim::{Crash, Hang, SimDisk};
use std::rc::Rc;
use std::time::Duration;
use store_replica::StoreOptions;

/// A second, and time for the write itself.
const WRITTEN_AFTER: Duration = Duration::from_millis(1_100);

fn disk(scene: &Scene) -> SimDisk {
    scene.world.disk_of(scene.nodes[0])
}

fn has_published(scene: &Scene) -> bool {
    !disk(scene).write_memory().published().is_empty()
}

/// Flushes a replica that fits in a slot, and then one that does not. `test` gets the flushed
/// length, and data that is a little longer.
fn after_flush(test: impl Fn(&Scene, Writer, &[u8], usize)) {
    for length in [1_000, 40_000] {
        let (scene, data) = (Scene::ready(&Plan::new(1)), content(1, length + 200));
        let writer = scene.begin(block(1, 1, 0), &[0], &data[..length], FrameKind::Flush);
        test(&scene, writer, &data, length);
    }
}

/// Returns the replica's length after a crash that loses nothing from the page cache.
fn length_after(scene: &Scene, crash: Crash) -> usize {
    disk(scene).choose_loss(u64::MAX);
    scene.world.crash(scene.nodes[0], crash);
    disk(scene).end_hangs();
    scene.world.restart(scene.nodes[0]);
    scene.until("the DataNode reports again", |it| {
        it.namenodes[0].count("dn1", "BlockReport") > 1
    });
    assert!(!has_published(scene));
    frozen_length(scene, 0)
}

#[test]
fn acks_need_no_disk_until_writing_behind_is_overdue() {
    after_flush(|scene, writer, data, length| {
        disk(scene).hang("/", Hang::Everything);
        let acked = length + 100;
        let writer = scene
            .send(writer, &data[..acked], length, FrameKind::Flush)
            .unwrap();
        scene.world.run_for(WRITTEN_AFTER);
        assert!(scene.send(writer, data, acked, FrameKind::Flush).is_err());
        assert!(
            length_after(scene, Crash::Process) >= acked,
            "flushed bytes were lost"
        );
    });
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "flushed bytes were lost")]
fn planted_loss_of_write_buffers_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::ForgetWriteBuffers]);
    acks_need_no_disk_until_writing_behind_is_overdue();
}

#[test]
fn flushed_bytes_survive_the_removal_of_the_buffer_file() {
    for is_busy in [false, true] {
        after_flush(|scene, writer, data, mut length| {
            disk(scene).write_memory().remove_file();
            let _writer = if is_busy {
                let from = std::mem::replace(&mut length, data.len());
                scene.send(writer, data, from, FrameKind::Flush).unwrap()
            } else {
                scene.world.run_for(WRITTEN_AFTER);
                writer
            };
            let found = length_after(scene, Crash::Process);
            assert_eq!(found, length, "flushed bytes were lost");
        });
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "flushed bytes were lost")]
fn planted_trust_in_removed_buffers_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::TrustRemovedBuffers]);
    flushed_bytes_survive_the_removal_of_the_buffer_file();
}

#[test]
fn hsync_waits_for_the_disk() {
    after_flush(|scene, writer, data, length| {
        scene.world.run_for(Duration::from_millis(100));
        disk(scene).hang("/", Hang::Writes);
        let sent = scene.send(writer, data, length, FrameKind::Sync);
        assert!(sent.is_err(), "an hsync was acknowledged early");
    });
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "an hsync was acknowledged early")]
fn planted_early_ack_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::AckQueuedFrames]);
    hsync_waits_for_the_disk();
}

#[test]
fn power_failure_erases_write_buffers() {
    after_flush(|scene, _writer, _, length| assert!(length_after(scene, Crash::Power) < length));
}

#[test]
fn flushed_bytes_reach_the_kernel_within_a_second() {
    for is_busy in [false, true] {
        after_flush(|scene, mut writer, data, length| {
            for end in length..length + 20 {
                scene.world.run_for(WRITTEN_AFTER / 20);
                if is_busy {
                    writer = scene
                        .send(writer, &data[..=end], end, FrameKind::Flush)
                        .unwrap();
                }
            }
            assert!(length_after(scene, Crash::Power) >= length);
        });
    }
}

#[test]
fn disk_that_fills_up_after_the_ack_still_takes_the_bytes() {
    after_flush(|scene, _writer, data, length| {
        disk(scene).set_capacity(0);
        scene.world.run_for(WRITTEN_AFTER);
        assert!(!has_published(scene));
        assert!(scene.read(0, 1).unwrap() == data[..length]);
    });
}

#[test]
fn nothing_is_published_before_format_8() {
    let scene = Scene::new(&Plan::new(1));
    for (id, format) in [(1, FormatVersion::V7), (2, FormatVersion::V8)] {
        scene.namenodes[0].format.set(format);
        scene.world.run_for(Duration::from_secs(5));
        let _writer = scene.begin(block(id, 1, 0), &[0], b"data", FrameKind::Flush);
        let files = disk(&scene).files();
        let has_marker = files
            .iter()
            .any(|it| it.0.to_string_lossy().contains("buffered."));
        assert_eq!(
            [has_published(&scene), has_marker],
            [format == FormatVersion::V8; 2]
        );
    }
}

/// The memory would not be enough for even a quarter of a group per log.
#[test]
fn slow_logs_do_not_wait_for_each_others_buffers() {
    for write_buffer_bytes in [Some(16 << 20), Some(1 << 20), None] {
        let mut plan = Plan::new(1);
        plan.world.disk.pool_bytes = 16 << 20;
        plan.world.disk.write_buffer_bytes = write_buffer_bytes;
        plan.world.disk.hiccup_one_in = 0;
        plan.tune = Rc::new(|config| {
            config.store = StoreOptions::default();
            config.streams_max = 512;
        });
        let (scene, data) = (Scene::ready(&plan), content(1, 2_000));
        let mut writers: Vec<_> = (1..=200)
            .map(|id| scene.begin(block(id, 1, 0), &[0], &data[..500], FrameKind::Flush))
            .collect();
        for from in [500, 1_000, 1_500] {
            let append = |writer| {
                let started = scene.world.now();
                let sent = scene.send(writer, &data[..from + 500], from, FrameKind::Flush);
                assert!(scene.world.now() - started < Duration::from_millis(100));
                sent.unwrap()
            };
            writers = writers.into_iter().map(append).collect();
        }
        assert!((1..=200).all(|id| scene.read(0, id).unwrap() == data));
    }
}
