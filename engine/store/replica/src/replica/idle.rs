//! Replicas that are not in use, as plain data. Converting in either direction needs no I/O.

use super::adopted::AdoptedReplica;
use super::file::{FileSnapshot, ReplicaFile, TailRef};
use super::{Location, Meta, MetaCell, Replica};
use crate::layout::format::{decode_writer_crc, encode_writer_crc};
use crate::layout::geometry::{Geometry, SlotClass};
use crate::layout::packed::{Fields, PackedTable};
use crate::volume::Volume;
use crate::volume::slot_lease::SlotLease;
use futures_util::lock::Mutex;
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, mix, unmix};
use std::rc::Rc;

const SLOT: u64 = 0;
const FILE: u64 = 1;
const ADOPTED: u64 = 2;
/// The field that holds the kind of location has the index entry above these bits.
const KIND_BITS: u32 = 2;
const WELL_FORMED: &str = "the table holds only encoded replicas";

/// Everything needed to rebuild a FINALIZED [`Replica`] that has no readers or writers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct IdleReplica {
    /// The volume's position in the store.
    pub(crate) volume: usize,
    pub(crate) block: Block,
    /// May be 0 for a replica found at startup, because later instances count from 1.
    pub(crate) instance: u64,
    pub(crate) durable: u64,
    pub(crate) location: IdleLocation,
    pub(crate) index_entry: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IdleLocation {
    Slot {
        geometry: Geometry,
        extent: (SlotClass, u32),
        slot: u32,
        overstated: Option<u64>,
    },
    File(Geometry, FileSnapshot),
    /// In HDFS's files.
    Adopted {
        was_scanned: bool,
    },
}

impl<D: Disk> Replica<D> {
    /// Returns whether an [`IdleReplica`] could replace this replica without anyone noticing.
    pub(super) fn is_idle(self: &Rc<Self>) -> bool {
        if Rc::strong_count(self) > 1 || self.state() != ReplicaState::Finalized {
            return false;
        }
        let meta = self.meta.borrow();
        let is_location_idle = match &meta.location {
            Location::Memory => false,
            Location::Slot(lease) => Rc::strong_count(lease) == 1 && !lease.is_detached(),
            Location::File(file) => Rc::strong_count(file) == 1,
            Location::Adopted(adopted) => Rc::strong_count(adopted) == 1,
        };
        is_location_idle
            && meta.stale.is_empty()
            && !meta.is_changing
            && (meta.received, meta.acked, meta.reservation) == (meta.on_disk, meta.on_disk, 0)
            && self.body.try_lock().is_some_and(|body| body.is_none())
    }
}

impl IdleReplica {
    /// Describes a replica that is on disk.
    pub(crate) fn deflate<D: Disk>(replica: &Replica<D>, volume: usize) -> Self {
        let (meta, geometry) = (replica.meta.borrow(), replica.geometry);
        let location = match &meta.location {
            Location::Memory => unreachable!("{} is not on disk", replica.id),
            Location::Slot(lease) => IdleLocation::Slot {
                geometry,
                extent: (lease.extent.class, lease.extent.number),
                slot: lease.slot,
                overstated: lease.overstated,
            },
            Location::File(file) => IdleLocation::File(geometry, file.snapshot()),
            Location::Adopted(adopted) => IdleLocation::Adopted {
                was_scanned: adopted.was_scanned.get(),
            },
        };
        Self {
            volume,
            block: replica.block(),
            instance: replica.instance,
            durable: meta.durable,
            index_entry: meta.index_entry,
            location,
        }
    }

    /// Rebuilds the replica, outside the map.
    pub(crate) fn inflate<D: Disk>(&self, volume: &Rc<Volume<D>>) -> Rc<Replica<D>> {
        let id = self.block.id;
        let (geometry, location) = match self.location {
            IdleLocation::Slot {
                geometry,
                extent,
                slot,
                overstated,
            } => {
                let extent = volume.extent(extent.0, extent.1);
                let lease = SlotLease::counted(volume, &extent, slot, overstated);
                (geometry, Location::Slot(Rc::new(lease)))
            }
            IdleLocation::File(geometry, snapshot) => {
                let file =
                    ReplicaFile::new(volume, id, volume.replica_path(id), geometry, snapshot);
                (geometry, Location::File(Rc::new(file)))
            }
            IdleLocation::Adopted { was_scanned } => {
                let adopted = AdoptedReplica::new(volume, self.block);
                adopted.was_scanned.set(was_scanned);
                let placeholder = Geometry::new(512, 0).expect("a supported chunk size");
                (placeholder, Location::Adopted(Rc::new(adopted)))
            }
        };
        let meta = Meta {
            index_entry: self.index_entry,
            ..Meta::at_rest(self.block, ReplicaState::Finalized, self.durable, location)
        };
        Rc::new(Replica {
            id,
            instance: self.instance,
            volume: volume.clone(),
            geometry,
            meta: MetaCell::new(meta, id, volume.clone()),
            body: Mutex::new(None),
        })
    }

    /// The space that the replica takes in the store's own files.
    pub(crate) fn bytes(&self) -> u64 {
        match self.location {
            IdleLocation::Slot { extent, .. } => extent.0.slot(),
            IdleLocation::File(_, file) => file.data_length + file.meta_length,
            IdleLocation::Adopted { .. } => 0,
        }
    }

    /// Returns the fields of the replica's record, whose key is `mix(id)`. Values that are usually
    /// close to the length are XORed with it to keep them short. An optional value is stored plus
    /// one, with 0 for `None`. The restart index stores these fields, so a change needs a new
    /// magic number there.
    pub(crate) fn encode(&self) -> Vec<u64> {
        let (stamp, length) = (self.block.generation_stamp.0, self.block.length);
        let entry = self.index_entry.map_or(0, |it| u64::from(it) + 1) << KIND_BITS;
        let mut out: Vec<u64> = Vec::with_capacity(24);
        out.extend([
            self.volume as u64,
            stamp,
            length,
            self.instance,
            self.durable ^ length,
        ]);
        match self.location {
            IdleLocation::Slot {
                geometry,
                extent: (class, number),
                slot,
                overstated,
            } => {
                out.push(SLOT | entry);
                out.extend(encode_geometry(&geometry));
                out.extend([u32::from(class.0), number, slot].map(u64::from));
                out.push(overstated.map_or(0, |sequence| sequence + 1));
            }
            IdleLocation::File(geometry, file) => {
                out.push(FILE | entry);
                out.extend(encode_geometry(&geometry));
                encode_file(&file, length, &mut out);
            }
            IdleLocation::Adopted { was_scanned } => out.extend([ADOPTED, u64::from(was_scanned)]),
        }
        out
    }

    pub(crate) fn decode(key: u64, mut fields: Fields<'_>) -> Option<Self> {
        let fields = &mut fields;
        let (volume, block) = decode_block(key, fields)?;
        let instance = fields.read()?;
        let durable = fields.read::<u64>()? ^ block.length;
        let kind: u64 = fields.read()?;
        let location = match kind % (1 << KIND_BITS) {
            SLOT => IdleLocation::Slot {
                geometry: decode_geometry(fields)?,
                extent: (SlotClass::all().nth(fields.read()?)?, fields.read()?),
                slot: fields.read()?,
                overstated: fields.read::<u64>()?.checked_sub(1),
            },
            FILE => {
                IdleLocation::File(decode_geometry(fields)?, decode_file(fields, block.length)?)
            }
            ADOPTED => IdleLocation::Adopted {
                was_scanned: fields.read::<u8>()? != 0,
            },
            _ => return None,
        };
        Some(Self {
            volume,
            block,
            instance,
            durable,
            index_entry: (kind >> KIND_BITS).checked_sub(1).map(|it| it as u32),
            location,
        })
    }
}

fn decode_block(key: u64, fields: &mut Fields<'_>) -> Option<(usize, Block)> {
    let volume = fields.read()?;
    let block = Block {
        id: unmix(key),
        generation_stamp: GenerationStamp(fields.read()?),
        length: fields.read()?,
    };
    Some((volume, block))
}

fn encode_geometry(geometry: &Geometry) -> [u64; 4] {
    let (crc_type, crc_chunk) = encode_writer_crc(geometry.writer_crc);
    [
        geometry.bytes_per_checksum as u64,
        geometry.group as u64,
        crc_type.into(),
        crc_chunk.get().into(),
    ]
}

fn decode_geometry(fields: &mut Fields<'_>) -> Option<Geometry> {
    let geometry = Geometry::new(fields.read()?, fields.read()?).ok()?;
    let writer_crc = decode_writer_crc(fields.read()?, fields.read::<u32>()?.into());
    Some(geometry.with_writer_crc(writer_crc))
}

fn encode_file(file: &FileSnapshot, length: u64, out: &mut Vec<u64>) {
    let flags = file.next_page
        | (u8::from(file.name_durable) << 1)
        | (u8::from(file.has_stale_trailing_data) << 2)
        | (u8::from(file.dirty) << 3)
        | (u8::from(file.was_scanned) << 4)
        | (file.durable_tail.map_or(0, |slot| slot + 1) << 5);
    out.extend([
        u64::from(flags),
        file.data_length ^ length,
        file.meta_length,
        file.in_place ^ length,
        file.direct_end,
        file.tail_floor,
    ]);
    if let Some(tail) = file.tail {
        out.extend([
            u64::from(tail.slot),
            tail.sequence,
            tail.unit,
            u64::from(tail.bytes),
        ]);
    }
}

fn decode_file(fields: &mut Fields<'_>, length: u64) -> Option<FileSnapshot> {
    let flags: u8 = fields.read()?;
    let is_set = |bit: u8| (flags >> bit) & 1 == 1;
    Some(FileSnapshot {
        next_page: flags & 1,
        name_durable: is_set(1),
        has_stale_trailing_data: is_set(2),
        dirty: is_set(3),
        was_scanned: is_set(4),
        durable_tail: (flags >> 5).checked_sub(1),
        data_length: fields.read::<u64>()? ^ length,
        meta_length: fields.read()?,
        in_place: fields.read::<u64>()? ^ length,
        direct_end: fields.read()?,
        tail_floor: fields.read()?,
        tail: decode_tail(fields),
    })
}

fn decode_tail(fields: &mut Fields<'_>) -> Option<TailRef> {
    Some(TailRef {
        slot: fields.read()?,
        sequence: fields.read()?,
        unit: fields.read()?,
        bytes: fields.read()?,
    })
}

/// Idle replicas, sorted by `mix(id)`. Each record takes about 20 to 50 bytes.
#[derive(Debug, Default)]
pub(crate) struct IdleTable(PackedTable);

impl IdleTable {
    pub(crate) fn get(&self, id: BlockId) -> Option<IdleReplica> {
        Some(IdleReplica::decode(mix(id), self.0.get(mix(id))?).expect(WELL_FORMED))
    }

    pub(crate) fn insert(&mut self, replica: &IdleReplica) {
        self.0.insert(mix(replica.block.id), replica.encode());
        debug_assert_eq!(self.get(replica.block.id), Some(*replica));
    }

    pub(crate) fn take(&mut self, id: BlockId) -> Option<IdleReplica> {
        let replica = self.get(id)?;
        self.0.remove(mix(id));
        Some(replica)
    }

    pub(crate) fn split_off(&mut self, key: u64) -> Self {
        Self(self.0.split_off(key))
    }

    pub(crate) fn iter_from(&self, key: u64) -> impl Iterator<Item = IdleReplica> {
        let records = self.0.iter_from(key);
        records.map(|(key, fields)| IdleReplica::decode(key, fields).expect(WELL_FORMED))
    }

    /// Examines `limit` replicas from `key` onward. Returns those on `volume` that lack an entry in
    /// the restart index, and the key to continue from.
    pub(crate) fn unindexed(
        &self,
        volume: usize,
        key: u64,
        limit: usize,
    ) -> (Vec<BlockId>, Option<u64>) {
        let mut records = self.0.iter_from(key);
        let ids = records
            .by_ref()
            .take(limit)
            .filter(|(_, fields)| fields.clone().read::<usize>() == Some(volume))
            .map(|(key, fields)| IdleReplica::decode(key, fields).expect(WELL_FORMED))
            .filter(|it| it.index_entry.is_none())
            .filter(|it| !matches!(it.location, IdleLocation::Adopted { .. }))
            .map(|it| it.block.id)
            .collect();
        (ids, records.next().map(|(key, _)| key))
    }

    /// Like [`Self::iter_from`], but decodes only the volume and the block.
    pub(crate) fn blocks_from(&self, key: u64) -> impl Iterator<Item = (usize, Block)> {
        let records = self.0.iter_from(key);
        records.map(|(key, mut fields)| decode_block(key, &mut fields).expect(WELL_FORMED))
    }

    /// Visits all replicas in order, freeing memory along the way.
    pub(crate) fn drain(self, mut visit: impl FnMut(IdleReplica)) {
        self.0
            .drain(|key, fields| visit(IdleReplica::decode(key, fields).expect(WELL_FORMED)));
    }
}
