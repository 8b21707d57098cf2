//! Judges whether a nameservice would survive the loss of each availability zone, for `hadal
//! status`, the web UI and the metrics.

use crate::stop_check::{Survivor, check_journalnodes, check_namenodes};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::admin::{DatanodeState, NamenodeStats};
use hadal_proto::topology::availability_zone;

/// A NameNode or JournalNode.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The node ID.
    pub id: &'a str,
    /// `None` if the node has not reported its zone.
    pub zone: Option<&'a str>,
    /// What the node contributes now.
    pub duty: Duty<'a>,
}

/// What a [`Member`] contributes to its nameservice.
#[derive(Clone, Copy, Debug)]
pub enum Duty<'a> {
    /// A JournalNode, and whether it is healthy and ready.
    Journalnode(bool),
    /// A NameNode, which is `None` unless it is healthy and ready.
    Namenode(Option<Survivor<'a>>),
}

/// What would be left after the loss of one zone. `None` stands for unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ZoneLoss<'a> {
    /// The zone's name, such as `/east`.
    pub zone: &'a str,
    /// Whether a majority of the JournalNodes would be ready.
    pub keeps_quorum: Option<bool>,
    /// Whether a NameNode would be active, or would take over by itself.
    pub keeps_namenode: Option<bool>,
}

/// A reason why a nameservice may not survive the loss of a zone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Risk {
    /// What would be lost, or what is unknown.
    pub detail: String,
    /// What the operator can do about it.
    pub remedy: &'static str,
}

/// Whether a nameservice would survive the loss of any one zone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZoneOutlook<'a> {
    /// At least two zones, sorted by name.
    pub losses: Vec<ZoneLoss<'a>>,
    /// Whether the data would stay readable, whichever zone is lost. `None` if unknown.
    pub keeps_data: Option<bool>,
    /// Explains each outcome that is not `Some(true)`.
    pub risks: Vec<Risk>,
}

impl<'a> ZoneOutlook<'a> {
    /// `datanodes` gives each DataNode's rack and state, and `has_unregistered` says whether
    /// others have been down since before the NameNode started. Returns `None` for a nameservice
    /// that does not span availability zones.
    pub fn new(
        active: &NamenodeStats,
        members: &[Member<'a>],
        datanodes: impl IntoIterator<Item = (&'a str, DatanodeState)>,
        has_unregistered: bool,
    ) -> Option<Self> {
        let mut zones: BTreeSet<_> = members.iter().filter_map(|it| it.zone).collect();
        let (mut live_zones, mut has_absent) = (BTreeSet::new(), has_unregistered);
        let mut exposure = active.zone_exposure;
        for (rack, state) in datanodes {
            if state == DatanodeState::Decommissioning {
                // The count already ignores this node's replicas, although they are still needed.
                exposure = exposure.filter(|it| *it == 0);
            }
            if !matches!(
                state,
                DatanodeState::Refused | DatanodeState::Decommissioned
            ) {
                let zone = availability_zone(rack);
                zones.extend(zone);
                live_zones.extend(zone.filter(|_| state.is_alive()));
                has_absent |= matches!(
                    state,
                    DatanodeState::Stale
                        | DatanodeState::InMaintenance
                        | DatanodeState::DeadInMaintenance
                );
            }
        }
        if zones.len() < 2 || !active.is_zone_aware {
            return None;
        }
        let has_journal = members
            .iter()
            .any(|it| matches!(it.duty, Duty::Journalnode(_)));
        let loss = |zone| ZoneLoss {
            zone,
            keeps_quorum: outcome(members, zone, has_quorum).filter(|_| has_journal),
            keeps_namenode: outcome(members, zone, has_namenode),
        };
        let mut this = Self {
            losses: zones.into_iter().map(loss).collect(),
            keeps_data: None,
            risks: Vec::new(),
        };
        this.judge_data(exposure, live_zones.len(), has_absent);
        this.explain_losses(members, has_journal);
        Some(this)
    }

    /// Returns whether the data, the quorum and a NameNode all survive, or `None` if unknown.
    #[must_use]
    pub fn survives(&self) -> Option<bool> {
        all(self.parts().into_iter().map(|it| it.1))
    }

    /// Returns whether each part of the service survives, whichever zone is lost.
    #[must_use]
    pub fn parts(&self) -> [(&'static str, Option<bool>); 3] {
        let losses = || self.losses.iter();
        [
            ("data", self.keeps_data),
            ("quorum", all(losses().map(|it| it.keeps_quorum))),
            ("namenode", all(losses().map(|it| it.keeps_namenode))),
        ]
    }

    fn add_risk(&mut self, detail: impl Into<String>, remedy: &'static str) {
        let detail = detail.into();
        self.risks.push(Risk { detail, remedy });
    }

    fn judge_data(&mut self, exposure: Option<u64>, live_zones: usize, has_absent: bool) {
        self.keeps_data = match exposure {
            _ if live_zones < 2 => {
                self.add_risk(
                    "fewer than two zones have live DataNodes",
                    "start DataNodes in another zone, with datanode.rack set to /ZONE/RACK",
                );
                Some(false)
            }
            Some(count @ 1..) => {
                self.add_risk(
                    format!("{count} of the blocks and block groups would not survive a zone's loss"),
                    "they are spread automatically if other zones have room; `hadal fsck /' names the files and zones",
                );
                Some(false)
            }
            // The NameNode still counts the replicas of nodes that are stale or in maintenance.
            Some(0) if !has_absent => Some(true),
            _ => {
                self.add_risk(
                    "the data cannot be judged while DataNodes are down, decommissioning or in maintenance, or blocks are being scanned",
                    "to check one zone now, run `hadal ok-to-stop --availability-zone ZONE'",
                );
                None
            }
        };
    }

    fn explain_losses(&mut self, members: &[Member<'_>], has_journal: bool) {
        let fatal = |keeps: fn(&ZoneLoss<'_>) -> Option<bool>| {
            let losses = self.losses.iter().filter(|it| keeps(it) == Some(false));
            Vec::from_iter(losses.map(|it| it.zone)).join(" or ")
        };
        let (quorum, namenode) = (fatal(|it| it.keeps_quorum), fatal(|it| it.keeps_namenode));
        if !quorum.is_empty() {
            self.add_risk(
                format!("without {quorum}, the journal would have no quorum"),
                "keep JournalNodes running in three zones, with fewer than half of them in each",
            );
        }
        if !namenode.is_empty() {
            self.add_risk(
                format!("without {namenode}, no NameNode would take over"),
                "keep a standby ready in another zone, with ha.automatic on; observers do not count",
            );
        }
        if !has_journal {
            self.add_risk(
                "the zone of the shared edits directory is unknown",
                "use JournalNodes in three zones",
            );
        }
        let is_unknown = |it: &ZoneLoss<'_>| {
            it.keeps_namenode.is_none() || (has_journal && it.keeps_quorum.is_none())
        };
        if self.losses.iter().any(is_unknown) {
            let unplaced = members.iter().filter(|it| it.zone.is_none());
            let ids = Vec::from_iter(unplaced.map(|it| it.id)).join(", ");
            self.add_risk(
                format!("the zone of {ids} is unknown"),
                "set datanode.rack to /ZONE/RACK on each host, even without a DataNode, and restart its nodes",
            );
        }
    }
}

/// Combines outcomes. One known failure outweighs any number of unknowns.
fn all(mut outcomes: impl Iterator<Item = Option<bool>> + Clone) -> Option<bool> {
    if outcomes.clone().any(|it| it == Some(false)) {
        return Some(false);
    }
    outcomes.all(|it| it.is_some()).then_some(true)
}

type Remains<'a> = &'a dyn Fn(&Member<'_>) -> bool;

/// A member without a zone may or may not be lost, so the outcome is known only if both agree.
fn outcome(
    members: &[Member<'_>],
    lost: &str,
    suffices: fn(&[Member<'_>], Remains<'_>) -> bool,
) -> Option<bool> {
    let at_worst = suffices(members, &|it| it.zone.is_some_and(|zone| zone != lost));
    let at_best = suffices(members, &|it| it.zone != Some(lost));
    (at_worst == at_best).then_some(at_worst)
}

fn has_quorum(members: &[Member<'_>], remains: Remains<'_>) -> bool {
    let votes = members.iter().filter_map(|it| match it.duty {
        Duty::Journalnode(is_ready) => Some(is_ready && remains(it)),
        Duty::Namenode(_) => None,
    });
    check_journalnodes(votes.clone().filter(|it| *it).count(), votes.count()).is_ok()
}

fn has_namenode(members: &[Member<'_>], remains: Remains<'_>) -> bool {
    let survivors = members.iter().filter_map(|it| match it.duty {
        Duty::Namenode(survivor) if remains(it) => survivor,
        _ => None,
    });
    check_namenodes(survivors).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::HaState;

    struct Cluster {
        stats: NamenodeStats,
        members: [Member<'static>; 6],
        datanodes: [(&'static str, DatanodeState); 2],
        has_unregistered: bool,
    }

    /// Returns the outcomes for the data, the quorum and the NameNodes of a well-spread cluster
    /// after `change`.
    fn judge(change: impl FnOnce(&mut Cluster)) -> Option<[Option<bool>; 3]> {
        let namenode = |state| {
            Duty::Namenode(Some(Survivor {
                id: "nn",
                state,
                is_automatic: true,
            }))
        };
        let members = [
            ("jn1", "/a", Duty::Journalnode(true)),
            ("jn2", "/b", Duty::Journalnode(true)),
            ("jn3", "/c", Duty::Journalnode(true)),
            ("nn1", "/a", namenode(HaState::Active)),
            ("nn2", "/b", namenode(HaState::Standby)),
            ("nn3", "/c", namenode(HaState::Observer)),
        ];
        let mut cluster = Cluster {
            stats: NamenodeStats {
                is_zone_aware: true,
                zone_exposure: Some(0),
                ..NamenodeStats::default()
            },
            members: members.map(|(id, zone, duty)| Member {
                id,
                zone: Some(zone),
                duty,
            }),
            datanodes: ["/a/1", "/b/1"].map(|rack| (rack, DatanodeState::Live)),
            has_unregistered: false,
        };
        change(&mut cluster);
        let outlook = ZoneOutlook::new(
            &cluster.stats,
            &cluster.members,
            cluster.datanodes,
            cluster.has_unregistered,
        )?;
        assert_eq!(outlook.risks.is_empty(), outlook.survives() == Some(true));
        Some(outlook.parts().map(|it| it.1))
    }

    const YES: Option<bool> = Some(true);
    const NO: Option<bool> = Some(false);

    #[test]
    fn each_part_must_survive_every_zone() {
        assert_eq!(judge(|_| {}), Some([YES; 3]));
        assert_eq!(
            judge(|it| it.stats.zone_exposure = Some(1)),
            Some([NO, YES, YES])
        );
        assert_eq!(
            judge(|it| it.datanodes[0].1 = DatanodeState::Dead),
            Some([NO, YES, YES])
        );
        assert_eq!(
            judge(|it| it.members[2].zone = Some("/a")),
            Some([YES, NO, YES])
        );
        assert_eq!(
            judge(|it| it.members[2].duty = Duty::Journalnode(false)),
            Some([YES, NO, YES])
        );
        // Only the observer is outside /a.
        assert_eq!(
            judge(|it| it.members[4].zone = Some("/a")),
            Some([YES, YES, NO])
        );
    }

    #[test]
    fn unknowns_count_only_if_they_could_change_the_outcome() {
        assert_eq!(
            judge(|it| it.has_unregistered = true),
            Some([None, YES, YES])
        );
        let draining = judge(|it| {
            it.datanodes[0].1 = DatanodeState::Decommissioning;
            it.stats.zone_exposure = Some(1);
        });
        assert_eq!(draining, Some([None, YES, YES]));
        assert_eq!(
            judge(|it| it.datanodes[0].1 = DatanodeState::InMaintenance),
            Some([None, YES, YES])
        );
        assert_eq!(
            judge(|it| it.stats.zone_exposure = None),
            Some([None, YES, YES])
        );
        assert_eq!(
            judge(|it| it.datanodes[0].1 = DatanodeState::Stale),
            Some([None, YES, YES])
        );
        assert_eq!(
            judge(|it| it.members[2].zone = None),
            Some([YES, None, YES])
        );
        assert_eq!(
            judge(|it| it.members[4].zone = None),
            Some([YES, YES, None])
        );
        assert_eq!(judge(|it| it.members[5].zone = None), Some([YES; 3]));
    }

    #[test]
    fn cluster_without_zones_is_not_judged() {
        assert_eq!(judge(|it| it.stats.is_zone_aware = false), None);
        let single = judge(|it| {
            it.members.iter_mut().for_each(|member| member.zone = None);
            it.datanodes[0].0 = "/default-rack";
        });
        assert_eq!(single, None);
    }
}
