//! Writes a small replica to a slot.

use super::in_flight::WriteKind;
use super::{Body, Reserved};
use crate::StoreError;
use crate::layout::format::{SlotHeader, StoredState};
use crate::layout::geometry::{PAGE, SlotClass};
use crate::replica::{Location, Replica};
use crate::volume::slot_lease::{SlotLease, take_slot};
use hadal_env::{Disk, DiskBuf, File};
use hadal_types::GenerationStamp;
use std::rc::Rc;

impl<D: Disk> Body<D> {
    /// Returns the replica's slot if finalizing it takes only a new header. This is the usual case
    /// with Hadoop clients, which flush before they close. Only the header's first sector changes,
    /// and the slot has never been synced, so a power failure can damage nothing that was promised.
    fn slot_to_finalize(&self, replica: &Replica<D>) -> Option<Rc<SlotLease<D>>> {
        let meta = replica.meta.borrow();
        let is_current = self.flushes > 0 && !self.cut && meta.on_disk == self.received();
        match &meta.location {
            Location::Slot(lease) if is_current && meta.durable == 0 && meta.on_disk > 0 => {
                Some(lease.clone())
            }
            _ => None,
        }
    }

    /// Writes the entire replica to a free slot, unless [`Self::slot_to_finalize`] applies. The
    /// previous slot is kept until the new one is durable.
    pub(crate) async fn write_slot(
        &mut self,
        replica: &Replica<D>,
        class: SlotClass,
        state: StoredState,
        stamp: GenerationStamp,
    ) -> Result<(), StoreError> {
        self.drain(replica).await?;
        self.ensure_gather(replica).await?;
        let length = self.received() as usize;
        let current = self
            .slot_to_finalize(replica)
            .filter(|it| state == StoredState::Finalized && it.extent.class == class);
        let (lease, data_bytes) = match current {
            Some(lease) => {
                lease.rewrites.update(|it| it | 1);
                (lease, 0)
            }
            None => {
                let lease = match self.reserved.take() {
                    Some(Reserved::Slot(slot)) => slot.occupy(),
                    _ => take_slot(&replica.volume, class).await?,
                };
                (Rc::new(lease), length)
            }
        };
        let class = lease.extent.class;
        assert_eq!(self.marks.submitted(), 0);
        assert!(class.fits(self.received(), self.geometry.bytes_per_checksum));
        let (sequence, synced_sequence) = replica.volume.shared.begin_slot_write();
        let header = SlotHeader {
            state,
            id: replica.id,
            stamp,
            length: self.received(),
            synced_length: replica.meta.borrow().durable.min(self.received()),
            sequence,
            synced_sequence,
            bytes_per_checksum: self.geometry.bytes_per_checksum as u32,
            writer_crc: self.geometry.writer_crc,
            upgrade: None,
            slot_location: lease.slot_location(),
            checksums: self.checksums.clone(),
        };
        let mut buf = self.gather.take().expect("ensure_gather provided a buffer");
        let (start, stop) = (self.front - class.header(), self.front + length);
        let padded = self.front + length.next_multiple_of(PAGE);
        header.encode(buf.range_mut(start..self.front));
        buf.range_mut(stop..padded).fill(0);
        let end = self.front + data_bytes.next_multiple_of(PAGE);
        let (owner, offset) = (lease.clone(), lease.offset());
        let write = async move {
            let file = owner.file().await.expect("take_slot opened the file");
            file.write_at(buf, start..end, offset).await
        };
        self.submit(
            replica,
            write,
            WriteKind::Slot {
                lease,
                sequence,
                length: self.received(),
            },
        )
        .await?;
        self.drain(replica).await
    }

    /// Frees the slots that hold older versions. Call this only once the newest version is durable,
    /// or when deleting the replica.
    pub(crate) async fn free_stale(replica: &Replica<D>) -> Result<(), StoreError> {
        loop {
            let Some(lease) = replica.meta.borrow().stale.last().cloned() else {
                return Ok(());
            };
            lease.detach().await?;
            replica
                .meta
                .borrow_mut()
                .stale
                .retain(|other| !Rc::ptr_eq(other, &lease));
        }
    }
}
