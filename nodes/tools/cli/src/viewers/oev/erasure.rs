//! How `oev` shows the edits for erasure coding.

use super::Render;
use hadal_proto::client::REPLICATION_POLICY;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{
    BlockGroup, ConversionRule, EcPolicy, FileLayout, PolicyInfo, Verification,
};
use serde_json::{Value, json};

/// Returns the index that each DataNode writes, if the edit has the pipeline of a striped group.
pub(super) fn pipeline_indices(op: &EditOp) -> Option<Value> {
    let (id, pipeline) = match op {
        EditOp::AddBlock {
            block, pipeline, ..
        } => (*block, pipeline),
        EditOp::UpdatePipeline {
            block, pipeline, ..
        } => (block.id, pipeline),
        _ => return None,
    };
    id.is_grouped()
        .then(|| pipeline.iter().map(|member| member.index).collect())
}

impl Render for EcPolicy {
    fn render(&self) -> Value {
        json!(self.to_string())
    }
}

impl Render for PolicyInfo {
    fn render(&self) -> Value {
        let state = self.state.name().to_ascii_uppercase();
        json!({ "ID": self.policy.id(), "NAME": self.policy.render(), "STATE": state })
    }
}

impl Render for FileLayout {
    fn render(&self) -> Value {
        match self {
            Self::Replicated => json!(REPLICATION_POLICY),
            Self::Striped { policy } => policy.render(),
        }
    }
}

impl Render for ConversionRule {
    fn render(&self) -> Value {
        json!({ "ERASURE_CODING_POLICY": self.policy.render(), "AFTER_MS": self.after_ms })
    }
}

impl Render for BlockGroup {
    fn render(&self) -> Value {
        json!({
            "BLOCK": self.block.render(),
            "ERASURE_CODING_POLICY": self.policy.render(),
            "DATA_BLOCK": self.converted.render(),
        })
    }
}

impl Render for Verification {
    fn render(&self) -> Value {
        let by_index = self.fingerprints.iter().enumerate();
        by_index
            .filter_map(|(index, known)| known.map(|it| json!({ "INDEX": index, "CRC": it.crc })))
            .collect()
    }
}
