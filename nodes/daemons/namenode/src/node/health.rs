//! The NameNode's self-checks. Their results go to the failover controller, to the other NameNodes,
//! to the log, and to operators.
//!
//! A standby runs the same checks as the active NameNode. This prevents a failover when a fault
//! affects both of them.

use super::Node;
use crate::identity;
use crate::journal::member::Member;
use hadal_env::{Disk, DiskError, Env, LOOKUP_TIMEOUT_MS, within};
use hadal_failover::{Condition, LeaseFit, SafeMode, takeover_obstacle};
use hadal_namesystem::Namesystem;
use hadal_proto::admin::{Diagnosis, Problem};
use hadal_proto::ha::Health;
use hadal_types::{HaState, Tick};
use std::pin::pin;
use std::rc::Rc;

/// Why a NameNode without a namespace is not ready.
pub(crate) const LOADING: &str = "the namespace is being loaded";
/// A standby that has had no response from the journal for this long is impaired. A JournalNode
/// responds four times a second even when there are no new edits.
const TAIL_SILENCE_MS: u64 = 10_000;
/// The interval between checks of `namenode.dir`, and the time that a check may take.
const DIRECTORY_CHECK_MS: u64 = 5_000;
/// With fewer free bytes than this, `namenode.dir` counts as full.
const DIRECTORY_FREE_MIN: u64 = 1 << 20;

/// What a failed check means for the active role.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Severity {
    /// See [`Condition::Failed`].
    Failed,
    /// See [`Condition::Impaired`].
    Impaired,
    /// An operator should know, but a failover would not help.
    Reported,
}

/// The failed checks, most serious first.
pub(crate) struct Findings(Vec<(Severity, Problem)>);

impl Findings {
    /// Returns what the failover controller needs to know.
    pub(crate) fn condition(&self) -> Condition {
        match self.0.first() {
            Some((Severity::Failed, problem)) => Condition::Failed(problem.detail.clone()),
            Some((Severity::Impaired, problem)) => Condition::Impaired(problem.detail.clone()),
            Some((Severity::Reported, _)) | None => Condition::Healthy,
        }
    }

    fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.0.iter().map(|(_, problem)| problem)
    }
}

impl<E: Env> Node<E> {
    /// Runs all checks without blocking.
    pub(crate) fn findings(&self) -> Findings {
        use Severity::{Failed, Impaired, Reported};
        let (now, edit_log) = (self.env.now(), &self.edit_log);
        let mut found = Vec::new();
        let mut check = |severity, cause, detail: Option<String>| {
            found.extend(detail.map(|detail| (severity, Problem::new(cause, detail))));
        };
        let (is_reachable, timing) = {
            let controller = self.role.controller.read();
            (controller.journal_reachable(now), controller.timing(now))
        };

        // Lease renewal would continue, but clients could not connect or edits could not be sent.
        let stuck = self.env.stuck_shard();
        check(
            Failed,
            "stuck_shard",
            stuck.map(|shard| format!("its shard {shard} is stuck")),
        );

        let lost = edit_log.majority_lost().filter(|_| !is_reachable);
        let lost = lost.map(|fault| fault.message);
        let unreadable = || edit_log.members.iter().find_map(Member::trouble);
        match lost.or_else(unreadable) {
            Some(detail) => check(Failed, "journal", Some(detail)),
            None => {
                // The controller is notified of a stalled journal separately, and decides what to
                // do.
                let stalled = edit_log.unavailable().map(|fault| fault.message);
                check(Reported, "journal", stalled);
                let is_silent = edit_log.tail_silence_ms(now) >= TAIL_SILENCE_MS
                    && edit_log.missing().is_none();
                let silent = is_silent.then(|| "it cannot read new edits from the journal".into());
                check(Impaired, "journal", silent);
            }
        }

        let is_short = self.images.policy.borrow().is_journal_short();
        let detail = || {
            "the JournalNodes' disks are nearly full, so most changes other than deletes are refused; free up space there, and run `hadal top --sort calls' to find the busiest user".into()
        };
        check(Reported, "journal_space", is_short.then(detail));

        // This is not `Failed`, because when no NameNode is active, claiming an epoch is the only
        // way to discover that the edits are available again.
        check(Impaired, "missing_edits", edit_log.missing());

        let is_too_far = timing.fit() == LeaseFit::TooShort && timing.round_trip_ms > 0;
        check(
            Impaired,
            "round_trip",
            is_too_far.then(|| timing.to_string()),
        );

        let mismatch = self.role.controller.read().lease_mismatch();
        check(Impaired, "lease_ttl", mismatch);

        if let Some(audit) = self.config.audit.as_ref().filter(|audit| audit.is_stuck()) {
            let severity = if audit.blocks_calls() {
                Impaired
            } else {
                Reported
            };
            let detail = "writes to the audit log (audit.dir) are stuck".into();
            check(severity, "audit_log", Some(detail));
        }

        let (is_tolerated, unreachable) = {
            let controller = self.role.controller.read();
            (
                controller.tolerates_connection_problem(now),
                controller.connection_problem(),
            )
        };
        let severity = if is_tolerated { Reported } else { Impaired };
        check(severity, "unreachable", unreachable);

        check(Impaired, "datanodes", self.datanode_problem(now));
        check(Impaired, "logins", (self.config.login_problem)());

        // The previous rules still apply, but this NameNode would not survive a restart.
        let policy = self.config.service_acls.policy();
        check(Reported, "service_acls", policy.and_then(|it| it.problem()));
        check(Reported, "proxy_users", self.config.proxy_users.problem());

        // Missing policies are not `Failed`: if no NameNode has any, one must still repair blocks.
        let (severity, effect) = if self.policies.are_missing() {
            (Impaired, "it has no Ranger policies, and serves no users")
        } else {
            (Reported, "the last good Ranger policies stay in force")
        };
        let policies = self.policies.state().clone();
        let stale = policies.problem.map(|it| format!("{effect}: {it}"));
        let details = stale.into_iter().chain(policies.unsupported);
        let detail = details.reduce(|a, b| format!("{a}; {b}"));
        check(severity, "ranger", detail);

        // QUIC keeps working, but Hadoop's clients cannot connect. One failure could be a spike.
        let is_exhausted = self.descriptor_failures.get() > 1;
        let detail = || "it has run out of file descriptors; raise its limit".into();
        check(Impaired, "file_descriptors", is_exhausted.then(detail));

        // The active NameNode does not need its directory in order to serve. Demoting it would make
        // matters worse, because a standby needs the directory to write checkpoints.
        check(
            Reported,
            "directory",
            self.directory_problem.borrow().clone(),
        );

        let slot = self.namesystem.borrow();
        let is_active = slot.as_ref().map(Namesystem::state) == Some(HaState::Active);
        let detail = || Some("lookups of users' groups are stuck or failing".to_owned());
        if self.calls.groups.is_probe_stuck(now, is_active) {
            check(Impaired, "groups", detail());
        } else if self.calls.groups.stalled_ms(now) >= LOOKUP_TIMEOUT_MS {
            // Only some users are affected, and a standby cannot tell whether its own lookups for
            // them would succeed.
            check(Reported, "groups", detail());
        }

        found.sort_by_key(|(severity, _)| *severity);
        Findings(found)
    }

    /// Returns the number of live DataNodes that are not silent, once the namespace is loaded.
    pub(crate) fn responsive_datanodes(&self) -> Option<u64> {
        Some(
            self.namesystem
                .borrow()
                .as_ref()?
                .blocks()
                .responsive_datanodes(),
        )
    }

    /// Returns whether more than half of the live DataNodes, and at least two, are silent.
    pub(crate) fn are_most_datanodes_silent(&self, now: Tick) -> bool {
        self.namesystem.borrow().as_ref().is_some_and(|namesystem| {
            let blocks = namesystem.blocks();
            let live = blocks.live_datanodes();
            live > 1
                && (2 * blocks.responsive_datanodes() < live
                    || blocks.datanodes_if_all_silent(now) > 0)
        })
    }

    /// Describes the problem if this NameNode seems to be cut off from the DataNodes.
    fn datanode_problem(&self, now: Tick) -> Option<String> {
        let slot = self.namesystem.borrow();
        let blocks = slot.as_ref()?.blocks();
        let silent = blocks.datanodes_if_all_silent(now);
        // With a single DataNode, the DataNode itself is the likelier culprit.
        if silent > 1 {
            return Some(format!(
                "it hears no heartbeats from any of the {silent} DataNodes"
            ));
        }
        let own = blocks.responsive_datanodes();
        let controller = self.role.controller.read();
        controller.is_short_of_datanodes(now).then(|| {
            let peer = controller.peer_datanodes();
            format!("it hears heartbeats from {own} DataNodes, but another NameNode hears {peer}")
        })
    }

    /// Returns this NameNode's health, as reported to its peers.
    pub(crate) fn health(&self) -> Health {
        let namespace_share = Some(self.config.namesystem.memory.namespace as u64);
        self.note_commits();
        let slot = self.namesystem.borrow();
        let Some(namesystem) = slot.as_ref() else {
            return Health {
                state: HaState::Initializing,
                not_ready: LOADING.into(),
                reason: LOADING.into(),
                namespace_share,
                ..Health::default()
            };
        };
        let reason = match self.findings().condition() {
            Condition::Healthy => String::new(),
            Condition::Impaired(reason) | Condition::Failed(reason) => reason,
        };
        let datanodes = namesystem.blocks().responsive_datanodes();
        let not_ready = if namesystem.in_safe_mode() {
            in_safe_mode(namesystem)
        } else if !namesystem.blocks().ready_to_become_active() {
            // Without these reports, this NameNode would consider blocks missing once it became
            // active. A handover waits for the reports. An election does not, because no NameNode
            // is serving at that point.
            "some storages on live DataNodes have not reported to it yet".into()
        } else if datanodes == 0
            && self.role.controller.read().peer_datanodes() > 0
            && namesystem.blocks().stats().blocks > 0
        {
            // A standby that started before the first block was written is not in safe mode.
            "it is not receiving heartbeats from any DataNode".into()
        } else if self
            .role
            .controller
            .read()
            .awaits_datanodes(self.env.now(), datanodes)
        {
            // Safe mode does not wait for DataNodes that hold only open blocks, or none.
            "some DataNodes have not registered with it yet".into()
        } else if self.role.controller.read().lacks_grantors(self.env.now()) {
            "it cannot reach enough JournalNodes to win the active lease".into()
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
            datanodes,
            namespace_share,
            namespace_ceiling: namesystem.memory_ceiling(),
        }
    }

    /// Returns this NameNode's health, as reported to operators.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let health = self.health();
        let loading = health.state == HaState::Initializing;
        let loading = loading.then(|| Problem::new("loading", LOADING));
        let findings = self.findings();
        let obstacle = match health.state {
            HaState::Active => None,
            // An observer never takes over, but needs all that a standby does to serve reads.
            HaState::Observer => takeover_obstacle(&Health {
                state: HaState::Standby,
                ..health
            }),
            HaState::Standby | HaState::Initializing => takeover_obstacle(&health),
        };
        Diagnosis {
            availability_zone: self.config.availability_zone.clone(),
            problems: loading
                .into_iter()
                .chain(findings.problems().cloned())
                .collect(),
            not_ready: obstacle.unwrap_or_default(),
            append_us: None,
        }
    }

    /// Tells the controller whether this NameNode is in safe mode.
    pub(crate) fn report_safe_mode(&self, namesystem: &Namesystem) {
        let safe_mode = if !namesystem.in_safe_mode() {
            SafeMode::Off
        } else if namesystem.blocks().safe_mode_ends_automatically() {
            SafeMode::Startup
        } else {
            SafeMode::Held
        };
        let mut controller = self.role.controller.update();
        controller.handle_safe_mode(self.env.now(), safe_mode);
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

/// Logs each problem once it has persisted for more than one round of checks, and again when it
/// clears.
#[derive(Default)]
pub(crate) struct ProblemLog {
    /// The causes found in the previous round, and whether each has been logged.
    causes: Vec<(String, bool)>,
}

impl ProblemLog {
    pub(crate) fn update(&mut self, findings: &Findings, awaits_journalnodes: bool) {
        let mut previous = std::mem::take(&mut self.causes);
        for Problem { cause, detail } in findings.problems() {
            // The log already names the JournalNodes that have yet to start.
            if awaits_journalnodes && cause == "journal" {
                continue;
            }
            let known = previous.iter().position(|(known, _)| known == cause);
            let was_logged = known.map(|at| previous.swap_remove(at).1);
            if was_logged == Some(false) {
                tracing::error!("unhealthy ({cause}): {detail}");
            }
            self.causes.push((cause.clone(), was_logged.is_some()));
        }
        for (cause, _) in previous.iter().filter(|(_, was_logged)| *was_logged) {
            tracing::info!("no longer unhealthy ({cause})");
        }
    }
}

/// Periodically checks that `namenode.dir` is writable. Otherwise, a fault would go unnoticed until
/// the next checkpoint, up to an hour later.
pub(crate) async fn watch_directory<E: Env>(node: Rc<Node<E>>) {
    let (env, dir) = (&node.env, &node.config.dir);
    let report = |reason: Option<String>| {
        let detail = reason.map(|reason| format!("cannot write to {}: {reason}", dir.display()));
        *node.directory_problem.borrow_mut() = detail;
    };
    loop {
        env.sleep_until(env.now().after_ms(DIRECTORY_CHECK_MS))
            .await;
        let mut check = pin!(async {
            identity::check_writable(env.disk(), dir).await?;
            env.disk().space(dir).await
        });
        let outcome = match within(env, DIRECTORY_CHECK_MS, check.as_mut()).await {
            Some(outcome) => outcome,
            None => {
                report(Some("the disk is stuck".into()));
                // Starting another check would only pile up more stuck operations.
                check.await
            }
        };
        let is_exhausted = outcome
            .as_ref()
            .is_err_and(DiskError::is_out_of_descriptors);
        node.descriptor_failures
            .update(|count| if is_exhausted { count + 1 } else { 0 });
        report(match outcome {
            Ok(space) if space.available < DIRECTORY_FREE_MIN => Some("the disk is full".into()),
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        });
    }
}
