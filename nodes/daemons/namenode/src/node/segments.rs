//! What the active NameNode does about the journal's segments: it ends long ones and purges old ones.

use super::Node;
use hadal_env::Env;
use hadal_types::{HaState, TxId};

/// Without a checkpoint, a segment ends after this many times the edits between two checkpoints (HDFS's
/// `dfs.namenode.edit.log.autoroll.multiplier.threshold`).
const ROLL_CHECKPOINTS: u64 = 2;

impl<E: Env> Node<E> {
    /// Ends the segment when an image was published or the segment is long. Purges edits that the oldest kept image includes,
    /// except for the newest of them, which a NameNode that was down may still need.
    pub(crate) fn roll_and_purge_segments(&self) {
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return;
        };
        if namesystem.state() != HaState::Active || !self.may_edit(namesystem) {
            return;
        }
        let oldest_image = self.images.oldest_kept.take();
        let length = namesystem
            .applied()
            .0
            .saturating_sub(self.edit_log.segment.get().0);
        let long = self.config.checkpoint.txns.saturating_mul(ROLL_CHECKPOINTS);
        if oldest_image.is_some() || length > long {
            self.edit_log
                .segment
                .set(namesystem.roll_edits(self.env.wall_ms()));
        }
        let extra = self.config.extra_edits_retained;
        let below = oldest_image.map_or(0, |image| image.next().0.saturating_sub(extra));
        if below > 1 {
            tracing::info!("purging edits below {below} from the journal");
            // Refused only when the role is lost; then the next active NameNode purges.
            let _ = self
                .edit_log
                .writer
                .tell(|writer| writer.purge(TxId(below)));
        }
    }
}
