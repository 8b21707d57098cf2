//! Rolling upgrades. Between `prepare` and `finalize` nodes of both versions serve the same namespace, so it stays stored in the old
//! version until then.

use crate::namesystem::Namesystem;
use crate::state::View;
use alloc::format;
use hadal_proto::Fault;
use hadal_proto::admin::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::upgrade::{OpenUpgrade, UpgradeAction, UpgradeStatus};
use hadal_types::{FormatVersion, Tick, TxId};

/// What this NameNode knows about a rolling upgrade, beyond what the namespace records.
pub(crate) struct UpgradeProgress {
    /// The namespace that a rollback restores, until the driver takes it.
    rollback_view: Option<View>,
    /// The last edit that began or ended an upgrade.
    pub(crate) last_edit: TxId,
    /// The newest format version that all NameNodes and JournalNodes support.
    format_limit: FormatVersion,
}

impl UpgradeProgress {
    pub(crate) fn new(format_limit: FormatVersion) -> Self {
        Self {
            rollback_view: None,
            last_edit: TxId(0),
            format_limit,
        }
    }
}

impl Namesystem {
    /// Takes note of an applied edit that begins or ends an upgrade.
    pub(crate) fn note_upgrade_edit(&mut self, op: &EditOp) {
        match op {
            EditOp::StartUpgrade => self.upgrade.rollback_view = Some(self.state.view()),
            EditOp::FinishUpgrade { .. } | EditOp::RollBack { .. } => {
                self.upgrade.rollback_view = None
            }
            _ => return,
        }
        self.upgrade.last_edit = self.applied();
        self.update_block_format();
    }

    pub(crate) fn update_block_format(&mut self) {
        let format = &self.state.format;
        self.blocks.set_format(format.version, format.upgrade);
    }

    /// The namespace right after the edit that began a rolling upgrade: once after each such edit. The driver writes it as the image
    /// for a rollback. On an active NameNode the edit may not be committed yet.
    pub fn take_rollback_view(&mut self) -> Option<View> {
        self.upgrade.rollback_view.take()
    }

    /// The version in which the namespace is stored, and the rolling upgrade that is open. `None` while the last change of them is
    /// not committed.
    #[must_use]
    pub fn settled_format(&self) -> Option<(FormatVersion, Option<OpenUpgrade>)> {
        let format = &self.state.format;
        (self.committed() >= self.upgrade.last_edit).then_some((format.version, format.upgrade))
    }

    /// Sets the newest version that all NameNodes and JournalNodes speak. The next `finalize` goes no further.
    pub fn limit_format(&mut self, version: FormatVersion) {
        self.upgrade.format_limit = version;
    }

    /// How far the rolling upgrade is, but for its image.
    #[must_use]
    pub fn upgrade_status(&self) -> UpgradeStatus {
        UpgradeStatus {
            upgrade: self.state.format.upgrade,
            finalized_ms: None,
            has_image: false,
            format: self.state.format.version,
        }
    }

    /// `dfsadmin -rollingUpgrade`. As in HDFS it is no error to prepare twice, nor to finalize what is not open.
    pub(crate) fn rolling_upgrade(
        &mut self,
        now: Tick,
        wall_ms: u64,
        action: UpgradeAction,
    ) -> Result<Response, Fault> {
        self.require_active()?;
        let before = self.upgrade_status();
        let status = match (action, before.upgrade) {
            (UpgradeAction::Query, _)
            | (UpgradeAction::Prepare, Some(_))
            | (UpgradeAction::Finalize, None) => before,
            (UpgradeAction::Prepare, None) => {
                // Without high availability, HDFS has operators enter safe mode first, and leaves it
                // for them. Hadal does not need that, but their scripts do it.
                if self.config.alone && !self.blocks.safe_mode_ends_by_itself() {
                    self.blocks.leave_safe_mode(now);
                }
                self.refuse_in_safe_mode("start")?;
                self.own_edit(wall_ms, EditOp::StartUpgrade);
                self.upgrade_status()
            }
            (UpgradeAction::Finalize, Some(upgrade)) => {
                self.refuse_in_safe_mode("finalize")?;
                let everybody = self
                    .config
                    .formats
                    .newest
                    .min(self.upgrade.format_limit)
                    .min(self.blocks.newest_format());
                let version = everybody.max(before.format);
                self.own_edit(wall_ms, EditOp::FinishUpgrade { version });
                // The next segment begins in the new version.
                self.roll_edits(wall_ms);
                UpgradeStatus {
                    upgrade: Some(upgrade),
                    finalized_ms: Some(wall_ms),
                    has_image: false,
                    format: version,
                }
            }
        };
        Ok(Response::RollingUpgrade { status })
    }

    fn refuse_in_safe_mode(&self, what: &str) -> Result<(), Fault> {
        if !self.in_safe_mode() {
            return Ok(());
        }
        Err(self.safe_mode_fault(&format!("Failed to {what} rolling upgrade")))
    }

    /// Pins a note to the namespace: the stand-in for whatever the next version adds.
    #[cfg(debug_assertions)]
    pub(crate) fn set_note(
        &mut self,
        wall_ms: u64,
        text: alloc::string::String,
    ) -> Result<Response, Fault> {
        self.require_active()?;
        self.require_format(FormatVersion::NEXT, "a note")?;
        if text.len() > hadal_proto::client::NAME_LEN_MAX {
            let message = format!("a note of {} bytes is too long", text.len());
            return Err(Fault::new(
                hadal_proto::FaultClass::InvalidArgument,
                message,
            ));
        }
        self.own_edit(wall_ms, EditOp::Note { text });
        Ok(Response::Done)
    }

    /// Refuses what needs an edit that the namespace's version does not have. Older software could not read it, and an operator may
    /// still want to go back to that. Only the note needs it yet: the `cfg` goes with the first edit that a release adds.
    #[cfg(debug_assertions)]
    fn require_format(&self, since: FormatVersion, what: &str) -> Result<(), Fault> {
        let version = self.state.format.version;
        if version >= since {
            return Ok(());
        }
        // If some node still ran old software at the end of the last upgrade, the version did not rise.
        let remedy = match self.state.format.upgrade {
            Some(_) => "finish the rolling upgrade first (hadal dfsadmin -rollingUpgrade finalize)",
            None => {
                "once all nodes run the new software, begin a rolling upgrade and finalize it (hadal dfsadmin -rollingUpgrade)"
            }
        };
        Err(Fault::new(
            hadal_proto::FaultClass::Unsupported,
            format!(
                "{what} needs format version {since}, and the namespace is stored in version {version}: {remedy}"
            ),
        ))
    }
}
