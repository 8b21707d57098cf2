//! Who may send an operator's request, and how the audit log records it.

use super::{Request, SafeModeAction};
use crate::client::Audit;
use crate::nodes::NodeAction;
use crate::upgrade::UpgradeAction;
use crate::{Fault, FaultClass};
use alloc::format;
use hadal_types::{Principal, Role};

impl Request {
    /// Checks whether `caller` may send this request. Any node may check the cluster's health, so
    /// that a host does not need the superuser's key to restart safely.
    ///
    /// # Errors
    /// Returns a `Forbidden` fault.
    pub fn authorize(&self, caller: &Principal) -> Result<(), Fault> {
        let is_allowed = match caller.role {
            // A NameNode serves requests from Hadoop's admin tools by calling itself.
            Role::Admin | Role::Namenode => true,
            Role::Datanode | Role::Journalnode => matches!(
                self,
                Self::GetStatus
                    | Self::Diagnose
                    | Self::NamenodeStats
                    | Self::JournalStats
                    | Self::DatanodeReport
                    | Self::ListNodes
                    | Self::CheckStop { .. }
                    | Self::SafeMode {
                        action: SafeModeAction::Get
                    }
            ),
            Role::Client | Role::Gateway => false,
        };
        is_allowed.then_some(()).ok_or_else(|| {
            let message = format!(
                "{caller} may not send {}; use the superuser's certificate",
                self.name()
            );
            Fault::new(FaultClass::Forbidden, message)
        })
    }

    /// Returns how the NameNode's audit log records this request.
    #[must_use]
    pub fn audit(&self) -> Audit {
        Audit::always(match self {
            Self::SafeMode { action } => match action {
                SafeModeAction::Get => "safemode_get",
                SafeModeAction::Enter => "safemode_enter",
                SafeModeAction::Leave => "safemode_leave",
                SafeModeAction::ForceExit => "safemode_force_exit",
            },
            Self::RollingUpgrade { action } => match action {
                UpgradeAction::Query => "queryRollingUpgrade",
                UpgradeAction::Prepare => "startRollingUpgrade",
                UpgradeAction::Finalize => "finalizeRollingUpgrade",
            },
            Self::ChangeNodes {
                action,
                dry_run: false,
                ..
            } => match action {
                NodeAction::Decommission { .. } => "decommissionNodes",
                NodeAction::Maintenance { .. } => "startMaintenance",
                NodeAction::Recommission => "recommissionNodes",
                NodeAction::Forget => "forgetNodes",
            },
            Self::ChangeShare { .. } => "setUserShare",
            Self::RollEdits => "rollEditLog",
            Self::SaveNamespace => "saveNamespace",
            Self::DatanodeReport => "datanodeReport",
            Self::RefreshNodes => "refreshNodes",
            Self::SetBalancerBandwidth { .. } => "setBalancerBandwidth",
            Self::RefreshUserToGroupsMappings => "refreshUserToGroupsMappings",
            Self::RefreshServiceAcl => "refreshServiceAcl",
            Self::RefreshProxyUsers => "refreshSuperUserGroupsConfiguration",
            other => return Audit::denials(other.name()),
        })
    }
}
