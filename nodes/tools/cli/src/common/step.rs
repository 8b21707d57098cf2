//! How a step of a migration is confirmed and reported. Scripts rely on the exit code and on the
//! JSON document, which `reference/migration.md` in the handbook describes.

use super::console::{Console, printable};
use super::exit::{FAILED, INCOMPLETE, UNACCEPTED, error_report, print_failure};
use super::risk::{AcceptedRisks, Risk};
use anyhow::Result;
use clap::Args;
use hadal_custody::{Approved, Finding, Plan, Refusal};
use serde_json::{Map, Value, json};
use std::io::IsTerminal;

#[derive(Args, Debug)]
pub(crate) struct StepArgs {
    /// Show the steps and their risks, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt. Does not imply --accept-risk
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) risks: AcceptedRisks,
}

/// An error that has a name for scripts, although neither the planner nor the host has raised it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("nothing was changed: confirm at the prompt, or pass --yes")]
    Unconfirmed,
    #[error(
        "cannot get the status of the import: check that the NameNodes and JournalNodes are running"
    )]
    Unreachable,
    #[error(
        "--dry-run is not supported on a development cluster: run `hadal export check` instead"
    )]
    NoDryRun,
}

/// Collects what a step does, and prints it.
pub(crate) struct Report<'a> {
    pub(crate) console: &'a Console,
    pub(crate) is_dry_run: bool,
    pub(crate) is_confirmed: bool,
    pub(crate) accepted: Vec<Risk>,
    steps: Vec<Value>,
    risks: Vec<Finding>,
    omissions: Vec<Finding>,
    warnings: Vec<String>,
    fields: Map<String, Value>,
}

impl StepArgs {
    pub(crate) fn report<'a>(&self, console: &'a Console) -> Report<'a> {
        let mut report = Report::new(console);
        (report.is_dry_run, report.is_confirmed) = (self.dry_run, self.yes);
        report.accepted.clone_from(&self.risks.accept_risk);
        report
    }
}

/// Returns the planner's refusal, if that is what `error` is.
pub(crate) fn refusal(error: &anyhow::Error) -> Option<&Refusal> {
    match error.downcast_ref() {
        Some(hadal_migration::Error::Refused(refusal)) => Some(refusal),
        _ => error.downcast_ref(),
    }
}

impl<'a> Report<'a> {
    /// Returns a report that accepts no risk.
    pub(crate) fn new(console: &'a Console) -> Self {
        Self {
            console,
            is_dry_run: false,
            is_confirmed: false,
            accepted: Vec::new(),
            steps: Vec::new(),
            risks: Vec::new(),
            omissions: Vec::new(),
            warnings: Vec::new(),
            fields: Map::new(),
        }
    }

    pub(crate) fn warn(&mut self, warning: impl Into<String>) {
        let warning = warning.into();
        if !self.warnings.contains(&warning) {
            self.console
                .error(format!("warning: {}", printable(&warning)));
            self.warnings.push(warning);
        }
    }

    /// Adds a field to the JSON document.
    pub(crate) fn set(&mut self, name: &str, value: Value) {
        self.fields.insert(name.into(), value);
    }

    /// Notes what the step has left out, in place of any earlier finding with the same name.
    pub(crate) fn omit(&mut self, omission: Finding) {
        self.omissions.retain(|it| it.risk != omission.risk);
        self.omissions
            .extend(Some(omission).filter(|it| !it.details.is_empty()));
    }

    /// Shows the plan's warnings and risks, and fails unless all of the risks were accepted.
    pub(crate) fn approve<'p>(&mut self, plan: &'p Plan) -> Result<Approved<'p>> {
        plan.warnings.iter().for_each(|it| self.warn(it));
        for finding in &plan.risks {
            let known = self.risks.iter().find(|it| it.risk == finding.risk);
            let details = finding.details.iter();
            for detail in details.filter(|it| known.is_none_or(|known| !known.details.contains(it)))
            {
                let text = format!("at risk ({}): {}", finding.risk, printable(detail));
                self.console.error(text);
            }
            self.risks.retain(|it| it.risk != finding.risk);
            self.risks.push(finding.clone());
        }
        let approved = plan.approve(&self.accepted);
        if approved.is_err() {
            self.list_steps(plan);
        }
        Ok(approved?)
    }

    /// Like [`Self::approve`], but also asks the `question` if the plan needs a confirmation.
    /// Returns `None` in a dry run.
    pub(crate) fn review<'p>(
        &mut self,
        plan: &'p Plan,
        question: &str,
    ) -> Result<Option<Approved<'p>>> {
        let approved = self.approve(plan)?;
        if self.is_dry_run {
            self.note(plan);
            return Ok(None);
        }
        if plan.needs_confirmation && !self.is_confirmed {
            self.console.flush();
            let can_ask = !self.console.json && std::io::stdin().is_terminal();
            if !(can_ask && hadal_offline_launcher::prompt(question)?) {
                return Err(StepError::Unconfirmed.into());
            }
        }
        Ok(Some(approved))
    }

    /// Adds a plan that was performed, or that would be.
    pub(crate) fn note(&mut self, plan: &Plan) {
        plan.warnings.iter().for_each(|it| self.warn(it));
        plan.omissions.iter().for_each(|it| self.omit(it.clone()));
        self.list_steps(plan);
    }

    fn list_steps(&mut self, plan: &Plan) {
        for step in plan.changes() {
            let (action, paths) = step.action.describe();
            let none = paths.is_empty().then_some(None);
            for path in paths.into_iter().map(Some).chain(none) {
                let step = json!({ "action": action, "path": path });
                if self.steps.last() == Some(&step) {
                    continue;
                }
                if self.is_dry_run {
                    let text = format!("step: {action} {}", path.unwrap_or_default());
                    self.console.line(text.trim_end());
                }
                self.steps.push(step);
            }
        }
    }

    /// Runs a step, prints its outcome, and returns the exit code.
    pub(crate) fn run(mut self, step: impl FnOnce(&mut Self) -> Result<()>) -> i32 {
        let console = self.console;
        if console.json {
            console.begin_transcript();
        }
        let error = step(&mut self).err();
        for Finding {
            risk,
            details,
            remedy,
        } in &self.omissions
        {
            for detail in details {
                console.error(format!("left out ({risk}): {}", printable(detail)));
            }
            console.error(format!("{remedy}."));
        }
        let name = error.as_ref().map(error_name);
        let (outcome, code) = match name {
            None if self.is_dry_run => ("planned", 0),
            None if self.omissions.is_empty() => ("done", 0),
            None => ("incomplete", INCOMPLETE),
            Some(Some("unaccepted-risk" | "unconfirmed")) => ("unaccepted", UNACCEPTED),
            Some(Some(_)) => ("refused", FAILED),
            Some(None) => ("failed", FAILED),
        };
        if outcome == "planned" {
            console.line("This was a dry run, so nothing was changed.");
        }
        if console.json {
            let findings = |all: &[Finding]| {
                Vec::from_iter(all.iter().map(|it| {
                    let accepted = self.accepted.contains(&it.risk);
                    json!({ "name": it.risk.name(), "accepted": accepted, "details": it.details })
                }))
            };
            let described = error.as_ref().zip(name).map(|(error, name)| {
                json!({ "name": name.unwrap_or("failed"), "message": error_report(error) })
            });
            let mut document = json!({
                "outcome": outcome,
                "error": described,
                "steps": self.steps,
                "risks": findings(&self.risks),
                "omissions": findings(&self.omissions),
                "warnings": self.warnings,
                "report": console.end_transcript(),
            });
            for (name, value) in self.fields {
                document[name] = value;
            }
            console.json(&document);
        }
        console.flush();
        error.inspect(print_failure);
        code
    }
}

/// Returns `None` for a failure, as opposed to a refusal.
fn error_name(error: &anyhow::Error) -> Option<&'static str> {
    match (
        error.downcast_ref(),
        error.downcast_ref::<hadal_migration::Error>(),
    ) {
        (Some(StepError::Unconfirmed), _) => Some("unconfirmed"),
        (Some(StepError::NoDryRun), _) => Some("unsupported"),
        (Some(StepError::Unreachable), _) => Some("unreachable"),
        (None, Some(error)) => error.refusal_name(),
        (None, None) => refusal(error).map(Refusal::name),
    }
}
