//! Short-circuit reads, in which a client on the same host reads a replica's files directly.
//!
//! The client requests a replica over QUIC, where its read access is checked, and receives a
//! ticket. It then presents the ticket on this process's Unix socket and receives read-only file
//! descriptors. The socket itself is implemented in `nodes/launchers`. Replicas that share a file
//! with other replicas are read over the network, because a descriptor would expose other users'
//! blocks.

use hadal_blockpool::OpenedBlocks;
use hadal_proto::transfer::LocalReplica;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockId, StorageUuid, Tick};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use store_replica::LocalReplicaFile;
use store_replica::adopted::MetaHeader;

/// How long a ticket is valid.
const TICKET_MS: u64 = 10_000;
/// The maximum number of unused tickets. Beyond this, clients are told to read over the network.
const TICKETS_MAX: usize = 4_096;

struct Ticket {
    paths: [PathBuf; 2],
    expires: Tick,
}

/// A DataNode's tickets and the name of the socket where they are redeemed. Clones share the
/// tickets.
#[derive(Clone)]
pub struct LocalReads {
    socket: Arc<str>,
    issued: Arc<Mutex<TicketTable>>,
}

struct TicketTable {
    tickets: BTreeMap<u128, Ticket>,
    /// Recently opened replicas. The key includes the storage, because block IDs are only unique
    /// within a block pool.
    opened: OpenedBlocks<(StorageUuid, BlockId)>,
}

impl LocalReads {
    /// Creates an empty set of tickets. `socket` is a name in Linux's abstract namespace.
    /// `cache_bytes` is the approximate size of the page cache. A replica is read through the page
    /// cache if less than `cache_bytes` of other replica data has been opened since the replica was
    /// last opened.
    #[must_use]
    pub fn new(socket: &str, cache_bytes: u64) -> Self {
        Self {
            socket: socket.into(),
            issued: Arc::new(Mutex::new(TicketTable {
                tickets: BTreeMap::new(),
                opened: OpenedBlocks::new(cache_bytes),
            })),
        }
    }

    fn issued(&self) -> MutexGuard<'_, TicketTable> {
        self.issued.lock()
    }

    /// Returns the data file and the meta file for a ticket, or `None` if the ticket is unknown,
    /// used, or expired. Each ticket works only once.
    #[must_use]
    pub fn redeem(&self, now: Tick, ticket: u128) -> Option<[PathBuf; 2]> {
        let ticket = self.issued().tickets.remove(&ticket)?;
        (now < ticket.expires).then_some(ticket.paths)
    }

    /// Issues a ticket for a replica's file. `ticket` must be a random number.
    pub(crate) fn open(
        &self,
        now: Tick,
        ticket: u128,
        storage: StorageUuid,
        file: Option<LocalReplicaFile>,
        block: Block,
    ) -> Result<LocalReplica, Fault> {
        let Some(file) = file else {
            return Err(Fault::new(
                FaultClass::NotFound,
                format!(
                    "{block} does not have its own file on this DataNode, or is still being written"
                ),
            ));
        };
        let geometry = &file.geometry;
        let to_u32 =
            |value: usize| u32::try_from(value).expect("a group is much smaller than 4 GiB");
        let (first_head, head) = if file.is_adopted {
            (
                MetaHeader::BYTES as u64,
                4 * geometry.chunks(geometry.group),
            )
        } else {
            (geometry.head_offset(0), geometry.head)
        };
        let opened = (storage, file.block);
        let cached = self.issue(now, ticket, [file.path, file.meta_path], opened)?;
        Ok(LocalReplica {
            socket: self.socket.to_string(),
            ticket,
            block: file.block,
            bytes_per_checksum: to_u32(geometry.bytes_per_checksum),
            whole: file.whole,
            first_head,
            head: to_u32(head),
            group: to_u32(geometry.group),
            tail: file.tail,
            cached,
            hdfs_crc: geometry.writer_crc.filter(|_| file.is_adopted),
        })
    }

    /// Issues the random number `ticket` as a ticket for a replica's file. Returns whether the
    /// reader should use the page cache.
    ///
    /// # Errors
    /// If there are too many unused tickets, returns a fault that tells the reader to use the
    /// network.
    pub fn issue(
        &self,
        now: Tick,
        ticket: u128,
        paths: [PathBuf; 2],
        (storage, block): (StorageUuid, Block),
    ) -> Result<bool, Fault> {
        let mut issued = self.issued();
        let TicketTable { tickets, opened } = &mut *issued;
        if tickets.len() >= TICKETS_MAX {
            tickets.retain(|_, ticket| now < ticket.expires);
        }
        if tickets.len() >= TICKETS_MAX {
            return Err(Fault::new(
                FaultClass::Retry,
                "too many short-circuit tickets were issued but never used: read over the network instead",
            ));
        }
        let expires = now.after_ms(TICKET_MS);
        tickets.insert(ticket, Ticket { paths, expires });
        Ok(opened.handle_opened((storage, block.id), block.length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::GenerationStamp;

    fn paths(name: &str) -> [PathBuf; 2] {
        [name.into(), format!("{name}.meta").into()]
    }

    fn block(id: u64) -> (StorageUuid, Block) {
        let block = Block {
            id: BlockId(id),
            generation_stamp: GenerationStamp(1),
            length: 10,
        };
        (StorageUuid(1), block)
    }

    /// Guarantee: a ticket for a short-circuit read works only once.
    #[test]
    fn ticket_works_once_and_expires() {
        let reads = LocalReads::new("here", 0);
        let at = |ms| Tick(0).after_ms(ms);
        reads.issue(at(0), 7, paths("a"), block(1)).unwrap();
        reads.issue(at(0), 8, paths("b"), block(2)).unwrap();
        assert_eq!(reads.redeem(at(1), 9), None);
        assert_eq!(reads.redeem(at(1), 7), Some(paths("a")));
        assert_eq!(reads.redeem(at(1), 7), None);
        assert_eq!(reads.redeem(at(TICKET_MS), 8), None);
    }

    #[test]
    fn tickets_are_bounded_and_expired_ones_make_room() {
        let reads = LocalReads::new("here", 0);
        for ticket in 0..TICKETS_MAX as u128 {
            reads.issue(Tick(0), ticket, paths("a"), block(1)).unwrap();
        }
        let fault = reads
            .issue(Tick(0), 1 << 64, paths("a"), block(1))
            .unwrap_err();
        assert_eq!(fault.class, FaultClass::Retry);
        let later = Tick(0).after_ms(TICKET_MS);
        reads.issue(later, 1 << 64, paths("b"), block(2)).unwrap();
        assert_eq!(reads.redeem(later, 1 << 64), Some(paths("b")));
    }

    #[test]
    fn reopened_replica_is_read_through_the_cache() {
        let reads = LocalReads::new("here", 20);
        let open = |ticket: u64, id| reads.issue(Tick(0), ticket.into(), paths("a"), block(id));
        assert!(!open(1, 1).unwrap());
        assert!(open(2, 1).unwrap());
        assert!(!open(3, 2).unwrap());
        // More data than the cache can hold was opened in between.
        assert!(!open(4, 3).unwrap());
        assert!(!open(5, 1).unwrap());
        // A request that does not get a ticket does not count as opening the replica.
        for ticket in 6..=TICKETS_MAX as u64 {
            open(ticket, 1).unwrap();
        }
        assert!(open(0, 9).is_err());
        let later = Tick(0).after_ms(TICKET_MS);
        assert!(!reads.issue(later, 0, paths("a"), block(9)).unwrap());
    }
}
