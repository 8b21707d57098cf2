//! Converts Hadoop-style command lines into a form that clap can parse. For example,
//! `fsck / -files` becomes `fsck / --files`.

use crate::admin::snapshots;
use crate::common::spelling::suggestion;
use crate::common::unsupported;
use crate::shell::syntax;
use clap::Command;

/// A usage error detected before clap sees the command line. The message goes to standard error,
/// and the exit code is 255.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UsageError(pub(crate) String);

/// Commands whose first argument is a subcommand, with or without a leading dash.
const SUBCOMMAND_GROUPS: [&str; 4] = ["dfsadmin", "haadmin", "debug", "storagepolicies"];
/// Commands whose long options take a single dash in Hadoop.
const SINGLE_DASH_COMMANDS: [&str; 7] = [
    "fsck",
    "getconf",
    "namenode",
    "journalnode",
    "datanode",
    "oiv",
    "oev",
];
/// Global `hadal` options that take a value.
const OPTIONS_WITH_VALUE: [&str; 3] = ["--config", "--fs", "-D"];

/// Converts Hadoop's generic options, `-conf FILE` and `-fs URI`, which precede the subcommand.
fn convert_generic_option(arg: String) -> String {
    match arg.as_str() {
        "-conf" => "--config".into(),
        "-fs" => "--fs".into(),
        _ => arg,
    }
}

/// Rewrites a command line, not including the program name. `root` is the top-level clap command,
/// used to look up subcommands.
pub(crate) fn normalize(args: Vec<String>, root: &Command) -> Result<Vec<String>, UsageError> {
    let mut rest = args.into_iter();
    let mut out = Vec::new();
    // Pass through the options that precede the command, for clap to parse.
    let command = loop {
        let Some(arg) = rest.next() else {
            return Ok(out);
        };
        if !arg.starts_with('-') {
            break if arg == "fs" { "dfs".into() } else { arg };
        }
        push_generic_option(&mut out, arg, &mut rest);
    };
    out.push(command.clone());
    let rest: Vec<String> = rest.collect();
    match command.as_str() {
        "dfs" => dfs(&mut out, rest)?,
        "crypto" | "ec" => tool(&mut out, rest),
        name if SUBCOMMAND_GROUPS.contains(&name) => {
            let group = root
                .find_subcommand(name)
                .expect("every group is a subcommand");
            convert_group_command(&mut out, rest, group)?;
        }
        "balancer" | "mover" => out.extend(
            convert_list_files(rest)
                .map(convert_generic_option)
                .map(word),
        ),
        name if SINGLE_DASH_COMMANDS.contains(&name) => {
            out.extend(rest.into_iter().map(convert_generic_option).map(word));
        }
        name if snapshots::TOOLS.contains(&name) => {
            out.extend(rest.into_iter().map(convert_generic_option));
        }
        name if name != "help" && root.find_subcommand(name).is_none() => {
            let hint = match name {
                "s3" => "The S3 gateway is a separate program: run `hadal-s3 --help'\n".into(),
                _ => suggestion(name, "", subcommand_names(root)),
            };
            return Err(UsageError(format!(
                "{name}: Unknown command\n{hint}Run `hadal --help' for a list of commands"
            )));
        }
        _ => out.extend(rest),
    }
    Ok(out)
}

fn subcommand_names(command: &Command) -> impl Iterator<Item = &str> {
    command.get_subcommands().map(Command::get_name)
}

/// Hadoop's balancer accepts either a list (`-exclude a,b`) or a file that contains one
/// (`-exclude -f FILE`). Rewrites the second form as `@FILE`.
fn convert_list_files(args: Vec<String>) -> impl Iterator<Item = String> {
    let mut args = args.into_iter();
    let mut after_list_option = false;
    std::iter::from_fn(move || {
        let arg = args.next()?;
        if after_list_option && arg == "-f" {
            after_list_option = false;
            return Some(format!("@{}", args.next().unwrap_or_default()));
        }
        after_list_option = matches!(&*arg, "-include" | "-exclude" | "-source");
        Some(arg)
    })
}

/// Converts a long option such as `-files` to `--files`, and leaves other arguments unchanged.
fn word(arg: String) -> String {
    let mut chars = arg.chars();
    let is_long_option = chars.next() == Some('-')
        && chars.next().is_some_and(|c| c.is_ascii_alphabetic())
        && chars.next().is_some()
        && !arg.starts_with("-D");
    if is_long_option {
        format!("-{arg}")
    } else {
        arg
    }
}

fn convert_group_command(
    out: &mut Vec<String>,
    rest: Vec<String>,
    group: &Command,
) -> Result<(), UsageError> {
    let mut rest = rest.into_iter().peekable();
    let name = group.get_name();
    // Generic options may precede the subcommand.
    while let Some(arg) = rest.next_if(|arg| is_generic(arg) || name == "haadmin" && arg == "-ns") {
        if arg == "-ns" {
            let nameservice = rest.next().ok_or_else(|| {
                let help = group.clone().render_help();
                UsageError(format!("Missing nameservice ID\n{help}"))
            })?;
            out.extend(["--fs".into(), format!("hdfs://{nameservice}")]);
            continue;
        }
        push_generic_option(out, arg, &mut rest);
    }
    if let Some(verb) = rest.next() {
        let bare = verb.strip_prefix('-').unwrap_or(&verb);
        let known = group.find_subcommand(bare).is_some()
            || unsupported::is_missing(name, bare)
            || matches!(bare, "help" | "h");
        if !known {
            let hint = suggestion(bare, "-", subcommand_names(group));
            return Err(UsageError(format!(
                "{bare}: Unknown command\n{hint}Run `hadal {name} --help' for a list of commands"
            )));
        }
        // Hadoop's HAAdmin treats `-help` without a command as a usage error.
        if matches!(bare, "help" | "h") && name == "haadmin" && rest.peek().is_none() {
            return Err(UsageError(group.clone().render_help().to_string()));
        }
        out.push(if bare == "h" { "help" } else { bare }.to_owned());
        out.extend(rest.map(word));
    }
    Ok(())
}

fn is_generic(arg: &str) -> bool {
    arg.starts_with("--") || arg.starts_with("-D") || matches!(arg, "-conf" | "-fs")
}

/// Passes a generic option to clap, along with its value if it has one.
fn push_generic_option(
    out: &mut Vec<String>,
    arg: String,
    rest: &mut impl Iterator<Item = String>,
) {
    let arg = convert_generic_option(arg);
    let takes_value = OPTIONS_WITH_VALUE.contains(&arg.as_str());
    out.push(arg);
    if takes_value {
        out.extend(rest.next());
    }
}

/// `crypto` and `ec` parse their own commands, so clap gets to interpret only the generic options.
fn tool(out: &mut Vec<String>, rest: Vec<String>) {
    let mut rest = rest.into_iter();
    let mut words = vec!["--".to_owned()];
    while let Some(arg) = rest.next() {
        if is_generic(&arg) || arg == "-h" {
            push_generic_option(out, arg, &mut rest);
        } else {
            words.push(arg);
        }
    }
    out.extend(words);
}

fn dfs(out: &mut Vec<String>, rest: Vec<String>) -> Result<(), UsageError> {
    let mut rest = rest.into_iter();
    let requested = loop {
        let Some(arg) = rest.next() else {
            return Ok(());
        };
        if !is_generic(&arg) {
            break arg;
        }
        push_generic_option(out, arg, &mut rest);
    };
    let Some(verb) = requested.strip_prefix('-').and_then(syntax::find) else {
        let hint = match syntax::find(&requested) {
            Some(_) => format!("Did you mean -{requested}?  This command begins with a dash.\n"),
            None => suggestion(&requested, "-", syntax::VERBS.iter().map(|verb| verb.name)),
        };
        return Err(UsageError(format!(
            "{requested}: Unknown command\n{hint}Usage: hadal dfs [generic options]\nRun `hadal dfs -help' for a list of commands"
        )));
    };
    out.push(requested);
    if matches!(verb.name, "help" | "usage") {
        // Accept the command name with or without its leading dash, as in `-help -ls`.
        let bare = |arg: String| match arg.strip_prefix('-') {
            Some(name) if syntax::find(name).is_some() => name.to_owned(),
            _ => arg,
        };
        out.extend(rest.map(bare));
        return Ok(());
    }
    let mut operands = Vec::new();
    while let Some(arg) = rest.next() {
        let word = arg.strip_prefix('-').unwrap_or_default();
        // As in FsShell, option parsing stops at the first operand, except for `find`, `getfattr`,
        // `setfattr`, `touch -t` and `cp -p`.
        let is_option = !word.is_empty()
            && (operands.is_empty()
                || matches!(verb.name, "find" | "getfattr" | "setfattr")
                || verb.name == "touch" && word == "t"
                || verb.name == "cp" && (word == "p" || preserve_letters(verb, word).is_some()));
        if arg == "--" {
            operands.extend(&mut rest);
        } else if arg.starts_with("--") || is_option && arg.starts_with("-D") {
            // Hadal's own options, such as `--json`, can appear anywhere.
            let takes_value = OPTIONS_WITH_VALUE.contains(&arg.as_str())
                || (arg.strip_prefix("--")).is_some_and(|name| verb.values.contains(&name));
            out.push(arg);
            if takes_value {
                out.extend(rest.next());
            }
        } else if verb.name == "expunge" && word == "fs" {
            out.push(convert_generic_option(arg));
            out.extend(rest.next());
        } else if !is_option {
            operands.push(arg);
        } else if let Some(letters) = preserve_letters(verb, word) {
            out.push(format!("--preserve={letters}"));
        } else if verb.name == "count" && word == "t" {
            // The list of storage types is optional. As in FsShell, the next word is the list
            // unless it is an option or the only path.
            let has_list = rest.as_slice().split_first().is_some_and(|(next, later)| {
                !next.starts_with('-') && later.iter().any(|it| !it.starts_with('-'))
            });
            let list = if has_list { rest.next() } else { None };
            out.extend([arg, list.unwrap_or_else(|| "all".into())]);
        } else if verb.has_option(word) {
            out.push(if word.len() == 1 {
                arg.clone()
            } else {
                format!("-{arg}")
            });
            if verb.values.contains(&word) {
                let missing =
                    || UsageError(verb.usage_error(&format!("option {arg} requires 1 argument.")));
                out.push(rest.next().ok_or_else(missing)?);
            }
        } else if is_option_bundle(verb, word) {
            out.push(arg);
        } else if verb.name == "chmod" {
            // This is a mode such as `-w`, not an option.
            operands.push(arg);
        } else {
            return Err(UsageError(
                verb.usage_error(&format!("Illegal option {arg}")),
            ));
        }
    }
    if operands
        .iter()
        .any(|operand| operand.starts_with('-') && operand != "-")
    {
        out.push("--".into());
    }
    out.extend(operands);
    Ok(())
}

/// Returns the letters that follow `-p` in a `cp` option such as `-ptop`. These letters select the
/// attributes to preserve. Returns `None` for a bare `-p`, which is an ordinary flag.
fn preserve_letters<'a>(verb: &syntax::Verb, word: &'a str) -> Option<&'a str> {
    let letters = word.strip_prefix('p').filter(|_| verb.name == "cp")?;
    (!letters.is_empty() && letters.chars().all(|c| "topax".contains(c))).then_some(letters)
}

/// Returns whether `word` combines several flags (`-Rh`), or a single-letter option and its value
/// (`-t16`).
fn is_option_bundle(verb: &syntax::Verb, word: &str) -> bool {
    let known = |letter: char, names: &[&str]| {
        let mut buffer = [0; 4];
        names.contains(&&*letter.encode_utf8(&mut buffer))
    };
    let mut letters = word.chars();
    letters.next().is_some_and(|c| known(c, verb.values))
        || word.chars().all(|c| known(c, verb.flags))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn run(line: &str) -> Result<String, String> {
        let args = line.split(' ').map(str::to_owned).collect();
        normalize(args, &crate::cli::Cli::command())
            .map(|args| args.join(" "))
            .map_err(|refusal| refusal.0)
    }

    #[test]
    fn dash_forms_become_subcommands_and_long_options() {
        for (from, to) in [
            ("dfs -ls -R /", "dfs -ls -R /"),
            ("fs -ls /", "dfs -ls /"),
            ("dfs -ls -Rh /", "dfs -ls -Rh /"),
            ("dfs -rm -r -skipTrash /a", "dfs -rm -r --skipTrash /a"),
            ("dfs -copyFromLocal a b", "dfs -copyFromLocal a b"),
            ("dfs -put - /a", "dfs -put - /a"),
            ("dfs -put -t 4 a /a", "dfs -put -t 4 a /a"),
            ("dfs -put -t4 a /a", "dfs -put -t4 a /a"),
            ("dfs -cp -ptop /a /b", "dfs -cp --preserve=top /a /b"),
            ("dfs -count -q -t ssd /a", "dfs -count -q -t ssd /a"),
            ("dfs -count -q -t /a", "dfs -count -q -t all /a"),
            ("dfs -count -t -q /a /b", "dfs -count -t all -q /a /b"),
            ("dfs -cp -p /a /b", "dfs -cp -p /a /b"),
            (
                "dfs -D dfs.replication=2 -put a b",
                "dfs -D dfs.replication=2 -put a b",
            ),
            ("dfs -conf c.toml -ls", "dfs --config c.toml -ls"),
            ("dfs -fs hdfs://n -ls /", "dfs --fs hdfs://n -ls /"),
            (
                "dfsadmin -fs hdfs://n -report",
                "dfsadmin --fs hdfs://n report",
            ),
            ("fsck -fs hdfs://n /", "fsck --fs hdfs://n /"),
            ("dfs -mkdir -- -odd", "dfs -mkdir -- -odd"),
            ("dfs -find / -name x", "dfs -find --name x /"),
            ("dfs -usage -ls mv", "dfs -usage ls mv"),
            ("dfs -truncate -w 1 /a", "dfs -truncate -w 1 /a"),
            ("dfsadmin -metasave f", "dfsadmin metasave f"),
            ("dfs -expunge -fs hdfs://b", "dfs -expunge --fs hdfs://b"),
            ("dfs -rm /a -r", "dfs -rm -- /a -r"),
            ("dfs -ls / --json", "dfs -ls --json /"),
            ("dfs -chmod -R -w /a", "dfs -chmod -R -- -w /a"),
            (
                "haadmin -ns lake -getServiceState nn1",
                "haadmin --fs hdfs://lake getServiceState nn1",
            ),
            (
                "debug verifyMeta -meta a -block b",
                "debug verifyMeta --meta a --block b",
            ),
            ("dfsadmin -report -live", "dfsadmin report --live"),
            ("dfsadmin -safemode get", "dfsadmin safemode get"),
            (
                "haadmin -failover --forcefence nn1 nn2",
                "haadmin failover --forcefence nn1 nn2",
            ),
            (
                "fsck / -files -blocks -list-corruptfileblocks",
                "fsck / --files --blocks --list-corruptfileblocks",
            ),
            (
                "debug recoverLease -path /a -retries 3",
                "debug recoverLease --path /a --retries 3",
            ),
            (
                "namenode -format -clusterid C -nonInteractive",
                "namenode --format --clusterid C --nonInteractive",
            ),
            ("getconf -confKey tls.dir", "getconf --confKey tls.dir"),
            (
                "balancer -threshold 5 -exclude -f list -source dn1,dn2",
                "balancer --threshold 5 --exclude @list --source dn1,dn2",
            ),
            (
                "--config dfs dfsadmin -rollEdits",
                "--config dfs dfsadmin rollEdits",
            ),
            ("tls issue --role client", "tls issue --role client"),
        ] {
            assert_eq!(run(from).as_deref(), Ok(to), "{from}");
        }
    }

    #[test]
    fn unknown_commands_and_options_are_rejected_like_fsshell() {
        for (line, text) in [
            ("dfs -bogus /", "-bogus: Unknown command\n"),
            ("dfs bogus", "bogus: Unknown command\n"),
            ("s3 dev", "s3: Unknown command\nThe S3 gateway is"),
            ("dfs ls /", "ls: Unknown command\nDid you mean -ls?"),
            ("dfsadmin -bogus", "bogus: Unknown command\n"),
            (
                "dfs -ls -z /",
                "-ls: Illegal option -z\nUsage: hadal dfs [generic options] -ls [-C]",
            ),
            ("dfs -rm -skiptrash /", "-rm: Illegal option -skiptrash\n"),
        ] {
            let error = run(line).unwrap_err();
            assert!(error.starts_with(text), "{line}: {error}");
        }
    }
}
