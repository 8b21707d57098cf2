//! The record of the highest acknowledged epoch. Every data directory has a copy, so the record
//! survives as long as one up-to-date volume does. Without it, a restarted DataNode could accept
//! commands from a deposed NameNode.

use super::BlockPoolService;
use crate::error::EXIT_EPOCH_RECORD;
use crate::shard::VolumeDisk;
use futures_util::future::join_all;
use hadal_env::{DiskHealth, Env};
use hadal_types::Epoch;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::path::PathBuf;
use std::rc::Rc;
use store_record::Record;

pub(crate) struct EpochRecord<E: Env> {
    copies: Vec<EpochCopy<E>>,
    /// The epoch that every copy should have.
    wanted: Cell<Epoch>,
    is_persisting: Cell<bool>,
}

struct EpochCopy<E: Env> {
    dir: PathBuf,
    /// `None` while the copy is being written, and after a write has failed.
    record: RefCell<Option<Record<VolumeDisk<E>>>>,
    has_failed: Cell<bool>,
}

impl<E: Env> EpochRecord<E> {
    pub(crate) fn new(records: Vec<(PathBuf, Record<VolumeDisk<E>>)>) -> Self {
        let copies = records.into_iter().map(|(dir, record)| EpochCopy {
            dir,
            record: RefCell::new(Some(record)),
            has_failed: Cell::new(false),
        });
        Self {
            copies: copies.collect(),
            wanted: Cell::default(),
            is_persisting: Cell::new(false),
        }
    }
}

/// Writes `epoch` to every directory. The epoch counts as persisted once every responsive directory
/// has it. At least one directory must be responsive. Hung directories catch up when they recover.
pub(crate) async fn persist<E: Env>(service: Rc<BlockPoolService<E>>, epoch: Epoch) {
    let record = &service.epoch_record;
    // Commands are rejected until the epoch is durable. The next heartbeat retries the write, and
    // the NameNode resends its commands.
    if record.is_persisting.replace(true) {
        return;
    }
    record.wanted.set(epoch);
    let writes = record.copies.iter().enumerate().map(|(index, copy)| {
        let hang = async {
            match service.first.disk.watch_of(&copy.dir) {
                Some(watch) => watch.reaches(DiskHealth::WritesHang).await,
                None => pending().await,
            }
        };
        service
            .first
            .detach_on(hang, write(Rc::clone(&service), index))
    });
    if join_all(writes).await.contains(&Ok(true)) {
        service.offer_service.borrow_mut().handle_persisted(epoch);
    }
    record.is_persisting.set(false);
}

/// Brings one copy up to date, and returns whether the write succeeded. A failed write takes the
/// volume out of service, or stops the process if no copy is left.
async fn write<E: Env>(service: Rc<BlockPoolService<E>>, index: usize) -> bool {
    let EpochRecord { copies, wanted, .. } = &service.epoch_record;
    let copy = &copies[index];
    let Some(mut record) = copy.record.take() else {
        return false;
    };
    loop {
        let epoch = wanted.get();
        if let Err(error) = record.store(&epoch.0.to_le_bytes()).await {
            copy.has_failed.set(true);
            if copies.iter().all(|copy| copy.has_failed.get()) {
                service.env.stop(EXIT_EPOCH_RECORD, &error.to_string());
            } else {
                service.fail_volume(&copy.dir, &error.to_string());
            }
            return false;
        }
        if epoch == wanted.get() {
            copy.record.replace(Some(record));
            return true;
        }
    }
}
