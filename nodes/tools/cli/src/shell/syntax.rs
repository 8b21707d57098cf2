//! The commands of `hadal dfs`. A single table defines both the clap commands and the Hadoop-style
//! usage and help text.

use clap::{Arg, ArgAction, ArgMatches, Command};
use std::collections::{BTreeMap, BTreeSet};

/// The definition of an FsShell command.
#[derive(Debug)]
pub(crate) struct Verb {
    /// The name, without the leading dash.
    pub(crate) name: &'static str,
    /// The name with its leading dash, as the user types it.
    dashed: &'static str,
    /// Options that take no value. Each is a single letter or a word.
    pub(crate) flags: &'static [&'static str],
    /// Options that take a value.
    pub(crate) values: &'static [&'static str],
    /// Minimum number of positional arguments.
    pub(crate) min: usize,
    /// Maximum number of positional arguments.
    pub(crate) max: usize,
    /// The part of the usage line that follows the name.
    pub(crate) usage: &'static str,
    /// The help text.
    pub(crate) about: &'static str,
}

const UNLIMITED: usize = usize::MAX;

macro_rules! verb {
    ($name:literal, $flags:expr, $values:expr, $min:expr, $max:expr, $usage:expr, $about:literal) => {
        Verb {
            name: $name,
            dashed: concat!("-", $name),
            flags: &$flags,
            values: &$values,
            min: $min,
            max: $max,
            usage: $usage,
            about: $about,
        }
    };
}

/// A deprecated command that is equivalent to another command with an implied flag.
pub(crate) struct Deprecated {
    name: &'static str,
    implied_flag: &'static str,
    /// The replacement that FsShell recommends.
    pub(crate) replacement: &'static str,
}

#[rustfmt::skip]
static DEPRECATED: [Deprecated; 3] = [
    Deprecated { name: "dus", implied_flag: "s", replacement: "du -s" },
    Deprecated { name: "lsr", implied_flag: "R", replacement: "ls -R" },
    Deprecated { name: "rmr", implied_flag: "r", replacement: "-rm -r" },
];

const DU_FLAGS: [&str; 4] = ["s", "h", "v", "x"];
const GET_FLAGS: [&str; 5] = ["f", "p", "crc", "ignoreCrc", "update"];
const LS_FLAGS: [&str; 10] = ["C", "d", "h", "q", "R", "t", "S", "r", "u", "e"];
const PUT_FLAGS: [&str; 5] = ["f", "p", "l", "d", "update"];
const RM_FLAGS: [&str; 5] = ["f", "r", "R", "skipTrash", "safely"];
const GET_USAGE: &str = "[-f] [-p] [-update] [-t <thread count>] <src> ... <localdst>";
const PUT_USAGE: &str = "[-f] [-p] [-l] [-d] [-update] [-t <thread count>] <localsrc> ... <dst>";

/// All commands, in alphabetical order.
#[rustfmt::skip]
pub(crate) static VERBS: &[Verb] = &[
    verb!("appendToFile", ["n"], [], 0, UNLIMITED, "[-n] <localsrc> ... <dst>", "Append local files to the destination file, creating it if needed. If the source is -, read from standard input. With -n, start a new block, which a striped file requires"),
    verb!("cat", ["ignoreCrc"], [], 1, UNLIMITED, "[-ignoreCrc] <src> ...", "Write files to standard output"),
    verb!("checksum", ["v"], [], 1, UNLIMITED, "[-v] <src> ...", "Print the checksum of each file"),
    verb!("chgrp", ["R"], [], 2, UNLIMITED, "[-R] GROUP PATH...", "Change the group of files and directories. With -R, apply the change recursively"),
    verb!("chmod", ["R"], [], 2, UNLIMITED, "[-R] <MODE[,MODE]... | OCTALMODE> PATH...", "Change the permissions of files and directories, using a mode such as u+x,g-w or 755. With -R, apply the change recursively"),
    verb!("chown", ["R"], [], 2, UNLIMITED, "[-R] [OWNER][:[GROUP]] PATH...", "Change the owner and group of files and directories. With -R, apply the change recursively"),
    verb!("concat", [], [], 0, UNLIMITED, "<target path> <src path> <src path> ...", "Append the source files to the target by moving their blocks, and then remove the sources. All of the files must be in the same directory"),
    verb!("copyFromLocal", PUT_FLAGS, ["t", "q"], 1, UNLIMITED, PUT_USAGE, "Same as -put"),
    verb!("copyToLocal", GET_FLAGS, ["t", "q"], 1, UNLIMITED, GET_USAGE, "Same as -get"),
    verb!("count", ["q", "h", "v", "u", "x", "e", "s"], ["t"], 1, UNLIMITED, "[-q] [-h] [-v] [-t [<storage type>]] [-u] [-x] [-e] [-s] <path> ...", "Count the directories, files and bytes under each path. Use -q to include quotas, -u to show only quotas, -h for human-readable sizes, and -v to print a header. With -q or -u, use -t to show the quotas for a comma-separated list of storage types, or for all of them. Use -x to exclude what exists only in snapshots, and -s to show it in extra columns. Use -e to show the erasure coding policy"),
    verb!("cp", ["f", "p", "d", "update"], ["t", "q", "preserve", "targetConfig"], 2, UNLIMITED, "[-f] [-p | -p[topax]] [-d] [-update] [-targetConfig <file>] [-t <thread count>] <src> ... <dst>", "Copy files and directories within or between file systems. Use -f to overwrite existing files, -d to write directly to the destination, where the unfinished file is visible, and -t to set how many files are copied in parallel. Use -p to preserve timestamps, ownership and permissions, or add letters to choose among timestamps (t), ownership (o), permissions (p), ACLs (a) and extended attributes (x). Use -update to skip files that already have the same contents, and to overwrite the others. With -targetConfig, the destination is in the cluster that this client configuration describes"),
    verb!("createSnapshot", [], [], 0, UNLIMITED, "<snapshotDir> [<snapshotName>]", "Take a snapshot of a directory. The default name is based on the current time"),
    verb!("deleteSnapshot", [], [], 0, UNLIMITED, "<snapshotDir> <snapshotName>", "Delete a snapshot, and free the data that only it retained"),
    verb!("df", ["h"], [], 0, UNLIMITED, "[-h] [<path> ...]", "Show capacity, used space and free space"),
    verb!("du", DU_FLAGS, [], 0, UNLIMITED, "[-s] [-h] [-v] [-x] <path> ...", "Show the size of each file or directory, and the disk space that it uses including all replicas. Use -s to show only totals, -x to exclude snapshots, -h for human-readable sizes, and -v to print a header"),
    verb!("dus", DU_FLAGS, [], 0, UNLIMITED, "<path> ...", "Deprecated: use -du -s"),
    verb!("expunge", ["immediate"], [], 0, 0, "[-immediate] [-fs <path>]", "Delete files from the trash that are older than the retention threshold, and make a new checkpoint. With -immediate, delete everything in the trash"),
    verb!("find", ["print", "print0", "a", "and", "H", "L"], ["name", "iname"], 0, UNLIMITED, "<path> ... <expression> ...", "Find files and directories that match an expression. The supported expressions are -name PATTERN, -iname PATTERN, -print and -print0"),
    verb!("get", GET_FLAGS, ["t", "q"], 1, UNLIMITED, GET_USAGE, "Copy files and directories to the local file system, reading several blocks of a file at once (client.parallel_blocks). If the destination is -, write to standard output. Use -update to skip files that already have the same contents, and to overwrite the others"),
    verb!("getfacl", ["R"], [], 0, UNLIMITED, "[-R] <path>", "Show the access control list (ACL) of a file or directory. With -R, list recursively"),
    verb!("getfattr", ["R", "d"], ["n", "e"], 0, UNLIMITED, "[-R] {-n name | -d} [-e en] <path>", "Show one extended attribute (-n) or all of them (-d). Use -e to encode values as text, hex or base64, and -R to list recursively"),
    verb!("getmerge", ["nl", "skip-empty-file"], [], 2, UNLIMITED, "[-nl] [-skip-empty-file] <src> ... <localdst>", "Concatenate files into one local file. With -nl, add a newline after each file"),
    verb!("head", [], [], 1, 1, "<file>", "Show the first kilobyte of a file"),
    verb!("help", [], [], 0, UNLIMITED, "[cmd ...]", "Show help for the given commands, or for all commands"),
    verb!("ls", LS_FLAGS, [], 0, UNLIMITED, "[-C] [-d] [-h] [-q] [-R] [-t] [-S] [-r] [-u] [-e] [<path> ...]", "List files and directories. Use -R to list recursively, or -d to list directories themselves instead of their contents. Use -C to print only paths, -h for human-readable sizes, and -q to print ? in place of unprintable characters. Use -t to sort by time, -S to sort by size, and -r to reverse the order. With -u, use access times instead of modification times. Use -e to show erasure coding policies"),
    verb!("lsr", LS_FLAGS, [], 0, UNLIMITED, "[<path> ...]", "Deprecated: use -ls -R"),
    verb!("mkdir", ["p"], [], 1, UNLIMITED, "[-p] <path> ...", "Create directories. With -p, create parent directories as needed, and do not fail if a directory already exists"),
    verb!("moveFromLocal", ["f", "p", "l", "d"], ["t", "q"], 1, UNLIMITED, "[-f] [-p] [-l] [-d] [-t <thread count>] <localsrc> ... <dst>", "Like -put, but remove each local file once it has been copied"),
    verb!("moveToLocal", ["f", "p", "crc", "ignoreCrc"], ["t", "q"], 2, UNLIMITED, "[-f] [-p] [-t <thread count>] <src> ... <localdst>", "Like -get, but remove each source file once it has been copied"),
    verb!("mv", [], [], 2, UNLIMITED, "<src> ... <dst>", "Rename files and directories"),
    verb!("put", PUT_FLAGS, ["t", "q"], 1, UNLIMITED, PUT_USAGE, "Copy local files and directories to the cluster. If the source is -, read from standard input. Use -f to overwrite existing files, -p to preserve timestamps, ownership and permissions, and -l to store only one replica. Use -d to write directly to the destination, where the unfinished file is visible, and -t to set how many files are copied in parallel. Use -update to skip files that already have the same contents, and to overwrite the others"),
    verb!("renameSnapshot", [], [], 0, UNLIMITED, "<snapshotDir> <oldName> <newName>", "Rename a snapshot"),
    verb!("restore", [], [], 1, UNLIMITED, "<path> ...", "Move files and directories from the trash back to where they were. Give either the original path, which restores the newest copy, or a path in the trash. Existing files are never overwritten"),
    verb!("rm", RM_FLAGS, [], 1, UNLIMITED, "[-f] [-r|-R] [-skipTrash] [-safely] <src> ...", "Remove files. Use -r to remove directories recursively, and -f to ignore paths that do not exist. If the trash is on, files are moved there unless you use -skipTrash"),
    verb!("rmdir", ["ignore-fail-on-non-empty"], [], 1, UNLIMITED, "[--ignore-fail-on-non-empty] <dir> ...", "Remove empty directories"),
    verb!("rmr", RM_FLAGS, [], 1, UNLIMITED, "<src> ...", "Deprecated: use -rm -r"),
    verb!("setfacl", ["R", "b", "k", "m", "x", "set"], [], 0, UNLIMITED, "[-R] [{-b|-k} {-m|-x <acl_spec>} <path>]|[--set <acl_spec> <path>]", "Change an access control list (ACL). Use -m to add or modify entries such as user:ann:rw-,default:group:staff:r-x, -x to remove entries, and --set to replace them all. Use -k to remove the default ACL, or -b to remove everything except the permission bits. With -R, apply the change recursively"),
    verb!("setfattr", [], ["n", "v", "x"], 0, UNLIMITED, "{-n name [-v value] | -x name} <path>", "Set (-n) or remove (-x) an extended attribute. The value is hexadecimal if it starts with 0x, Base64 if it starts with 0s, and text otherwise"),
    verb!("setrep", ["R", "w"], [], 2, UNLIMITED, "[-R] [-w] <rep> <path> ...", "Set the replication factor of a file, or of all files under a directory. With -w, wait for replication to finish"),
    verb!("stat", ["R"], [], 1, UNLIMITED, "[format] <path> ...", "Print information about each path in the given format. The format can contain %a (octal permissions), %A (symbolic permissions), %b (size in bytes), %F (type), %g (group), %n (name), %o (block size), %r (replication factor), %u (owner), %x (access time) and %y (modification time). %X and %Y print the same times in milliseconds since the Unix epoch"),
    verb!("tail", ["f"], ["s"], 1, 1, "[-f] [-s <sleep interval>] <file>", "Show the last kilobyte of a file. With -f, keep printing data as it is appended"),
    verb!("test", ["d", "e", "f", "s", "w", "r", "z"], [], 1, 1, "-[defswrz] <path>", "Exit with status 0 if the path exists (-e), is a directory (-d), is a file (-f), is empty (-z), is not empty (-s), is readable (-r) or is writable (-w)"),
    verb!("text", ["ignoreCrc"], [], 1, UNLIMITED, "[-ignoreCrc] <src> ...", "Write plain text files to standard output. Compressed files and sequence files are not supported in this version"),
    verb!("touch", ["a", "m", "c"], ["t"], 1, UNLIMITED, "[-a] [-m] [-t TIMESTAMP (yyyyMMdd:HHmmss)] [-c] <path> ...", "Update the access and modification times of files, creating any that do not exist. Use -a to change only the access time, -m to change only the modification time, and -c to avoid creating files"),
    verb!("touchz", [], [], 1, UNLIMITED, "<path> ...", "Create empty files"),
    verb!("truncate", ["w"], [], 2, UNLIMITED, "[-w] <length> <path> ...", "Truncate files to the given length. With -w, wait for block recovery to finish"),
    verb!("usage", [], [], 0, UNLIMITED, "[cmd ...]", "Show the syntax of the given commands, or of all commands"),
    verb!("watch", ["once"], ["after"], 1, 1, "[-after <txid> [-once]] <path>", "Print changes at or under a path as they happen. Use -after to start after an earlier transaction ID, and -once to exit after catching up. Requires superuser privileges"),
];

/// Looks up a command by its name, without the leading dash.
pub(crate) fn find(name: &str) -> Option<&'static Verb> {
    VERBS.iter().find(|verb| verb.name == name)
}

impl Verb {
    /// Returns the usage line, such as `Usage: hadal dfs [generic options] -ls [-C] ...`.
    pub(crate) fn usage_line(&self) -> String {
        format!(
            "Usage: hadal dfs [generic options] -{}{}{}",
            self.name,
            if self.usage.is_empty() { "" } else { " " },
            self.usage
        )
    }

    /// Formats FsShell's message for an invalid command line.
    pub(crate) fn usage_error(&self, problem: &str) -> String {
        format!("{}: {problem}\n{}", self.dashed, self.usage_line())
    }

    pub(crate) fn deprecated(&self) -> Option<&'static Deprecated> {
        DEPRECATED
            .iter()
            .find(|deprecation| deprecation.name == self.name)
    }

    /// Returns whether `word` is one of this command's options, with or without a value.
    pub(crate) fn has_option(&self, word: &str) -> bool {
        self.flags.contains(&word) || self.values.contains(&word)
    }

    /// Builds the corresponding clap command.
    fn command(&self) -> Command {
        let mut command = Command::new(self.dashed)
            .display_name(format!("hadal-dfs-{}", self.name))
            .about(self.about)
            .disable_help_flag(true);
        command = command.arg(
            Arg::new("help")
                .long("help")
                .action(ArgAction::Help)
                .help("Print help"),
        );
        let build_arg = |name: &'static str| {
            let arg = Arg::new(name);
            let mut letters = name.chars();
            match (letters.next(), letters.next()) {
                (Some(letter), None) => arg.short(letter),
                _ => arg.long(name),
            }
        };
        for flag in self.flags {
            command = command.arg(build_arg(flag).action(ArgAction::Count));
        }
        for value in self.values {
            command = command.arg(
                build_arg(value)
                    .action(ArgAction::Append)
                    .allow_hyphen_values(true)
                    .value_name("VALUE"),
            );
        }
        command.arg(Arg::new("args").value_name("ARGS").num_args(0..))
    }
}

/// A command and its parsed arguments.
#[derive(Clone, Debug)]
pub(crate) struct VerbArgs {
    /// The command's entry in the table.
    pub(crate) verb: &'static Verb,
    flags: BTreeSet<&'static str>,
    values: BTreeMap<&'static str, Vec<String>>,
    /// The positional arguments.
    pub(crate) args: Vec<String>,
}

impl VerbArgs {
    /// Returns the first argument and the rest, for a command that requires arguments.
    pub(crate) fn split_first(&self) -> (&String, &[String]) {
        self.args.split_first().expect("arguments are required")
    }

    /// Like [`Self::split_first`], for the last argument.
    pub(crate) fn split_last(&self) -> (&String, &[String]) {
        self.args.split_last().expect("arguments are required")
    }

    /// Returns whether the flag was given.
    pub(crate) fn has(&self, flag: &str) -> bool {
        debug_assert!(self.verb.flags.contains(&flag), "{flag}");
        self.flags.contains(flag)
    }

    /// Returns the last value given for an option, if any.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).last().map(String::as_str)
    }

    /// Returns all values given for a repeatable option.
    pub(crate) fn values(&self, name: &str) -> &[String] {
        &self.values[name]
    }

    fn from_matches(verb: &'static Verb, matches: &ArgMatches) -> Self {
        let flags = verb.flags.iter().copied();
        let given = flags.filter(|flag| matches.get_count(flag) > 0);
        let implied = verb
            .deprecated()
            .map(|deprecation| deprecation.implied_flag);
        let values_of = |name: &str| {
            matches
                .get_many::<String>(name)
                .into_iter()
                .flatten()
                .cloned()
                .collect()
        };
        Self {
            verb,
            flags: given.chain(implied).collect(),
            values: verb
                .values
                .iter()
                .map(|name| (*name, values_of(name)))
                .collect(),
            args: values_of("args"),
        }
    }
}

/// The arguments of `hadal dfs`, in a form that clap's derive macros can use.
#[derive(Clone, Debug)]
pub(crate) struct DfsArgs(pub(crate) Option<VerbArgs>);

impl clap::FromArgMatches for DfsArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.subcommand().map(|(name, matches)| {
            let verb = find(&name[1..]).expect("clap accepts only commands from the table");
            VerbArgs::from_matches(verb, matches)
        })))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for DfsArgs {
    fn augment_args(command: Command) -> Command {
        let verbs = VERBS.iter().map(Verb::command);
        command.disable_help_subcommand(true).subcommands(verbs)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;

    #[test]
    fn table_is_sorted_and_builds_valid_clap_commands() {
        assert!(VERBS.is_sorted_by(|a, b| a.name.to_lowercase() <= b.name.to_lowercase()));
        DfsArgs::augment_args(Command::new("dfs")).debug_assert();
    }

    #[test]
    fn commands_are_found_by_name() {
        assert!(find("bogus").is_none());
        assert_eq!(
            find("mkdir").unwrap().usage_line(),
            "Usage: hadal dfs [generic options] -mkdir [-p] <path> ..."
        );
    }
}
