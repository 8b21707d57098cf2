//! The parts of `oiv`'s output that concern erasure coding.

use super::{element, list, xml_block};
use hadal_blocks::ConversionPhase;
use hadal_namesystem::{InodeView, View};
use hadal_proto::client::REPLICATION_POLICY;
use hadal_proto::erasure::{BlockGroup, FileLayout, PolicyInfo};
use hadal_types::{Block, BlockId};
use std::collections::BTreeMap;
use std::io::{Result as IoResult, Write};

/// Writes the policies, as HDFS does, and then the converted groups.
pub(super) fn xml_sections(out: &mut dyn Write, view: &View) -> IoResult<()> {
    writeln!(out, "<ErasureCodingSection>")?;
    for PolicyInfo { policy, state } in view.ec_policies() {
        let schema = [
            element("codecName", policy.codec().hdfs_name()),
            element("dataUnits", policy.data()),
            element("parityUnits", policy.parity()),
        ];
        let fields = [
            element("policyId", policy.id()),
            element("policyName", policy),
            element("cellSize", policy.cell_size()),
            element("policyState", state.name().to_ascii_uppercase()),
            element("ecSchema", schema.concat()),
        ];
        writeln!(out, "{}", element("erasureCodingPolicy", fields.concat()))?;
    }
    writeln!(out, "</ErasureCodingSection>\n<ConversionSection>")?;
    for (inode, group, phase) in view.converted_groups() {
        let fields = [
            element("inodeId", inode.0),
            element("phase", phase.name().to_ascii_uppercase()),
            element("erasureCodingPolicyId", group.policy.id()),
            xml_block(view, group.block),
            list(
                "dataBlocks",
                group.converted.iter().map(|it| xml_block(view, *it)),
            ),
        ];
        writeln!(out, "{}", element("group", fields.concat()))?;
    }
    writeln!(out, "</ConversionSection>")
}

/// Formats an inode's own policy and conversion rule.
pub(super) fn xml_attributes(inode: &InodeView) -> String {
    let mut text = String::new();
    if inode.extras.layout.is_some() {
        if inode.file.is_some() {
            text += &element("blockType", "STRIPED");
        }
        // HDFS's replication policy has the ID 0.
        let id = inode.extras.ec_policy().map_or(0, |policy| policy.id());
        text += &element("erasureCodingPolicyId", id);
    }
    if let Some(rule) = &inode.extras.conversion {
        let fields = element("policyId", rule.policy.id()) + &element("afterMs", rule.after_ms);
        text += &element("conversionRule", fields);
    }
    text
}

/// Formats the recorded fingerprints of a group. Other blocks have none.
pub(super) fn xml_fingerprints(view: &View, block: Block) -> String {
    let known = view.verification(block).into_iter();
    let by_index = known.flat_map(|it| it.fingerprints.iter().enumerate());
    let elements = by_index.filter_map(|(index, fingerprint)| {
        let fields = element("index", index) + &element("crc", fingerprint.as_ref()?.crc);
        Some(element("fingerprint", fields))
    });
    list("fingerprints", elements)
}

/// Returns the name of an inode's own policy, for the Delimited processor.
pub(super) fn policy_cell(inode: &InodeView) -> String {
    match inode.extras.layout {
        Some(FileLayout::Striped { policy }) => policy.to_string(),
        Some(FileLayout::Replicated) => REPLICATION_POLICY.into(),
        None => "-".into(),
    }
}

/// Computes the disk space that files use.
pub(super) struct SpaceUsage {
    /// The bytes charged to each converted block. A group's first block stands for all of it.
    converted: BTreeMap<BlockId, u64>,
}

impl SpaceUsage {
    pub(super) fn new(view: &View) -> Self {
        let mut converted = BTreeMap::new();
        for (_, group, phase) in view.converted_groups() {
            if phase == ConversionPhase::Encoded {
                converted.extend(group.converted.iter().map(|block| (block.id, 0)));
                converted.insert(group.member(0).id, group.stored_bytes());
            }
        }
        Self { converted }
    }

    pub(super) fn of(&self, inode: &InodeView) -> u64 {
        let Some(file) = &inode.file else { return 0 };
        let stored = |block: &Block| match (inode.extras.ec_policy(), self.converted.get(&block.id))
        {
            (Some(policy), _) => BlockGroup::striped(*block, policy).stored_bytes(),
            (None, Some(bytes)) => *bytes,
            (None, None) => block.length.saturating_mul(u64::from(file.replication)),
        };
        file.blocks.iter().map(stored).fold(0, u64::saturating_add)
    }
}
