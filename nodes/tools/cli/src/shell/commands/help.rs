//! `-help` and `-usage`.

use crate::common::console::Console;
use crate::common::exit::USAGE;
use crate::shell::syntax::{VERBS, Verb, find};

fn current_verbs() -> impl Iterator<Item = &'static Verb> {
    VERBS.iter().filter(|verb| verb.deprecated().is_none())
}

/// Returns all usage lines, as FsShell prints them when run without arguments.
pub(crate) fn all_usages() -> String {
    let lines =
        current_verbs().map(|verb| format!("\t[-{} {}]", verb.name, verb.usage).replace(" ]", "]"));
    let head = "Usage: hadal dfs [generic options]".to_owned();
    std::iter::once(head)
        .chain(lines)
        .chain(["Generic options: -D KEY=VALUE, -conf FILE, -fs URI".to_owned()])
        .collect::<Vec<_>>()
        .join("\n")
}

/// Runs `-usage`.
pub(crate) fn usage(console: &Console, names: &[String]) -> i32 {
    if names.is_empty() {
        console.line(all_usages());
        console.flush();
        return 0;
    }
    print_each(console, "usage", names, |verb| verb.usage_line())
}

/// Runs `-help`.
pub(crate) fn help(console: &Console, names: &[String]) -> i32 {
    if names.is_empty() {
        console.line(all_usages());
        let all: Vec<String> = current_verbs().map(|verb| verb.name.to_owned()).collect();
        return print_each(console, "help", &all, help_text);
    }
    print_each(console, "help", names, help_text)
}

fn help_text(verb: &Verb) -> String {
    format!("-{} {} :\n  {}\n", verb.name, verb.usage, verb.about)
}

fn print_each(
    console: &Console,
    command: &str,
    names: &[String],
    text: impl Fn(&Verb) -> String,
) -> i32 {
    let mut code = 0;
    for name in names {
        match find(name.strip_prefix('-').unwrap_or(name)) {
            Some(verb) => console.line(text(verb)),
            None => {
                console.error(format!("-{command}: `{name}': Unknown command"));
                code = USAGE;
            }
        }
    }
    console.flush();
    code
}
