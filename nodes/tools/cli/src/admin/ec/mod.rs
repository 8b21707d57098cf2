//! `hadal ec`: HDFS's erasure coding commands, and Hadal's commands for converting files in place.

mod convert;
mod policies;
mod policy_file;
pub(crate) mod syntax;

use super::tool::{EarlyExit, confirm, exception_line, print_result};
use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::operator::{self, Operator};
use anyhow::Result;
use clap::Args;
use hadal_client_core::ClientError;
use hadal_proto::{FaultClass, JavaException};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use syntax::{Action, Verb};

const CALL_FAILED: i32 = 2;
const SET_POLICY_FAILED: i32 = 3;

/// Options for `ec`.
#[derive(Args, Debug)]
#[command(after_help = format!("Commands:\n{}", syntax::TOOL.synopses()))]
pub(crate) struct EcArgs {
    /// One of the commands below, followed by its options
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
}

#[cfg(test)]
impl EcArgs {
    pub(crate) fn is_valid(&self) -> bool {
        syntax::parse(&self.words).is_ok()
    }
}

/// Runs the command.
pub(crate) fn run(global: &Global, console: Arc<Console>, args: &EcArgs) -> Result<i32> {
    let verb = match syntax::parse(&args.words) {
        Ok(verb) => verb,
        Err(EarlyExit(code, text)) => {
            console.error(text);
            return Ok(code);
        }
    };
    let (path, action) = match &verb {
        Verb::OnPath { path, action } => (Some(path.as_str()), Some(action)),
        _ => (None, None),
    };
    let failure_code = match action {
        Some(Action::SetPolicy { .. }) => SET_POLICY_FAILED,
        _ => CALL_FAILED,
    };
    let outcome = operator::run_on(global, Arc::clone(&console), path, async |operator| {
        execute(&operator, &verb).await
    });
    outcome.or_else(|error| {
        console.error(describe_error(&error.downcast::<ClientError>()?));
        Ok(failure_code)
    })
}

fn describe_error(error: &ClientError) -> String {
    match error {
        ClientError::Fault(fault) if fault.exception == Some(JavaException::NoEcPolicySet) => {
            format!(
                "NoECPolicySetException: {}\nUse '-setPolicy -path <PATH> -replicate' to enforce \
             default replication policy irrespective of EC policy defined on parent.",
                fault.message
            )
        }
        other => exception_line(other),
    }
}

async fn execute(operator: &Operator, verb: &Verb) -> Result<i32> {
    match verb {
        Verb::ListPolicies => policies::list(operator).await?,
        Verb::ListCodecs => policies::list_codecs(&operator.console),
        Verb::AddPolicies { file } => policies::add(operator, file).await?,
        Verb::SetState { policy, state } => policies::set_state(operator, policy, *state).await?,
        Verb::OnPath { path, action } => execute_on_path(operator, path, action).await?,
        Verb::VerifyClusterSetup { policies } => {
            let (is_supported, message) = operator.dfs.check_ec_topology(policies.clone()).await?;
            let value = json!({ "supported": is_supported, "message": message });
            print_result(&operator.console, &message, &value);
            if !is_supported {
                return Ok(CALL_FAILED);
            }
        }
    }
    Ok(0)
}

async fn execute_on_path(operator: &Operator, input: &str, action: &Action) -> Result<()> {
    let Operator { dfs, console, .. } = operator;
    let path = &operator.path(input)?;
    match action {
        Action::GetPolicy => {
            let name = dfs.ec_policy(path).await?.map(|policy| policy.to_string());
            let value = json!({ "path": path, "policy": name });
            let unspecified = || format!("The erasure coding policy of {input} is unspecified");
            print_result(console, &name.unwrap_or_else(unspecified), &value);
        }
        Action::SetPolicy { policy } => {
            dfs.set_ec_policy(path, policy).await?;
            let name = if policy.is_empty() {
                "default"
            } else {
                policy.as_str()
            };
            let layout = format!("{name} erasure coding policy");
            confirm(console, &format!("Set {layout} on {input}"));
            warn_unless_empty(operator, path, "setting", &layout).await?;
            // The policy is already set, so a failure here must not fail the command.
            if let Err(error) = warn_unless_supported(operator, path).await {
                console.error(format!(
                    "Warning: cannot check that the cluster supports this policy: {error}"
                ));
            }
        }
        Action::UnsetPolicy => {
            dfs.unset_ec_policy(path).await?;
            confirm(
                console,
                &format!("Unset erasure coding policy from {input}"),
            );
            warn_unless_empty(operator, path, "unsetting", "replicated data.").await?;
        }
        Action::Convert { policy, timeout } => {
            convert::run(operator, path, policy.as_deref(), *timeout).await?;
        }
        Action::GetConversion => convert::print_rule(operator, path).await?,
        Action::SetConversion { policy, after } => {
            let after = Duration::from_millis(after.0);
            dfs.set_conversion_rule(path, policy, after).await?;
            confirm(console, &format!("Set conversion rule on {input}"));
        }
        Action::UnsetConversion => {
            dfs.unset_conversion_rule(path).await?;
            confirm(console, &format!("Unset conversion rule from {input}"));
        }
    }
    Ok(())
}

/// HDFS prints no such warning, so it goes to standard error.
async fn warn_unless_supported(operator: &Operator, path: &str) -> Result<()> {
    let Operator { dfs, console, .. } = operator;
    let Some(policy) = dfs.ec_policy(path).await? else {
        return Ok(());
    };
    match dfs.check_ec_topology(vec![policy.to_string()]).await {
        Ok((false, reason)) => console.error(format!(
            "Warning: writes to {path} may fail, or tolerate fewer failures than {policy} should. {reason}"
        )),
        Ok((true, _)) => {}
        // Only superusers may inspect the topology.
        Err(ClientError::Fault(fault)) if fault.class == FaultClass::AccessDenied => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn warn_unless_empty(
    operator: &Operator,
    path: &str,
    change: &str,
    layout: &str,
) -> Result<()> {
    if operator.dfs.file_status(path).await?.children > 0 {
        let warning = format!(
            "Warning: {change} erasure coding policy on a non-empty directory will not \
             automatically convert existing files to {layout}"
        );
        confirm(&operator.console, &warning);
    }
    Ok(())
}
