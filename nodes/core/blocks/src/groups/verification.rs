//! Collects the fingerprints of members, and proposes the edits that follow from a group's state.

use super::restore::is_restored;
use super::survey::survey_group;
use crate::editor::Editor;
use crate::group_table::ConversionPhase;
use crate::placement::Placement;
use crate::reader::Reader;
use hadal_proto::client::BadReplica;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::ReplicaFingerprint;
use hadal_types::{BlockId, DatanodeUuid, Planted};

/// Handles the fingerprint of a replica that `datanode` has just written or scanned.
pub(crate) fn fingerprint_reported(
    editor: &mut Editor<'_>,
    datanode: DatanodeUuid,
    replica: &ReplicaFingerprint,
) {
    let ReplicaFingerprint {
        storage,
        block,
        fingerprint,
    } = *replica;
    let Some((id, index)) = block.id.split() else {
        return;
    };
    let Some(group) = editor.groups.get(id) else {
        return;
    };
    match group.fingerprint(index) {
        Some(recorded)
            if recorded.crc != fingerprint.crc && group.layout.member(index) == block =>
        {
            editor.mark_corrupt(&[BadReplica {
                block,
                datanode,
                storage,
            }]);
        }
        // A client computed the parity, so it is not trusted until it has been checked.
        None if index < group.layout.policy.data() => {
            editor
                .groups
                .learn_fingerprint(id, index, block, fingerprint);
        }
        _ => {}
    }
}

pub(crate) fn conversion_edit(
    reader: Reader<'_>,
    placement: &Placement,
    id: BlockId,
) -> Option<EditOp> {
    let group = reader.groups.get(id)?;
    let phase = group.phase()?;
    let survey = survey_group(reader, group);
    match phase {
        ConversionPhase::Encoding => {
            let is_ready = group.is_verified() && survey.live().len() == survey.members.len();
            (is_ready || Planted::DropReplicasEarly.is_on())
                .then_some(EditOp::FinishConversion { group: id })
        }
        ConversionPhase::Encoded => None,
        ConversionPhase::Restoring => {
            let replication = group.restores_to()?;
            let is_ready = is_restored(reader, placement, &survey, replication);
            (is_ready || Planted::DropParityEarly.is_on())
                .then_some(EditOp::DissolveGroup { group: id })
        }
    }
}
