//! A version of a block that was found on a volume at startup, together with the recovery decision
//! for it.

use super::inspect::InspectedFile;
use super::table::{Data, Decision, Header, decide};
use crate::layout::damage::Integrity;
use crate::layout::geometry::Geometry;
use crate::replica::history::{DataEnd, Remnant};
use crate::volume::extent::Extent;
use hadal_env::Disk;
use hadal_types::{Block, GenerationStamp};
use std::rc::Rc;

/// One version of a block on a volume.
pub(crate) struct Candidate<D: Disk> {
    pub(crate) block: Block,
    pub(crate) geometry: Option<Geometry>,
    pub(crate) decision: Decision,
    pub(crate) row: &'static str,
    pub(crate) sequence: u64,
    pub(crate) settled: bool,
    pub(crate) intact: bool,
    /// Whether everything that was written to this version passes verification, headers included.
    pub(crate) is_regular: bool,
    /// Set if the header says FINALIZED, but the data may be torn.
    pub(crate) closed_at: Option<DataEnd>,
    pub(crate) durable: u64,
    /// All zeros if the data was not read.
    pub(crate) integrity: Integrity,
    pub(crate) location: CandidateLocation<D>,
}

impl<D: Disk> Candidate<D> {
    /// Describes the damage that ends the verified prefix of an open replica, unless it is just a
    /// torn tail.
    pub(crate) fn remnant(&self) -> Option<Remnant> {
        let Integrity {
            verified,
            written,
            reach,
        } = self.integrity;
        let is_rot = verified < written.max(self.durable);
        (self.decision != Decision::Finalized && (is_rot || verified < reach)).then_some(Remnant {
            end: DataEnd {
                length: reach,
                tail: match &self.location {
                    CandidateLocation::Slot(..) => None,
                    CandidateLocation::File(file) => file.last_tail,
                },
            },
            is_rot,
        })
    }
}

pub(crate) enum CandidateLocation<D: Disk> {
    Slot(Rc<Extent<D>>, u32),
    File(Box<InspectedFile>),
}

pub(crate) fn classify_file<D: Disk>(found: InspectedFile) -> Candidate<D> {
    let (decision, row) = decide(&found.evidence);
    let header = found.header;
    let block = Block {
        id: found.id,
        generation_stamp: header.map_or(GenerationStamp(0), |header| header.stamp),
        length: found.length,
    };
    Candidate {
        block,
        geometry: found.geometry,
        decision,
        row,
        sequence: header.map_or(u64::MAX, |header| header.sequence),
        // A file header fits in one sector and cannot be torn. A corrupt header must therefore be
        // due to bit rot, so the replica is treated as settled (known to have been durable).
        settled: found.evidence.settled || found.evidence.header == Header::Unknown,
        intact: found.evidence.data == Data::All,
        is_regular: matches!(found.evidence.header, Header::Valid(_) | Header::Empty)
            && found.evidence.whole
            && found.evidence.data == Data::All
            && found.integrity.verified == found.integrity.reach
            && !found.has_bad_record,
        closed_at: found.closed_at.filter(|_| decision != Decision::Finalized),
        durable: found.durable,
        integrity: found.integrity,
        location: CandidateLocation::File(Box::new(found)),
    }
}
