//! The command line of `ec`. Messages that Hadoop's tests match keep their typos.

use crate::admin::tool::{Arguments, EarlyExit, Tool, illegal_argument};
use crate::common::exit::{FAILED, USAGE};
use hadal_config::Duration;
use hadal_proto::client::REPLICATION_POLICY;
use hadal_proto::erasure::PolicyState;

/// How long `-convert` waits without any progress, unless `-timeout` is given.
const IDLE_TIMEOUT: Duration = Duration(30 * 60_000);

const NO_PATH: &str = "Please specify the path with -path.";

pub(crate) const TOOL: Tool = Tool {
    name: "ec",
    commands: &COMMANDS,
};

#[rustfmt::skip]
const COMMANDS: [(&str, &str); 15] = [
    ("-listPolicies", "Get the list of all erasure coding policies"),
    ("-addPolicies -policyFile <file>", "Add a list of user defined erasure coding policies from a local XML file. They start out disabled"),
    ("-getPolicy -path <path>", "Get the erasure coding policy of a file/directory"),
    ("-removePolicy -policy <policy>", "Remove an user defined erasure coding policy. Files that use it stay readable"),
    ("-setPolicy -path <path> [-policy <policy>] [-replicate]", "Set the erasure coding policy for a file/directory. Only new files are affected. With -replicate, they are replicated even if an ancestor has a policy"),
    ("-unsetPolicy -path <path>", "Unset the erasure coding policy for a directory"),
    ("-listCodecs", "Get the list of supported erasure coding codecs and coders"),
    ("-enablePolicy -policy <policy>", "Enable the erasure coding policy"),
    ("-disablePolicy -policy <policy>", "Disable the erasure coding policy"),
    ("-verifyClusterSetup [-policy <policy>...<policy>]", "Check that there are enough DataNodes and racks for the given policies, or for all enabled policies"),
    ("-convert [-path] <path> [-policy <policy>] [-undo] [-timeout <duration>]", "Erasure-code the replicated files under a path in place, and wait for the result. With -undo, restore their replicas. The command fails if there is no progress for the timeout, which is 30m by default"),
    ("-setConversion -path <path> -after <duration> [-policy <policy>]", "Convert the files under a directory once they have been unmodified for a duration, such as 30d"),
    ("-unsetConversion -path <path>", "Remove a directory's conversion rule. Converted files stay converted"),
    ("-getConversion -path <path>", "Get the conversion rule that applies to a path"),
    ("-help <command-name>", "Get detailed help about a command"),
];

/// A valid command line.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Verb {
    ListPolicies,
    ListCodecs,
    AddPolicies { file: String },
    SetState { policy: String, state: PolicyState },
    VerifyClusterSetup { policies: Vec<String> },
    OnPath { path: String, action: Action },
}

/// What to do with a path. An empty policy name lets the NameNode choose the policy.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Action {
    GetPolicy,
    SetPolicy {
        policy: String,
    },
    UnsetPolicy,
    /// Without a policy, this undoes the conversion.
    Convert {
        policy: Option<String>,
        timeout: Duration,
    },
    GetConversion,
    SetConversion {
        policy: String,
        after: Duration,
    },
    UnsetConversion,
}

impl Arguments<'_> {
    fn on_path(&mut self, problem: &str, action: Action) -> Result<Verb, EarlyExit> {
        let path = self.required("-path", problem)?;
        Ok(Verb::OnPath { path, action })
    }

    fn set_state(&mut self, state: PolicyState) -> Result<Verb, EarlyExit> {
        let policy = self.required("-policy", "Please specify the policy name.")?;
        Ok(Verb::SetState { policy, state })
    }

    fn set_policy(&mut self) -> Result<Verb, EarlyExit> {
        let path = self.required(
            "-path",
            "Please specify the path for setting the EC policy.",
        )?;
        let options = (self.value("-policy")?, self.take("-replicate"));
        self.finish()?;
        let policy = match options {
            (policy, None) => policy.unwrap_or_default(),
            (None, Some(_)) => REPLICATION_POLICY.into(),
            (Some(_), Some(_)) => {
                let text = "-setPolicy: -replicate and -policy cannot been used at the same time";
                return Err(EarlyExit(2, text.into()));
            }
        };
        let action = Action::SetPolicy { policy };
        Ok(Verb::OnPath { path, action })
    }

    fn verify_cluster_setup(&mut self) -> Result<Verb, EarlyExit> {
        let policies = match self.take("-policy") {
            None => Vec::new(),
            Some(_) if self.words.is_empty() => {
                let text =
                    "NotEnoughArgumentsException: Not enough arguments: expected 1 but got 0";
                return Err(EarlyExit(USAGE, text.into()));
            }
            Some(_) => std::mem::take(&mut self.words),
        };
        Ok(Verb::VerifyClusterSetup { policies })
    }

    fn convert(&mut self) -> Result<Verb, EarlyExit> {
        let policy = match (self.value("-policy")?, self.take("-undo")) {
            (policy, None) => Some(policy.unwrap_or_default()),
            (None, Some(_)) => None,
            (Some(_), Some(_)) => {
                let text = "-convert: -undo and -policy cannot be used at the same time";
                return Err(EarlyExit(FAILED, text.into()));
            }
        };
        let timeout = match self.value("-timeout")? {
            Some(text) => text.parse::<Duration>().map_err(illegal_argument)?,
            None => IDLE_TIMEOUT,
        };
        if self
            .words
            .first()
            .is_some_and(|word| !word.starts_with('-'))
        {
            self.words.insert(0, "-path".into());
        }
        let action = Action::Convert { policy, timeout };
        self.on_path("Please specify the path to convert.", action)
    }

    fn set_conversion(&mut self) -> Result<Verb, EarlyExit> {
        let after = self.required("-after", "Please specify the files' age with -after.")?;
        let after = after.parse::<Duration>().map_err(illegal_argument)?;
        let policy = self.value("-policy")?.unwrap_or_default();
        self.on_path(NO_PATH, Action::SetConversion { policy, after })
    }
}

/// Parses the words that follow `ec`.
pub(super) fn parse(words: &[String]) -> Result<Verb, EarlyExit> {
    let mut arguments = TOOL.arguments(words)?;
    let verb = match arguments.command {
        "-listPolicies" => Verb::ListPolicies,
        "-listCodecs" => Verb::ListCodecs,
        "-addPolicies" => Verb::AddPolicies {
            file: arguments.required("-policyFile", "Please specify the path with -policyFile.")?,
        },
        "-enablePolicy" => arguments.set_state(PolicyState::Enabled)?,
        "-disablePolicy" => arguments.set_state(PolicyState::Disabled)?,
        "-removePolicy" => arguments.set_state(PolicyState::Removed)?,
        "-verifyClusterSetup" => arguments.verify_cluster_setup()?,
        "-getPolicy" => arguments.on_path(NO_PATH, Action::GetPolicy)?,
        "-setPolicy" => arguments.set_policy()?,
        "-unsetPolicy" => arguments.on_path("Please specify a path.", Action::UnsetPolicy)?,
        "-convert" => arguments.convert()?,
        "-getConversion" => arguments.on_path(NO_PATH, Action::GetConversion)?,
        "-setConversion" => arguments.set_conversion()?,
        "-unsetConversion" => arguments.on_path(NO_PATH, Action::UnsetConversion)?,
        other => return Err(TOOL.unknown(other)),
    };
    arguments.finish()?;
    Ok(verb)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn convert_accepts_both_forms_of_path() {
        for line in [
            "-convert /a -undo",
            "-convert -undo /a",
            "-convert -path /a -undo",
        ] {
            let words: Vec<String> = line.split(' ').map(String::from).collect();
            let action = Action::Convert {
                policy: None,
                timeout: IDLE_TIMEOUT,
            };
            let path = "/a".into();
            assert_eq!(parse(&words), Ok(Verb::OnPath { path, action }));
        }
    }

    #[test]
    fn invalid_command_lines_have_hdfs_messages_and_exit_codes() {
        for (line, expected_code, part) in [
            ("-usage", 1, "Can't understand command '-usage'"),
            ("-help getPolicy", 0, "[-getPolicy -path <path>]"),
            ("-setPolicy -path", 255, "option -path requires 1 argument"),
            ("-setPolicy -path /a -policy P -replicate", 2, "same time"),
            ("-setPolicy -path /a -policy P -replicate b", 1, "Too many"),
            ("-enablePolicy P", 1, "Please specify the policy name"),
            ("-convert /a -udno", 1, "Too many arguments"),
            ("-setConversion -path /a -after 30", 255, "not a duration"),
        ] {
            let words: Vec<String> = line.split(' ').map(String::from).collect();
            let EarlyExit(code, text) = parse(&words).unwrap_err();
            assert_eq!(code, expected_code, "{line}");
            assert!(text.contains(part), "{line}: {text}");
        }
    }
}
