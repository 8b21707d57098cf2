//! The command line of `ec`. It is parsed here instead of by clap, because HDFS's messages and exit
//! codes depend on the order of its checks. Messages that Hadoop's tests match keep their typos.

use crate::common::exit::{FAILED, USAGE};
use crate::common::spelling::suggestion;
use hadal_config::Duration;
use hadal_proto::client::REPLICATION_POLICY;
use hadal_proto::erasure::PolicyState;

/// How long `-convert` waits without any progress, unless `-timeout` is given.
const IDLE_TIMEOUT: Duration = Duration(30 * 60_000);

const NO_PATH: &str = "Please specify the path with -path.";

/// The synopsis and description of each command.
#[rustfmt::skip]
pub(crate) const COMMANDS: [(&str, &str); 15] = [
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

/// The exit code and message for a command line that is invalid or asks for help.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct EarlyExit(pub(super) i32, pub(super) String);

/// Lists the synopsis of every command.
pub(super) fn synopses() -> String {
    let lines = COMMANDS.map(|(synopsis, _)| format!("          [{synopsis}]"));
    lines.join("\n")
}

fn usage(problem: &str) -> EarlyExit {
    let text = format!("{problem}Usage: bin/hdfs ec [COMMAND]\n{}", synopses());
    EarlyExit(FAILED, text)
}

fn describe((synopsis, about): (&str, &str)) -> String {
    format!("[{synopsis}]\n\n{about}.\n")
}

fn help_for(name: &str) -> Option<String> {
    let mut commands = COMMANDS.into_iter();
    let found = commands.find(|(synopsis, _)| synopsis.split(' ').next() == Some(name));
    found.map(describe)
}

fn help(names: &[String]) -> EarlyExit {
    match names {
        [] => EarlyExit(FAILED, COMMANDS.map(describe).join("\n")),
        [name] => match help_for(&format!("-{}", name.trim_start_matches('-'))) {
            Some(text) => EarlyExit(0, text),
            None => usage(&format!("Unknown command '{name}'.\n")),
        },
        _ => EarlyExit(
            FAILED,
            "You must give exactly one argument to -help.".into(),
        ),
    }
}

fn illegal_argument(problem: String) -> EarlyExit {
    EarlyExit(USAGE, format!("IllegalArgumentException: {problem}"))
}

/// The arguments of a command that have not been consumed yet.
struct Arguments<'a> {
    command: &'a str,
    words: Vec<String>,
}

impl Arguments<'_> {
    /// Removes an option, and returns where it was.
    fn take(&mut self, option: &str) -> Option<usize> {
        let at = self.words.iter().position(|word| word == option)?;
        self.words.remove(at);
        Some(at)
    }

    fn value(&mut self, option: &str) -> Result<Option<String>, EarlyExit> {
        match self.take(option) {
            None => Ok(None),
            Some(at) if at < self.words.len() => Ok(Some(self.words.remove(at))),
            Some(_) => Err(illegal_argument(format!(
                "option {option} requires 1 argument."
            ))),
        }
    }

    fn required(&mut self, option: &str, problem: &str) -> Result<String, EarlyExit> {
        self.value(option)?.ok_or_else(|| {
            let help = help_for(self.command).unwrap_or_default();
            EarlyExit(FAILED, format!("{problem}\nUsage: {help}"))
        })
    }

    fn finish(&self) -> Result<(), EarlyExit> {
        if self.words.is_empty() {
            return Ok(());
        }
        Err(EarlyExit(
            FAILED,
            format!("{}: Too many arguments", self.command),
        ))
    }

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
    let (command, rest) = words.split_first().ok_or_else(|| usage(""))?;
    let mut arguments = Arguments {
        command,
        words: rest.to_vec(),
    };
    let verb = match command.as_str() {
        "-help" => return Err(help(rest)),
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
        _ => {
            let mut problem = format!("Can't understand command '{command}'\n");
            if !command.starts_with('-') {
                problem += "Command names must start with dashes.\n";
            }
            let names = COMMANDS
                .iter()
                .filter_map(|(synopsis, _)| synopsis[1..].split(' ').next());
            problem += &suggestion(command, "-", names);
            return Err(usage(&problem));
        }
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
