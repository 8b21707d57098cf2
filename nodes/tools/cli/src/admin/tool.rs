//! The command line conventions that HDFS's `ec` and `crypto` tools share. These tools do not use
//! clap, because HDFS's messages and exit codes depend on the order of its checks.

use crate::common::console::Console;
use crate::common::exit::{FAILED, USAGE};
use crate::common::spelling::suggestion;
use hadal_client_core::ClientError;
use serde_json::Value;

/// The exit code and message for a command line that is invalid or asks for help.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct EarlyExit(pub(super) i32, pub(super) String);

/// The commands of one tool.
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    /// The synopsis and description of each command.
    pub(crate) commands: &'static [(&'static str, &'static str)],
}

impl Tool {
    /// Lists the synopsis of every command.
    pub(super) fn synopses(&self) -> String {
        let lines = self
            .commands
            .iter()
            .map(|(synopsis, _)| format!("          [{synopsis}]"));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Splits the words that follow the tool's name, and handles `-help`.
    pub(super) fn arguments<'a>(&'a self, words: &'a [String]) -> Result<Arguments<'a>, EarlyExit> {
        match words.split_first() {
            None => Err(self.usage("")),
            Some((command, names)) if command == "-help" => Err(self.help(names)),
            Some((command, rest)) => Ok(Arguments {
                tool: self,
                command,
                words: rest.to_vec(),
            }),
        }
    }

    pub(super) fn unknown(&self, command: &str) -> EarlyExit {
        let mut problem = format!("Can't understand command '{command}'\n");
        if !command.starts_with('-') {
            problem += "Command names must start with dashes.\n";
        }
        let names = self
            .commands
            .iter()
            .filter_map(|(synopsis, _)| synopsis[1..].split(' ').next());
        problem += &suggestion(command, "-", names);
        self.usage(&problem)
    }

    fn usage(&self, problem: &str) -> EarlyExit {
        let text = format!(
            "{problem}Usage: bin/hdfs {} [COMMAND]\n{}",
            self.name,
            self.synopses()
        );
        EarlyExit(FAILED, text)
    }

    fn help_for(&self, name: &str) -> Option<String> {
        let mut commands = self.commands.iter();
        let found = commands.find(|(synopsis, _)| synopsis.split(' ').next() == Some(name));
        found.map(describe)
    }

    fn help(&self, names: &[String]) -> EarlyExit {
        match names {
            [] => EarlyExit(
                FAILED,
                self.commands
                    .iter()
                    .map(describe)
                    .collect::<Vec<_>>()
                    .join("\n"),
            ),
            [name] => match self.help_for(&format!("-{}", name.trim_start_matches('-'))) {
                Some(text) => EarlyExit(0, text),
                None => self.usage(&format!("Unknown command '{name}'.\n")),
            },
            _ => EarlyExit(
                FAILED,
                "You must give exactly one argument to -help.".into(),
            ),
        }
    }
}

fn describe((synopsis, about): &(&str, &str)) -> String {
    format!("[{synopsis}]\n\n{about}.\n")
}

pub(super) fn illegal_argument(problem: String) -> EarlyExit {
    EarlyExit(USAGE, format!("IllegalArgumentException: {problem}"))
}

/// The arguments of a command that have not been consumed yet.
pub(super) struct Arguments<'a> {
    tool: &'a Tool,
    pub(super) command: &'a str,
    pub(super) words: Vec<String>,
}

impl Arguments<'_> {
    /// Removes an option, and returns where it was.
    pub(super) fn take(&mut self, option: &str) -> Option<usize> {
        let at = self.words.iter().position(|word| word == option)?;
        self.words.remove(at);
        Some(at)
    }

    pub(super) fn value(&mut self, option: &str) -> Result<Option<String>, EarlyExit> {
        match self.take(option) {
            None => Ok(None),
            Some(at) if at < self.words.len() => Ok(Some(self.words.remove(at))),
            Some(_) => Err(illegal_argument(format!(
                "option {option} requires 1 argument."
            ))),
        }
    }

    pub(super) fn required(&mut self, option: &str, problem: &str) -> Result<String, EarlyExit> {
        self.value(option)?.ok_or_else(|| {
            let help = self.tool.help_for(self.command).unwrap_or_default();
            EarlyExit(FAILED, format!("{problem}\nUsage: {help}"))
        })
    }

    pub(super) fn finish(&self) -> Result<(), EarlyExit> {
        if self.words.is_empty() {
            return Ok(());
        }
        Err(EarlyExit(
            FAILED,
            format!("{}: Too many arguments", self.command),
        ))
    }
}

/// Formats an error with the name of its Java exception.
pub(super) fn exception_line(error: &ClientError) -> String {
    match error {
        ClientError::Fault(fault) => format!("{}: {}", fault.class.hadoop_name(), fault.message),
        other => format!("IOException: {other}"),
    }
}

/// Prints a command's result in the format that the user chose.
pub(super) fn print_result(console: &Console, text: &str, value: &Value) {
    if console.json {
        console.json(value);
    } else {
        console.line(text);
    }
}

/// Confirms a change. With `--json`, the exit code is the only confirmation.
pub(super) fn confirm(console: &Console, text: &str) {
    if !console.json {
        console.line(text);
    }
}
