//! Rolls long journal segments and purges old ones on the active NameNode.

use super::Node;
use hadal_env::Env;
use hadal_types::{HaState, TxId};

/// Without a checkpoint, a segment is rolled once its edit count reaches this multiple of the
/// checkpoint threshold (HDFS's `dfs.namenode.edit.log.autoroll.multiplier.threshold`).
const AUTOROLL_MULTIPLIER: u64 = 2;

impl<E: Env> Node<E> {
    /// Rolls the segment if an image was published or the segment is too long. Also purges the
    /// edits covered by both the oldest retained image and a peer's image. The last
    /// `extra_edits_retained` of those edits are kept, because a NameNode that was down may still
    /// need them.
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
        let roll_threshold = self
            .config
            .checkpoint
            .txns
            .saturating_mul(AUTOROLL_MULTIPLIER);
        if oldest_image.is_some() || length > roll_threshold {
            self.edit_log
                .segment
                .set(namesystem.roll_edits(self.env.wall_ms()));
        }
        let extra = self.config.extra_edits_retained;
        let covered = oldest_image.map(|it| it.min(self.images.policy.borrow().purge_limit()));
        let below = covered.map_or(0, |txid| txid.next().0.saturating_sub(extra));
        if below > 1 {
            tracing::info!("purging edits below {below} from the journal");
            // This only fails if the role was lost, in which case the next active NameNode does the
            // purge.
            let _ = self
                .edit_log
                .writer
                .update(|writer| writer.purge(TxId(below)));
        }
    }
}
