//! Tests that keep the handbook in sync with the program. They check that its commands parse, its
//! configurations load, and its command list is complete.
//! `tests/harness/tests/clusters/handbook.rs` runs the commands that need only a development
//! cluster.

use crate::cli::Cli;
use crate::shell::syntax::VERBS;
use clap::{Arg, Command, CommandFactory};
use expect_test::expect_file;
use hadal_config::Config;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::Path;

const LIST_OF_COMMANDS: &str = "\
<!-- Written by a test. After a change: UPDATE_EXPECT=1 cargo test -p hadal the_handbook_lists -->
# Commands

`hadal COMMAND --help` says the same. Where Hadoop's options have one dash, one is enough here, too: `hadal fsck / -files`.
`alias hdfs=hadal` runs Hadoop's command lines.
";

/// Reads a file, given its path relative to this crate.
pub(crate) fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the name and text of every handwritten page.
fn pages() -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../handbook");
    let entries = std::fs::read_dir(dir).expect("the handbook").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let names = names.filter(|name| name.ends_with(".md"));
    names
        .map(|name| (name.clone(), read(&format!("../handbook/{name}"))))
        .collect()
}

/// Splits a page into its code blocks, each with its language, and the surrounding prose.
fn split(page: &str) -> (Vec<(String, String)>, String) {
    let (mut blocks, mut prose) = (Vec::new(), String::new());
    let mut open: Option<(String, String)> = None;
    for line in page.lines() {
        let fence = line.strip_prefix("```");
        match (open.take(), fence) {
            (None, Some(info)) => {
                let language = info.split(' ').next().unwrap_or_default();
                open = Some((language.to_owned(), String::new()));
            }
            (None, None) => prose += &format!("{line}\n"),
            (Some(block), Some(_)) => blocks.push(block),
            (Some((language, text)), None) => open = Some((language, format!("{text}{line}\n"))),
        }
    }
    assert!(open.is_none(), "a code block has no end");
    (blocks, prose)
}

/// Extracts the arguments of each `hadal` invocation in a shell script. Handles only the syntax
/// that the handbook uses, where separators are surrounded by spaces.
fn calls(script: &str) -> Vec<Vec<String>> {
    let mut calls = Vec::new();
    for line in script.replace("\\\n", " ").lines() {
        let words = shlex::split(line).unwrap_or_else(|| panic!("open quotes: {line}"));
        let commands = words.split(|word| matches!(&**word, "&&" | "||" | "|" | ";"));
        for command in commands {
            let mut words = command.iter().map(|word| word.trim_end_matches(';'));
            let mut first = words.next();
            while let Some(word) = first {
                match word {
                    "sudo" | "do" | "then" | "if" | "while" | "until" | "!" => {}
                    // `sudo -u USER`
                    "-u" => drop(words.next()),
                    _ if word.contains('=') => {}
                    _ => break,
                }
                first = words.next();
            }
            if first == Some("hadal") {
                let arguments = words.take_while(|word| !word.starts_with(['>', '<']));
                calls.push(arguments.map(str::to_owned).collect());
            }
        }
    }
    calls
}

#[test]
fn every_command_in_the_handbook_exists() {
    let mut wrong = Vec::new();
    for (name, page) in pages() {
        let (blocks, prose) = split(&page);
        let scripts = blocks.iter().filter(|(language, _)| language == "sh");
        let mut found: Vec<_> = scripts.flat_map(|(_, text)| calls(text)).collect();
        // Splitting at backticks makes every second piece inline code.
        let code = prose.split('`').skip(1).step_by(2);
        found.extend(code.filter(|it| it.starts_with("hadal ")).flat_map(calls));
        for arguments in found {
            let is_name = |name: &String| Cli::command().find_subcommand(name).is_some();
            if arguments.len() == 1 && is_name(&arguments[0]) {
                continue;
            }
            let line = std::iter::once("hadal").chain(arguments.iter().map(String::as_str));
            let exists = match crate::parse(line.map(OsString::from)) {
                Ok(cli) => cli.is_supported(),
                // Exit code 0 means that the command requested help.
                Err(code) => code == 0,
            };
            if !exists {
                wrong.push(format!("{name}: hadal {}", arguments.join(" ")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn load(text: &str) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), text).expect("a configuration");
    let loaded = hadal_config::load(Some(file.path()), [], &[]);
    loaded
        .map(|loaded| loaded.config)
        .map_err(|error| error.to_string())
}

#[test]
fn every_configuration_in_the_handbook_can_be_loaded() {
    for (name, page) in pages() {
        for (_, text) in split(&page).0.iter().filter(|block| block.0 == "toml") {
            load(text).unwrap_or_else(|error| panic!("{name}: {error}\n{text}"));
        }
    }
}

#[test]
fn handbook_matches_client_library_example() {
    let example = read("../../wire/client/examples/hello.rs");
    let (blocks, _) = split(&read("../handbook/library.md"));
    let shown = blocks.iter().filter(|(language, _)| language == "rust");
    for (_, code) in shown {
        assert!(example.contains(&**code), "not in the example:\n{code}");
    }
}

/// The example configurations for a three-host cluster are consistent, and the handbook shows the
/// first one.
#[test]
fn example_configurations_are_consistent() {
    let hosts = ["host1", "host2", "host3"].map(|host| {
        let text = read(&format!("../packaging/examples/{host}.toml"));
        load(&text).unwrap_or_else(|error| panic!("{host}: {error}"))
    });
    let cluster = &hosts[0].cluster;
    assert_eq!(
        (cluster.namenodes.len(), cluster.journalnodes.len()),
        (2, 3)
    );
    for (at, host) in hosts.iter().enumerate() {
        assert_eq!(host.cluster, *cluster);
        assert_eq!(
            host.datanode.address.ip(),
            cluster.journalnodes[at].address.ip()
        );
        assert_eq!(host.datanode.http.ip(), host.datanode.address.ip());
    }
    let client = load(&read("../packaging/examples/client.toml")).expect("the client's");
    let addresses = |config: &Config| {
        let members = config.cluster.namenodes.iter();
        members
            .map(|member| (member.id.clone(), member.address))
            .collect::<Vec<_>>()
    };
    assert_eq!(addresses(&client), addresses(&hosts[0]));
    load(&read("../packaging/etc/hadal.toml")).expect("the file of the package");
    let first = read("../packaging/examples/host1.toml");
    assert!(read("../handbook/three-hosts.md").contains(&first));
}

#[test]
fn the_handbook_lists_every_command() {
    let root = Cli::command();
    let mut page = LIST_OF_COMMANDS.to_owned();
    for command in root.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = command.get_name();
        write!(page, "\n## hadal {name}\n\n{}.\n\n", about(command)).expect("a string");
        if name == "dfs" {
            list_verbs(&mut page);
            continue;
        }
        list_arguments(&mut page, "", command);
        for verb in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            let words = words(command, verb);
            writeln!(page, "- `{words}`: {}", about(verb)).expect("a string");
            list_arguments(&mut page, "  ", verb);
        }
    }
    page += "\n## Options of every command\n\n";
    list_arguments(&mut page, "", &root);
    expect_file!["../../handbook/reference/commands.md"].assert_eq(&page);
}

fn about(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string);
    about.unwrap_or_default()
}

/// Formats a subcommand as users type it, preferring Hadoop's spelling if there is one.
fn words(command: &Command, verb: &Command) -> String {
    let mut aliases = verb.get_all_aliases();
    let hadoop_name = aliases.find(|name| name.contains(char::is_uppercase));
    let dash = match command.get_name() {
        "dfsadmin" | "haadmin" => "-",
        _ => "",
    };
    let places = verb.get_positionals().filter(|it| !it.is_hide_set());
    let places = places.map(|place| {
        if place.is_required_set() {
            format!(" {}", value(place))
        } else {
            format!(" [{}]", value(place))
        }
    });
    let name = hadoop_name.unwrap_or(verb.get_name());
    format!("{dash}{name}{}", places.collect::<String>())
}

/// Returns the placeholder for an argument's value: the list of possible values if there is one,
/// and otherwise its name.
fn value(argument: &Arg) -> String {
    let possible = argument.get_possible_values();
    let shown = possible.iter().filter(|it| !it.is_hide_set());
    let shown: Vec<&str> = shown.map(|it| it.get_name()).collect();
    if !shown.is_empty() {
        return shown.join("|");
    }
    let names = argument.get_value_names().unwrap_or_default();
    let name = names.first().map(ToString::to_string);
    name.unwrap_or_else(|| argument.get_id().to_string().to_uppercase())
}

fn list_arguments(page: &mut String, indent: &str, command: &Command) {
    for argument in command.get_arguments().filter(|it| !it.is_hide_set()) {
        let takes = argument.get_action().takes_values();
        let value = if takes {
            value(argument)
        } else {
            String::new()
        };
        let name = match (argument.get_long(), argument.get_short()) {
            (Some(long), _) => format!("--{long} {value}"),
            (None, Some(short)) => format!("-{short} {value}"),
            (None, None) => value,
        };
        let help = argument.get_help().map(ToString::to_string);
        let help = help.unwrap_or_default();
        writeln!(page, "{indent}- `{}`: {help}", name.trim_end()).expect("a string");
    }
}

fn list_verbs(page: &mut String) {
    for verb in VERBS.iter().filter(|verb| verb.supported) {
        let words = format!("-{} {}", verb.name, verb.usage);
        writeln!(page, "- `{}`: {}", words.trim_end(), verb.about).expect("a string");
    }
}
