//! Reports this NameNode's health to its controller and peers.

use super::Node;
use crate::journal::member::Member;
use hadal_env::Env;
use hadal_namesystem::Namesystem;
use hadal_proto::ha::Health;
use hadal_types::HaState;

impl<E: Env> Node<E> {
    /// Returns this NameNode's health, as reported to its controller and peers.
    pub(crate) fn health(&self) -> Health {
        self.note_commits();
        let is_reachable = self
            .role
            .controller
            .read()
            .journal_reachable(self.env.now());
        let slot = self.namesystem.borrow();
        let Some(namesystem) = slot.as_ref() else {
            let reason = "the namespace is being loaded".to_owned();
            return Health {
                state: HaState::Initializing,
                not_ready: reason.clone(),
                reason,
                ..Health::default()
            };
        };
        // Report a stuck shard as unhealthy. Lease renewal would continue, but clients could not
        // connect or edits could not be sent.
        let stuck = self.env.stuck_shard();
        let stuck = stuck.map(|shard| format!("its shard {shard} is stuck"));
        let journal_fault = self.edit_log.majority_lost().filter(|_| !is_reachable);
        let reason = stuck
            .or(journal_fault.map(|fault| fault.message))
            .or_else(|| self.edit_log.members.iter().find_map(Member::trouble))
            .unwrap_or_default();
        let not_ready = if namesystem.in_safe_mode() {
            in_safe_mode(namesystem)
        } else if !namesystem.blocks().ready_to_become_active() {
            // Without these reports, this NameNode would consider blocks missing once it became
            // active. A handover waits for the reports. An election does not, because no NameNode
            // is serving at that point.
            "some storages on live DataNodes have not reported to it yet".into()
        } else {
            String::new()
        };
        Health {
            state: namesystem.state(),
            healthy: reason.is_empty(),
            ready: not_ready.is_empty(),
            not_ready,
            reason,
            applied: namesystem.applied(),
            committed: namesystem.committed(),
            lag_ms: self.edit_log.behind_ms(self.env.now()),
            epoch: namesystem.epoch(),
        }
    }

    /// Returns the reason this NameNode must not become active, if it is in safe mode and
    /// `ha.not_become_active_in_safe_mode` is set.
    pub(crate) fn barred(&self) -> Option<String> {
        let barred = self.config.ha.not_become_active_in_safe_mode && !self.config.peers.is_empty();
        let slot = self.namesystem.borrow();
        let namesystem = slot
            .as_ref()
            // Exempt a NameNode with stale metadata (older than what the DataNodes have seen). It
            // stays in safe mode until the operator decides how to proceed, and only an active
            // NameNode can execute that decision.
            .filter(|namesystem| {
                barred && namesystem.in_safe_mode() && !namesystem.has_stale_metadata()
            })?;
        let reason = in_safe_mode(namesystem);
        Some(format!(
            "{reason} (ha.not_become_active_in_safe_mode is set)"
        ))
    }
}

fn in_safe_mode(namesystem: &Namesystem) -> String {
    let message = namesystem.blocks().safe_mode_message();
    format!("it is in safe mode. {message}")
}
