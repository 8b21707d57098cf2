//! The result of a check of the cluster or of this host.

/// Outcome of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Good,
    /// A warning: this works, but it is slow, risky or will stop working soon.
    Poor,
    /// The cluster is not healthy, but it may only be starting, and this host is not to blame.
    /// `status` fails, whereas `doctor` warns.
    Degraded,
    Bad,
    /// The check could not be run.
    Skipped,
}

macro_rules! kinds {
    ($($Kind:ident: $label:literal,)+) => {
        /// What a finding is about. Alerts and the web UI's links select findings by its label.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind {
            $($Kind,)+
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$Kind,)+];

            #[must_use]
            pub fn label(self) -> &'static str {
                match self {
                    $(Self::$Kind => $label,)+
                }
            }
        }
    };
}

kinds! {
    Active: "active",
    AvailabilityZones: "availability_zones",
    Capacity: "capacity",
    Certificates: "certificates",
    CorruptBlocks: "corrupt_blocks",
    Datanodes: "datanodes",
    Decommissioning: "decommissioning",
    Elections: "elections",
    EndangeredGroups: "endangered_groups",
    FailedVolumes: "failed_volumes",
    ImpairedDatanodes: "impaired_datanodes",
    Journalnode: "journalnode",
    LeaseRecovery: "lease_recovery",
    LostBytes: "lost_bytes",
    Maintenance: "maintenance",
    MissingBlocks: "missing_blocks",
    Namenode: "namenode",
    Other: "other",
    OverdueDatanodes: "overdue_datanodes",
    Quorum: "quorum",
    Resource: "resource",
    SafeMode: "safe_mode",
    SlowCalls: "slow_calls",
    SlowDatanodes: "slow_datanodes",
    SlowJournal: "slow_journal",
    TooFewDatanodes: "too_few_datanodes",
    UnderReplicated: "under_replicated",
}

/// The result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub kind: Kind,
    /// Names what was checked. Like the remedy, it is a label in metrics, so it must contain no
    /// user's name and no figure that keeps changing.
    pub check: String,
    pub verdict: Verdict,
    pub detail: String,
    /// The suggested fix, or empty if there is nothing to do.
    pub remedy: String,
}

impl Finding {
    pub(crate) fn about(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    pub fn good(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Good, detail, "")
    }

    pub fn skipped(check: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(check, Verdict::Skipped, detail, "")
    }

    pub fn new(
        check: impl Into<String>,
        verdict: Verdict,
        detail: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            kind: Kind::Other,
            check: check.into(),
            verdict,
            detail: detail.into(),
            remedy: remedy.into(),
        }
    }
}
