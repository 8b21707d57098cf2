//! [`Reader`], the context of operations that change nothing.

use super::context::Context;
use crate::barrier::Barrier;
use crate::budget::{Budget, Level};
use crate::config::NamesystemConfig;
use crate::parked::locations::Lookups;
use alloc::format;
use alloc::string::String;
use hadal_blocks::BlockManager;
use hadal_namespace::access::Checker;
use hadal_namespace::access::authorizer::Authorizer;
use hadal_namespace::access::modes::Modes;
use hadal_namespace::path::{Resolved, check_component};
use hadal_namespace::state::State;
use hadal_namespace::tree::Tree;
use hadal_proto::client::COMPONENT_LEN_MAX;
use hadal_proto::client::ClientCall;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::{Epoch, FormatVersion, HaState, Planted, TxId};

/// This NameNode's part in high availability.
pub(crate) struct Role {
    pub(crate) ha: HaState,
    /// The epoch that this NameNode writes in, or zero if it is not active.
    pub(crate) epoch: Epoch,
    /// The name of the active NameNode, or empty if it is unknown.
    pub(crate) active_hint: String,
}

impl Role {
    pub(crate) const STARTING: Self = Self {
        ha: HaState::Initializing,
        epoch: Epoch(0),
        active_hint: String::new(),
    };

    pub(crate) fn is_active(&self) -> bool {
        self.ha == HaState::Active
    }
}

/// Read-only access to the namespace and the block map.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) config: &'a NamesystemConfig,
    pub(crate) authorizer: &'a dyn Authorizer,
    pub(crate) role: &'a Role,
    pub(crate) budget: &'a Budget,
    pub(crate) state: &'a State,
    pub(crate) blocks: &'a BlockManager,
    pub(crate) barrier: &'a Barrier,
    pub(crate) lookups: &'a Lookups,
}

impl<'a> Reader<'a> {
    pub(crate) fn tree(self) -> &'a Tree {
        self.state.tree()
    }

    /// Returns the txid of the last applied edit.
    pub(crate) fn applied(self) -> TxId {
        self.state.counters().txid
    }

    /// Returns whether the namespace takes at least this part of its memory.
    #[inline]
    pub(crate) fn has_reached(self, level: Level) -> bool {
        self.budget.has_reached(level, self.tree())
    }

    /// Returns whether a job may write edits.
    pub(crate) fn may_edit(self) -> bool {
        self.role.is_active() && !self.blocks.in_safe_mode()
    }

    /// Like [`Self::may_edit`], but also waits for the job's `previous` edit to commit, so that the
    /// job cannot outpace the journal.
    pub(crate) fn may_edit_after(self, previous: TxId) -> bool {
        self.barrier.committed() >= previous && self.may_edit()
    }

    pub(crate) fn checker(self, context: Context<'a>) -> Checker<'a> {
        let authorizer: &dyn Authorizer = match context.is_internal() {
            true => &Modes { enabled: false },
            false => self.authorizer,
        };
        Checker::new(self.tree(), authorizer, context.actor())
    }

    pub(crate) fn require_active(self) -> Result<(), Fault> {
        self.check_operation(true)
    }

    pub(crate) fn require_active_to_read(self) -> Result<(), Fault> {
        self.check_operation(false)
    }

    pub(crate) fn require_active_for(self, call: &ClientCall) -> Result<(), Fault> {
        match (call.request.is_mutation(), call.from_standby) {
            (false, _) => self.require_active_to_read(),
            // A client that is unaware of observers may fail over only on `StandbyException`.
            (true, false) => self.require_active(),
            (true, true) => self
                .require_active()
                .map_err(|it| self.skipping_observers(it)),
        }
    }

    /// Makes an observer's redirect send Hadoop's client straight to the active NameNode.
    pub(crate) fn skipping_observers(self, redirect: Fault) -> Fault {
        match self.role.ha {
            HaState::Observer => redirect.thrown_as(JavaException::ObserverRetryOnActive),
            _ => redirect,
        }
    }

    fn check_operation(self, is_write: bool) -> Result<(), Fault> {
        match self.role.ha {
            HaState::Active
                if self.blocks.is_replaying_reports() && !Planted::ServeDuringPromotion.is_on() =>
            {
                Err(Fault::new(
                    FaultClass::Retry,
                    format!("{} is becoming active; try again", self.config.name),
                ))
            }
            HaState::Active => Ok(()),
            HaState::Initializing => Err(Fault::new(
                FaultClass::Retry,
                format!("{} is starting; try again", self.config.name),
            )
            .with_hint(self.role.active_hint.clone())),
            HaState::Standby | HaState::Observer => Err(Fault::not_active(
                self.role.ha,
                is_write,
                &format!(
                    "This is {}; use the active NameNode{}{}{}",
                    self.config.name,
                    if self.role.active_hint.is_empty() {
                        ""
                    } else {
                        ", "
                    },
                    self.role.active_hint,
                    self.no_active_explanation()
                ),
            )
            .with_hint(self.role.active_hint.clone())),
        }
    }

    /// Returns a message suffix that explains what safe mode is waiting for. The suffix is empty
    /// unless this NameNode is in safe mode and knows of no active NameNode.
    fn no_active_explanation(self) -> String {
        if !self.role.active_hint.is_empty() || !self.blocks.in_safe_mode() {
            return String::new();
        }
        let summary = self.blocks.safe_mode_summary();
        format!(". No NameNode is active, and this one is in safe mode. {summary}")
    }

    pub(crate) fn redirect_to_active(self, reason: String) -> Fault {
        let message = format!(
            "{} is {}: {reason}; use the active NameNode",
            self.config.name, self.role.ha
        );
        Fault::new(FaultClass::Standby, message).with_hint(self.role.active_hint.clone())
    }

    /// Builds the HDFS error for an operation that safe mode blocks. `summary` is the first
    /// sentence of the message.
    pub(crate) fn safe_mode_fault(self, summary: &str) -> Fault {
        // Shells print only the first line of an error. If the cause is unusual, keep the
        // explanation on the first line so that the operator sees it.
        let separator = if self.blocks.is_read_only() {
            ' '
        } else {
            '\n'
        };
        let message = format!(
            "{summary}. Name node is in safe mode.{separator}{}",
            self.blocks.safe_mode_summary()
        );
        let ends_automatically = u64::from(self.blocks.safe_mode_ends_automatically());
        let fault = Fault::new(FaultClass::SafeMode, message).with_value(ends_automatically);
        // Hadoop clients only handle a RetriableException when high availability is configured.
        match self.config.alone {
            true => fault.thrown_as(JavaException::SafeMode),
            false => fault,
        }
    }

    /// Checks that the component of `path` at `depth` is a valid name for a new inode. Existing
    /// names are never checked, so they stay usable if the limit is lowered.
    pub(crate) fn check_new_name(self, path: &Resolved<'_>, depth: usize) -> Result<(), Fault> {
        path.check_new_name(depth, self.component_len_max())
    }

    /// Like [`Self::check_new_name`], for a snapshot of `directory`.
    pub(crate) fn check_component(self, name: &str, directory: &str) -> Result<(), Fault> {
        check_component(name, self.component_len_max(), || directory.into())
    }

    fn component_len_max(self) -> usize {
        match self.config.max_component_length {
            0 => COMPONENT_LEN_MAX,
            limit => limit.min(COMPONENT_LEN_MAX),
        }
    }

    /// Rejects an operation whose edit type does not exist in the namespace's format version. Older
    /// software could not read the edit, and an operator may still want to downgrade.
    #[allow(dead_code, reason = "not every format version adds an operation")]
    pub(crate) fn require_format(
        self,
        min_version: FormatVersion,
        operation: &str,
    ) -> Result<(), Fault> {
        let version = self.state.format().version;
        if version >= min_version {
            return Ok(());
        }
        // The version can be too old even with no upgrade in progress, if some node was still
        // running old software when the last upgrade was finalized.
        let remedy = match self.state.format().upgrade {
            Some(_) => {
                "finalize the rolling upgrade first (hadal dfsadmin -rollingUpgrade finalize)"
            }
            None => {
                "once all nodes run the new software, start and finalize a rolling upgrade (hadal dfsadmin -rollingUpgrade)"
            }
        };
        Err(Fault::new(
            hadal_proto::FaultClass::Unsupported,
            format!(
                "{operation} requires format version {min_version}, but the namespace uses version {version}: {remedy}"
            ),
        ))
    }
}
