//! Tests when and in which order data reaches the device.

use super::shards::Shards;
use super::*;
use crate::replica::location::Location;
use crate::replica::write::writeback;
use crate::{DiskQueue, DiskWork, Pace};
use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::lock::Mutex;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

/// Too long for a slot, and too short for a run.
const MEDIUM: usize = 20_000;
const GROUP: u64 = 16 << 10;
const SHORT_RUN: u64 = writeback::SHORT_RUN * GROUP;
const LONG_RUN: u64 = writeback::LONG_RUN * GROUP;

pub(super) fn rotational() -> StoreOptions {
    StoreOptions {
        rotational: Some(true),
        ..small()
    }
}

/// A queue that grants one turn at a time, and on which a millisecond lasts ten polls.
#[derive(Clone, Default)]
pub(super) struct Tasks {
    detached: Rc<RefCell<Vec<LocalBoxFuture<'static, ()>>>>,
    timeouts: Rc<Cell<u32>>,
    disk: Arc<Mutex<()>>,
    turns: Rc<RefCell<Vec<DiskWork>>>,
    pub(super) is_contended: Rc<Cell<bool>>,
    user: u64,
}

async fn polls(mut count: u64) {
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        count = count.saturating_sub(1);
        if count == 0 {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

impl DiskQueue for Tasks {
    fn user(&self) -> u64 {
        self.user
    }

    fn pace(&self) -> Option<Pace> {
        self.is_contended.get().then_some(Pace {
            groups: 1,
            overlaps: false,
        })
    }

    fn turn(&self, work: DiskWork) -> LocalBoxFuture<'_, Box<dyn Any>> {
        Box::pin(async move {
            let turn = self.disk.clone().lock_owned().await;
            self.turns.borrow_mut().push(work);
            Box::new(turn) as _
        })
    }

    fn run_timeout_ms(&self) -> u64 {
        // The crash tests run no tasks.
        if Rc::strong_count(&self.detached) > 1 {
            10_000
        } else {
            1
        }
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        self.detached.borrow_mut().push(task);
    }

    fn delay(&self, ms: u64) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            polls(10 * ms).await;
            self.timeouts.set(self.timeouts.get() + 1);
        })
    }
}

/// A volume with three shards.
struct Rig {
    disk: MemDisk,
    shards: Shards,
    tasks: Tasks,
    /// Whether writers flush before they close, as Hadoop clients do.
    flushes: bool,
    /// The writers belong to this many users.
    users: u64,
}

impl Rig {
    fn new(options: StoreOptions) -> Self {
        let disk = MemDisk::reordering();
        let shards = block_on(Shards::open(&disk, options, 3)).0;
        Self {
            disk,
            shards,
            tasks: Tasks::default(),
            flushes: false,
            users: 1,
        }
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        block_on(poll_fn(|cx| {
            let poll = future.as_mut().poll(cx);
            self.tasks
                .detached
                .borrow_mut()
                .retain_mut(|task| task.as_mut().poll(cx).is_pending());
            poll
        }))
    }

    async fn write(&self, n: u64, length: usize, durable: bool) -> Result<Writer, StoreError> {
        let mut writer = self
            .shards
            .store_for(n)
            .create_rbw(id(n), gs(1), chunk(512))
            .await?;
        let queue = Tasks {
            user: n % self.users,
            ..self.tasks.clone()
        };
        let backlog = writer.join_queue(Rc::new(queue), durable).unwrap();
        // Writers start at different times.
        polls(2 + n % 8 * 10).await;
        let data = content(n, length);
        for start in (0..length).step_by(GROUP as usize) {
            send(
                &mut writer,
                &data,
                start,
                length.min(start + GROUP as usize),
            )
            .await?;
            if backlog.is_full() {
                backlog.wait().await;
            }
        }
        Ok(writer)
    }

    async fn put(&self, n: u64, length: usize) -> Result<Block, StoreError> {
        let mut writer = self.write(n, length, true).await?;
        if self.flushes {
            writer.flush().await?;
        }
        writer.finish(true).await
    }

    /// Checks that the closed blocks survive a power failure.
    fn check_durable(&self, closed: &[Block], seed: u64) {
        for keep in [Keep::Mask(0), Keep::Torn(seed)] {
            let (store, _) = block_on(open(&self.disk.after_crash(keep), rotational()));
            for block in closed {
                let n = block.id.0;
                assert_eq!(state(&store, n), Some(ReplicaState::Finalized), "{seed}");
                assert!(
                    block_on(read_all(&store, n)) == Ok(content(n, block.length as usize)),
                    "{seed}"
                );
            }
        }
    }
}

#[test]
fn only_a_replica_that_will_be_synced_is_written_back_early() {
    for options in [small(), rotational()] {
        for durable in [false, true] {
            let (rig, length) = (Rig::new(options), 10 * SHORT_RUN as usize);
            rig.run(async {
                let mut writer = rig.write(1, 100, durable).await.unwrap();
                if durable {
                    writer.flush().await.unwrap();
                }
                let direct = rig.disk.direct_io();
                send(&mut writer, &content(1, length), 100, length)
                    .await
                    .unwrap();
                assert_eq!(rig.disk.direct_io(), direct);
                // The writer may hardly have yielded to the task that does the writeback.
                polls(100).await;
            });
            let end = rig.disk.writebacks().last().map_or(0, |(_, run)| run.end);
            assert!(
                if durable {
                    end >= 6 * SHORT_RUN
                } else {
                    end == 0
                },
                "{end}"
            );
        }
    }
}

#[test]
fn concurrent_bulk_writers_write_long_runs() {
    let rig = Rig::new(rotational());
    let closed = rig.run(join_all(
        (1..=8).map(|n| rig.put(8 * n, 3 * LONG_RUN as usize)),
    ));
    assert!(closed.iter().all(Result::is_ok));
    // Each has three runs and a meta file. The first and the last writer are briefly alone.
    let requests = rig.disk.writebacks();
    assert!(requests.len() <= 8 * 4 + 3, "{requests:?}");
    assert!(
        requests
            .iter()
            .all(|(_, run)| run.end - run.start < LONG_RUN * 3 / 2)
    );
}

#[test]
fn writer_waits_for_a_disk_that_is_far_behind() {
    let rig = Rig::new(rotational());
    let mut write = pin!(rig.write(1, 4 * LONG_RUN as usize, true));
    assert!(poll_and_drop(&mut write, 10_000).is_none());
    assert!(rig.run(write).is_ok());
}

/// Guarantee: on a rotational volume, concurrent closes share their seeks and one directory sync.
#[test]
fn concurrent_closes_share_seeks_and_a_commit_across_shards() {
    let rig = Rig::new(rotational());
    let commits = || {
        rig.shards
            .0
            .iter()
            .map(|it| it.counters().dir_syncs)
            .sum::<u64>()
    };
    let before = commits();
    let closed = rig.run(join_all((1..=8).map(|n| rig.put(n, MEDIUM))));
    assert!(closed.iter().all(Result::is_ok));
    let is_meta = Vec::from_iter(
        rig.disk
            .writebacks()
            .iter()
            .map(|it| it.0.extension().is_some()),
    );
    assert_eq!(is_meta, [[false; 8], [true; 8]].concat());
    assert_eq!((commits() - before, rig.tasks.timeouts.get()), (1, 0));
    assert_eq!(rig.tasks.turns.borrow()[8..], [DiskWork::Batch]);
}

#[test]
fn each_user_has_a_batch_of_closes() {
    let rig = Rig {
        users: 2,
        ..Rig::new(rotational())
    };
    let closed = rig.run(join_all(
        (1..=8).map(async |n| rig.put(n, MEDIUM).await.unwrap()),
    ));
    let turns = rig.tasks.turns.take();
    assert_eq!(turns.iter().filter(|it| **it == DiskWork::Batch).count(), 2);
    rig.check_durable(&closed, 0);
}

#[test]
fn solid_state_disk_takes_turns_only_while_it_is_contended() {
    let (rig, length) = (Rig::new(small()), 10 * GROUP as usize);
    rig.run(rig.put(1, length)).unwrap();
    assert_eq!(rig.tasks.turns.take(), []);
    rig.tasks.is_contended.set(true);
    rig.run(rig.put(2, length)).unwrap();
    // The first group is on its way before the writer looks at the queue.
    let expected = [&[DiskWork::Run(1); 9][..], &[DiskWork::Sync]].concat();
    assert_eq!(rig.tasks.turns.take(), expected);
}

#[test]
fn lone_close_does_not_wait_and_an_idle_writer_delays_only_one() {
    let rig = Rig::new(rotational());
    rig.run(async {
        let _bulk = rig.write(1, LONG_RUN as usize, true).await.unwrap();
        let _unsynced = rig.write(2, MEDIUM, false).await.unwrap();
        let mut log = rig.write(3, 100, true).await.unwrap();
        log.sync().await.unwrap();
        rig.put(4, MEDIUM).await.unwrap();
        assert_eq!(rig.tasks.timeouts.get(), 0);
        let _idle = rig.write(5, 100, true).await.unwrap();
        for n in 6..9 {
            rig.put(n, MEDIUM).await.unwrap();
        }
        assert_eq!(rig.tasks.timeouts.get(), 1);
    });
}

#[test]
fn concurrent_closes_survive_a_fault_at_any_operation() {
    let lengths = [MEDIUM, 900, MEDIUM, 800, 700, 100_000, 600, MEDIUM];
    for fault in [
        Fault::Crash,
        IO_ERROR,
        Fault::FullEvenIfReserved,
        Fault::FullFlush,
    ] {
        for k in 0.. {
            let rig = Rig {
                flushes: true,
                ..Rig::new(rotational())
            };
            let start = rig.disk.operations();
            rig.disk.inject(k, fault);
            let puts = (1..).zip(lengths).map(|(n, length)| rig.put(n, length));
            let closed = Vec::from_iter(rig.run(join_all(puts)).into_iter().flatten());
            let is_unreported = rig.disk.failed().is_some() && closed.len() == lengths.len();
            assert!(!is_unreported || fault == Fault::FullEvenIfReserved, "{k}");
            rig.check_durable(&closed, k);
            if rig.disk.operations() - start <= k {
                break;
            }
        }
    }
}

/// Guarantee: a close in a batch is durable, even if the batch's leader is canceled.
#[test]
fn canceled_close_leaves_the_others_durable() {
    // The first writer leads the batch.
    for (canceled, others) in [(1, [2, 4]), (2, [1, 4])] {
        for k in 0..120 {
            let rig = Rig::new(rotational());
            let cancel = async {
                futures_util::future::select(pin!(rig.put(canceled, MEDIUM)), pin!(polls(k))).await;
            };
            let others = join_all(others.map(async |n| rig.put(n, MEDIUM).await.unwrap()));
            let ((), closed) = rig.run(futures_util::future::join(cancel, others));
            rig.check_durable(&closed, k);
        }
    }
}

#[test]
fn small_replicas_lie_in_the_order_written_across_shards() {
    let rig = Rig::new(StoreOptions {
        extent_bytes: 256 << 10,
        ..rotational()
    });
    rig.run(async {
        for first in [100, 200] {
            for n in first..first + 20 {
                rig.put(n, 1000).await.unwrap();
                let replica = rig.shards.store_for(n).find(id(n)).unwrap();
                let Location::Slot(lease) = replica.meta.borrow().location.clone() else {
                    panic!("{n} is not in a slot");
                };
                assert_eq!((lease.extent.number, u64::from(lease.slot)), (0, n - first));
            }
            for n in (0..20).map(|it| first + it * 7 % 20) {
                let store = rig.shards.store_for(n);
                assert_eq!(read_all(store, n).await, Ok(content(n, 1000)));
                store
                    .collect(store.delete(id(n), gs(1)).await.unwrap())
                    .await
                    .unwrap();
            }
        }
    });
}

#[test]
fn close_after_a_flush_needs_no_second_slot_or_sync() {
    for options in [small(), rotational()] {
        let rig = Rig::new(options);
        let store = rig.shards.store_for(1);
        let mut writer = rig.run(rig.write(1, 1000, true)).unwrap();
        rig.run(writer.flush()).unwrap();
        let before = rig.disk.operations();
        let closed = rig.run(writer.finish(true)).unwrap();
        assert_eq!(rig.disk.operations() - before, 2, "a header and a sync");
        assert_eq!(rig.run(read_all(store, 1)), Ok(content(1, 1000)));
        rig.check_durable(&[closed], 0);
    }
}

#[test]
fn early_flushes_of_a_bulk_writer_use_no_slot() {
    let rig = Rig::new(StoreOptions {
        rotational: Some(true),
        ..StoreOptions::default()
    });
    rig.run(async {
        let mut writer = rig.write(1, 4 * (63 << 10), true).await.unwrap();
        writer.flush().await.unwrap();
        let replica = rig.shards.store_for(1).find(id(1)).unwrap();
        assert!(matches!(replica.meta.borrow().location, Location::File(_)));
    });
}
