//! How this NameNode is, for its controller and its peers.

use super::Node;
use crate::journal::member::Member;
use hadal_env::Env;
use hadal_namesystem::Namesystem;
use hadal_proto::ha::Health;
use hadal_types::HaState;

impl<E: Env> Node<E> {
    /// The health of this NameNode, for its controller and its peers.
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
        // The lease is renewed all the same, but no client gets in, or no edit out.
        let stuck = self.env.stuck_shard();
        let stuck = stuck.map(|shard| format!("its shard {shard} is stuck"));
        let cut_off = self.edit_log.majority_lost().filter(|_| !is_reachable);
        let reason = stuck
            .or(cut_off.map(|fault| fault.message))
            .or_else(|| self.edit_log.members.iter().find_map(Member::trouble))
            .unwrap_or_default();
        let not_ready = if namesystem.in_safe_mode() {
            in_safe_mode(namesystem)
        } else if !namesystem.blocks().ready_to_become_active() {
            // Without their reports an active NameNode would take blocks for missing. A hand-over waits for them; an election does
            // not, since nobody serves then.
            "storages of live DataNodes have not reported to it yet".into()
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

    /// Why this NameNode must not become active now: it is in safe mode, and `ha.not_become_active_in_safe_mode` is set.
    pub(crate) fn barred(&self) -> Option<String> {
        let barred = self.config.ha.not_become_active_in_safe_mode && !self.config.peers.is_empty();
        let slot = self.namesystem.borrow();
        let namesystem = slot
            .as_ref()
            // Metadata older than what DataNodes know keep it in safe mode until the operator decides, and only an active NameNode
            // can carry that decision out.
            .filter(|namesystem| {
                barred && namesystem.in_safe_mode() && !namesystem.is_set_back()
            })?;
        let why = in_safe_mode(namesystem);
        Some(format!("{why} (ha.not_become_active_in_safe_mode is set)"))
    }
}

fn in_safe_mode(namesystem: &Namesystem) -> String {
    let message = namesystem.blocks().safe_mode_message();
    format!("it is in safe mode. {message}")
}
